//! Turns the changes that an undo takes back into a [plan](crate::tools::bulk::plan), and leaves out the keys that it
//! must not write.
//!
//! The history shows only the keys that the token may write. Any other key is therefore neither undone nor
//! reported, and does not affect the exit code.

use std::collections::BTreeMap;

use crate::client::Client;
use crate::client::history::{Event, HistoryChange, OldValue, Previous};
use crate::client::keys::Item;
use crate::client::scan::common_prefix;
use crate::common::content_type::guessed_content_type;
use crate::common::util::holder_name::is_held_value;
use crate::tools::bulk::commit::{Ending, commit};
use crate::tools::bulk::existing::{Existing, Reach, Wanted};
use crate::tools::bulk::in_use::{Folders, InUse, Skip};
use crate::tools::bulk::origin::Origin;
use crate::tools::bulk::plan::{Decision, Plan, Planner};
use crate::tools::bulk::task::{Mode, Task};
use crate::tools::failure::Failure;
use crate::tools::history::changes::describe_write;

/// What an undo is to take back.
pub(super) struct Selection {
    /// The changes to undo, by key.
    pub(super) changes: BTreeMap<String, Merged>,
    /// Describes the selected writes. The text follows "undo of" in the report.
    pub(super) subject: String,
    /// The command that continues this undo after a failure. It selects the same writes, however much later it runs.
    pub(super) command: String,
    /// Says why the undo cannot know all keys, if there may be unknown ones.
    pub(super) gap: Option<String>,
    /// The revision up to which all writes are selected. `None` if only some writes are.
    pub(super) read_at: Option<u64>,
}

/// One or more changes of a key, as a single one.
#[derive(Debug)]
pub(super) struct Merged {
    /// The last change. Its `previous` field holds the state of the key before the first.
    pub(super) change: HistoryChange,
    /// Whether a time to live that the last change has given is known not to be that of a lock.
    may_undo_ttl: bool,
    /// Whether the first change has replaced a lock or a report, whose value is no longer in `change`.
    has_replaced_held: bool,
}

/// One change, and what the undo does with it.
#[derive(Debug)]
pub(super) struct UndoStep<'a> {
    pub(super) change: &'a HistoryChange,
    pub(super) state: StepState,
    /// The lines that the key would lose and gain. It is empty without `--diff`.
    pub(super) diff: String,
}

/// How far the undo of one key has got.
#[derive(Debug)]
pub(super) enum StepState {
    /// The key is still to be written.
    Pending,
    Written,
    /// The key is as it was before the change, for example after an earlier undo.
    AlreadyUndone,
    /// The key was a lock or a report with a time to live. Only its holder may write it again.
    WasHeld,
    LeftAlone(Obstacle),
}

/// Why an undo does not write a key.
#[derive(Debug)]
pub(super) enum Obstacle {
    /// The key was changed again. The field describes its last write, if it exists.
    ChangedSince(Option<String>),
    ValueGone,
    /// The history lacks some of the changes to take back.
    PastUnknown,
    HasTtl,
    InUse(Skip),
}

impl Merged {
    pub(super) fn of(change: HistoryChange) -> Merged {
        // Only a write that has asked for it leaves a version without a permanent value, and no lock asks.
        let may_undo_ttl =
            matches!(change.previous, Previous::Absent | Previous::Kept(OldValue { ttl: Some(_), .. }));
        Merged { change, may_undo_ttl, has_replaced_held: false }
    }

    /// Notes that the replaced value is too new to show the state before the selected writes.
    pub(super) fn doubt_previous(&mut self) {
        self.has_replaced_held = self.was_held();
        self.change.previous = Previous::Unknown;
    }

    /// Whether the key was held by a process, or was one of its reports.
    fn was_held(&self) -> bool {
        let Some((OldValue { ttl: Some(_), .. }, value)) = old_value(&self.change) else {
            return self.has_replaced_held;
        };
        str::from_utf8(value).is_ok_and(is_held_value)
            || Origin::of_value(&self.change.key, true, value) != Origin::User
    }

    /// The key as the undo writes it. `None` if it deletes the key, or cannot write it.
    fn wanted(&self) -> Option<Wanted<'_>> {
        let (old, value) = old_value(&self.change).filter(|_| !self.was_held())?;
        // A value with no time left exists until the cluster drops it.
        let ttl = old.ttl.map(|ttl| ttl.max(std::time::Duration::from_millis(1)));
        Some(Wanted { key: &self.change.key, value, content_type: old.content_type.as_deref(), ttl })
    }

    /// Decides whether the change is to be undone, is undone already, or must be left alone. `now` is the key, if it
    /// exists, and `decision` is what the plan would do with it.
    fn state(&self, now: Option<&Existing>, decision: &Decision) -> StepState {
        let change = &self.change;
        if self.was_held() {
            return StepState::WasHeld;
        }
        let is_known = matches!(change.previous, Previous::Absent | Previous::Kept(_));
        if is_known && *decision == Decision::Equal {
            return StepState::AlreadyUndone;
        }

        let is_unchanged = match (change.event, now) {
            (Event::Put, Some(now)) => change.latest && now.revision == change.revision,
            // This cannot notice a key that is created and deleted again during the undo.
            (Event::Delete, None) => change.latest,
            _ => false,
        };
        let obstacle = if !is_unchanged {
            let describe =
                |now: &Existing| describe_write(now.revision, now.writer.as_deref(), now.written.as_deref());
            Obstacle::ChangedSince(now.map(describe))
        } else if let Decision::Skip(skip) = decision {
            Obstacle::InUse(skip.clone())
        } else if !change.is_recorded() {
            Obstacle::PastUnknown
        } else if !is_known {
            Obstacle::ValueGone
        } else if now.is_some_and(|now| now.has_ttl) && !self.may_undo_ttl {
            Obstacle::HasTtl
        } else {
            return StepState::Pending;
        };
        StepState::LeftAlone(obstacle)
    }
}

/// The value that a change has replaced, with its bytes, if it is kept.
pub(super) fn old_value(change: &HistoryChange) -> Option<(&OldValue, &[u8])> {
    let Previous::Kept(old) = &change.previous else { return None };
    Some((old, old.bytes.as_deref()?))
}

impl UndoStep<'_> {
    pub(super) fn is_pending(&self) -> bool {
        matches!(self.state, StepState::Pending)
    }

    /// Whether the history lacks what the undo would have to write.
    pub(super) fn lacks_value(&self) -> bool {
        matches!(self.state, StepState::LeftAlone(Obstacle::ValueGone | Obstacle::PastUnknown))
    }
}

impl Selection {
    /// Plans the undo, and writes it unless this is a dry run. `review` can refuse the steps before each attempt. Returns
    /// the steps in the order of their keys.
    pub(super) fn commit(
        &self,
        client: &mut Client,
        mode: Mode,
        mut review: impl FnMut(&mut Client, &[UndoStep<'_>], &Plan<'_>) -> Result<(), Failure>,
    ) -> Result<(Vec<UndoStep<'_>>, Ending), Failure> {
        let keys: Vec<&str> = self.changes.keys().map(String::as_str).collect();
        let mut wanted = Vec::new();
        // It includes the keys without a value to write, so that the plan reads them.
        let mut unwanted = Vec::new();
        for (key, merged) in &self.changes {
            match merged.wanted() {
                Some(key) => wanted.push(key),
                None => unwanted.push(key.as_str()),
            }
        }

        let (prefixes, in_use) = survey(client, &keys)?;
        let prefix = keys.first().zip(keys.last()).map_or("", |(first, last)| common_prefix(first, last));
        let planner = Planner { task: Task::Undo, mode, prefix, in_use: Some(&in_use) };
        let reach = Reach::NamedKeys { unwanted: &unwanted, prefixes: &prefixes };
        let mut steps = Vec::new();
        let committed = commit(
            client,
            planner,
            &wanted,
            reach,
            crc32c::crc32c(self.command.as_bytes()),
            |client, plan| {
                steps = self.judge(plan, mode);
                review(client, &steps, plan)
            },
        )?;

        let written: Vec<usize> = match &committed.ending {
            _ if mode.is_dry_run() => Vec::new(),
            Ending::Complete { .. } => (0..committed.plan.steps.len()).collect(),
            Ending::Interrupted { written, .. } => written.clone(),
        };
        for position in written {
            let key = &*committed.plan.steps[position].key;
            let row = steps.binary_search_by_key(&key, |step| &step.change.key).expect("each key has a step");
            if steps[row].is_pending() {
                steps[row].state = StepState::Written;
            }
        }
        Ok((steps, committed.ending))
    }

    /// Decides about each key of a plan, and removes those that the undo does not write.
    fn judge(&self, plan: &mut Plan<'_>, mode: Mode) -> Vec<UndoStep<'_>> {
        let mut steps = Vec::new();
        for planned in std::mem::take(&mut plan.steps) {
            let merged = &self.changes[&*planned.key];
            let state = merged.state(plan.existing.keys.get(&*planned.key), &planned.decision);
            let is_shown = mode == Mode::Diff && matches!(state, StepState::Pending);
            let diff = if is_shown { plan.diff(&planned) } else { String::new() };
            if matches!(state, StepState::Pending | StepState::AlreadyUndone) {
                plan.steps.push(planned);
            }
            steps.push(UndoStep { change: &merged.change, state, diff });
        }
        steps.sort_by_key(|step| &step.change.key);
        steps
    }
}

/// Finds the prefixes with which the client may list these sorted keys, and what is in use there.
fn survey<'a>(client: &mut Client, keys: &'a [&'a str]) -> Result<(Vec<&'a str>, InUse), Failure> {
    let mut prefixes = Vec::new();
    let mut in_use = InUse::default();
    let groups = client.call().listable_groups(keys)?;
    for group in groups {
        let mut folders = Folders::none();
        for key in group.keys {
            folders.add_key(key);
        }
        in_use.extend(InUse::within(client, group.prefix, &folders)?);
        prefixes.push(group.prefix);
    }
    Ok((prefixes, in_use))
}

/// Whether the value and the type of an item are those of `old`. Without a type, a value is served with the guessed one.
pub(super) fn is_same_value(item: &Item, old: &OldValue) -> bool {
    if old.bytes.as_ref() != Some(&item.value) {
        return false;
    }
    let guessed = guessed_content_type(&item.value);
    item.content_type.as_deref().unwrap_or(guessed) == old.content_type.as_deref().unwrap_or(guessed)
}
