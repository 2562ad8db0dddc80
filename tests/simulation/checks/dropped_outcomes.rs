//! Outcomes that are dropped early, in runs with `FewOutcomes`. Their writes are not executed again, except in the
//! cases that the help names.

use std::collections::{BTreeMap, BTreeSet};

use keva::common::limits::IDEMPOTENCY_MS_MIN;
use keva::node::kv::command::{Command, Condition, Write};
use keva::node::raft::raft::Raft;
use keva::node::raft::storage::snapshot_id;
use keva::node::raft::types::Term;

use super::model::{Decision, Model};
use super::record::Record;
use super::safety::Checks;
use crate::runner::marks::Mark;
use support::storage_fixture::SimStorage;

/// A process has not applied the entries after the first index up to the second: it has loaded a snapshot instead.
pub(super) type Skips = BTreeSet<(u64, u64)>;

#[derive(Debug, Default)]
pub(crate) struct DroppedOutcomes {
    /// `None`: the run does not reach the limit.
    pub(super) records_max: Option<usize>,
    /// By idempotency key: the entries that have stored the outcome, and dropped it.
    by_key: BTreeMap<String, (u64, u64)>,
    /// Those of each term's leader.
    skips: BTreeMap<Term, Skips>,
    /// The keys under which a write was rightly executed again.
    reused: BTreeSet<String>,
}

impl DroppedOutcomes {
    /// Whether the attempts of this write may have different outcomes.
    pub(crate) fn was_executed_again(&self, write: &Write) -> bool {
        write.idempotency_key.as_ref().is_some_and(|key| self.reused.contains(key))
    }
}

impl Model {
    /// The entry `revision` drops the outcome of the entry `first`, if the key still has that.
    pub(super) fn drop_outcome(&mut self, revision: u64, key: &str, first: u64, mark: Mark) {
        if self.remembered.get(key).is_some_and(|(_, stored, _)| *stored == first) {
            self.remembered.remove(key);
            self.dropped.by_key.insert(key.to_owned(), (first, revision));
            self.marks.push(mark);
        }
    }

    pub(super) fn evict_outcome(&mut self, revision: u64) {
        if self.dropped.records_max.is_some_and(|max| self.remembered.len() > max) {
            let all = self.remembered.iter().map(|(key, (_, first, _))| (*first, key.clone()));
            let (first, key) = all.min().expect("there are too many");
            self.drop_outcome(revision, &key, first, Mark::OutcomeEvicted);
        }
    }
}

impl Checks {
    pub(super) fn observe_skips(&mut self, node: usize, raft: &Raft<SimStorage>) {
        let seen = &mut self.seen[node];
        let snapshot = snapshot_id(raft.storage()).index;
        if snapshot > seen.applied {
            seen.skips.insert((seen.applied.0, snapshot.0));
        }
        // A leader installs no snapshot.
        if raft.is_leader() {
            self.record.model.dropped.skips.entry(raft.term()).or_insert_with(|| seen.skips.clone());
        }
    }
}

impl Record {
    /// Call it before the model applies a write that the leader of `term` has proposed.
    pub(super) fn check_retry(&mut self, term: Term, write: &Write) {
        let Some(key) = &write.idempotency_key else { return };
        let Some((first, dropped_at)) = self.model.dropped.by_key.remove(key) else { return };

        let mut skips = self.model.dropped.skips.get(&term).into_iter().flatten();
        let is_unseen = skips.any(|(after, up_to)| *after < first && dropped_at <= *up_to);
        let original = self.get(first);
        let is_late = self.model.time - original.time > IDEMPOTENCY_MS_MIN;
        assert!(
            is_unseen || is_late || !has_written(&original.decision) || takes_lock(&write.command),
            "the write of entry {first} is executed again, after entry {dropped_at} dropped its outcome: {write:?}"
        );
        self.model.dropped.reused.insert(key.clone());
        self.model.marks.push(Mark::ExecutedAgain);
    }
}

fn has_written(decision: &Decision) -> bool {
    match decision {
        Decision::Transaction(_, results) => results.iter().any(|result| result.get("get").is_none()),
        other => matches!(other, Decision::Written | Decision::Counted(_) | Decision::Deleted(_)),
    }
}

fn takes_lock(command: &Command) -> bool {
    match command {
        Command::Put { condition, ttl, .. } => *condition == Condition::if_absent() && ttl.ms().is_some(),
        other => matches!(other, Command::Acquire(_)),
    }
}
