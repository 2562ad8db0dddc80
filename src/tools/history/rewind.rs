//! Merges each key's changes after a revision into one, for `keva undo --to` and `keva get --at`.
//!
//! The history has holes, so a key's state at that revision needs a proof. A value that was replaced after the revision
//! is a proof if it was written no later than the revision. A later creation of the key does not prove that the key was
//! absent, because the history may have dropped a deletion before it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::client::Client;
use crate::client::history::{Event, HistoryChange, Previous, Query, Scope};
use crate::client::listing::{ListedKey, Listing};
use crate::client::watch::{EventKind, Watched};
use crate::tools::failure::Failure;
use crate::tools::history::changes::nothing_found;
use crate::tools::history::moment::Moment;
use crate::tools::history::next_command;
use crate::tools::history::undo_plan::Selection;
use crate::tools::terminal::output::warn;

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

/// All changes of one key after the revision to which the undo goes back, merged into one.
struct Merged {
    /// The key's last change. Its `previous` field holds the state of the key at the target revision.
    change: HistoryChange,
    /// The revision at which the key was created, while it is unproven that the key was absent at the target revision.
    /// The history may have dropped a deletion in between.
    doubtful_creation: Option<u64>,
}

/// What the history knows of the changes of some keys after a revision.
pub(super) struct Rewound {
    pub(super) revision: u64,
    /// Whether the history reaches back to the revision. Otherwise it may lack keys that were deleted since.
    pub(super) is_covered: bool,
    /// The last change of each key. Its `previous` field holds the state of the key at the revision.
    pub(super) changes: BTreeMap<String, HistoryChange>,
}

pub(super) fn select(client: &mut Client, scope: Scope<'_>, target: Target) -> Result<Selection, Failure> {
    let Rewound { revision, is_covered, mut changes } = rewind(client, scope, target)?;
    let mut gap = None;
    if let Scope::Prefix(prefix) = scope {
        add_unrecorded(client, prefix, revision, &mut changes)?;
        if !is_covered {
            let text = format!("the history does not reach back to revision {revision}");
            warn(&format!("{text}, so it may lack keys that were deleted since; see keva status"));
            gap = Some(text);
        }
    }

    Ok(Selection {
        changes: changes.into_values().rev().collect(),
        subject: format!("the writes after revision {revision}"),
        command: next_command::undo_to(revision, scope),
        gap,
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
    let changes = client.call().history(&query)?.changes;
    let probe = client.call().probe(name)?;
    if changes.is_empty() && (!probe.has_keys || matches!(scope, Scope::Key(_))) {
        return Err(nothing_found(&query));
    }

    let revision = match target {
        Target::Time(moment) => moment.revision(client, scope, &changes)?,
        Target::Revision(revision) => revision,
    };
    if revision > probe.revision {
        return Err(Failure::no(format!(
            "there is no revision {revision} yet; the newest is {}",
            probe.revision
        )));
    }

    let is_covered = reaches_back(client, &changes, revision)?;
    let mut keys = merge_by_key(changes, revision, is_covered);
    confirm_creations(client, watched, revision, &mut keys)?;
    let changes = keys.into_iter().map(|(key, merged)| (key, merged.into_change())).collect();
    Ok(Rewound { revision, is_covered, changes })
}

/// Whether the history has a change at or before `revision`. If so, it also has each key's last replacement or deletion
/// after that revision, because such a change is dropped only when it is the oldest of all.
pub(super) fn reaches_back(
    client: &mut Client,
    changes: &[HistoryChange],
    revision: u64,
) -> Result<bool, Failure> {
    if changes.iter().any(|change| change.is_recorded() && change.revision <= revision) {
        return Ok(true);
    }
    match client.call().cluster().map(|view| view.history) {
        Ok(status) => Ok(status.oldest_revision.is_some_and(|oldest| oldest <= revision)),
        Err(error) if error.is_denied() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn merge_by_key(changes: Vec<HistoryChange>, revision: u64, is_covered: bool) -> BTreeMap<String, Merged> {
    let mut keys: BTreeMap<String, Merged> = BTreeMap::new();
    for change in changes.into_iter().filter(|change| change.revision > revision) {
        let creation = if matches!(change.previous, Previous::Absent) { Some(change.revision) } else { None };
        if let Some(merged) = keys.get_mut(&change.key) {
            merged.change.previous = change.previous;
            merged.doubtful_creation = creation;
        } else {
            // No later change of this key can have pushed a deletion out.
            let doubtful_creation = if is_covered { None } else { creation };
            keys.insert(change.key.clone(), Merged { change, doubtful_creation });
        }
    }

    for Merged { change, .. } in keys.values_mut() {
        let written = match &change.previous {
            Previous::Kept(old) => old.revision,
            Previous::NotKept { revision } => *revision,
            Previous::Absent | Previous::Unknown => continue,
        };
        if written > revision {
            change.previous = Previous::Unknown;
        }
    }
    keys
}

/// Checks whether each key with a `doubtful_creation` was absent at `revision`: the history may have dropped a deletion
/// in between. It replays the changes with a watch, which delivers all of them, or says that it cannot.
fn confirm_creations(
    client: &mut Client,
    watched: Watched<'_>,
    revision: u64,
    keys: &mut BTreeMap<String, Merged>,
) -> Result<(), Failure> {
    let Some(last) = keys.values().filter_map(|merged| merged.doubtful_creation).max() else { return Ok(()) };
    client.call().watch(watched, Some(revision), |event| {
        let event = event.decode()?;
        if event.kind == EventKind::Reset {
            return Ok(ControlFlow::Break(()));
        }

        if let Some(merged) = event.key.and_then(|key| keys.get_mut(&key))
            && let Some(creation) = merged.doubtful_creation.take()
            && creation != event.revision
        {
            merged.change.previous = Previous::Unknown;
        }
        let is_done = event.revision >= last && !event.more;
        Ok(if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })
}

/// Adds the permanent keys that were written after the revision without a trace in the history, so that the report can
/// name them.
fn add_unrecorded(
    client: &mut Client,
    prefix: &str,
    after: u64,
    keys: &mut BTreeMap<String, HistoryChange>,
) -> Result<(), Failure> {
    client.call().each_key(Listing::of(prefix), |listed| {
        let ListedKey { key, revision, size, ttl, writer, written, .. } = listed;
        if revision > after && ttl.is_none() && !keys.contains_key(&key) {
            let change = HistoryChange {
                key: key.clone(),
                revision,
                event: Event::Put,
                writer,
                written,
                size: Some(size),
                kept: true,
                latest: true,
                previous: Previous::Unknown,
            };
            keys.insert(key, change);
        }
        Ok(())
    })
}

impl Merged {
    fn into_change(mut self) -> HistoryChange {
        if self.doubtful_creation.is_some() {
            self.change.previous = Previous::Unknown;
        }
        self.change
    }
}
