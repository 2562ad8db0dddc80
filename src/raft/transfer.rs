//! Leadership transfer (thesis, section 3.10). The leader stops accepting proposals, brings one follower
//! fully up to date, and tells it to campaign at once. Voters grant its request even though they have a live
//! leader.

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

impl<S: Storage> Raft<S> {
    /// Starts a transfer to `to`, or to the most up-to-date follower if `to` is `None`. The target must have
    /// answered within the election timeout. The transfer is abandoned after one election timeout.
    ///
    /// Does nothing if this node is not the leader, a transfer is in progress, or there is no suitable
    /// target.
    pub fn transfer_leadership(&mut self, now: Millis, to: Option<NodeId>) {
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
        let deadline = now.after(self.config.election_timeout_ms);
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.transfer.is_some() {
            return;
        }

        // Writes are blocked during a transfer, so skip peers that cannot catch up soon: those that are
        // receiving a snapshot, are out of space, or were rolled back and are about to start over.
        let can_lead = |id: &NodeId, progress: &Progress| {
            let is_eligible = self.members.latest().is_voter(*id) && !self.rolled_back.contains(id);
            is_eligible && !progress.is_sending_snapshot() && !progress.is_backing_off()
        };
        let peers = leader.progress.iter().filter(|(id, peer)| can_lead(id, peer) && is_suitable(**id, peer));
        if let Some((&to, _)) = peers.max_by_key(|(_, peer)| peer.match_index()) {
            leader.transfer = Some(Transfer { to, deadline, timeout_now_sent: false });
        }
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
