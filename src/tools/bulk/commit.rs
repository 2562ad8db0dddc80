//! Plans and writes a push or an import, with optimistic concurrency control.
//!
//! Changes that fit into one transaction are written under a [`Guard`]. After a conflict nothing was written, so the
//! plan is made again. More changes are written in batches, each key only if it is still as the plan has found it.

use std::cmp::Reverse;

use crate::client::batch::{Batcher, Size, Write, fit_one_transaction, fitting_conditions};
use crate::client::scan::Targets;
use crate::client::transaction::{Condition, Operation, PrefixState};
use crate::client::{Client, Error, Refusal};
use crate::common::limits::TRANSACTION_PREFIX_KEYS_MAX;
use crate::tools::bulk::existing::{Reach, Wanted};
use crate::tools::bulk::guard::Guard;
use crate::tools::bulk::pipeline::{Batch, run_batches};
use crate::tools::bulk::plan::{Plan, Planner, Step};
use crate::tools::bulk::report::{KeyReport, Report};
use crate::tools::failure::Failure;
use crate::tools::terminal::progress::ProgressMeter;
use crate::tools::terminal::table::quoted;

/// The maximum number of plans of one command. A conflict means that another write has succeeded, so this many
/// commands can run at once, and all succeed.
const PLANS_MAX: usize = 20;
/// The number of conflicts that leave the plan as it was, after which the next weaker guard is used.
const NEEDLESS_CONFLICTS_MAX: usize = 2;

/// How an attempt to write a plan has ended.
enum Attempt {
    /// The field is the revision of the last write. `None` if there was none, or if its outcome is no longer stored.
    Done(Option<u64>),
    /// Nothing was written, and a new plan is needed.
    PlanAgain,
}

/// What the attempts of one command have found out.
struct Committer<'a> {
    planner: Planner<'a>,
    reach: Reach<'a>,
    guard: Guard,
    /// Whether each plan begins with a listing of the whole prefix, only to learn its state.
    lists_prefix: bool,
    /// The changes of the plan that has met the last conflict.
    failed_changes: Vec<(String, Condition)>,
    needless_conflicts: usize,
}

/// Makes the cluster's keys equal to the wanted ones, or shows how in a dry run.
///
/// `review` can refuse each plan before it is written. It also gets the number of transactions that the plan takes.
pub(crate) fn plan_and_write(
    client: &mut Client,
    planner: Planner<'_>,
    wanted: &[Wanted<'_>],
    reach: Reach<'_>,
    mut review: impl FnMut(&mut Client, &Plan<'_>, usize) -> Result<(), Failure>,
) -> Result<Report, Failure> {
    let mut committer = Committer {
        planner,
        reach,
        guard: Guard::Prefix,
        lists_prefix: false,
        failed_changes: Vec::new(),
        needless_conflicts: 0,
    };
    let mut report = Report::new(planner);
    for _ in 0..PLANS_MAX {
        let (plan, state) = committer.plan(client, wanted)?;
        let batches = into_batches(&plan, planner.task.may_overwrite());
        review(client, &plan, batches.len())?;

        let attempt = match &batches {
            _ if planner.mode.is_dry_run() => Attempt::Done(None),
            Batches::Atomic(steps) => committer.write_atomically(client, &plan, steps, state)?,
            Batches::Separate(batches) => {
                Attempt::Done(write_batches(client, planner, batches, &mut report)?)
            }
        };
        if let Attempt::Done(revision) = attempt {
            report.revision = revision;
            for step in &plan.steps {
                report.add(&KeyReport::of(step, &plan.existing, planner))?;
            }
            report.warn_of_totals();
            return Ok(report);
        }
    }
    Err(Failure::not_served(format!(
        "nothing was written: other clients have changed the same keys during each of {PLANS_MAX} attempts; try again \
         later"
    )))
}

impl Committer<'_> {
    /// Makes a plan. Also returns the state of the prefix before that plan, if it is known and fits into a condition.
    fn plan<'a>(
        &mut self,
        client: &mut Client,
        wanted: &'a [Wanted<'a>],
    ) -> Result<(Plan<'a>, Option<PrefixState>), Failure> {
        let mut state = None;
        if self.lists_prefix && self.guard.names_prefix() {
            state = client.call().prefix_state(self.planner.prefix)?;
        }
        let plan = self.planner.plan(client, wanted, self.reach)?;
        let count = plan.existing.keys.len();
        if self.reach.is_folder() && count <= TRANSACTION_PREFIX_KEYS_MAX {
            state = Some(PrefixState { revision: plan.existing.revision, count });
        }

        if !self.failed_changes.is_empty() && self.failed_changes == changes_of(&plan) {
            self.needless_conflicts += 1;
        }
        if self.needless_conflicts == NEEDLESS_CONFLICTS_MAX {
            self.needless_conflicts = 0;
            self.guard = self.guard.weaker();
        }
        Ok((plan, state))
    }

    fn write_atomically(
        &mut self,
        client: &mut Client,
        plan: &Plan<'_>,
        steps: &[&Step<'_>],
        mut state: Option<PrefixState>,
    ) -> Result<Attempt, Failure> {
        let operations: Vec<Operation> = steps.iter().map(|step| step.operation()).collect();
        let prefix = self.planner.prefix;

        // Conditions on single keys are exact if all of them fit, and if new keys do not matter.
        let (_, is_complete) = fitting_conditions(&operations, Guard::Keys.conditions(plan, prefix, None));
        let is_exact = is_complete && !matches!(self.reach, Reach::FolderWithDeletion(_));
        let may_list = !self.reach.is_folder() && plan.existing.keys.len() <= TRANSACTION_PREFIX_KEYS_MAX;
        if is_exact {
            state = None;
        } else if self.guard.names_prefix() && may_list && !self.lists_prefix {
            self.lists_prefix = true;
            return Ok(Attempt::PlanAgain);
        }

        let (conditions, _) = fitting_conditions(&operations, self.guard.conditions(plan, prefix, state));
        match client.call().write_transaction(conditions, &operations) {
            Ok(revision) => Ok(Attempt::Done(revision)),
            Err(error) if error.is_refused(Refusal::ConditionFailed) => {
                self.failed_changes = changes_of(plan);
                Ok(Attempt::PlanAgain)
            }
            Err(error) => Err(explain(error, steps)),
        }
    }
}

fn changes_of(plan: &Plan<'_>) -> Vec<(String, Condition)> {
    plan.changes().map(|step| (step.key.to_string(), step.found)).collect()
}

/// The changes of a plan, grouped into requests.
enum Batches<'a> {
    /// All changes fit into one transaction.
    Atomic(Vec<&'a Step<'a>>),
    /// The changes are too large for that, or there are none.
    Separate(Vec<Vec<&'a Step<'a>>>),
}

impl Batches<'_> {
    fn len(&self) -> usize {
        match self {
            Batches::Atomic(_) => 1,
            Batches::Separate(batches) => batches.len(),
        }
    }
}

fn conditional_write(step: &Step<'_>) -> Write {
    Write { operation: step.operation(), condition: Some(step.found), lock: step.lock.clone() }
}

/// Groups the changes into requests. The operations are not kept, because each can be six times as long as its value.
fn into_batches<'a>(plan: &'a Plan<'a>, may_overwrite: bool) -> Batches<'a> {
    let mut steps: Vec<&Step<'_>> = plan.changes().collect();
    // A value that is too large for the nodes is refused before any other is written. Deletions come last.
    steps.sort_by_key(|step| Reverse(step.wanted.map(|wanted| wanted.value.len())));

    // Conditions that do not fit are left out, except those that keep existing keys from being overwritten.
    let required_size = |step: &&Step<'_>| {
        if may_overwrite { Size::of(&step.operation()) } else { conditional_write(step).size() }
    };
    if !steps.is_empty() && fit_one_transaction(steps.iter().map(required_size)) {
        return Batches::Atomic(steps);
    }

    let mut batches = Vec::new();
    let mut batcher = Batcher::new();
    for step in steps {
        batches.extend(batcher.push(step, conditional_write(step).size()));
    }
    batches.push(batcher.finish());
    batches.retain(|batch| !batch.is_empty());
    Batches::Separate(batches)
}

/// Writes the batches, and returns the highest revision, if all are known. After a failure, warns of the written keys
/// that need attention.
fn write_batches(
    client: &mut Client,
    planner: Planner<'_>,
    batches: &[Vec<&Step<'_>>],
    report: &mut Report,
) -> Result<Option<u64>, Failure> {
    let total: usize = batches.iter().map(Vec::len).sum();
    let mut progress = ProgressMeter::start("writing keys");
    let mut written: Vec<&Step<'_>> = Vec::new();
    let mut revisions = Vec::new();

    let jobs = batches.iter().map(|steps| {
        // No key is deleted unless all values are written.
        let has_deletion = steps.iter().any(|step| step.wanted.is_none());
        Ok(Batch { value_bytes: steps[0].value_bytes(), must_wait: has_deletion, job: steps })
    });
    let work =
        |client: &mut Client, steps| (steps, write_batch(client, planner.prefix, Vec::as_slice(steps)));
    let result = run_batches(client, jobs, &work, |(steps, result)| {
        revisions.push(result?);
        written.extend(steps);
        progress.report(written.len() as u64, total as u64);
        Ok(())
    });

    let Err(mut failure) = result else {
        let revisions: Option<Vec<u64>> = revisions.into_iter().collect();
        return Ok(revisions.and_then(|revisions| revisions.into_iter().max()));
    };
    for step in &written {
        report.count(&KeyReport::without_diff(step, planner));
    }
    report.warn_of_totals();
    failure.reason += &format!("; {} of {total} changes were written", written.len());
    Err(planner.task.interrupted_by(&failure))
}

/// Writes all keys of a batch, or none. Returns the revision, if it is known.
fn write_batch(client: &mut Client, prefix: &str, steps: &[&Step<'_>]) -> Result<Option<u64>, Failure> {
    let writes: Vec<Write> = steps.iter().map(|step| conditional_write(step)).collect();
    match client.call().write_all_or_none(&writes) {
        Ok(revision) => Ok(revision),
        Err(error) if error.is_refused(Refusal::ConditionFailed) => {
            let key = first_changed_key(client, prefix, steps)?;
            let subject = key.map_or(String::from("a key or its lock"), quoted);
            Err(Failure::not_served(format!("another client has changed {subject} meanwhile")))
        }
        Err(error) => Err(explain(error, steps)),
    }
}

/// Finds a key that is no longer as the plan has found it.
fn first_changed_key<'a>(
    client: &mut Client,
    prefix: &str,
    steps: &[&'a Step<'_>],
) -> Result<Option<&'a str>, Failure> {
    let mut steps = steps.to_vec();
    steps.sort_by_key(|step| &step.key);
    let keys: Vec<&str> = steps.iter().map(|step| &*step.key).collect();
    let mut states = vec![Condition::Absent; keys.len()];
    client.call().scan_keys(prefix, Targets::Keys(&keys), |page| {
        for listed in page {
            if let Ok(position) = keys.binary_search(&listed.key.as_str()) {
                states[position] = Condition::Revision(listed.revision);
            }
        }
    })?;

    let changed = steps.iter().zip(states).position(|(step, state)| step.found != state);
    Ok(changed.map(|position| keys[position]))
}

/// The failure for a refused batch, whose first value is its largest.
fn explain(mut error: Error, steps: &[&Step<'_>]) -> Failure {
    if error.is_refused(Refusal::ValueTooLarge) || error.is_refused(Refusal::TooLarge) {
        error.reason = too_large(&steps[0].key);
    }
    error.into()
}

pub(crate) fn too_large(key: &str) -> String {
    format!("the value of {} is too large; raise max_value_size of the nodes", quoted(key))
}
