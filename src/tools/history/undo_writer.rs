//! Writes the old values of an undo, each only if its key is still as the undone write left it.

use crate::client::Client;
use crate::client::batch::{Batcher, Outcome, Write};
use crate::client::history::Event;
use crate::client::transaction::{Condition, Operation};
use crate::tools::failure::Failure;
use crate::tools::history::undo_plan::{Guard, Obstacle, Step, StepState};
use crate::tools::terminal::progress::ProgressMeter;

/// The operation of a transaction for a pending step. A `put` is also a valid line of a backup.
pub(super) fn operation(step: &Step) -> Operation {
    let key = &step.change.key;
    match step.old_value() {
        Some((old, bytes)) => Operation::put(key, bytes, old.content_type.as_deref(), None),
        None => Operation::delete(key),
    }
}

fn to_write(step: &Step) -> Write {
    let condition = match step.change.event {
        Event::Put => Condition::Revision(step.change.revision),
        // This cannot notice a key that is created and deleted again during the undo.
        Event::Delete => Condition::Absent,
    };
    let lock = match &step.guard {
        Guard::Free(lock) => Some(lock.clone()),
        Guard::None | Guard::Hidden(_) => None,
    };
    Write { operation: operation(step), condition: Some(condition), lock }
}

/// Writes the pending steps, and records the outcome in each. Adds the revision of each write to `revisions`, or `None`
/// if the cluster no longer has the stored outcome of that write.
///
/// After a failure, the steps that are still pending were not written, or have an unknown outcome.
pub(super) fn write_all(
    client: &mut Client,
    steps: &mut [Step],
    revisions: &mut Vec<Option<u64>>,
) -> Result<(), Failure> {
    let mut progress = ProgressMeter::start("undoing changes");
    let total = steps.len() as u64;

    let mut batcher = Batcher::new();
    for (done, step) in (0..).zip(steps) {
        if !step.is_pending() {
            continue;
        }

        let write = to_write(step);
        let size = write.size();
        if let Some(batch) = batcher.push((step, write), size) {
            send(client, batch, revisions)?;
            progress.report(done, total);
        }
    }
    send(client, batcher.finish(), revisions)
}

fn send(
    client: &mut Client,
    batch: Vec<(&mut Step, Write)>,
    revisions: &mut Vec<Option<u64>>,
) -> Result<(), Failure> {
    let (steps, writes): (Vec<&mut Step>, Vec<Write>) = batch.into_iter().unzip();
    let mut outcomes = Vec::new();
    let result = client.call().write_batch(&writes, &mut outcomes);

    for (step, outcome) in steps.into_iter().zip(outcomes) {
        step.state = match outcome {
            Outcome::Written { revision } => {
                if revisions.last() != Some(&revision) {
                    revisions.push(revision);
                }
                StepState::Written
            }
            Outcome::ConditionFailed => StepState::LeftAlone(Obstacle::ChangedMeanwhile),
            Outcome::Locked(lock) => StepState::LeftAlone(Obstacle::Locked(lock)),
        };
    }
    Ok(result?)
}
