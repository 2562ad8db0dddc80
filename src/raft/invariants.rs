//! Invariants of a node's protocol state and of its transitions. The checks are cheap and stay enabled in release
//! builds: a node that violates one must stop before it sends wrong information.

use crate::raft::raft::Raft;
use crate::raft::role::Role;
use crate::raft::storage::Storage;
use crate::raft::types::{HardState, Term};

/// Earlier values of state that must never decrease.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Watermarks {
    /// Term, vote and commit index at the last check.
    hard_state: HardState,
    /// The latest term in which this process was the leader.
    pub(super) led_term: Option<Term>,
}

impl<S: Storage> Raft<S> {
    /// Must be called after each input.
    pub(super) fn check_invariants(&mut self) {
        self.check_state();
        let before = self.watermarks.hard_state;
        let after = HardState { commit_index: self.commit_index, ..self.hard_state };
        assert!(after.term >= before.term, "the term went back from {} to {}", before.term, after.term);
        assert!(after.commit_index >= before.commit_index, "a committed entry became uncommitted");
        if after.term == before.term && before.vote.is_some() {
            assert_eq!(after.vote, before.vote, "a second vote in term {}", after.term);
        }
        self.watermarks.hard_state = after;
    }

    fn check_state(&self) {
        let last_index = self.storage.last_index();
        assert!(
            self.commit_index <= last_index,
            "commit {} is behind the log's end {last_index}",
            self.commit_index
        );
        let log_start = self.storage.log_start();
        assert!(
            log_start.index <= self.commit_index,
            "the log begins at {log_start}, but only {} is committed",
            self.commit_index
        );
        assert!(self.synced_index <= last_index, "more is durable than was written");
        assert!(self.synced_term <= self.term(), "a later term is durable than was reached");
        match &self.role {
            Role::Follower(follower) => {
                assert!(follower.leader != Some(self.config.id), "a node does not follow itself");
            }
            Role::PreCandidate(_) => {}
            Role::Candidate(_) => {
                assert_eq!(self.vote(), Some(self.config.id), "a candidate votes for itself");
            }
            Role::Leader(leader) => {
                assert_eq!(self.vote(), Some(self.config.id), "a leader voted for itself");
                assert_eq!(self.synced_term, self.term(), "a leader's term is durable");
                let last_term = self.storage.term(last_index);
                assert!(last_term == Some(self.term()), "a leader's log ends in its own term");
                for (peer, progress) in &leader.progress {
                    let (matched, next) = (progress.match_index(), progress.next_index());
                    assert!(matched < next, "peer {peer}: match {matched} is not before next {next}");
                    assert!(
                        next <= last_index.next(),
                        "peer {peer}: next {next} is beyond the log's end {last_index}"
                    );
                }
            }
        }
    }
}
