//! Writes the old values of an undo, each only if its key is still as the undone write left it.

use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::client::batch::{Batch, OPERATION_BYTES_MAX, large_put, put_operation, transaction};
use crate::cli::client::request::Request;
use crate::cli::failure::Failure;
use crate::cli::history::changes::Event;
use crate::cli::history::undo_plan::{Obstacle, Step, StepState, is_held};
use crate::cli::process::progress::Progress;

/// A step as a part of a transaction.
struct StepJson<'a> {
    step: &'a mut Step,
    conditions: Vec<Value>,
    operation: Vec<u8>,
    /// The length of the conditions and the operation.
    bytes: usize,
}

impl StepJson<'_> {
    fn new(step: &mut Step) -> StepJson<'_> {
        let change = &step.change;
        let mut conditions = vec![match change.event {
            Event::Put => json!({"key": change.key, "rev": change.revision}),
            Event::Delete => json!({"key": change.key, "absent": true}),
        }];
        if let Some(lock) = &step.guard {
            conditions.push(json!({"key": lock, "absent": true}));
        }

        let operation = operation(step).into_bytes();
        let bytes = operation.len() + json!(conditions).to_string().len();
        StepJson { step, conditions, operation, bytes }
    }
}

/// The operation of a transaction for a pending step. A `put` is also a valid line of a backup.
pub(super) fn operation(step: &Step) -> String {
    let key = &step.change.key;
    let Some((old, bytes)) = step.old_value() else { return json!({"delete": key}).to_string() };

    let mut put = put_operation(key, bytes);
    if let Some(content_type) = &old.content_type {
        put["content_type"] = json!(content_type);
    }
    put.to_string()
}

/// Writes the pending steps, and records the outcome in each. Adds the revision of each write to `revisions`.
/// After a failure, the steps that are still pending were not written, or have an unknown outcome.
pub(super) fn write_all(
    client: &mut Client,
    steps: &mut [Step],
    revisions: &mut Vec<u64>,
) -> Result<(), Failure> {
    let mut progress = Progress::start("undoing changes");
    let total = steps.len() as u64;

    let mut batch = Batch::new();
    for (done, step) in (0..).zip(steps) {
        if !step.is_pending() {
            continue;
        }

        let json = StepJson::new(step);
        let bytes = json.bytes;
        let conditions = json.conditions.len();
        if !batch.has_room(bytes, conditions) {
            write(client, &mut batch.take(), revisions)?;
            progress.report(done, total);
        }
        batch.push(json, bytes, conditions);
    }
    write(client, &mut batch.take(), revisions)
}

/// Writes a batch. If another client has changed one of its keys since the plan, halving the batch finds it.
fn write(client: &mut Client, batch: &mut [StepJson<'_>], revisions: &mut Vec<u64>) -> Result<(), Failure> {
    let revision = match batch {
        [] => return Ok(()),
        [json] if json.bytes > OPERATION_BYTES_MAX => write_alone(client, json.step)?,
        _ => write_together(client, batch)?,
    };

    if let Some(revision) = revision {
        revisions.push(revision);
        for json in batch {
            json.step.state = StepState::Written;
        }
    } else if let [json] = batch {
        let obstacle = held_guard(client, json.step)?.map_or(Obstacle::ChangedMeanwhile, Obstacle::Locked);
        json.step.state = StepState::LeftAlone(obstacle);
    } else {
        let (front, back) = batch.split_at_mut(batch.len() / 2);
        write(client, front, revisions)?;
        write(client, back, revisions)?;
    }
    Ok(())
}

fn write_together(client: &mut Client, batch: &[StepJson<'_>]) -> Result<Option<u64>, Failure> {
    let conditions = batch.iter().flat_map(|json| json.conditions.clone()).collect();
    let operations: Vec<&[u8]> = batch.iter().map(|json| json.operation.as_slice()).collect();
    send(client, &transaction(conditions, &operations))
}

/// Writes a value that is too large for a transaction. A PUT has no condition on another key, so the lock is
/// read just before it.
fn write_alone(client: &mut Client, step: &Step) -> Result<Option<u64>, Failure> {
    let (old, bytes) = step.old_value().expect("a deletion fits into a transaction");
    let request = large_put(&step.change.key, bytes.to_vec(), old.content_type.as_deref());
    let request = match step.change.event {
        Event::Put => request.parameter("if_rev", step.change.revision),
        Event::Delete => request.flag("if_absent"),
    };

    if held_guard(client, step)?.is_some() {
        return Ok(None);
    }
    send(client, &request)
}

/// Returns the revision of the write, or `None` if a condition was false.
fn send(client: &mut Client, request: &Request) -> Result<Option<u64>, Failure> {
    let reply = client.fetch(request)?;
    let revision = reply.head.number("keva-revision").unwrap_or_default();
    let is_written = reply.condition_held()?;
    Ok(if is_written { Some(revision) } else { None })
}

/// The lock that protects the step's key, if it is held now.
fn held_guard(client: &mut Client, step: &Step) -> Result<Option<String>, Failure> {
    let Some(lock) = &step.guard else { return Ok(None) };
    Ok(if is_held(client, lock)? { Some(lock.clone()) } else { None })
}
