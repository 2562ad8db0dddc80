//! Finds the silent peers of a node that has no leader.
//!
//! Usually the leader reports which members are silent. The links of a frozen process stay up, so without a leader
//! nothing else shows which nodes are missing from the majority. A running node answers every pre-vote request.

use std::collections::BTreeMap;

use crate::common::util::time::Millis;
use crate::node::raft::message::{Envelope, Message, Trouble};
use crate::node::raft::types::NodeId;

/// The pre-vote requests after which their receivers have sent nothing.
#[derive(Debug)]
pub(super) struct UnansweredPreVotes {
    /// For each such peer, when it was first asked.
    asked_at: BTreeMap<NodeId, Millis>,
    election_timeout_ms: u64,
}

impl UnansweredPreVotes {
    pub(super) fn new(election_timeout_ms: u64) -> UnansweredPreVotes {
        UnansweredPreVotes { asked_at: BTreeMap::new(), election_timeout_ms }
    }

    pub(super) fn on_sent(&mut self, now: Millis, messages: &[Envelope]) {
        for envelope in messages {
            if matches!(envelope.message, Message::PreVote { .. }) {
                self.asked_at.entry(envelope.to).or_insert(now);
            }
        }
    }

    /// Records that the peer runs: it has sent a message, or has connected.
    pub(super) fn on_heard(&mut self, peer: NodeId) {
        self.asked_at.remove(&peer);
    }

    pub(super) fn clear(&mut self) {
        if !self.asked_at.is_empty() {
            self.asked_at.clear();
        }
    }

    /// The peers that have not answered for an election timeout.
    pub(super) fn silent_peers(&self, now: Millis) -> Vec<Trouble> {
        let mut troubles = Vec::new();
        for (id, asked_at) in &self.asked_at {
            let silent_ms = now - *asked_at;
            if silent_ms >= self.election_timeout_ms {
                troubles.push(Trouble { silent_ms: Some(silent_ms), ..Trouble::none(*id) });
            }
        }
        troubles
    }
}
