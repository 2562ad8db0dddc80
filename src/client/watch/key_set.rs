//! All keys with a prefix and their values, at one revision.
//!
//! The keys are read from a watch. Unlike a listing, a watch can continue with the later changes. While a folder has
//! the [mark] of a large change, its changes are held back.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::ControlFlow;
use std::sync::Arc;

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::host::BootTime;
use crate::client::value_json::KeyValueJson;
use crate::client::watch::progress::{EventKind, WatchProgress};
use crate::client::watch::stream::{Event, WatchChange, Watched};
use crate::common::mark;
use crate::common::util::holder_name::is_bookkeeping;

/// The maximum number of bytes of keys and values in a set. A larger set means that the prefix or the directory is
/// wrong.
pub(crate) const SET_BYTES_MAX: usize = 1 << 30;
/// How many times the full listing at the start of a watch may begin without completing, before the client gives up.
const LISTINGS_MAX: u32 = 10;

/// A map from keys to values. Clones of the map share the bytes of the values.
pub type Values = BTreeMap<String, Arc<[u8]>>;

/// All keys with a prefix and their values, at one revision. It lacks [Keva's own keys](is_bookkeeping): the start of a job
/// would otherwise restart the program that runs it.
#[derive(Clone, Debug, Default)]
pub struct KeySet {
    pub revision: u64,
    pub values: Values,
    /// The total size of all keys and values, in bytes.
    bytes: usize,
}

/// The changes that bring a `KeySet` to a later revision.
#[derive(Default)]
pub struct Update {
    revision: u64,
    /// Whether the update replaces the whole set, so that keys missing from `changes` are deleted.
    is_full: bool,
    /// The new value of each changed key, or `None` for a deleted key.
    changes: BTreeMap<String, Option<Arc<[u8]>>>,
    bytes: usize,
}

impl KeySet {
    /// Applies an update. Returns whether any key was added, removed or given a different value.
    pub fn apply(&mut self, mut update: Update) -> Result<bool, Error> {
        if update.is_full {
            for key in self.values.keys() {
                update.changes.entry(key.clone()).or_insert(None);
            }
        }

        let mut has_changed = false;
        for (key, value) in update.changes {
            let value = value.filter(|value| !is_bookkeeping(&key, value));
            let old = self.values.remove(&key);
            has_changed |= old != value;
            if let Some(old) = old {
                self.bytes -= key.len() + old.len();
            }
            if let Some(value) = value {
                self.bytes += key.len() + value.len();
                self.values.insert(key, value);
            }
        }

        self.revision = update.revision;
        check_set_size(self.bytes)?;
        Ok(has_changed)
    }

    /// Adds the keys of other sets that hold at the same revision.
    pub(super) fn joined_with(mut self, others: Vec<KeySet>) -> Result<KeySet, Error> {
        for other in others {
            self.apply(Update { revision: self.revision, is_full: false, ..Update::replacing(other) })?;
        }
        Ok(self)
    }

    /// Whether the set is at least as new as a change that continues its watch.
    pub(crate) fn includes(&self, update: &Update) -> bool {
        !update.is_full && update.revision <= self.revision
    }

    /// Formats the set as one line of JSON, with the same field names as a listing.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        let mut json = format!("{{\"revision\":{},\"keys\":[", self.revision).into_bytes();
        for (position, (key, value)) in self.values.iter().enumerate() {
            if position > 0 {
                json.push(b',');
            }
            serde_json::to_writer(&mut json, &KeyValueJson::of(key, value))
                .expect("writing to memory cannot fail");
        }
        json.extend_from_slice(b"]}\n");
        json
    }
}

impl Call<'_> {
    pub(crate) fn read_set(&mut self, prefix: &str) -> Result<KeySet, Error> {
        self.first_set(prefix, false)
    }

    /// Reads the keys, and reads them again after each large change that is in progress, until the call's timeout.
    pub(super) fn first_set(&mut self, prefix: &str, is_stale: bool) -> Result<KeySet, Error> {
        let mut deadline = self.mark_deadline();
        loop {
            let mut set = KeySet::default();
            let mut marked = None;
            self.follow_set(prefix, is_stale, |collected| {
                match collected {
                    Collected::Whole(update) => drop(set.apply(update)?),
                    Collected::Marked(folder) => marked = Some(folder),
                }
                Ok(ControlFlow::Break(()))
            })?;
            let Some(folder) = marked else { return Ok(set) };
            if is_stale {
                return Err(Error::new(ErrorKind::NotApplied, mark::describe(&folder)));
            }
            self.outwait_mark(&folder, &mut deadline)?;
        }
    }

    /// The time until which a read that begins now waits for large changes.
    pub(crate) fn mark_deadline(&self) -> BootTime {
        self.policy.at_most_until.min(self.now() + self.policy.timeout)
    }

    /// Waits until this folder has no mark, and fails at the deadline. A call without a time limit only warns then.
    pub(crate) fn outwait_mark(&mut self, folder: &str, deadline: &mut BootTime) -> Result<(), Error> {
        let message = mark::describe(folder);
        self.client.observer.on_mark(&message);
        while self.host().has_passed(*deadline) || !self.wait_until_gone(folder, *deadline)? {
            if self.policy.outage_after().is_none() {
                return Err(Error::new(ErrorKind::NotApplied, message));
            }
            (self.client.warn)(&format!("still waiting: {message}"));
            *deadline = BootTime::NEVER;
        }
        Ok(())
    }

    /// Watches the keys with a prefix. Calls `take` with an update that has all keys, and then with one for each later
    /// revision outside a large change, until `take` returns `Break` or an error.
    pub fn watch_set(
        &mut self,
        prefix: &str,
        mut take: impl FnMut(Update) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let warn = self.client.warn;
        self.follow_set(prefix, false, |collected| match collected {
            Collected::Whole(update) => take(update),
            Collected::Marked(folder) => {
                warn(&format!("waiting: {}", mark::describe(&folder)));
                Ok(ControlFlow::Continue(()))
            }
        })
    }

    fn follow_set(
        &mut self,
        prefix: &str,
        is_stale: bool,
        mut take: impl FnMut(Collected) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let mut collector = Collector::default();
        let mut deliver = |event: Event<'_>| match collector.add(event.decode()?)? {
            Some(collected) => take(collected),
            None => Ok(ControlFlow::Continue(())),
        };
        loop {
            // Each stream begins with all keys instead of resuming, because the cluster may have been recreated with
            // unrelated revisions.
            let mut progress = WatchProgress::new(Some(0));
            let flow = self.read_stream(Watched::Prefix(prefix), is_stale, &mut progress, &mut deliver)?;
            if flow.is_break() {
                return Ok(());
            }
        }
    }
}

/// What the events of a watch have added up to.
pub(super) enum Collected {
    Whole(Update),
    /// This folder is in the middle of a large change. It is said once for each listing or change.
    Marked(String),
}

/// Collects watch events into an `Update` until their revision is complete, and no folder has a mark.
#[derive(Default)]
pub(super) struct Collector {
    update: Update,
    /// Full listings that have begun since the last complete update.
    listings: u32,
    marks: BTreeSet<String>,
    /// Whether the last complete revision had a mark.
    is_held_back: bool,
}

impl Collector {
    pub(super) fn has_marks(&self) -> bool {
        !self.marks.is_empty()
    }

    pub(super) fn add(&mut self, change: WatchChange) -> Result<Option<Collected>, Error> {
        if change.kind == EventKind::Reset {
            self.listings += 1;
            if self.listings > LISTINGS_MAX {
                return Err(Error::new(
                    ErrorKind::NotApplied,
                    format!(
                        "the nodes have broken off {LISTINGS_MAX} listings of the keys; see keva status, and try \
                     again when fewer keys change"
                    ),
                ));
            }
            self.update = Update { is_full: true, ..Update::default() };
            self.marks.clear();
        }

        if let Some(key) = change.key {
            if change.is_mark {
                self.marks.insert(key.clone());
            } else {
                self.marks.remove(&key);
            }
            self.update.add(key, change.value)?;
        }
        if change.more {
            return Ok(None);
        }

        let is_listing = mem::take(&mut self.listings) > 0;
        let was_held_back = mem::replace(&mut self.is_held_back, !self.marks.is_empty());
        if let Some(folder) = self.marks.first() {
            return Ok(if is_listing || !was_held_back {
                Some(Collected::Marked(folder.clone()))
            } else {
                None
            });
        }
        self.update.revision = change.revision;
        Ok(Some(Collected::Whole(mem::take(&mut self.update))))
    }
}

impl Update {
    /// The update that turns any set into this one.
    pub(crate) fn replacing(set: KeySet) -> Update {
        let changes = set.values.into_iter().map(|(key, value)| (key, Some(value))).collect();
        Update { revision: set.revision, is_full: true, changes, bytes: set.bytes }
    }

    fn add(&mut self, key: String, value: Option<Vec<u8>>) -> Result<(), Error> {
        let key_bytes = key.len();
        self.bytes += key_bytes + value.as_ref().map_or(0, Vec::len);
        if let Some(replaced) = self.changes.insert(key, value.map(Arc::from)) {
            self.bytes -= key_bytes + replaced.map_or(0, |value| value.len());
        }
        check_set_size(self.bytes)
    }
}

/// Fails if keys of this size are too many for a command to hold in memory.
pub(crate) fn check_set_size(bytes: usize) -> Result<(), Error> {
    if bytes > SET_BYTES_MAX {
        let size = SET_BYTES_MAX >> 30;
        return Err(Error::bad_reply(format!("the keys have more than {size} GiB; use a longer prefix")));
    }
    Ok(())
}

#[cfg(test)]
impl Update {
    pub(crate) fn put(key: &str, value: &[u8]) -> Update {
        Update { changes: [(key.to_owned(), Some(value.into()))].into(), ..Update::default() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Takes events like `put 7 a=1 more`. Returns each complete set, and whether it has changed.
    fn sets(events: &[&str]) -> Result<Vec<String>, Error> {
        let mut collector = Collector::default();
        let mut set = KeySet::default();
        let mut sets = Vec::new();
        for event in events {
            let words: Vec<&str> = event.trim_end_matches(" more").split([' ', '=']).collect();
            let revision: u64 = words[1].parse().expect("a number");
            let more = event.ends_with("more");
            let json = json!({"event": words[0], "revision": revision, "key": words.get(2),
                "value": words.get(3), "mark": words.get(3) == Some(&"mark"), "more": more});

            if let Some(Collected::Whole(update)) =
                collector.add(Event { line: json.to_string().as_bytes() }.decode()?)?
            {
                let verb = if set.apply(update)? { "changed" } else { "same" };
                let pair = |(key, value): (&String, &Arc<[u8]>)| format!("{key}={}", value.escape_ascii());
                let pairs: String = set.values.iter().map(pair).collect();
                assert_eq!(set.bytes, pairs.len() - set.values.len());
                sets.push(format!("{} {verb} {pairs}", set.revision));
            }
        }
        Ok(sets)
    }

    #[test]
    fn a_set_never_shows_a_part_of_a_revision() {
        let listing = ["reset 5 more", "put 2 a=1 more", "put 6 b=1 more", "delete 7 a more", "sync 7"];
        let changes = ["put 8 a=2 more", "delete 8 b", "put 9 a=2", "expire 10 a more"];
        let expected = ["7 changed b=1", "8 changed a=2", "9 same a=2"];
        assert_eq!(sets(&[&listing[..], &changes].concat()).expect("sets"), expected);
    }

    #[test]
    fn a_new_listing_replaces_the_set_and_all_that_was_incomplete() {
        let first = ["reset 5 more", "put 2 a=1 more", "put 3 b=1 more", "sync 5", "put 6 c=1 more"];
        let second = ["reset 8 more", "put 7 d=1 more", "reset 9 more", "put 3 b=1 more", "sync 9"];
        let third = ["reset 2 more", "put 2 b=1 more", "sync 2"];
        let expected = ["5 changed a=1b=1", "9 changed b=1", "2 same b=1"];
        assert_eq!(sets(&[&first[..], &second, &third].concat()).expect("sets"), expected);
    }

    #[test]
    fn a_set_never_shows_a_part_of_a_large_change() {
        let listing = ["reset 5 more", "put 2 a=1 more", "put 4 b/=mark more", "put 5 b/x=1 more", "sync 5"];
        let changes = ["put 6 b/y=1", "delete 7 b/", "put 8 c/=mark", "put 9 a=2", "put 10 c/=key"];
        let expected = ["7 changed a=1b/x=1b/y=1", "10 changed a=2b/x=1b/y=1c/=key"];
        assert_eq!(sets(&[&listing[..], &changes].concat()).expect("sets"), expected);

        let replaced = ["reset 9 more", "put 2 a=1 more", "sync 9"];
        assert_eq!(sets(&[&listing[..], &replaced].concat()).expect("sets"), ["9 changed a=1"]);
    }

    #[test]
    fn each_large_change_is_reported_once() {
        let mut collector = Collector::default();
        let is_reported = |(event, key): (&str, &str)| {
            let line = json!({"event": event, "revision": 1, "key": key, "value": "", "mark": key == "a/" && event == "put"});
            let change = Event { line: line.to_string().as_bytes() }.decode().expect("an event");
            matches!(collector.add(change), Ok(Some(Collected::Marked(_))))
        };
        let events = [("put", "a/"), ("put", "a/x"), ("delete", "a/"), ("put", "a/")];
        assert_eq!(events.map(is_reported), [true, false, false, true]);
    }

    #[test]
    fn listings_that_never_end_are_a_failure() {
        let broken = ["reset 5 more"; LISTINGS_MAX as usize];
        assert!(sets(&[&broken[..], &["sync 5"], &broken, &["sync 5"]].concat()).is_ok());
        assert!(sets(&[&broken[..], &broken[..1]].concat()).is_err());
    }
}
