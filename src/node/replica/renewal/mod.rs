//! Lease renewals that need no disk write.
//!
//! For a renewed key, the log holds its time to live `T` and a horizon `H`. Only the leader knows the exact
//! deadline `d`, in memory.
//!
//! 1. The node that receives a renewal asks the leader (`outbox`).
//! 2. The leader decides after a read barrier (`leader/renewals.rs`). At the time `t`, with the same `T` and `t + T <= H`,
//!    it sets `d = t + T` and answers.
//! 3. Otherwise the node submits the renewal as a write. Its entry sets `T`, and `H = t + T + 10 minutes`.
//! 4. A node that starts leading at the time `s` sets `d = min(H, s + T)`.
//!
//! # Why no key expires early
//!
//! The barrier shows that no later leader was elected before the client sent its renewal. So a later leader's
//! `s` is later than that, and `s + T` is late enough. So is `H`, by the proof in `replica/clock.rs`. That
//! proof compares the times of entries, so a leader renews in memory only after it has applied an entry with
//! a time of its own term.
//!
//! An expiry that is proposed may still be committed, or be lost with its leader. So a renewal of such a key
//! is an entry after it, and the log decides.
//!
//! # How late a key can expire
//!
//! No key expires while a renewal that has arrived before its deadline waits for its decision. If it then needs
//! an entry, it keeps its time of arrival. But a follower must send it again, so an expiry can overtake it then.
//! That renewal fails, and its client had no response by the key's deadline.
//!
//! Each change of leader can add `T`, because the new leader cannot know of the last renewal. `H` bounds the
//! sum.

pub(super) mod outbox;

use crate::common::util::time::Millis;
use crate::node::kv::command::check_key;
use crate::node::kv::idempotency::{decode_outcome, encode_outcome};
use crate::node::kv::outcome::Applied;
use crate::node::kv::payload::Payload;
use crate::node::raft::message::Message;
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::{Index, NodeId, Term};
use crate::node::replica::io::{Outcome, Reply};
use crate::node::replica::leader::renewal_inbox::AskedRenewal;
use crate::node::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    // ---- on the client's node -------------------------------------------------------------------

    /// Sends the waiting renewals to the leader, which may be this node.
    pub(super) fn send_renewals(&mut self, now: Millis) {
        let Some(leader) = self.raft.leader() else { return };
        while let Some(payload) = self.renewals.take_unsent(now) {
            if leader == self.raft.id() {
                self.on_renew(now, leader, self.raft.term(), &payload);
            } else {
                self.raft.send(leader, Message::Renew { payload });
            }
        }
    }

    /// Handles a leader's response to a renewal. The response is valid even if its sender no longer leads.
    pub(super) fn on_renew_response(&mut self, from: NodeId, seq: u64, revision: Index, outcome: &[u8]) {
        if self.raft.has_peer(from) {
            self.on_decision(seq, revision, decode_outcome(outcome));
        }
    }

    /// Answers a renewal with the leader's decision. Without an outcome, the renewal needs a log entry and is
    /// submitted as a write.
    fn on_decision(&mut self, seq: u64, revision: Index, outcome: Option<Applied>) {
        let Some(renewal) = self.renewals.remove(seq) else { return };
        let ticket = renewal.ticket;
        if let Some(outcome) = outcome {
            if outcome.has_renewed() {
                self.renewals.counts.in_memory += 1;
            }
            return self.replies.push(Reply { ticket, revision, outcome: Outcome::Applied(outcome) });
        }

        let Payload { write, .. } = Payload::decode(&renewal.payload).expect("this node has encoded it");
        let added = self.writes.add(renewal.arrived_at, Some(ticket), write, renewal.deadline, &self.store);
        if let Err(reason) = added {
            self.answer(ticket, Outcome::NotApplied(reason));
        }
    }

    /// Handles the leader's notice that a write with an unchanged value has renewed this key.
    pub(super) fn on_renewed(&mut self, from: NodeId, key: String) {
        if self.raft.leader() == Some(from) && check_key(&key).is_ok() {
            self.renewed.push(key);
        }
    }

    // ---- on the leader --------------------------------------------------------------------------

    /// Accepts a renewal that `from` has sent in `term`. A node that is not the leader drops it: its origin
    /// asks the next leader that it learns of.
    pub(super) fn on_renew(&mut self, now: Millis, from: NodeId, term: Term, payload: &[u8]) {
        let is_member = from == self.raft.id() || self.raft.has_peer(from);
        if !self.raft.is_leader() || !is_member || self.is_cluster_given_up() {
            return;
        }
        self.leader(now).accept_renewal(from, term, payload);
    }

    /// Decides the renewals that are ready, and tells their nodes.
    pub(super) fn decide_renewals(&mut self, now: Millis) {
        if !self.is_leading() {
            return;
        }

        let ready =
            self.leadership.take_ready_renewals(&self.store, self.look_ahead.as_ref(), self.keys_per_turn);
        for (AskedRenewal { from, seq, renewal, .. }, revision) in ready {
            let outcome = self.leader(now).renew_in_memory(&renewal);
            if renewal.is_rewrite() && outcome.as_ref().is_some_and(Applied::has_renewed) {
                self.announce_renewal(renewal.name());
            }

            if from == self.raft.id() {
                self.on_decision(seq, revision, outcome);
            } else {
                let outcome = outcome.map(|outcome| encode_outcome(&outcome).into()).unwrap_or_default();
                self.raft.send(from, Message::RenewResponse { seq, revision, outcome });
            }
        }
    }

    fn announce_renewal(&mut self, key: &str) {
        let peers: Vec<NodeId> = self.raft.peers().map(|(id, _)| id).collect();
        for peer in peers {
            self.raft.send(peer, Message::Renewed { key: key.to_owned() });
        }
        self.renewed.push(key.to_owned());
    }
}
