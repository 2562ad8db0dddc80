//! Decides for each change of a write whether an undo takes it back, or leaves its key alone.

use std::collections::BTreeSet;

use crate::client::Client;
use crate::client::history::{Event, HistoryChange, OldValue, Previous};
use crate::client::keys::Item;
use crate::client::listing::ListedKey;
use crate::common::content_type::guessed_content_type;
use crate::tools::bulk::in_use::{InUse, LockState, Skip, guarding_lock, lock_state};
use crate::tools::failure::Failure;

/// The maximum number of keys that are examined one by one, instead of by listing their common prefix. That prefix may
/// have a million other keys.
const SINGLE_KEYS_MAX: usize = 8;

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
    let to_step = |change| Step { change, state: StepState::Pending, guard: Guard::None };
    let mut steps: Vec<Step> = changes.into_iter().rev().map(to_step).collect();

    let mut by_key: Vec<&mut Step> = steps.iter_mut().collect();
    by_key.sort_by(|one, other| one.change.key.cmp(&other.change.key));
    // An empty group would have the empty prefix, which needs the right to read all keys.
    let mut groups = if by_key.is_empty() { Vec::new() } else { vec![by_key.as_mut_slice()] };
    while let Some(group) = groups.pop() {
        let prefix = common_prefix(group);
        let is_one_key = group.iter().all(|step| step.change.key == prefix);
        if is_one_key || (group.len() > SINGLE_KEYS_MAX && client.call().may_list(&prefix)?) {
            examine(client, &prefix, group)?;
            continue;
        }

        // A token may have several prefixes, and no right to list what they have in common.
        let branch = |step: &Step| step.change.key[prefix.len()..].chars().next();
        groups.extend(group.chunk_by_mut(|one, other| branch(one) == branch(other)));
    }
    Ok(steps)
}

/// Plans an undo like [`plan`], for changes that each stand for several writes. If those writes have cancelled each
/// other out, the key counts as already undone.
pub(super) fn plan_merged(client: &mut Client, changes: Vec<HistoryChange>) -> Result<Vec<Step>, Failure> {
    let mut steps = plan(client, changes)?;
    for Step { change, state, .. } in &mut steps {
        let is_as_before = match (&*state, &change.previous) {
            (StepState::LeftAlone(Obstacle::ValueGone), Previous::Unknown) => {
                *state = StepState::LeftAlone(Obstacle::PastUnknown);
                continue;
            }
            (StepState::LeftAlone(Obstacle::ChangedSince(_)), _) => false,
            (_, Previous::Absent) => change.event == Event::Delete,
            (StepState::Pending | StepState::LeftAlone(Obstacle::Locked(_)), Previous::Kept(old)) => {
                change.size == Some(old.size) && has_value(client, &change.key, old)?
            }
            _ => false,
        };
        if is_as_before {
            *state = StepState::AlreadyUndone;
        }
    }
    Ok(steps)
}

/// The longest common prefix of the keys of `steps`, which must be sorted by key.
fn common_prefix(steps: &[&mut Step]) -> String {
    let (Some(first), Some(last)) = (steps.first(), steps.last()) else { return String::new() };
    let pairs = first.change.key.chars().zip(last.change.key.chars());
    pairs.take_while(|(one, other)| one == other).map(|(character, _)| character).collect()
}

/// Decides for each step whether its key is written or left alone. All keys must begin with `prefix`.
fn examine(client: &mut Client, prefix: &str, steps: &mut [&mut Step]) -> Result<(), Failure> {
    let in_use = InUse::below(client, prefix)?;
    let keys: BTreeSet<&str> = steps.iter().map(|step| step.change.key.as_str()).collect();
    let mut existing = in_use.existing(client, &keys)?;

    for step in steps {
        let now = existing.remove(&step.change.key);
        step.state = decide(client, &step.change, now, &in_use)?;
        if step.is_pending() {
            add_guard(client, step)?;
        }
    }
    Ok(())
}

/// Decides whether a change is to be undone, is undone already, or must be left alone. `now` is the current state of
/// its key, if the key exists.
fn decide(
    client: &mut Client,
    change: &HistoryChange,
    now: Option<ListedKey>,
    in_use: &InUse,
) -> Result<StepState, Failure> {
    let is_unchanged = match (change.event, &now) {
        (Event::Put, Some(now)) => now.revision == change.revision,
        (Event::Delete, None) => true,
        _ => false,
    };
    if !change.latest || !is_unchanged {
        let is_undone = match &now {
            Some(now) => has_previous_value(client, change, now)?,
            None => matches!(change.previous, Previous::Absent),
        };
        return Ok(if is_undone {
            StepState::AlreadyUndone
        } else {
            StepState::LeftAlone(Obstacle::ChangedSince(now))
        });
    }

    let has_previous =
        matches!(change.previous, Previous::Absent | Previous::Kept(OldValue { bytes: Some(_), .. }));
    let obstacle = if let Some(skip) = in_use.reason_to_skip(&change.key) {
        Obstacle::InUse(skip)
    } else if !has_previous {
        Obstacle::ValueGone
    } else if now.is_some_and(|now| now.ttl.is_some()) {
        Obstacle::HasTtl
    } else {
        return Ok(StepState::Pending);
    };
    Ok(StepState::LeftAlone(obstacle))
}

/// Whether the key again has the value that `change` replaced. `now` is the key's current entry in a listing.
fn has_previous_value(client: &mut Client, change: &HistoryChange, now: &ListedKey) -> Result<bool, Failure> {
    let Previous::Kept(old) = &change.previous else { return Ok(false) };
    if now.size != old.size || now.ttl.is_some() {
        return Ok(false);
    }
    has_value(client, &change.key, old)
}

/// Whether the key has this value now.
pub(super) fn has_value(client: &mut Client, key: &str, value: &OldValue) -> Result<bool, Failure> {
    let Some(item) = client.call().get(key)? else { return Ok(false) };
    Ok(is_same_value(&item, value))
}

pub(super) fn is_same_value(item: &Item, value: &OldValue) -> bool {
    let expected_type = value.content_type.as_deref().unwrap_or(guessed_content_type(&item.value));
    let has_type = item.content_type.as_deref() == Some(expected_type);
    has_type && value.bytes.as_ref() == Some(&item.value)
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
