//! Checks key by key that a history is linearizable. It uses only the values, so wrong revisions cannot hide wrong
//! values. If a key has too many concurrent operations to try all orders, for example after a majority had no space for
//! seconds, the order of the revisions is checked instead.

use std::collections::BTreeMap;

use porcupine_rs::{Model, check_operations, check_operations_info, visualize_path};

use super::history::{Action, History, Operation, Outcome};
use super::witness;

/// A key with more concurrent operations is undecided: each one doubles the search.
const AT_A_TIME_MAX: usize = 12;

/// The end of an operation that may take effect at any time, or never.
const NEVER: i64 = i64::MAX;

/// The value of a key that is absent.
const ABSENT: u64 = 0;

/// One key: reads, writes, and writes on a condition.
#[derive(Clone, Debug)]
struct KeyModel;

/// An operation with its result. `done` is `None` when the client does not know whether the condition held.
#[derive(Clone, Copy, Debug)]
enum Step {
    Read { found: u64 },
    Write { value: u64 },
    WriteIf { expected: u64, value: u64, done: Option<bool> },
}

impl Model for KeyModel {
    type State = u64;
    type Op = Step;
    type Metadata = String;

    fn init() -> u64 {
        ABSENT
    }

    fn step(state: &u64, step: &Step) -> (bool, u64) {
        match *step {
            Step::Read { found } => (found == *state, *state),
            Step::Write { value } => (true, value),
            Step::WriteIf { expected, value, done } => {
                let holds = expected == *state;
                (done.is_none_or(|done| done == holds), if holds { value } else { *state })
            }
        }
    }
}

/// Checks every key.
pub fn check(history: &History) -> Result<(), String> {
    for (key, operations) in history.by_key() {
        if !is_right(key, &operations)? {
            witness::check(history)?;
        }
    }
    Ok(())
}

/// Returns `false` if the key is undecided.
fn is_right(key: u32, operations: &[Operation]) -> Result<bool, String> {
    let seen = first_sightings(operations);
    let all: Vec<_> = operations.iter().filter_map(|operation| step_of(operation, &seen)).collect();
    // Most histories are linearizable without the writes of unknown outcome, and that is quick to check.
    let certain: Vec<_> = all.iter().filter(|step| step.return_time != NEVER).cloned().collect();
    for steps in [&certain, &all] {
        if at_a_time(steps) > AT_A_TIME_MAX {
            return Ok(false);
        }
        if check_operations::<KeyModel>(steps) {
            return Ok(true);
        }
    }
    Err(format!("key {key}: not linearizable. {}", picture(key, &all)))
}

/// The most operations that were under way at the same time.
fn at_a_time(steps: &[porcupine_rs::Operation<KeyModel>]) -> usize {
    let mut ends: Vec<i64> = steps.iter().map(|step| step.return_time).collect();
    ends.sort_unstable();
    let mut calls: Vec<i64> = steps.iter().map(|step| step.call_time).collect();
    calls.sort_unstable();
    let under_way = |(begun, call)| begun + 1 - ends.partition_point(|end| end < call);
    calls.iter().enumerate().map(under_way).max().unwrap_or_default()
}

/// When each value was first known to be in the key: the earliest end of an operation that saw it.
fn first_sightings(operations: &[Operation]) -> BTreeMap<u64, u64> {
    let mut seen = BTreeMap::new();
    for operation in operations {
        let value = match (operation.action, operation.outcome) {
            (_, Outcome::Found(version)) => version.value,
            (Action::CompareAndSet { expected, .. }, Outcome::Done) => expected.value,
            _ => continue,
        };
        let first = seen.entry(value).or_insert(operation.end);
        *first = operation.end.min(*first);
    }
    seen
}

fn step_of(operation: &Operation, seen: &BTreeMap<u64, u64>) -> Option<porcupine_rs::Operation<KeyModel>> {
    let done = match operation.outcome {
        Outcome::NotApplied => return None,
        Outcome::Found(_) | Outcome::Missing | Outcome::Done => Some(true),
        Outcome::ConditionFailed(_) | Outcome::Mismatch => Some(false),
        Outcome::Unknown => None,
    };
    // A write with an unknown outcome may take effect at any time. A client that saw its value proves that it had by
    // then.
    let sighting = operation.action.value().and_then(|value| seen.get(&value).copied());
    let (end, done) = match (done, sighting) {
        (Some(_), _) => (operation.end, done),
        (None, Some(seen_at)) => (seen_at.max(operation.call + 1), Some(true)),
        (None, None) => (NEVER.cast_unsigned(), None),
    };
    let op = match operation.action {
        Action::Get => Step::Read {
            found: match operation.outcome {
                Outcome::Found(version) => version.value,
                _ => ABSENT,
            },
        },
        Action::Put { value } => Step::Write { value },
        Action::Delete => Step::Write { value: ABSENT },
        Action::Create { value } => Step::WriteIf { expected: ABSENT, value, done },
        Action::CompareAndSet { expected, value } => Step::WriteIf { expected: expected.value, value, done },
    };
    Some(porcupine_rs::Operation {
        client_id: Some(operation.client),
        call_time: operation.call.cast_signed(),
        return_time: end.cast_signed(),
        op,
        metadata: operation.revision.map(|revision| format!("revision {revision}")),
    })
}

/// Draws the history of a key that is wrong.
fn picture(key: u32, steps: &[porcupine_rs::Operation<KeyModel>]) -> String {
    let (_, info) = check_operations_info::<KeyModel>(steps);
    let path = crate::built::scratch_directory().join(format!("history-of-key-{key}.html"));
    match visualize_path::<KeyModel>(&info, &path) {
        Ok(()) => format!("Look at {}", path.display()),
        Err(error) => format!("No picture: {error}"),
    }
}
