//! Invariants of a node's protocol state and of its transitions. The checks are cheap and stay enabled in
//! release builds: a node that violates one must stop before it sends wrong information.

use crate::node::raft::raft::Raft;
use crate::node::raft::role::Role;
use crate::node::raft::storage::{Storage, lost_entry};
use crate::node::raft::types::{HardState, Term};

/// Earlier values of state that must never decrease.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Watermarks {
    /// Term, vote and commit index at the last check.
    hard_state: HardState,
    /// The latest term in which this process was the leader.
    pub(super) led_term: Option<Term>,
}

impl<S: Storage> Raft<S> {
    /// Asserts the invariants of the current state, and of the change since the last call. Must be called
    /// after each input.
    pub(super) fn check_invariants(&mut self) {
        self.check_state();

        let before = self.watermarks.hard_state;
        let after = HardState { commit_index: self.commit_index, ..self.hard_state };
        assert!(after.term >= before.term, "the term decreased from {} to {}", before.term, after.term);
        assert!(after.commit_index >= before.commit_index, "the commit index decreased");
        if after.term == before.term && before.vote.is_some() {
            assert_eq!(after.vote, before.vote, "the vote changed in term {}", after.term);
        }
        self.watermarks.hard_state = after;
    }

    fn check_state(&self) {
        let last_index = self.storage.last_index();
        let commit = self.commit_index;
        assert!(commit <= last_index, "commit index {commit} is beyond the last index {last_index}");
        let start = self.storage.log_start();
        assert!(start.index <= commit, "the log starts at {start}, beyond the commit index {commit}");
        assert!(self.durability.index() <= last_index, "the synced index is beyond the last index");
        assert!(self.durability.term() <= self.term(), "the synced term is beyond the current term");

        match &self.role {
            Role::Follower(follower) => {
                assert!(follower.leader != Some(self.config.id), "a node must not follow itself");
            }
            Role::PreCandidate { .. } => {}
            Role::Candidate(_) => {
                assert_eq!(self.vote(), Some(self.config.id), "a candidate must vote for itself");
                assert_eq!(lost_entry(&self.storage), None, "a candidate must not lack a committed entry");
            }
            Role::Leader(leader) => {
                assert_eq!(self.vote(), Some(self.config.id), "a leader must have voted for itself");
                assert_eq!(self.durability.term(), self.term(), "a leader's term must be durable");
                let last_term = self.storage.term(last_index);
                assert!(last_term == Some(self.term()), "a leader's log must end in its own term");
                for (peer, progress) in &leader.progress {
                    let matched = progress.match_index();
                    let next = progress.next_index();
                    assert!(matched < next, "peer {peer}: match {matched} is not before next {next}");
                    assert!(next <= last_index.next(), "peer {peer}: next {next} exceeds {last_index} + 1");
                }
            }
        }
    }
}
