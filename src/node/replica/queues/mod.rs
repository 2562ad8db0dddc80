//! A node's part in the queues for locks and slots. The queues themselves are replicated state: see
//! `kv/apply/waiting.rs`.
//!
//! Joining is a write. Once that is applied, its client moves from `Writes` to `Waits`, and is answered by
//! the entry that grants the key or ends the wait. A waiter must not stay in a queue without a client:
//!
//! - Its node logs `Leave` when the time is up or the client is gone, and retries that until it is applied.
//! - The leader logs `DropWaiters` for a node that cannot do so: see `leader/waiters.rs`.

pub(super) mod waits;

use crate::common::util::time::Millis;
use crate::node::kv::outcome::{Applied, WaitEnd};
use crate::node::kv::session::WriteId;
use crate::node::raft::storage::NodeStorage;
use crate::node::replica::io::{NotApplied, Outcome, Ticket};
use crate::node::replica::replica::Replica;

/// After this many election timeouts without a leader, a node tells the clients that wait for locks to try another
/// node. A normal failover takes up to two timeouts.
const WAIT_WITHOUT_LEADER_ELECTIONS: u64 = 3;

impl<S: NodeStorage> Replica<S> {
    /// Whether this client's write has joined a queue, and waits there.
    #[must_use]
    pub(crate) fn is_queued(&self, ticket: Ticket) -> bool {
        self.waits.has_ticket(ticket)
    }

    /// Answers the clients whose wait for a lock or a slot was ended by the last applied entry.
    pub(super) fn end_waits(&mut self) {
        let revision = self.store.applied_index();
        for (owner, end) in self.store.ended_waits() {
            let Some(seq) = self.writes.own_seq(*owner) else {
                self.raft.handle_waiting_client(owner.origin);
                continue;
            };

            let outcome = match end {
                WaitEnd::Applied(applied) => Outcome::Applied(applied.clone()),
                WaitEnd::Dropped => Outcome::NotApplied(NotApplied::LostPlace),
            };
            self.waits.end(seq, outcome, revision, &mut self.replies);
        }
    }

    /// Submits a `Leave` command for each waiter that must leave its lock queue, and answers the clients that cannot
    /// wait any longer.
    pub(super) fn advance_waits(&mut self, now: Millis) {
        let revision = self.store.applied_index();
        if let Some(contact) = self.last_contact(now) {
            self.waits.on_contact(contact);
        }
        if self.stopping {
            self.waits.stop(revision, &mut self.replies);
        }
        // A cluster that was given up renews no keys, so it would grant those that are still held.
        if self.waits.has_clients() && (self.leaderless_deadline() <= now || self.is_cluster_given_up()) {
            self.waits.give_up_all(revision, &mut self.replies);
        }
        self.waits.give_up_overdue(now, revision, &mut self.replies);

        let retry_at = now.after(self.raft.election_timeout_ms());
        self.waits.queue_leaves(now, retry_at, &mut self.writes, &self.store);
    }

    /// The time at which this node gives up the waits for locks because it has had no leader for too long.
    fn leaderless_deadline(&self) -> Millis {
        if !self.waits.has_clients() {
            return Millis::NEVER;
        }
        self.waits.last_contact().after(WAIT_WITHOUT_LEADER_ELECTIONS * self.raft.election_timeout_ms())
    }

    /// When [`Replica::advance_waits`] is next due.
    pub(super) fn waits_deadline(&self) -> Millis {
        self.waits.next_deadline().min(self.leaderless_deadline())
    }

    /// Reconciles this node's waits with the queues after a snapshot has replaced the state. The node has not
    /// seen the entries that began or ended waits.
    pub(super) fn find_waits_again(&mut self, now: Millis) {
        let queues = self.store.queues();
        let applied = self.store.applied_index();
        for seq in self.waits.seqs() {
            let owner = self.writes.id_of(seq);
            if queues.joined_at(owner).is_some() {
                continue;
            }
            match queues.granted_at(owner) {
                Some(revision) => {
                    self.waits.end(seq, Outcome::Applied(Applied::Written), revision, &mut self.replies);
                }
                None => self.waits.end(seq, Outcome::OutcomeUnknown, applied, &mut self.replies),
            }
        }

        let WriteId { origin, incarnation, .. } = self.writes.id_of(0);
        for owner in queues.owners_in(origin, incarnation) {
            if !self.waits.contains(owner.seq) {
                self.waits.add_without_client(now, owner.seq);
            }
        }
        // These writes end with an unknown outcome.
        for seq in self.writes.seqs() {
            if queues.granted_at(self.writes.id_of(seq)).is_some() {
                self.waits.add_without_client(now, seq);
            }
        }
    }
}
