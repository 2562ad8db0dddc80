//! Leadership transfer (thesis, section 3.10). The leader stops accepting proposals, brings one follower
//! fully up to date, and tells it to campaign at once. Voters grant its request even though they have a live
//! leader.
//!
//! A voter with `leads = false` takes part in elections like any other, because it may have the only complete
//! log. It is the last choice for a transfer, and as the leader it starts one as soon as another voter is ready.

use crate::raft::message::Message;
use crate::raft::progress::Progress;
use crate::raft::raft::Raft;
use crate::raft::role::{Role, Transfer};
use crate::raft::storage::{Result, Storage};
use crate::raft::types::{Index, NodeId};
use crate::util::time::Millis;

/// Election timeouts between two transfers that a leader starts by itself. Each one blocks proposals while it
/// lasts.
const TRANSFER_PAUSE_TIMEOUTS: u64 = 4;
/// The most election timeouts between two attempts of a node with `leads = false` to give up leadership.
const TRANSFER_PAUSE_TIMEOUTS_MAX: u64 = 64;

/// The latest attempt of a node with `leads = false` to give up leadership. It outlasts the term: a successor
/// that cannot win deposes this node all the same, and this node may then be elected again.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resignation {
    at: Millis,
    /// The pause before the next attempt. It doubles until a successor has lasted.
    pause_ms: u64,
}

impl<S: Storage> Raft<S> {
    /// Starts a transfer to `to`, or to the most up-to-date follower if `to` is `None`. The target must have
    /// answered within the election timeout. The transfer is abandoned after one election timeout.
    ///
    /// Does nothing if this node is not the leader, a transfer is in progress, or there is no suitable
    /// target. A target with `leads = false` is not suitable while another voter is ready.
    pub fn transfer_leadership(&mut self, now: Millis, to: Option<NodeId>) {
        let is_last_choice = to.is_some_and(|target| !self.leads(target));
        if is_last_choice && self.willing_successor(now).is_some() {
            return;
        }

        let timeout = self.config.election_timeout_ms;
        self.transfer_to_best(now, |id, progress| {
            // A new leader initializes `last_contact` before any peer has answered, so require an
            // acknowledgement too. A named target is exempt: there is no alternative, so it gets the time to
            // answer.
            let is_wanted = match to {
                Some(target) => id == target,
                None => progress.match_index() > Index(0),
            };
            let is_alive = now - progress.last_contact < timeout;
            is_wanted && is_alive
        });
    }

    fn transfer_to_best(&mut self, now: Millis, is_suitable: impl Fn(NodeId, &Progress) -> bool) {
        let Some(mut to) = self.best_successor(is_suitable) else { return };
        if !self.leads(to) {
            to = self.willing_successor(now).unwrap_or(to);
        }
        self.start_transfer(now, to);
    }

    fn start_transfer(&mut self, now: Millis, to: NodeId) {
        let deadline = now.after(self.config.election_timeout_ms);
        if let Role::Leader(leader) = &mut self.role
            && leader.transfer.is_none()
        {
            leader.transfer = Some(Transfer { to, deadline, timeout_now_sent: false });
        }
    }

    /// On the leader: the suitable voter with the longest log.
    fn best_successor(&self, is_suitable: impl Fn(NodeId, &Progress) -> bool) -> Option<NodeId> {
        // Writes are blocked during a transfer, so skip peers that cannot catch up soon: those that are
        // receiving a snapshot, are out of space, or were rolled back and are about to start over.
        let can_lead = |id: NodeId, progress: &Progress| {
            let is_eligible = self.members.latest().is_voter(id) && !self.rolled_back.contains(&id);
            is_eligible && !progress.is_sending_snapshot() && !progress.is_backing_off()
        };
        let peers = self.peers().filter(|(id, peer)| can_lead(*id, peer) && is_suitable(*id, peer));
        let (best, _) = peers.max_by_key(|(id, peer)| (peer.match_index(), self.leads(*id)))?;
        Some(best)
    }

    /// On the leader: a voter that can take over now, and would keep leadership.
    fn willing_successor(&self, now: Millis) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        // It must have answered the last heartbeat: the previous leader may have answered once, and exited.
        let silence_ms_max = self.members.latest().heartbeat_interval_ms() * 3 / 2;
        self.best_successor(|id, progress| {
            let Some(member) = self.last_met(id) else { return false };
            let stays = leader.removals.get(&member.name).is_none_or(|removal| removal.is_refused);
            let is_alive = now - progress.last_contact <= silence_ms_max;
            let has_space = progress.is_full == Some(false);
            member.leads && stays && is_alive && has_space && progress.keeps_up()
        })
    }

    /// Whether this member keeps leadership when it gets it.
    #[must_use]
    pub fn leads(&self, id: NodeId) -> bool {
        self.last_met(id).is_none_or(|member| member.leads)
    }

    /// If the disk is full, transfers leadership to a peer that is up to date and has space. Without such a
    /// peer, this node remains leader, serves reads, and refuses writes that grow the data. Attempts are
    /// spaced out, because each one blocks proposals.
    pub(super) fn maybe_transfer_for_space(&mut self, now: Millis) {
        let timeout = self.config.election_timeout_ms;
        let last_index = self.storage.last_index();
        let is_full = self.storage.is_full();
        let Role::Leader(leader) = &mut self.role else { return };

        // A single large write that does not fit here may not fit on any node, so it triggers a transfer less
        // often.
        let extra_wait = if is_full { 0 } else { 9 * timeout };
        let is_wanted = is_full || leader.has_refused;
        let is_due = now >= leader.next_transfer_at.after(extra_wait);
        if !is_wanted || !is_due || leader.transfer.is_some() {
            return;
        }

        self.transfer_to_best(now, |_, progress| {
            let is_alive = now - progress.last_contact < timeout;
            let has_space = progress.is_full == Some(false);
            let has_whole_log = progress.match_index() == last_index;
            is_alive && has_space && has_whole_log
        });
        if let Role::Leader(leader) = &mut self.role
            && leader.transfer.is_some()
        {
            leader.has_refused = false;
            leader.next_transfer_at = now.after(TRANSFER_PAUSE_TIMEOUTS * timeout);
            log::warn!("the disk is full: transferring leadership to a node that has space");
        }
    }

    /// If this leader has no vote, transfers leadership to a voter that keeps up and has space. Every write
    /// waits for the leader, and a learner may be on a slow host or link.
    pub(super) fn maybe_transfer_to_voter(&mut self, now: Millis) {
        let Role::Leader(leader) = &self.role else { return };
        let is_due = now >= leader.next_transfer_at;
        if self.is_voter() || !is_due || leader.transfer.is_some() {
            return;
        }

        let timeout = self.config.election_timeout_ms;
        self.transfer_to_best(now, |_, progress| {
            let is_alive = now - progress.last_contact < timeout;
            let has_space = progress.is_full == Some(false);
            is_alive && has_space && progress.keeps_up()
        });
        if let Role::Leader(leader) = &mut self.role
            && leader.transfer.is_some()
        {
            leader.next_transfer_at = now.after(TRANSFER_PAUSE_TIMEOUTS * timeout);
            log::info!("this node has no vote: transferring leadership to a voter");
        }
    }

    /// If this leader has `leads = false`, transfers leadership to a voter that would keep it. Without such a
    /// voter, this node remains leader. If the only such voter is stopping, it may get leadership once more,
    /// and returns it at once.
    pub(super) fn maybe_resign(&mut self, now: Millis) {
        let is_paused = self.resignation.is_some_and(|last| now - last.at < last.pause_ms);
        if self.leads(self.config.id) || is_paused || self.is_transferring() {
            return;
        }
        let Some(to) = self.willing_successor(now) else { return };

        let timeout = self.config.election_timeout_ms;
        let pause_ms = match self.resignation {
            Some(last) => (2 * last.pause_ms).min(TRANSFER_PAUSE_TIMEOUTS_MAX * timeout),
            None => TRANSFER_PAUSE_TIMEOUTS * timeout,
        };
        self.resignation = Some(Resignation { at: now, pause_ms });
        self.start_transfer(now, to);
        log::info!("this node has leads = false: transferring leadership to another voter");
    }

    /// Forgets the last resignation if it has succeeded: an election timeout later, this node follows a `leader`
    /// that keeps leadership.
    pub(super) fn settle_resignation(&mut self, now: Millis, leader: NodeId) {
        let Some(last) = self.resignation else { return };
        if self.leads(leader) && now - last.at >= self.config.election_timeout_ms {
            self.resignation = None;
        }
    }

    /// Whether this node is a leader with a full disk that may soon transfer leadership to a peer with space.
    #[must_use]
    pub fn may_transfer_for_space(&self, now: Millis) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        if !self.storage.is_full() {
            return false;
        }

        leader.progress.iter().any(|(id, progress)| {
            let is_alive = now - progress.last_contact < self.config.election_timeout_ms;
            let may_have_space = progress.is_full != Some(true);
            is_alive && may_have_space && self.members.latest().is_voter(*id)
        })
    }

    /// Whether a leadership transfer is in progress.
    #[must_use]
    pub fn is_transferring(&self) -> bool {
        self.successor().is_some()
    }

    /// The target of the leadership transfer in progress.
    #[must_use]
    pub fn successor(&self) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.transfer.as_ref().map(|transfer| transfer.to)
    }

    /// Sends TimeoutNow to the target once it has the whole log.
    pub(super) fn maybe_finish_transfer(&mut self, now: Millis) {
        let last_index = self.storage.last_index();
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };
        let Some(progress) = leader.progress.get(&transfer.to) else { return };

        let has_whole_log = progress.match_index() == last_index;
        let is_pending = !transfer.timeout_now_sent && now < transfer.deadline;
        if has_whole_log && is_pending {
            transfer.timeout_now_sent = true;
            let to = transfer.to;
            self.send(to, Message::TimeoutNow);
        }
    }

    pub(super) fn handle_timeout_now(&mut self, now: Millis, from: NodeId) -> Result<()> {
        let Role::Follower(follower) = &self.role else { return Ok(()) };
        if follower.leader != Some(from) {
            return Ok(());
        }

        let may_campaign = self.may_campaign()?;
        if may_campaign {
            self.timer.set_fast(true);
            self.become_candidate(now, true)?;
        }
        Ok(())
    }
}
