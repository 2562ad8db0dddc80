//! Divides the changes of a plan into transactions, and writes those under the marks of the command.
//!
//! A reader of a subfolder does not see the marks above it. So a subfolder that fits one transaction is never split, and
//! any other gets a mark of its own. A proxy, or a node with little memory, may refuse a batch as too large. The unwritten
//! changes are then divided again by the same rule, for transactions of half that size.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::client::batch::{Batcher, Fence, Size, Write};
use crate::client::scan::Targets;
use crate::client::transaction::Condition;
use crate::client::{Client, Error, Refusal};
use crate::tools::bulk::marks::Marker;
use crate::tools::bulk::pipeline::{Batch, run_batches};
use crate::tools::bulk::plan::{Plan, PlanStep};
use crate::tools::failure::Failure;
use crate::tools::terminal::progress::ProgressMeter;
use crate::tools::terminal::table::quoted;

/// One change of a plan.
#[derive(Clone, Copy)]
struct Change<'a> {
    /// Its position among the steps of the plan.
    position: usize,
    key: &'a str,
    size: Size,
    is_deletion: bool,
}

/// The changes of one transaction.
struct Group {
    /// Their positions among the steps of the plan. The operations are not kept, because each can be six times as long as
    /// its value.
    positions: Vec<usize>,
    size: Size,
    has_deletion: bool,
}

/// The changes of a plan, divided into transactions.
pub(super) struct Batches {
    groups: Vec<Group>,
    /// The size that no transaction with several changes exceeds.
    bytes_max: usize,
    /// The folders whose changes do not fit one transaction.
    pub(super) split_folders: BTreeSet<String>,
}

/// What has become of the batches.
#[derive(Default)]
pub(super) struct Progress {
    /// The positions of the steps that are known to be written.
    pub(super) written: Vec<usize>,
    /// The revision of each transaction, if it is known.
    revisions: Vec<Option<u64>>,
    /// The batches that have failed.
    errors: Vec<FailedBatch>,
}

/// A failure between two batches.
pub(super) struct Interruption {
    /// The positions of the steps that were written before it.
    pub(super) written: Vec<usize>,
    pub(super) failure: Failure,
}

/// A batch that the cluster has refused, or whose outcome is unknown.
struct FailedBatch {
    error: Error,
    positions: Vec<usize>,
    bytes: usize,
}

fn conditional_write(step: &PlanStep<'_>) -> Write {
    Write { operation: step.operation(), condition: Some(step.found), lock: step.lock.clone() }
}

impl Group {
    fn of(changes: &[Change<'_>]) -> Group {
        Group {
            positions: changes.iter().map(|change| change.position).collect(),
            size: changes.iter().map(|change| change.size).sum(),
            has_deletion: changes.iter().any(|change| change.is_deletion),
        }
    }

    fn joined(groups: &[Group]) -> Group {
        Group {
            positions: groups.iter().flat_map(|group| &group.positions).copied().collect(),
            size: groups.iter().map(|group| group.size).sum(),
            has_deletion: groups.iter().any(|group| group.has_deletion),
        }
    }
}

impl Batches {
    /// Divides the changes of a plan whose keys are all in `folder`. Deletions come as late as they can.
    pub(super) fn of(plan: &Plan<'_>, folder: &str) -> Batches {
        Batches::of_unwritten(plan, folder, &BTreeSet::new(), usize::MAX)
    }

    /// Like [`Batches::of`], without the steps at the `written` positions.
    fn of_unwritten(plan: &Plan<'_>, folder: &str, written: &BTreeSet<usize>, bytes_max: usize) -> Batches {
        let mut changes = Vec::new();
        for (position, step) in plan.steps.iter().enumerate() {
            if step.decision.is_change() && !written.contains(&position) {
                let size = conditional_write(step).size();
                changes.push(Change { position, key: &step.key, size, is_deletion: step.wanted.is_none() });
            }
        }
        changes.sort_unstable_by_key(|change| change.key);

        let mut batches = Batches { groups: Vec::new(), bytes_max, split_folders: BTreeSet::new() };
        batches.add_folder(folder, &changes);
        let mut parts = std::mem::take(&mut batches.groups);
        // The largest value goes first. If the nodes refuse it, nothing was written yet.
        let largest = changes.iter().min_by_key(|change| Reverse(plan.steps[change.position].value_bytes()));
        let largest = largest.map(|change| change.position);
        for part in &mut parts {
            part.positions.sort_by_key(|position| Some(*position) != largest);
        }
        parts.sort_by_key(|part| (part.has_deletion, part.positions.first().copied() != largest));

        let mut batcher = Batcher::within(bytes_max);
        for part in parts {
            let size = part.size;
            batches.groups.extend(batcher.push(part, size).as_deref().map(Group::joined));
        }
        batches.groups.push(Group::joined(&batcher.finish()));
        batches
    }

    /// Adds the sorted changes of a folder: as one part if they fit a transaction, and otherwise subfolder by subfolder.
    fn add_folder(&mut self, folder: &str, changes: &[Change<'_>]) {
        let size: Size = changes.iter().map(|change| change.size).sum();
        if size.fits_one_batch() && size.bytes() <= self.bytes_max {
            return self.groups.push(Group::of(changes));
        }

        self.split_folders.insert(folder.to_owned());
        let is_same_subfolder = |one: &Change<'_>, next: &Change<'_>| {
            subfolder(folder, one.key).is_some_and(|subfolder| next.key.starts_with(subfolder))
        };
        for part in changes.chunk_by(is_same_subfolder) {
            match subfolder(folder, part[0].key) {
                Some(subfolder) if part.len() > 1 => self.add_folder(subfolder, part),
                _ => self.groups.push(Group::of(part)),
            }
        }
    }

    /// Writes a plan that has a single batch, and deletes the marks in the same transaction. Returns `None` if they do not
    /// fit together.
    pub(super) fn write_and_release(
        &self,
        client: &mut Client,
        plan: &Plan<'_>,
        marker: &Marker,
    ) -> Option<Progress> {
        let [group] = &self.groups[..] else { return None };
        let mut writes: Vec<Write> =
            group.positions.iter().map(|at| conditional_write(&plan.steps[*at])).collect();
        writes.extend(marker.deletions());
        if !writes.iter().map(Write::size).sum::<Size>().fits_one_batch() {
            return None;
        }

        let mut progress = Progress::default();
        match client.call().write_all_or_none(&writes, None) {
            Err(error) if error.is_too_large() => return None,
            result => progress.add(group, result),
        }
        Some(progress)
    }

    /// Writes the batches, each only if its keys are still as the plan has found them. The marks stay.
    pub(super) fn write(
        mut self,
        client: &mut Client,
        plan: &Plan<'_>,
        marker: &mut Marker,
    ) -> Result<Progress, Interruption> {
        let mut progress = Progress::default();
        loop {
            if let Err(failure) = self.send(client, plan, marker, &mut progress) {
                return Err(Interruption { written: progress.written, failure });
            }
            let Some(refused_bytes) = progress.take_refused_size() else { return Ok(progress) };

            let written = progress.written.iter().copied().collect();
            self = Batches::of_unwritten(plan, marker.folder(), &written, refused_bytes / 2);
            if let Err(failure) = marker.extend(client, &plan.folders, &self.split_folders) {
                return Err(Interruption { written: progress.written, failure });
            }
        }
    }

    /// Sends the batches until one has failed.
    fn send(
        &self,
        client: &mut Client,
        plan: &Plan<'_>,
        marker: &Marker,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let total = plan.changes().count() as u64;
        let mut meter = ProgressMeter::start("writing keys");
        let first_deletion = self.groups.iter().position(|group| group.has_deletion);
        let groups = self.groups.iter().enumerate().filter(|(_, group)| !group.positions.is_empty());
        let jobs = groups.map(|(number, group)| {
            // No key is deleted until the batches that only write have succeeded.
            Ok(Batch { bytes: group.size.bytes(), must_wait: Some(number) == first_deletion, job: group })
        });
        let fence = marker.fence();
        let work = |client: &mut Client, group| (group, write_group(client, plan, group, fence.as_ref()));

        let result = run_batches(client, jobs, &work, |(group, result)| {
            progress.add(group, result);
            meter.report(progress.written.len() as u64, total);
            progress.errors.first().map_or(Ok(()), |failed| Err(failed.error.clone().into()))
        });
        if progress.errors.is_empty() { result } else { Ok(()) }
    }
}

fn write_group(
    client: &mut Client,
    plan: &Plan<'_>,
    group: &Group,
    fence: Option<&Fence>,
) -> Result<Option<u64>, Error> {
    let writes: Vec<Write> = group.positions.iter().map(|at| conditional_write(&plan.steps[*at])).collect();
    client.call().write_all_or_none(&writes, fence)
}

/// The folder directly below `folder` that contains `key`, if there is one.
fn subfolder<'a>(folder: &str, key: &'a str) -> Option<&'a str> {
    let slash = key[folder.len()..].find('/')?;
    Some(&key[..=folder.len() + slash])
}

impl Progress {
    fn add(&mut self, group: &Group, result: Result<Option<u64>, Error>) {
        match result {
            Ok(revision) => {
                self.written.extend(&group.positions);
                self.revisions.push(revision);
            }
            Err(error) => {
                let positions = group.positions.clone();
                self.errors.push(FailedBatch { error, positions, bytes: group.size.bytes() });
            }
        }
    }

    /// Forgets the failures that smaller batches avoid. If there are no others, returns the smallest refused size.
    fn take_refused_size(&mut self) -> Option<usize> {
        let is_divisible =
            |failed: &mut FailedBatch| failed.error.is_too_large() && failed.positions.len() > 1;
        let smallest = self.errors.extract_if(.., is_divisible).map(|failed| failed.bytes).min();
        if self.errors.is_empty() { smallest } else { None }
    }

    /// The revision of the last transaction, if all are known.
    pub(super) fn revision(&self) -> Option<u64> {
        let revisions: Option<Vec<u64>> = self.revisions.iter().copied().collect();
        revisions?.into_iter().max()
    }

    /// Whether a key may have changed.
    pub(super) fn may_have_written(&self) -> bool {
        !self.written.is_empty() || self.errors.iter().any(|failed| !failed.error.had_no_effect())
    }

    pub(super) fn has_conflict(&self) -> bool {
        self.errors.first().is_some_and(|failed| failed.error.is_refused(Refusal::ConditionFailed))
    }

    /// Fails if a batch has failed, and says why.
    pub(super) fn check(&self, client: &mut Client, plan: &Plan<'_>, marker: &Marker) -> Result<(), Failure> {
        let Some(FailedBatch { error, positions, .. }) = self.errors.first() else { return Ok(()) };
        let steps: Vec<&PlanStep<'_>> = positions.iter().map(|at| &plan.steps[*at]).collect();
        let failure = if error.is_too_large() {
            Failure::not_served(too_large(&steps[0].key))
        } else if self.has_conflict() {
            client.call().check_fence(marker.fence().as_ref()).map_err(Failure::not_served)?;
            let subject = first_changed_key(client, steps)?.map_or(String::from("a key or its lock"), quoted);
            Failure::not_served(format!("another client has changed {subject} meanwhile"))
        } else {
            error.clone().into()
        };
        Err(if self.may_have_written() { marker.explain(failure) } else { failure })
    }
}

/// Finds a key that is no longer as the plan has found it.
fn first_changed_key<'a>(
    client: &mut Client,
    mut steps: Vec<&'a PlanStep<'_>>,
) -> Result<Option<&'a str>, Failure> {
    steps.sort_by_key(|step| &step.key);
    let keys: Vec<&str> = steps.iter().map(|step| &*step.key).collect();
    let mut states = vec![Condition::Absent; keys.len()];
    let groups = client.call().listable_groups(&keys)?;
    for group in groups {
        client.call().scan_keys(group.prefix, Targets::Keys(group.keys), |page| {
            for listed in page {
                if let Ok(position) = keys.binary_search(&listed.key.as_str()) {
                    states[position] = Condition::Revision(listed.revision);
                }
            }
        })?;
    }

    let changed = steps.iter().zip(states).position(|(step, state)| step.found != state);
    Ok(changed.map(|position| keys[position]))
}

pub(crate) fn too_large(key: &str) -> String {
    format!("the value of {} is too large; raise max_value_size of the nodes", quoted(key))
}
