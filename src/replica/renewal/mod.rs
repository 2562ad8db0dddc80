//! Renewals without the disk.
//!
//! For a renewed key, the log holds its time to live `T` and a horizon `H`. Only the leader knows the exact
//! deadline `d`, in memory.
//!
//! 1. The node that receives a renewal asks the leader (`outbox`).
//! 2. The leader decides after a read barrier (`inbox`). At the time `t`, with the same `T` and `t + T <= H`,
//!    it sets `d = t + T` and answers (`deadlines`).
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
//! No key expires while a renewal that has arrived before its deadline waits for its decision.
//!
//! Each change of leader can add `T`, because the new leader cannot know of the last renewal. `H` bounds the
//! sum.

pub(super) mod deadlines;
pub(super) mod inbox;
pub(super) mod outbox;

use crate::kv::attribution::client_of;
use crate::kv::command::{COORDINATION_LEVEL, Command, Renewal, Write, check_key};
use crate::kv::idempotency::{decode_outcome, encode_outcome};
use crate::kv::leases::RenewalPlan;
use crate::kv::outcome::Applied;
use crate::kv::payload::Payload;
use crate::limits::memory::Share;
use crate::raft::message::Message;
use crate::raft::storage::NodeStorage;
use crate::raft::types::{Index, NodeId, Term};
use crate::replica::io::{Outcome, Reply};
use crate::replica::renewal::inbox::AskedRenewal;
use crate::replica::replica::Replica;
use crate::util::time::Millis;

impl<S: NodeStorage> Replica<S> {
    // ---- on the client's node -------------------------------------------------------------------

    /// Sends the waiting renewals to the leader, which may be this node.
    pub(super) fn send_renewals(&mut self, now: Millis) {
        let Some(leader) = self.raft.leader() else { return };
        while let Some(payload) = self.renewals.take_unsent(now) {
            if leader == self.raft.id() {
                self.on_renew(now, leader, self.raft.term(), &payload);
            } else if self.level() >= COORDINATION_LEVEL {
                // The entry that raised the level may have been replaced, by a leader of an older release.
                self.raft.send(leader, Message::Renew { payload });
            }
        }
    }

    /// Handles the decision of a leader. It holds even if that node no longer leads.
    pub(super) fn on_renew_response(
        &mut self,
        now: Millis,
        from: NodeId,
        seq: u64,
        revision: Index,
        outcome: &[u8],
    ) {
        if self.raft.has_peer(from) {
            self.on_decision(now, seq, revision, decode_outcome(outcome));
        }
    }

    /// Without an outcome, the renewal needs an entry.
    fn on_decision(&mut self, now: Millis, seq: u64, revision: Index, outcome: Option<Applied>) {
        let Some(renewal) = self.renewals.remove(seq) else { return };
        let ticket = renewal.ticket;
        if let Some(outcome) = outcome {
            if outcome.has_renewed() {
                self.renewals.counts.in_memory += 1;
            }
            return self.replies.push(Reply { ticket, revision, outcome: Outcome::Applied(outcome) });
        }

        let Payload { write, .. } = Payload::decode(&renewal.payload).expect("this node has encoded it");
        if let Err(reason) = self.writes.add(now, Some(ticket), write, renewal.deadline) {
            self.answer(ticket, Outcome::NotApplied(reason));
        }
    }

    /// Handles the leader's notice of a renewal that stands for a write.
    pub(super) fn on_renewed(&mut self, from: NodeId, key: String) {
        if self.raft.leader() == Some(from) && check_key(&key).is_ok() {
            self.renewed.push(key);
        }
    }

    // ---- on the leader --------------------------------------------------------------------------

    /// Accepts a renewal that `from` has sent in `term`. Any other node drops it: its origin asks the next
    /// leader that it learns of.
    pub(super) fn on_renew(&mut self, now: Millis, from: NodeId, term: Term, payload: &[u8]) {
        let is_member = from == self.raft.id() || self.raft.has_peer(from);
        if !self.raft.is_leader() || !is_member || self.is_cluster_given_up() {
            return;
        }
        let decoded = Payload::decode(payload).map(|Payload { id, write, .. }| (id.seq, write));
        let Ok((seq, Write { command: Command::Renew(renewal), attribution, .. })) = decoded else {
            return log::warn!("dropping an invalid renewal from {from}");
        };

        self.raft.handle_forwarded_request(now, from);
        let client = client_of(attribution.as_ref());
        if !self.leadership.renewals.has_room_for(client, self.shares.bytes(Share::Writes)) {
            // Its node sends it again.

            return;
        }
        let read_index = self.raft.read_index_with(from, term);
        let keys = self.store.keys_scanned_by(&renewal.target);
        let asked = AskedRenewal {
            from,
            seq,
            client,
            arrived_at: self.clock.read(now),
            renewal,
            keys,
            bytes: payload.len(),
        };
        self.leadership.renewals.add(asked, read_index);
    }

    /// Starts one read barrier for the renewals that have none.
    pub(super) fn ask_barrier_for_renewals(&mut self) {
        if !self.leadership.renewals.needs_barrier() {
            return;
        }
        let context = self.reads.next_context();
        let is_asked = self.raft.read_index(context);
        if is_asked {
            self.leadership.renewals.on_asked(context);
        }
    }

    /// Decides the renewals whose barrier has passed, until the turn's budget is used up.
    pub(super) fn decide_renewals(&mut self, now: Millis) {
        if !self.may_decide_renewals() {
            return;
        }

        let applied = self.store.applied_index();
        let mut keys_left = self.keys_per_turn;
        while keys_left > 0 && self.store.is_settled() {
            let Some(asked) = self.leadership.renewals.take_ready(applied) else { break };
            keys_left = keys_left.saturating_sub(asked.keys);
            self.decide_renewal(now, asked, applied);
        }

        let Some(ahead) = &self.look_ahead else { return };
        let revision = ahead.index;
        let unaffected = self.leadership.renewals.take_ahead(revision, |asked| {
            if keys_left == 0 || !ahead.is_unchanged(asked.renewal.keys()) {
                return false;
            }
            keys_left = keys_left.saturating_sub(asked.keys);
            true
        });
        for asked in unaffected {
            self.decide_renewal(now, asked, revision);
        }
    }

    /// Decides a renewal whose keys are as they are at `revision`, and tells its node.
    fn decide_renewal(&mut self, now: Millis, asked: AskedRenewal, revision: Index) {
        let AskedRenewal { from, seq, renewal, .. } = asked;
        let outcome = self.renew_in_memory(now, &renewal);
        if renewal.is_rewrite() && outcome.as_ref().is_some_and(Applied::has_renewed) {
            self.announce_renewal(renewal.name());
        }

        if from == self.raft.id() {
            self.on_decision(now, seq, revision, outcome);
        } else {
            let outcome = outcome.map(|outcome| encode_outcome(&outcome).into()).unwrap_or_default();
            self.raft.send(from, Message::RenewResponse { seq, revision, outcome });
        }
    }

    fn may_decide_renewals(&self) -> bool {
        self.is_leading() && self.leadership.deadlines.is_loaded()
    }

    /// Whether the next turn has something to do for renewals, even without input.
    pub(super) fn has_renewal_work(&self) -> bool {
        let is_loading = self.is_leading() && !self.leadership.deadlines.is_loaded();
        let has_ready = self.leadership.renewals.has_ready(self.store.applied_index());
        is_loading || (has_ready && self.may_decide_renewals())
    }

    /// The outcome of a renewal. `None` if it needs an entry.
    fn renew_in_memory(&mut self, now: Millis, renewal: &Renewal) -> Option<Applied> {
        let (keys, outcome) = match self.store.plan_renewal(renewal) {
            RenewalPlan::Renew(keys, outcome) => (keys, outcome),
            RenewalPlan::Nothing(outcome) => return Some(outcome),
            RenewalPlan::Write => return None,
        };
        if !self.leadership.has_applied_time {
            return None;
        }

        let is_extended =
            self.leadership.deadlines.extend(&self.store, &keys, renewal.ttl_ms?, self.clock.read(now));
        if is_extended { Some(outcome) } else { None }
    }

    fn announce_renewal(&mut self, key: &str) {
        let peers: Vec<NodeId> = self.raft.peers().map(|(id, _)| id).collect();
        for peer in peers {
            self.raft.send(peer, Message::Renewed { key: key.to_owned() });
        }
        self.renewed.push(key.to_owned());
    }
}
