//! Plans and writes the keys of a backup batch by batch, so that the backup need not fit in memory.
//!
//! A restore overwrites a key even if another client has just changed it, because it must also finish beside clients
//! that write all the time. Only locks, pings and the records of services are written under a condition.
//! Several batches are written under the [mark](super::marks) of the restored folder.

use std::collections::BTreeSet;

use crate::client::Client;
use crate::client::batch::{Batcher, Fence, Outcome, Size, Write};
use crate::client::transaction::{Condition, Operation, PutFields};
use crate::common::util::holder_name::is_held_value;
use crate::tools::bulk::existing::{ExistingKeys, Reach, Wanted};
use crate::tools::bulk::in_use::Skip;
use crate::tools::bulk::marks::{Claim, FolderKeys, Marker, rival_change};
use crate::tools::bulk::pipeline::{Batch, run_batches};
use crate::tools::bulk::plan::{Decision, PlanStep, Planner};
use crate::tools::bulk::report::{KeyReport, Report};
use crate::tools::bulk::usage::Usage;
use crate::tools::duration;
use crate::tools::failure::Failure;

/// What has become of one batch, even if it has failed.
#[derive(Default)]
struct Done {
    /// The keys whose outcome is known.
    keys: Vec<KeyReport>,
    /// Whether further keys may have been written.
    is_in_doubt: bool,
}

/// Writes the lines of a backup that differ from the cluster's keys, or shows them in a dry run. `folders` are those
/// for which `marker` was asked for its suspicion.
pub(crate) fn plan_and_write_lines(
    client: &mut Client,
    planner: Planner<'_>,
    lines: impl Iterator<Item = Result<Operation, Failure>>,
    mut marker: Marker,
    mut folders: FolderKeys,
) -> Result<Report, Failure> {
    client.ask_for_records();
    let mut batches = into_batches(lines).peekable();
    let first = batches.next().transpose()?;
    if !planner.mode.is_dry_run() && (batches.peek().is_some() || marker.is_involved(&folders)) {
        // A key with the name of the folder is the first of a backup.
        for line in first.iter().flat_map(|batch| &batch.job) {
            folders.reserve(&line.key);
        }
        take_marks(client, planner, &mut marker, &folders)?;
    }

    let mut report = Report::new(planner);
    let fence = marker.fence();
    let work = |client: &mut Client, lines| {
        let mut done = Done::default();
        let result = restore_batch(client, planner, lines, fence.as_ref(), &mut done);
        (done, result)
    };
    let mut is_in_doubt = false;
    let mut is_refused = false;
    let result = run_batches(client, first.map(Ok).into_iter().chain(batches), &work, |(done, result)| {
        is_in_doubt |= done.is_in_doubt;
        for key in &done.keys {
            report.add(key)?;
        }
        is_refused |= result.is_err();
        result
    });
    match result {
        Ok(()) => {}
        Err(failure) if !is_refused => return Err(failure),
        Err(failure) if is_in_doubt || report.has_written() => {
            return Err(planner.task.interrupted_by(&marker.explain(failure)));
        }
        Err(failure) => {
            marker.abandon(client);
            return Err(planner.task.interrupted_by(&failure));
        }
    }
    marker.release(client).map_err(|failure| planner.task.interrupted_by(&failure))?;
    report.warn_of_totals();
    Ok(report)
}

fn take_marks(
    client: &mut Client,
    planner: Planner<'_>,
    marker: &mut Marker,
    folders: &FolderKeys,
) -> Result<(), Failure> {
    if marker.claim(client, folders, &BTreeSet::new())? == Claim::Incomplete {
        return Err(planner.task.interrupted_by(&rival_change()));
    }
    // A cluster without keys has no reader that could lose its state.
    if planner.in_use.is_some() {
        marker.warn_if_unmarked(folders);
    }
    Ok(())
}

/// Groups the lines into batches, in their order.
fn into_batches(
    lines: impl Iterator<Item = Result<Operation, Failure>>,
) -> impl Iterator<Item = Result<Batch<Vec<Operation>>, Failure>> {
    let mut lines = lines.fuse();
    let mut batcher = Batcher::new();
    let mut highest_key = String::new();
    std::iter::from_fn(move || {
        let batch = loop {
            let line = match lines.next() {
                Some(Ok(line)) => line,
                Some(Err(failure)) => return Some(Err(failure)),
                None => break std::mem::replace(&mut batcher, Batcher::new()).finish(),
            };
            let size = Size::of(&line);
            if let Some(full) = batcher.push(line, size) {
                break full;
            }
        };

        // Batches may overtake each other. If an unsorted file repeats a key, its last line must win.
        let keys = batch.iter().map(|line| &line.key);
        let may_have_duplicate = *keys.clone().min()? <= highest_key;
        highest_key = keys.max()?.max(&highest_key).clone();
        let bytes = batch.iter().map(|line| line.json().len()).sum();
        Some(Ok(Batch { bytes, must_wait: may_have_duplicate, job: batch }))
    })
}

/// Plans and writes one batch.
fn restore_batch(
    client: &mut Client,
    planner: Planner<'_>,
    lines: Vec<Operation>,
    fence: Option<&Fence>,
    done: &mut Done,
) -> Result<(), Failure> {
    let lines = last_of_each_key(lines);
    let mut puts = Vec::new();
    for line in &lines {
        puts.push((line.key.clone(), line.decode_put().map_err(Failure::failed)?));
    }
    let wanted = puts.iter().map(|(key, put)| wanted_of(key, put)).collect::<Result<Vec<_>, _>>()?;

    let reach = if planner.in_use.is_some() { Reach::WantedKeys } else { Reach::Nothing };
    let plan = planner.plan(client, &wanted, reach, ExistingKeys::default())?;
    let mut writes = Vec::new();
    let mut written_steps = Vec::new();
    for (step, operation) in plan.steps.iter().zip(lines) {
        if planner.mode.is_dry_run() || !step.decision.is_change() {
            done.keys.push(KeyReport::of(step, &plan, planner));
        } else {
            writes.push(Write { operation, condition: condition(planner, step), lock: step.lock.clone() });
            written_steps.push(step);
        }
    }

    let mut outcomes = Vec::new();
    let result = client.call().write_batch(&writes, fence, &mut outcomes);
    for (step, outcome) in written_steps.into_iter().zip(outcomes) {
        let mut key = KeyReport::without_diff(step, planner);
        match outcome {
            Outcome::Written { .. } => {}
            Outcome::Locked(lock) => key.decision = Decision::Skip(Skip::Guarded { lock }),
            Outcome::ConditionFailed => {
                let is_lock =
                    step.wanted.is_some_and(|wanted| str::from_utf8(wanted.value).is_ok_and(is_held_value));
                let reason = if is_lock { Skip::Held(Usage::Locked) } else { Skip::Exists };
                key.decision = Decision::Skip(Skip::of_newer(key.origin).unwrap_or(reason));
            }
        }
        done.keys.push(key);
    }
    done.is_in_doubt = result.as_ref().is_err_and(|error| !error.had_no_effect());
    Ok(result?)
}

/// The key that a line of a backup writes.
pub(crate) fn wanted_of<'a>(key: &'a str, put: &'a PutFields) -> Result<Wanted<'a>, Failure> {
    let ttl = put.ttl.as_deref().map(duration::ttl).transpose().map_err(Failure::failed)?;
    Ok(Wanted { key, value: &put.value, content_type: put.content_type.as_deref(), ttl })
}

/// Leaves out each line whose key comes again.
fn last_of_each_key(mut lines: Vec<Operation>) -> Vec<Operation> {
    if lines.is_sorted_by(|earlier, later| earlier.key < later.key) {
        return lines;
    }
    let mut later_keys = BTreeSet::new();
    lines.reverse();
    lines.retain(|line| later_keys.insert(line.key.clone()));
    lines.reverse();
    lines
}

/// The condition for writing this key: none, or that it is still absent. Another client may have created the key since
/// the plan, for example by taking a lock.
fn condition(planner: Planner<'_>, step: &PlanStep<'_>) -> Option<Condition> {
    let wanted = step.wanted?;
    let may_be_new_lock =
        planner.in_use.is_some() && wanted.ttl.is_some() && step.decision == Decision::Create;
    let may_be_outdated = Skip::of_newer(planner.restored_origin(wanted)).is_some();
    if may_be_new_lock || may_be_outdated { Some(Condition::Absent) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::batch::BATCH_BYTES;
    use crate::tools::bulk::task::{Mode, Task};

    #[test]
    fn a_batch_that_may_repeat_a_key_waits_for_the_earlier_ones() {
        let line = |key| Ok(Operation::put(key, &[b'v'; BATCH_BYTES], None, None));
        let batches = into_batches(["a", "c", "b", "c", "d"].into_iter().map(line));
        let waits: Vec<bool> = batches.map(|batch| batch.expect("a good line").must_wait).collect();
        assert_eq!(waits, [false, false, true, true, false]);
    }

    #[test]
    fn the_last_line_of_a_key_counts_within_a_batch() {
        let line = |(key, value): (&str, &str)| Operation::put(key, value.as_bytes(), None, None);
        let kept = last_of_each_key(Vec::from([("a", "1"), ("b", "2"), ("a", "3")].map(line)));
        let values: Vec<Vec<u8>> = kept.iter().map(|line| line.decode_put().expect("a put").value).collect();
        assert_eq!(values, [b"2", b"3"]);
    }

    #[test]
    fn a_ping_is_written_only_if_it_is_absent_even_in_an_empty_cluster() {
        let task = Task::Restore { own_revision: 0 };
        let planner = Planner { task, mode: Mode::Write, prefix: "", in_use: None };
        for (key, expected) in [("a", None), ("_services/backup/nightly", Some(Condition::Absent))] {
            let wanted = Wanted { key, value: b"26h", content_type: None, ttl: None };
            let step = PlanStep {
                key: key.into(),
                wanted: Some(&wanted),
                decision: Decision::Create,
                found: Condition::Absent,
                lock: None,
            };
            assert_eq!(condition(planner, &step), expected, "{key}");
        }
    }
}
