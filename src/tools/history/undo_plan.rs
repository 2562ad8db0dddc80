//! Decides for each change of a write whether an undo takes it back, or leaves its key alone.

use std::collections::BTreeMap;

use crate::client::Client;
use crate::client::history::{Event, HistoryChange, OldValue, Previous};
use crate::client::keys::Item;
use crate::client::listing::ListedKey;
use crate::client::scan::{KeyGroup, Targets};
use crate::client::values::{KeyValue, ValueRanges};
use crate::common::content_type::guessed_content_type;
use crate::tools::bulk::in_use::{Folders, InUse, LockState, Skip, guarding_lock, lock_state};
use crate::tools::failure::Failure;

/// What an undo is to take back.
pub(super) struct Selection {
    /// The changes to undo, at most one for each key. The last is undone first.
    pub(super) changes: Vec<HistoryChange>,
    /// Describes the selected writes. The text follows "undo of" in the report.
    pub(super) subject: String,
    /// The command that continues this undo after a failure. It selects the same writes, however much later it runs.
    pub(super) command: String,
    /// Describes the changes that the history lacks and whose keys are unknown, if there may be any.
    pub(super) gap: Option<String>,
}

/// One change, and what the undo does with it.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) change: HistoryChange,
    pub(super) state: StepState,
    pub(super) guard: Guard,
}

/// The lock with which a tool such as Terraform protects a key.
#[derive(Debug)]
pub(super) enum Guard {
    None,
    /// This lock must still be free when the key is written.
    Free(String),
    /// The client's token may not read this lock.
    Hidden(String),
}

/// How far the undo of one key has got.
#[derive(Debug)]
pub(super) enum StepState {
    /// The key is still to be written.
    Pending,
    Written,
    /// The key is as it was before the change, for example after an earlier undo.
    AlreadyUndone,
    LeftAlone(Obstacle),
}

/// Why an undo does not write a key.
#[derive(Debug)]
pub(super) enum Obstacle {
    /// The key was changed again. The field is its current state, if it exists.
    ChangedSince(Option<ListedKey>),
    /// The key was changed while the undo ran.
    ChangedMeanwhile,
    ValueGone,
    /// The history lacks some of the changes to take back.
    PastUnknown,
    HasTtl,
    InUse(Skip),
    /// This lock of a tool protects the key, and is held.
    Locked(String),
}

impl Step {
    pub(super) fn is_pending(&self) -> bool {
        matches!(self.state, StepState::Pending)
    }

    /// The value that the undo writes, with its bytes. `None` if there is none to write.
    pub(super) fn old_value(&self) -> Option<(&OldValue, &[u8])> {
        let Previous::Kept(old) = &self.change.previous else { return None };
        Some((old, old.bytes.as_deref()?))
    }
}

/// Plans the undo of the changes of one write, which were read with their values. The steps have the order of the
/// write: if the undo's own writes push changes out of the history, they push out those that are undone already.
pub(super) fn plan(client: &mut Client, changes: Vec<HistoryChange>) -> Result<Vec<Step>, Failure> {
    plan_steps(client, changes, Writes::One)
}

/// Plans an undo like [`plan`], for changes that each stand for several writes. If those writes have cancelled each
/// other out, the key counts as already undone.
pub(super) fn plan_merged(client: &mut Client, changes: Vec<HistoryChange>) -> Result<Vec<Step>, Failure> {
    plan_steps(client, changes, Writes::Several)
}

/// How many writes a change stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writes {
    One,
    Several,
}

/// What the cluster has of a changed key now.
#[derive(Default)]
struct Present {
    /// `None` if the key does not exist.
    listed: Option<ListedKey>,
    /// The key has the value that the change has replaced. It is only compared if that can change the plan.
    has_previous_value: bool,
}

fn plan_steps(
    client: &mut Client,
    changes: Vec<HistoryChange>,
    writes: Writes,
) -> Result<Vec<Step>, Failure> {
    let by_key: BTreeMap<&str, &HistoryChange> =
        changes.iter().map(|change| (change.key.as_str(), change)).collect();
    let keys: Vec<&str> = by_key.keys().copied().collect();

    let mut decisions = BTreeMap::new();
    let groups = client.call().listable_groups(&keys)?;
    for group in groups {
        let mut folders = Folders::none();
        for key in group.keys {
            folders.add_key(key);
        }
        let in_use = InUse::within(client, group.prefix, &folders)?;
        let mut present = read_present(client, group, &by_key, writes)?;
        for &key in group.keys {
            let present = present.remove(key).unwrap_or_default();
            decisions.insert(key.to_owned(), decide(by_key[key], present, &in_use, writes));
        }
    }

    let mut steps = Vec::new();
    for change in changes.into_iter().rev() {
        let state = decisions.remove(&change.key).expect("each key has one change");
        let mut step = Step { change, state, guard: Guard::None };
        if step.is_pending() {
            add_guard(client, &mut step)?;
        }
        steps.push(step);
    }
    Ok(steps)
}

/// Reads the existing keys of a group.
fn read_present<'a>(
    client: &mut Client,
    group: KeyGroup<'_>,
    changes: &BTreeMap<&'a str, &HistoryChange>,
    writes: Writes,
) -> Result<BTreeMap<&'a str, Present>, Failure> {
    let mut present = BTreeMap::new();
    let mut ranges = ValueRanges::default();
    client.call().scan_keys(group.prefix, Targets::Keys(group.keys), |page| {
        ranges.note_jump();
        for listed in page {
            let Some((&key, change)) = changes.get_key_value(listed.key.as_str()) else {
                ranges.add(&listed, false);
                continue;
            };
            let matters = writes == Writes::Several || !is_unchanged(change, Some(&listed));
            ranges.add(&listed, matters && may_have_previous_value(change, &listed));
            present.insert(key, Present { listed: Some(listed), has_previous_value: false });
        }
    })?;

    client.call().read_ranges(group.prefix, &ranges, |KeyValue { key, value, content_type, .. }| {
        if let Some(present) = present.get_mut(key.as_str())
            && let Some(listed) = &present.listed
            && let change = changes[key.as_str()]
            && let Previous::Kept(old) = &change.previous
            && may_have_previous_value(change, listed)
        {
            present.has_previous_value = is_old_value(&value, content_type.as_deref(), old);
        }
    })?;
    Ok(present)
}

fn may_have_previous_value(change: &HistoryChange, now: &ListedKey) -> bool {
    let Previous::Kept(old) = &change.previous else { return false };
    now.size == old.size && now.ttl.is_none()
}

/// Whether the key is as the change has left it. `now` is `None` if the key does not exist.
fn is_unchanged(change: &HistoryChange, now: Option<&ListedKey>) -> bool {
    match (change.event, now) {
        (Event::Put, Some(now)) => change.latest && now.revision == change.revision,
        (Event::Delete, None) => change.latest,
        _ => false,
    }
}

/// Decides whether a change is to be undone, is undone already, or must be left alone.
fn decide(change: &HistoryChange, present: Present, in_use: &InUse, writes: Writes) -> StepState {
    let Present { listed: now, has_previous_value } = present;
    let was_absent = matches!(change.previous, Previous::Absent);
    let is_as_before = has_previous_value || (was_absent && now.is_none());
    let is_unchanged = is_unchanged(change, now.as_ref());
    if is_as_before && (writes == Writes::Several || !is_unchanged) {
        return StepState::AlreadyUndone;
    }

    let has_previous =
        was_absent || matches!(change.previous, Previous::Kept(OldValue { bytes: Some(_), .. }));
    let obstacle = if !is_unchanged {
        Obstacle::ChangedSince(now)
    } else if let Some(skip) = in_use.reason_to_skip(&change.key) {
        Obstacle::InUse(skip)
    } else if writes == Writes::Several && !change.is_recorded() {
        Obstacle::PastUnknown
    } else if !has_previous {
        Obstacle::ValueGone
    } else if now.is_some_and(|now| now.ttl.is_some()) {
        Obstacle::HasTtl
    } else {
        return StepState::Pending;
    };
    StepState::LeftAlone(obstacle)
}

/// Whether the key has this value now.
pub(super) fn has_value(client: &mut Client, key: &str, value: &OldValue) -> Result<bool, Failure> {
    let Some(item) = client.call().get(key)? else { return Ok(false) };
    Ok(is_same_value(&item, value))
}

pub(super) fn is_same_value(item: &Item, value: &OldValue) -> bool {
    is_old_value(&item.value, item.content_type.as_deref(), value)
}

/// Whether a value and its type are those of `old`. Without a type, a value is served with the guessed one.
fn is_old_value(value: &[u8], content_type: Option<&str>, old: &OldValue) -> bool {
    if old.bytes.as_deref() != Some(value) {
        return false;
    }
    let guessed = guessed_content_type(value);
    content_type.unwrap_or(guessed) == old.content_type.as_deref().unwrap_or(guessed)
}

/// Makes the step conditional on a free lock, if a tool such as Terraform protects its key with one. A holder of that
/// lock has read the key, and will write it again.
fn add_guard(client: &mut Client, step: &mut Step) -> Result<(), Failure> {
    let Some(lock) = guarding_lock(&step.change.key) else { return Ok(()) };
    match lock_state(client, &lock)? {
        LockState::Free => step.guard = Guard::Free(lock),
        LockState::Hidden => step.guard = Guard::Hidden(lock),
        LockState::Held => step.state = StepState::LeftAlone(Obstacle::Locked(lock)),
    }
    Ok(())
}
