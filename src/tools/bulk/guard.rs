//! The conditions under which a plan is written as one transaction.
//!
//! The transaction must fail if anything has changed that the plan relies on. That includes the equal keys, or two
//! pushes would leave a mixture. With `--delete`, it also includes that no key was added.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::client::transaction::{Condition, PrefixState};
use crate::tools::bulk::plan::{Decision, Plan};

/// What a transaction requires to be unchanged, from the most to the least.
///
/// A stronger guard also fails for changes that do not matter to the plan, such as a heartbeat below the prefix. So a
/// weaker one takes its place if it fails repeatedly while the plan stays the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Guard {
    /// All keys with the prefix. It takes one condition, however many keys there are.
    Prefix,
    /// The keys of the plan, and the number of keys with the prefix. Other keys may be rewritten.
    KeysAndCount,
    /// The keys of the plan.
    Keys,
    /// The keys that are written or deleted.
    ChangedKeys,
}

impl Guard {
    pub(super) fn weaker(self) -> Guard {
        match self {
            Guard::Prefix => Guard::KeysAndCount,
            Guard::KeysAndCount => Guard::Keys,
            Guard::Keys | Guard::ChangedKeys => Guard::ChangedKeys,
        }
    }

    /// Whether this guard has a condition on the prefix.
    pub(super) fn names_prefix(self) -> bool {
        matches!(self, Guard::Prefix | Guard::KeysAndCount)
    }

    /// The conditions for the plan, the most important first, because not all may fit into the transaction. `state` is
    /// that of `prefix` before the plan was made.
    pub(super) fn conditions<'a>(
        self,
        plan: &'a Plan<'a>,
        prefix: &str,
        state: Option<PrefixState>,
    ) -> Box<dyn Iterator<Item = Value> + 'a> {
        let locks: BTreeSet<&str> = plan.changes().filter_map(|step| step.lock.as_deref()).collect();
        let locks = locks.into_iter().map(|lock| Condition::Absent.to_json(lock));
        let changed = plan.changes().map(|step| step.found.to_json(&step.key));
        let equal = plan.steps.iter().filter(|step| step.decision == Decision::Equal);
        let equal = equal.map(|step| step.found.to_json(&step.key));

        match (self, state) {
            (Guard::Prefix, Some(state)) => Box::new([state.to_json(prefix)].into_iter().chain(locks)),
            (Guard::KeysAndCount, Some(state)) => {
                Box::new(locks.chain(changed).chain([state.count_to_json(prefix)]).chain(equal))
            }
            (Guard::ChangedKeys, _) => Box::new(locks.chain(changed)),
            _ => Box::new(locks.chain(changed).chain(equal)),
        }
    }
}
