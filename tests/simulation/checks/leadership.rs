//! The history of leadership. What an operator is told about a transfer must be true, and no leader starts a transfer
//! without a reason.

use keva::node::raft::raft::Raft;
use keva::node::raft::types::{NodeId, Term};

use crate::runner::plan::Plan;
use support::storage_fixture::SimStorage;

/// A node became leader.
#[derive(Clone, Copy, Debug)]
struct Election {
    /// When, in ticks.
    tick: u64,
    term: Term,
    node: usize,
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Leadership {
    elections: Vec<Election>,
    /// For each node: the term in which a peer asked it for a transfer, until the transfer starts.
    asked: Vec<Option<Term>>,
    /// For each node: the term in which it is transferring leadership.
    going: Vec<Option<Term>>,
}

impl Leadership {
    pub(crate) fn new(plan: &Plan) -> Leadership {
        Leadership { elections: Vec::new(), asked: vec![None; plan.nodes], going: vec![None; plan.nodes] }
    }

    pub(crate) fn on_elected(&mut self, tick: u64, term: Term, node: usize) {
        self.elections.push(Election { tick, term, node });
    }

    /// A node's process ended.
    pub(crate) fn on_end(&mut self, node: usize) {
        (self.asked[node], self.going[node]) = (None, None);
    }

    /// A peer asks this node for a transfer, in `term`. Returns whether that is still the current term.
    pub(crate) fn on_asked(&mut self, node: usize, term: Term, raft: &Raft<SimStorage>) -> bool {
        let is_present = term == raft.term();
        if is_present && raft.is_leader() {
            self.asked[node] = Some(term);
        }
        is_present
    }

    /// Checks a transfer that has just started. `has_reason`: the node has a reason of its own for it.
    pub(crate) fn on_look(&mut self, node: usize, term: Term, successor: Option<NodeId>, has_reason: bool) {
        let going = successor.map(|_| term);
        let before = std::mem::replace(&mut self.going[node], going);
        if going.is_none() || going == before {
            return;
        }
        let is_asked = self.asked[node].take() == Some(term);
        assert!(is_asked || has_reason, "node {node} transfers leadership in term {term} without a reason");
    }

    /// Whether this node became leader between the two ticks, as an operator was told. `is_named`: the operator asked
    /// for this node, so it may already have been the leader.
    pub(crate) fn was_handed_to(&self, node: usize, is_named: bool, (call, end): (u64, u64)) -> bool {
        let (before, meanwhile): (Vec<Election>, Vec<Election>) = self
            .elections
            .iter()
            .filter(|election| election.tick <= end)
            .partition(|election| election.tick < call);
        let led_before =
            before.iter().max_by_key(|election| election.term).is_some_and(|last| last.node == node);
        meanwhile.iter().any(|election| election.node == node) || is_named && led_before
    }
}
