//! Merges each key's changes after a revision into one, for `keva undo --to` and `keva get --at`.
//!
//! The history has holes, so a key's state at that revision needs a proof. A value that was replaced after the revision
//! is a proof if it was written no later than the revision. A later creation of the key does not prove that the key was
//! absent, if the history may have dropped a deletion before it. From format level 6, the history says whether it has.
//!
//! A backup has no history. A restore into a running cluster therefore records each new key as a creation,
//! and an undo to an earlier revision deletes that key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::client::Client;
use crate::client::history::{Changes, Event, HistoryChange, Previous, Query, Scope};
use crate::client::listing::{ListedKey, Listing, Preview};
use crate::client::watch::{EventKind, Watched};
use crate::common::services;
use crate::tools::bulk::origin::Origin;
use crate::tools::bulk::usage::Usage;
use crate::tools::failure::Failure;
use crate::tools::history::changes::nothing_found;
use crate::tools::history::moment::Moment;
use crate::tools::history::undo_plan::{Merged, Selection};
use crate::tools::next_command;
use crate::tools::terminal::table::quoted;

/// The time or revision to which a command goes back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Target {
    Time(Moment),
    Revision(u64),
}

impl Target {
    /// Parses the value of `--at`, where a bare number is a revision.
    pub(crate) fn parse(text: &str) -> Result<Target, String> {
        if text.trim().parse::<f64>().is_err() {
            return Moment::parse(text).map(Target::Time);
        }
        match text.parse() {
            Ok(revision @ 1..) => Ok(Target::Revision(revision)),
            _ => Err(String::from("a revision is a whole number, from 1")),
        }
    }
}

/// All changes of one key after the revision to which the undo goes back.
struct KeyChanges {
    merged: Merged,
    /// The revision at which the key was created, while it is unproven that the key was absent at the target revision.
    /// The history may have dropped a deletion in between.
    doubtful_creation: Option<u64>,
}

/// What the history knows of the changes of some keys after a revision.
pub(super) struct Rewound {
    pub(super) revision: u64,
    /// The revision at which the history was read.
    read_at: u64,
    /// Whether the history has the last deletion of each key after the revision. Otherwise it may lack whole keys.
    pub(super) is_covered: bool,
    /// The changes of each key. Their `previous` field holds the state of the key at the revision.
    pub(super) changes: BTreeMap<String, Merged>,
}

pub(super) fn select(client: &mut Client, scope: Scope<'_>, target: Target) -> Result<Selection, Failure> {
    let mut rewound = rewind(client, scope, target)?;
    let revision = rewound.revision;
    let mut gap = None;
    if let Scope::Prefix(prefix) = scope {
        client.call().each_preview(Listing::of(prefix), |preview| rewound.add_unrecorded(preview))?;
        if !rewound.is_covered {
            gap = Some(format!(
                "the history does not reach back to revision {revision}, and may lack deleted keys"
            ));
        }
    }

    Ok(Selection {
        changes: rewound.changes,
        subject: format!("the writes after revision {revision}"),
        command: next_command::undo_to(revision, scope),
        gap,
        read_at: Some(rewound.read_at),
    })
}

pub(super) fn rewind(client: &mut Client, scope: Scope<'_>, target: Target) -> Result<Rewound, Failure> {
    let (name, watched) = match scope {
        Scope::Key(key) => (key, Watched::Key(key)),
        Scope::Prefix(prefix) => (prefix, Watched::Prefix(prefix)),
        Scope::All => {
            return Err(Failure::usage(
                "this would undo the changes of all keys in the cluster; name a prefix, such as app/",
            ));
        }
    };
    let query = Query { scope, revision: None, limit: None, with_values: true };
    let history = client.call().history(&query)?;
    let probe = client.call().probe(name)?;
    if history.changes.is_empty() && (!probe.has_keys || matches!(scope, Scope::Key(_))) {
        return Err(nothing_found(&query));
    }
    if let (Scope::Key(key), Some(last)) = (scope, history.changes.first())
        && last.event == Event::Delete
        && last.has_replaced_mark()
    {
        return Err(Failure::no(format!("{} is a folder; for its keys, use --prefix", quoted(key))));
    }

    let revision = match target {
        Target::Time(moment) => moment.revision(client, scope, &history.changes)?,
        Target::Revision(revision) => revision,
    };
    if revision > probe.revision {
        return Err(Failure::no(format!(
            "there is no revision {revision} yet; the newest is {}",
            probe.revision
        )));
    }

    let is_covered = is_covered(client, &history, revision)?;
    let read_at = history.extent.revision;
    let mut keys = merge_by_key(history, revision, is_covered);
    confirm_creations(client, watched, revision, &mut keys)?;
    let mut changes = BTreeMap::new();
    for (key, KeyChanges { mut merged, doubtful_creation }) in keys {
        if merged.change.has_replaced_mark() {
            return Err(within_large_change(&key, revision));
        }
        if doubtful_creation.is_some() {
            merged.change.previous = Previous::Unknown;
        }
        changes.insert(key, merged);
    }
    Ok(Rewound { revision, read_at, is_covered, changes })
}

/// The failure for a revision at which a folder had the mark of a large change.
pub(super) fn within_large_change(folder: &str, revision: u64) -> Failure {
    Failure::no(format!(
        "at revision {revision}, {} was in the middle of a large change; {} shows where that began and ended",
        quoted(folder),
        next_command::history(folder)
    ))
}

/// Whether the history has the last deletion of each selected key after `revision`. Below format level 6, such a deletion
/// is dropped only as the oldest change of all, so it is enough that the history has one at or before `revision`.
pub(super) fn is_covered(client: &mut Client, history: &Changes, revision: u64) -> Result<bool, Failure> {
    if let Some(lost) = history.extent.lost {
        return Ok(lost.deletion <= revision);
    }
    if history.changes.iter().any(|change| change.is_recorded() && change.revision <= revision) {
        return Ok(true);
    }
    match client.call().cluster().map(|view| view.history) {
        Ok(status) => Ok(status.oldest_revision.is_some_and(|oldest| oldest <= revision)),
        Err(error) if error.is_denied() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Merges the changes after `revision`. It leaves out the marks of large changes that have begun and ended since.
fn merge_by_key(history: Changes, revision: u64, is_covered: bool) -> BTreeMap<String, KeyChanges> {
    let counted_since = history.extent.lost.map_or(u64::MAX, |lost| lost.counted_since);
    let mut keys: BTreeMap<String, KeyChanges> = BTreeMap::new();
    let mut ended_marks = BTreeSet::new();
    for change in history.changes.into_iter().filter(|change| change.revision > revision) {
        let creation = if matches!(change.previous, Previous::Absent) { Some(change.revision) } else { None };
        if let Some(key) = keys.get_mut(&change.key) {
            key.merged.change.previous = change.previous;
            // The later changes may have pushed a deletion out before the history began to count those.
            key.doubtful_creation = creation.filter(|creation| !is_covered || *creation < counted_since);
        } else {
            let key = change.key.clone();
            let merged = Merged::of(change);
            if merged.change.has_replaced_mark() && merged.change.event == Event::Delete {
                ended_marks.insert(key.clone());
            }
            keys.insert(key, KeyChanges { merged, doubtful_creation: creation.filter(|_| !is_covered) });
        }
    }

    for KeyChanges { merged, .. } in keys.values_mut() {
        let written = match &merged.change.previous {
            Previous::Kept(old) => old.revision,
            Previous::NotKept { revision } => *revision,
            Previous::Absent | Previous::Unknown => continue,
        };
        if written > revision {
            merged.doubt_previous();
        }
    }
    keys.retain(|key, KeyChanges { merged, .. }| {
        !ended_marks.contains(key) || matches!(merged.change.previous, Previous::Kept(_))
    });
    keys
}

/// Checks whether each key with a `doubtful_creation` was absent at `revision`: the history may have dropped a deletion
/// in between. It replays the changes with a watch, which delivers all of them, or says that it cannot.
fn confirm_creations(
    client: &mut Client,
    watched: Watched<'_>,
    revision: u64,
    keys: &mut BTreeMap<String, KeyChanges>,
) -> Result<(), Failure> {
    let Some(last) = keys.values().filter_map(|key| key.doubtful_creation).max() else { return Ok(()) };
    client.call().watch(watched, Some(revision), |event| {
        let event = event.decode()?;
        if event.kind == EventKind::Reset {
            return Ok(ControlFlow::Break(()));
        }

        if let Some(key) = event.key.and_then(|key| keys.get_mut(&key))
            && let Some(creation) = key.doubtful_creation.take()
            && creation != event.revision
        {
            key.merged.change.previous = Previous::Unknown;
        }
        let is_done = event.revision >= last && !event.more;
        Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })
}

impl Rewound {
    /// Adds a key if its last write came after the revision, and the history lacks that write. A key that a client holds
    /// or renews describes the present, and is no change to take back.
    fn add_unrecorded(&mut self, preview: Preview) {
        let recorded =
            self.changes.get(&preview.listed.key).map_or(self.revision, |merged| merged.change.revision);
        if preview.listed.revision <= recorded || is_of_a_client(&preview) {
            return;
        }

        let ListedKey { key, revision, size, ttl, writer, written, .. } = preview.listed;
        // What a permanent key was at the revision stays known. A key with a time to live may be a lock.
        let known = self.changes.remove(&key).filter(|_| ttl.is_none());
        let change = HistoryChange {
            key: key.clone(),
            revision,
            event: Event::Put,
            writer,
            written,
            size: Some(size),
            kept: true,
            // A write during the undo wins.
            latest: revision <= self.read_at,
            previous: known.map_or(Previous::Unknown, |known| known.change.previous),
        };
        self.changes.insert(key, Merged::of(change));
    }
}

/// Whether a key with a time to live is held or renewed, or is one that Keva's own commands write.
fn is_of_a_client(preview: &Preview) -> bool {
    let value = preview.text.as_deref().unwrap_or_default();
    let is_of_keva = preview.listed.key.starts_with(services::FOLDER)
        || Origin::of_value(&preview.listed.key, true, value.as_bytes()) != Origin::User;
    preview.listed.ttl.is_some() && (Usage::of(preview) != Usage::Expiring || is_of_keva)
}
