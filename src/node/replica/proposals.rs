//! How writes get into the log: the leader proposes them, and every other node forwards them to the leader.

use crate::common::util::time::Millis;
use crate::node::raft::message::Message;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::NodeId;
use crate::node::replica::io::{NotApplied, Outcome};
use crate::node::replica::leader::appending::Proposal;
use crate::node::replica::replica::Replica;

impl<S: NodeStorage> Replica<S> {
    /// Sets the wall-clock time that is recorded in the writes that this node proposes, in seconds since 1970.
    pub fn set_wall_clock(&mut self, time_s: u64) {
        self.wall_clock_s = time_s;
    }

    /// This host's clock, in seconds since 1970.
    pub(crate) fn wall_clock_s(&self) -> u64 {
        self.wall_clock_s
    }

    /// Accepts writes that another node has forwarded. A follower drops them, because forwarding them again
    /// could create a loop. Their origin offers them again to the next leader that it learns of.
    pub(super) fn on_forward(&mut self, now: Millis, from: NodeId, payloads: Vec<Vec<u8>>) {
        if !self.raft.is_leader() || !self.raft.has_peer(from) || self.is_cluster_given_up() {
            return;
        }

        self.raft.handle_forwarded_request(now, from);
        for payload in payloads {
            self.leader(now).accept_forwarded(from, payload);
        }
    }

    /// On the leader: appends the entries of this turn.
    pub(super) fn propose_all(&mut self, now: Millis) -> Result<(), StorageError> {
        self.leader(now).track_peers_behind();
        if !self.may_propose() {
            return Ok(());
        }

        // Any other entry might grant a key to a waiter that is gone.
        self.leader(now).propose_dropping_waiters()?;
        self.leader(now).propose_version_limits()?;
        self.propose_waiting(now)?;
        // A write that has arrived comes before the expiry of its key.
        let own_arrival = self.writes.oldest_arrival(now);
        self.leader(now).note_waiting_writes(own_arrival);
        self.leader(now).propose_expiries()
    }

    /// Proposes waiting writes, alternating between forwarded and own ones, up to the limit for uncommitted
    /// bytes.
    fn propose_waiting(&mut self, now: Millis) -> Result<(), StorageError> {
        while self.may_propose() {
            self.leader(now).reject_writes_without_space()?;

            if self.writes.is_next_delayed {
                self.propose_own(now)?;
                if self.writes.is_next_delayed {
                    break;
                }
            }
            let handled_forwarded = self.leader(now).propose_forwarded()?;
            // A write that waits for the log to be applied must not be overtaken without end.
            if !handled_forwarded && self.leadership.has_forwarded() {
                break;
            }

            let handled_own = self.propose_own(now)?;
            if handled_own {
                continue;
            }
            let is_own_blocked = self.writes.next_to_offer(now).is_some();
            if is_own_blocked || !handled_forwarded {
                break;
            }
        }
        Ok(())
    }

    /// Handles the next write of this node's own clients. Returns whether one was appended or refused.
    pub(super) fn propose_own(&mut self, now: Millis) -> Result<bool, StorageError> {
        self.writes.is_next_delayed = false;
        let Some(seq) = self.writes.next_to_offer(now) else { return Ok(false) };
        let mut write = std::mem::take(self.writes.get_mut(seq));
        let proposal = self.leader(now).propose(&mut write)?;
        *self.writes.get_mut(seq) = write;

        match proposal {
            Proposal::Appended(_) | Proposal::Discarded => self.writes.mark_offered(seq),
            Proposal::DiskFull if self.writes.may_be_in_log(seq) => {
                self.leadership.on_disk_full(self.writes.id_of(seq));
                self.writes.mark_offered(seq);
            }
            Proposal::DiskFull => self.refuse_offer(seq, NotApplied::DiskFull),
            Proposal::NotNow => {
                self.writes.is_next_delayed = true;
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn refuse_offer(&mut self, seq: u64, reason: NotApplied) {
        if let Some(ticket) = self.writes.refuse_offer(seq) {
            self.answer(ticket, Outcome::NotApplied(reason));
        }
    }

    /// Forwards the waiting writes to the leader.
    ///
    /// This node learns the outcome of a write only by storing and applying its entry. So a write that does
    /// not fit on this node's disk is refused, or keeps waiting if it may already be in some log. The space
    /// is checked only for the first write of each `Forward` message: if that write fits, the others in the
    /// message are sent without a check.
    pub(super) fn forward_waiting(&mut self, now: Millis, leader: NodeId) -> Result<(), StorageError> {
        loop {
            self.refuse_until_one_fits(now)?;

            // Without the leader's time, a write would have no deadline, and could take effect much later.
            let Some(time) = self.clock.read_if_heard(self.raft.term(), now) else { return Ok(()) };
            let payloads = self.writes.take_forward(now, time);
            if payloads.is_empty() {
                return Ok(());
            }
            self.raft.send(leader, Message::Forward { payloads });
        }
    }

    /// While this node's disk is short of space, refuses waiting writes in order, and stops at the first one that
    /// fits.
    fn refuse_until_one_fits(&mut self, now: Millis) -> Result<(), StorageError> {
        while self.raft.falls_behind() || self.raft.storage().is_full() {
            let Some(seq) = self.writes.next_to_offer(now) else { break };
            let bytes = self.writes.get_mut(seq).payload.len();
            let fits = self.raft.could_store(bytes)?;
            if fits {
                break;
            }
            self.refuse_offer(seq, NotApplied::Behind);
        }
        Ok(())
    }
}
