//! Who led when, and why leaders go: what operators are told about a hand-over must be so, and nobody hands leadership
//! over for no reason.

use keva::raft::raft::Raft;
use keva::raft::types::{NodeId, Term};

use crate::plan::Plan;
use support::storage_fixture::SimStorage;

/// A node became leader.
#[derive(Clone, Copy, Debug)]
struct Election {
    /// In the time of histories.
    tick: u64,
    term: Term,
    node: usize,
}

/// See the module's text.
#[derive(Debug)]
pub(crate) struct Offices {
    elections: Vec<Election>,
    /// Of each node: the term in which another one has asked it to hand over, until it begins to.
    asked: Vec<Option<Term>>,
    /// Of each node: the term that it is about to end by handing over.
    going: Vec<Option<Term>>,
}

impl Offices {
    pub(crate) fn new(plan: &Plan) -> Offices {
        Offices { elections: Vec::new(), asked: vec![None; plan.nodes], going: vec![None; plan.nodes] }
    }

    pub(crate) fn on_elected(&mut self, tick: u64, term: Term, node: usize) {
        self.elections.push(Election { tick, term, node });
    }

    /// A node's process ended.
    pub(crate) fn on_end(&mut self, node: usize) {
        (self.asked[node], self.going[node]) = (None, None);
    }

    /// Another node asks this one to hand over, and said so in `term`. Says whether that is still the present one.
    pub(crate) fn on_asked(&mut self, node: usize, term: Term, raft: &Raft<SimStorage>) -> bool {
        let is_present = term == raft.term();
        if is_present && raft.is_leader() {
            self.asked[node] = Some(term);
        }
        is_present
    }

    /// Looks at whom a node hands over to. `has_reason`: it has one of its own.
    pub(crate) fn on_look(&mut self, node: usize, term: Term, successor: Option<NodeId>, has_reason: bool) {
        let going = successor.map(|_| term);
        let before = std::mem::replace(&mut self.going[node], going);
        if going.is_none() || going == before {
            return;
        }
        let is_asked = self.asked[node].take() == Some(term);
        assert!(
            is_asked || has_reason,
            "node {node} hands over in term {term}, and nobody has asked for that"
        );
    }

    /// Whether what an operator was told between two times is so: that leadership was handed to this node. `is_named`:
    /// it was to be this one, so that it may have led before.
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
