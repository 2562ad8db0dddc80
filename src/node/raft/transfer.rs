//! Leadership transfer (thesis, section 3.10). The leader stops accepting proposals, brings one follower
//! fully up to date, and tells it to campaign at once. Voters grant its request even though they have a live
//! leader.
//!
//! A voter that answered a moment ago may be gone. So a transfer without a named target starts a heartbeat round,
//! and goes to the first voter that has answered it and has the whole log. After that, only the end of that voter's
//! process changes the choice: a slow successor and a second one would split the vote.
//!
//! A voter with `leads = false` takes part in elections like any other, because it may have the only complete
//! log. It is the last choice for a transfer, and as the leader it starts one as soon as another voter is ready.
//! It still counts for the majority: while one of two servers is down, each write waits for its disk.

use crate::common::util::time::Millis;
use crate::node::raft::message::{Message, ReadRound};
use crate::node::raft::progress::Progress;
use crate::node::raft::raft::Raft;
use crate::node::raft::role::{Leader, Role, Successor, Transfer};
use crate::node::raft::storage::{Result, Storage};
use crate::node::raft::types::{Index, NodeId};

/// Election timeouts between two transfers that a leader starts by itself. Each one blocks proposals while it
/// lasts.
const TRANSFER_PAUSE_TIMEOUTS: u64 = 4;
/// The most election timeouts between two attempts of a node with `leads = false` to give up leadership.
const TRANSFER_PAUSE_TIMEOUTS_MAX: u64 = 64;

/// The latest attempt of a node with `leads = false` to give up leadership. It is kept across terms so that attempts
/// can back off: even a successor that loses its election ends this node's term, and this node may then be elected
/// again.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resignation {
    at: Millis,
    /// The pause before the next attempt. It doubles with each attempt, until a successor stays leader.
    pause_ms: u64,
}

impl<S: Storage> Raft<S> {
    /// Starts a transfer to `to`, or to the first follower that is ready if `to` is `None`. The transfer is abandoned
    /// after one election timeout.
    ///
    /// Does nothing if this node is not the leader, a transfer is in progress, or no suitable target has answered
    /// within the election timeout. A target with `leads = false` is not suitable while another voter is ready.
    pub fn transfer_leadership(&mut self, now: Millis, to: Option<NodeId>) {
        let is_last_choice = to.is_some_and(|target| !self.leads(target));
        if is_last_choice && self.likely_successor(now, Successor::Willing).is_some() {
            return;
        }
        // A request for the likely successor must not end at another one.
        if let Role::Leader(Leader { transfer: Some(transfer), .. }) = &mut self.role
            && to == Some(transfer.to)
        {
            transfer.wanted = Successor::Named(transfer.to);
        }
        self.start_transfer(now, to.map_or(Successor::Any, Successor::Named));
    }

    fn start_transfer(&mut self, now: Millis, wanted: Successor) {
        if !self.is_transferring() {
            self.seek_successor(now, wanted, now.after(self.config.election_timeout_ms));
        }
    }

    /// Handles a `peer` that cannot lead. If it was the target of the transfer, looks for another target in
    /// the time that is left.
    pub(super) fn replace_successor(&mut self, now: Millis, peer: NodeId) {
        let Role::Leader(leader) = &mut self.role else { return };
        if let Some(ended) = leader.transfer.take_if(|transfer| transfer.to == peer) {
            self.seek_successor(now, ended.wanted, ended.deadline);
        }
    }

    fn seek_successor(&mut self, now: Millis, wanted: Successor, deadline: Millis) {
        let Some(to) = self.likely_successor(now, wanted) else { return };
        let Role::Leader(leader) = &mut self.role else { return };

        let is_named = wanted == Successor::Named(to);
        let round = if is_named { ReadRound(0) } else { leader.reads.next_round() };
        leader.transfer = Some(Transfer {
            wanted,
            to,
            round,
            overdue_at: Millis::NEVER,
            deadline,
            timeout_now_sent: false,
        });
        if !is_named {
            self.start_round();
        }
    }

    /// The best of the [`Raft::successors`]. A voter that would keep leadership comes first, and then the longest log.
    fn likely_successor(&self, now: Millis, wanted: Successor) -> Option<NodeId> {
        let (best, _) = self.successors(now, wanted).max_by_key(|(id, progress)| {
            (self.is_willing(now, *id, progress), progress.match_index(), self.leads(*id))
        })?;
        Some(best)
    }

    /// On the leader: the voters that match `wanted` and may be able to take over.
    fn successors(&self, now: Millis, wanted: Successor) -> impl Iterator<Item = (NodeId, &Progress)> {
        self.peers().filter(move |(id, progress)| {
            let is_wanted = match wanted {
                Successor::Named(target) => *id == target,
                // A new leader initializes `last_contact` before any peer has answered.
                Successor::Any => progress.match_index() > Index(0),
                Successor::WithSpace => progress.is_full == Some(false) && progress.keeps_up(),
                Successor::Willing => self.is_willing(now, *id, progress),
            };
            let is_eligible = self.members.latest().is_voter(*id) && !self.rolled_back.contains(id);
            let may_be_alive = !progress.has_ended && !self.is_silent(now, *id);
            // Writes are blocked during a transfer.
            let catches_up_soon = !progress.is_sending_snapshot() && !progress.is_backing_off();
            is_wanted && is_eligible && may_be_alive && catches_up_soon
        })
    }

    /// On the leader: whether the peer can take over now, and would keep leadership.
    fn is_willing(&self, now: Millis, id: NodeId, progress: &Progress) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let Some(member) = self.last_met(id) else { return false };
        let stays = leader.removals.get(&member.name).is_none_or(|removal| removal.is_refused);
        // The previous leader may have answered once, and exited.
        let is_alive = now < self.answer_overdue_at(progress);
        let has_space = progress.is_full == Some(false);
        member.leads && stays && is_alive && has_space && progress.keeps_up()
    }

    /// The time at which the peer counts as having missed a heartbeat: one and a half intervals after its last
    /// response.
    fn answer_overdue_at(&self, progress: &Progress) -> Millis {
        progress.last_contact.after(self.members.latest().heartbeat_interval_ms() * 3 / 2 + 1)
    }

    /// Whether this member has `leads = true`, so that it stays leader when elected instead of transferring
    /// leadership.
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

        if self.successors(now, Successor::WithSpace).any(|(_, peer)| peer.match_index() == last_index) {
            self.start_transfer(now, Successor::WithSpace);
        }
        if let Role::Leader(leader) = &mut self.role
            && leader.transfer.is_some()
        {
            leader.has_refused = false;
            leader.next_transfer_at = now.after(TRANSFER_PAUSE_TIMEOUTS * timeout);
            let cause = if self.storage.has_lost_files() { "files are lost" } else { "the disk is full" };
            log::warn!("{cause}: transferring leadership to a node that has space");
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
        self.start_transfer(now, Successor::WithSpace);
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
        self.start_transfer(now, Successor::Willing);
        if !self.is_transferring() {
            return;
        }

        let timeout = self.config.election_timeout_ms;
        let pause_ms = match self.resignation {
            Some(last) => (2 * last.pause_ms).min(TRANSFER_PAUSE_TIMEOUTS_MAX * timeout),
            None => TRANSFER_PAUSE_TIMEOUTS * timeout,
        };
        self.resignation = Some(Resignation { at: now, pause_ms });

        log::info!("this node has leads = false: transferring leadership to another voter");
    }

    /// Resets the backoff between this node's attempts to give up leadership, if the last attempt has succeeded. It
    /// has if, an election timeout later, this node follows a `leader` with `leads = true`.
    pub(super) fn settle_resignation(&mut self, now: Millis, leader: NodeId) {
        let Some(last) = self.resignation else { return };
        if self.leads(leader) && now - last.at >= self.config.election_timeout_ms {
            self.resignation = None;
        }
    }

    /// Whether this node is a leader with a full disk that may soon transfer leadership to a peer with space.
    #[must_use]
    pub(crate) fn may_transfer_for_space(&self, now: Millis) -> bool {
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

    /// Sends TimeoutNow to the first successor that is ready.
    pub(super) fn maybe_finish_transfer(&mut self, now: Millis) {
        let Role::Leader(Leader { transfer: Some(transfer), .. }) = &self.role else { return };
        if transfer.timeout_now_sent || now >= transfer.deadline {
            return;
        }

        let mut transfer = Transfer { overdue_at: Millis::NEVER, ..*transfer };
        let is_ready =
            |peer: &Progress| peer.round_acked >= transfer.round && peer.match_index() == self.last_index();
        let successors = self.successors(now, transfer.wanted);
        let best = successors
            .max_by_key(|(id, peer)| (self.is_willing(now, *id, peer), is_ready(peer), self.leads(*id)));
        // Writes must not wait if the answers have ruled out every voter.
        let Some((id, progress)) = best else { return self.set_transfer(None) };

        transfer.to = id;
        if is_ready(progress) {
            transfer.timeout_now_sent = true;
            self.send(id, Message::TimeoutNow);
        } else if self.is_willing(now, id, progress) {
            transfer.overdue_at = self.answer_overdue_at(progress);
        }
        self.set_transfer(Some(transfer));
    }

    /// Repeats TimeoutNow on a new link to the successor. If it was lost, writes would wait until the deadline.
    pub(super) fn repeat_timeout_now(&mut self, peer: NodeId) {
        if let Role::Leader(Leader { transfer: Some(transfer), .. }) = &self.role
            && transfer.to == peer
            && transfer.timeout_now_sent
        {
            self.send(peer, Message::TimeoutNow);
        }
    }

    fn set_transfer(&mut self, transfer: Option<Transfer>) {
        if let Role::Leader(leader) = &mut self.role {
            leader.transfer = transfer;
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
