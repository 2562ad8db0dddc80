//! The conditions under which a plan is written as one transaction.
//!
//! The transaction must fail if anything has changed that the plan relies on. That includes the equal keys, or two
//! pushes would leave a mixture. It includes that no large change has begun, and with `--delete` that no key was added.
//! A plan whose conditions do not fit gets a mark instead.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::client::batch::fit_one_transaction;
use crate::client::transaction::{Condition, Operation, PrefixState};
use crate::tools::bulk::plan::{Decision, Plan};

/// One condition for each key of the plan, if all fit beside the operations. They do not notice a new key.
pub(super) fn on_keys(plan: &Plan<'_>, operations: &[Operation]) -> Option<Vec<Value>> {
    let relied_on = plan.steps.iter().filter(|step| !matches!(step.decision, Decision::Skip(_)));
    let keys = relied_on.map(|step| step.found.to_json(&step.key));
    let absent = absent_keys(plan).into_iter().map(|key| Condition::Absent.to_json(key));
    fit_one_transaction(keys.chain(absent), operations)
}

/// The condition that `prefix` is still in this `state`, and those for the keys outside it, if all fit beside the
/// operations. They also fail for changes that do not matter to the plan, such as a heartbeat.
pub(super) fn on_prefix(
    plan: &Plan<'_>,
    operations: &[Operation],
    prefix: &str,
    state: PrefixState,
) -> Option<Vec<Value>> {
    let outside = absent_keys(plan).into_iter().filter(|key| !key.starts_with(prefix));
    let absent = outside.map(|key| Condition::Absent.to_json(key));
    fit_one_transaction([state.to_json(prefix)].into_iter().chain(absent), operations)
}

/// The locks and marks that must not appear.
fn absent_keys<'a>(plan: &'a Plan<'_>) -> BTreeSet<&'a str> {
    let locks = plan.changes().filter_map(|step| step.lock.as_deref());
    locks.chain(plan.folders.unused()).collect()
}
