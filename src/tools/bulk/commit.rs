//! Plans and writes the keys of a command that has all of them in memory, with optimistic concurrency control.
//!
//! A plan is one transaction if that can hold its changes and [guard] all that it relies on. After a
//! conflict nothing was written, so the plan is made again. Any other plan is written in [batches](super::batches),
//! under [marks](super::marks). It must be made while the marks exist, because another command may write until then.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::client::batch::Size;
use crate::client::transaction::{Condition, Operation, PrefixState};
use crate::client::{Client, Refusal};
use crate::common::limits::TRANSACTION_PREFIX_KEYS_MAX;
use crate::tools::bulk::batches::{Batches, Interruption, Progress};
use crate::tools::bulk::existing::{ExistingKeys, Reach, Wanted};
use crate::tools::bulk::guard;
use crate::tools::bulk::marks::{Claim, Marker};
use crate::tools::bulk::plan::{Plan, PlanStep, Planner};
use crate::tools::failure::Failure;

/// The maximum number of plans of one command. A conflict means that another write has succeeded, so about this many
/// commands can run at once, and all succeed.
const PLANS_MAX: usize = 20;
/// The number of conflicts that leave the plan as it was, after which the change gets a mark instead of a guard.
const NEEDLESS_CONFLICTS_MAX: usize = 2;

/// A plan, and what has become of it.
pub struct Committed<'a> {
    pub plan: Plan<'a>,
    pub ending: Ending,
}

impl Committed<'_> {
    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.ending, Ending::Complete { .. })
    }
}

/// How the writing of a plan has ended.
pub enum Ending {
    /// The plan was written, or this is a dry run.
    Complete {
        /// The revision at which the change was complete. `None` if nothing was written, or the cluster no longer knows.
        revision: Option<u64>,
        span: Span,
    },
    /// Only the steps at these positions are known to be written.
    Interrupted { written: Vec<usize>, failure: Failure },
}

/// How many transactions a complete change has taken.
#[derive(Clone, Copy)]
pub enum Span {
    AtMostOne,
    Several {
        /// The last revision before them. `None` if the keys were half changed then.
        revision_before: Option<u64>,
    },
}

/// What the attempts of one command have found out.
struct Committer<'a> {
    planner: Planner<'a>,
    reach: Reach<'a>,
    marker: Marker,
    /// Whether each plan begins with a listing of the whole prefix, only to learn its state.
    lists_prefix: bool,
    /// Whether a single transaction has failed for a cause that a new plan does not remove.
    needs_mark: bool,
    /// The changes of the plan that has met the last conflict.
    failed_changes: Vec<(String, Condition)>,
    needless_conflicts: usize,
}

/// Makes the cluster's keys equal to the wanted ones, unless this is a dry run. `input` is a checksum that is the same for a
/// repeat of the command.
///
/// `review` can refuse each plan before it is written, or remove steps. It must refuse [`Plan::unfinished`] unless the
/// command is forced. After an error, no key was changed.
pub fn commit<'a>(
    client: &mut Client,
    planner: Planner<'_>,
    wanted: &'a [Wanted<'a>],
    reach: Reach<'_>,
    input: u32,
    review: impl FnMut(&mut Client, &mut Plan<'a>) -> Result<(), Failure>,
) -> Result<Committed<'a>, Failure> {
    client.ask_for_records();
    let mut committer = Committer {
        planner,
        reach,
        marker: Marker::new(planner.prefix, input),
        lists_prefix: false,
        needs_mark: false,
        failed_changes: Vec::new(),
        needless_conflicts: 0,
    };
    committer.run(client, wanted, review).inspect_err(|_| committer.marker.abandon(client))
}

impl Committer<'_> {
    fn run<'a>(
        &mut self,
        client: &mut Client,
        wanted: &'a [Wanted<'a>],
        mut review: impl FnMut(&mut Client, &mut Plan<'a>) -> Result<(), Failure>,
    ) -> Result<Committed<'a>, Failure> {
        let mut earlier = ExistingKeys::default();
        for _ in 0..PLANS_MAX {
            let (mut plan, state) = self.plan(client, wanted, earlier)?;
            review(client, &mut plan)?;
            let ending = self.write(client, &plan, state).unwrap_or_else(|failure| {
                self.marker.abandon(client);
                Some(Ending::Interrupted { written: Vec::new(), failure })
            });
            if let Some(ending) = ending {
                return Ok(Committed { plan, ending });
            }
            earlier = plan.existing;
        }
        Err(Failure::not_served(format!(
            "nothing was written: other clients have changed the same keys during each of {PLANS_MAX} attempts; try \
             again later"
        )))
    }

    /// Makes a plan. Also returns the state of the prefix before that plan, if it is known and fits into a condition.
    fn plan<'a>(
        &mut self,
        client: &mut Client,
        wanted: &'a [Wanted<'a>],
        earlier: ExistingKeys,
    ) -> Result<(Plan<'a>, Option<PrefixState>), Failure> {
        let mut state = None;
        if self.lists_prefix && !self.needs_mark {
            state = client.call().prefix_state(self.planner.prefix)?;
        }
        let mut plan = self.planner.plan(client, wanted, self.reach, earlier)?;
        let count = plan.existing.keys.len() + plan.existing.marks.len();
        if self.reach.is_folder() && count <= TRANSACTION_PREFIX_KEYS_MAX {
            state = Some(PrefixState { revision: plan.existing.revision, count });
        }

        self.marker.check_held(&plan.folders)?;
        plan.unfinished = self.marker.suspicion(&plan.folders, |folder| self.replaces(&plan, folder));
        Ok((plan, state))
    }

    /// Whether the command determines all keys of this folder. A key that `--exclude` spares may be half of a change.
    fn replaces(&self, plan: &Plan<'_>, folder: &str) -> bool {
        if !matches!(self.reach, Reach::FolderWithDeletion(_)) {
            return self.reach.deletes(folder);
        }
        let planned: BTreeSet<&str> = plan.steps.iter().map(|step| &*step.key).collect();
        let mut existing = plan.existing.keys.iter().filter(|(key, _)| key.starts_with(folder));
        self.reach.deletes(folder) && existing.all(|(key, old)| old.has_ttl || planned.contains(key.as_str()))
    }

    /// Writes a plan. `None`: no key was written, and a new plan is needed. After an error, the marks can go.
    fn write(
        &mut self,
        client: &mut Client,
        plan: &Plan<'_>,
        state: Option<PrefixState>,
    ) -> Result<Option<Ending>, Failure> {
        let is_marked = self.marker.is_involved(&plan.folders);
        if self.planner.mode.is_dry_run() || (!is_marked && plan.changes().next().is_none()) {
            return Ok(Some(Ending::Complete { revision: None, span: Span::AtMostOne }));
        }
        if !self.failed_changes.is_empty() && self.failed_changes == changes_of(plan) {
            self.needless_conflicts += 1;
            self.needs_mark |= self.needless_conflicts == NEEDLESS_CONFLICTS_MAX;
        }

        if !is_marked
            && !self.needs_mark
            && let Some(operations) = operations_if_few(plan)
        {
            if let Some(conditions) = self.conditions(plan, &operations, state) {
                return self.write_atomically(client, plan, conditions, &operations);
            }
            if !self.lists_prefix && self.reach.has_one_listing() {
                self.lists_prefix = true;
                return Ok(None);
            }
        }
        self.write_under_marks(client, plan)
    }

    /// The conditions that guard a whole plan, if they fit beside its operations.
    fn conditions(
        &self,
        plan: &Plan<'_>,
        operations: &[Operation],
        state: Option<PrefixState>,
    ) -> Option<Vec<Value>> {
        if !matches!(self.reach, Reach::FolderWithDeletion(_))
            && let Some(conditions) = guard::on_keys(plan, operations)
        {
            return Some(conditions);
        }
        guard::on_prefix(plan, operations, self.planner.prefix, state?)
    }

    fn write_atomically(
        &mut self,
        client: &mut Client,
        plan: &Plan<'_>,
        conditions: Vec<Value>,
        operations: &[Operation],
    ) -> Result<Option<Ending>, Failure> {
        match client.call().write_transaction(conditions, operations) {
            Ok(revision) => return Ok(Some(Ending::Complete { revision, span: Span::AtMostOne })),
            Err(error) if error.is_refused(Refusal::ConditionFailed) => {
                self.failed_changes = changes_of(plan);
            }
            // A proxy, or a node with little memory, may take smaller transactions.
            Err(error) if error.is_too_large() => self.needs_mark = true,
            Err(error) => return Err(error.into()),
        }
        Ok(None)
    }

    fn write_under_marks(&mut self, client: &mut Client, plan: &Plan<'_>) -> Result<Option<Ending>, Failure> {
        let batches = Batches::of(plan, self.marker.folder());
        match self.marker.claim(client, &plan.folders, &batches.split_folders)? {
            Claim::Unchanged => {}
            // No other write has come between the plan and the marks.
            Claim::Taken(revision) if revision == plan.existing.revision + 1 => {}
            Claim::Taken(_) | Claim::Incomplete => return Ok(None),
        }
        self.marker.warn_if_unmarked(&plan.folders);

        if let Some(progress) = batches.write_and_release(client, plan, &self.marker) {
            let revision = progress.revision();
            return self.conclude(client, plan, progress, |_| {
                Ok(Ending::Complete { revision, span: Span::AtMostOne })
            });
        }
        let progress = match batches.write(client, plan, &mut self.marker) {
            Ok(progress) => progress,
            Err(Interruption { written, failure }) => {
                return Ok(Some(Ending::Interrupted { written, failure }));
            }
        };
        let last_batch = progress.revision();
        let is_marked = self.marker.fence().is_some();
        let revision_before =
            if is_marked { self.marker.revision_before() } else { Some(plan.existing.revision) };
        self.conclude(client, plan, progress, |client| {
            let revision = if is_marked { self.marker.release(client)? } else { last_batch };
            Ok(Ending::Complete { revision, span: Span::Several { revision_before } })
        })
    }

    /// Decides how the batches have ended. `finish` runs only if all were written.
    fn conclude(
        &self,
        client: &mut Client,
        plan: &Plan<'_>,
        progress: Progress,
        finish: impl FnOnce(&mut Client) -> Result<Ending, Failure>,
    ) -> Result<Option<Ending>, Failure> {
        if progress.has_conflict() && !progress.may_have_written() {
            return Ok(None);
        }
        let checked = progress.check(client, plan, &self.marker);
        if !progress.may_have_written() {
            checked.clone()?;
        }
        let finished = checked.and_then(|()| finish(client));
        let ending =
            finished.unwrap_or_else(|failure| Ending::Interrupted { written: progress.written, failure });
        Ok(Some(ending))
    }
}

fn changes_of(plan: &Plan<'_>) -> Vec<(String, Condition)> {
    plan.changes().map(|step| (step.key.to_string(), step.found)).collect()
}

/// The operations of a plan, unless they alone are too much for one transaction.
fn operations_if_few(plan: &Plan<'_>) -> Option<Vec<Operation>> {
    let mut operations = Vec::new();
    let mut size = Size::default();
    for operation in plan.changes().map(PlanStep::operation) {
        size = size + Size::of(&operation);
        if !size.fits_one_transaction() {
            return None;
        }
        operations.push(operation);
    }
    Some(operations)
}
