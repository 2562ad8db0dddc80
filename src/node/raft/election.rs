//! Leader election with pre-vote, and the leader's quorum check (paper, section 5.2; thesis, sections 4.2.3,
//! 6.2 and 9.6).

use crate::common::util::time::Millis;
use crate::node::raft::entry::{ENTRY_HEADER_BYTES, EntryKind};
use crate::node::raft::message::Message;
use crate::node::raft::progress::Progress;
use crate::node::raft::quorum::{VoteResult, vote_result};
use crate::node::raft::raft::Raft;
use crate::node::raft::role::{Follower, Leader, Role, Votes};
use crate::node::raft::storage::{Purpose, Result, Storage};
use crate::node::raft::suspicion::Suspicion;
use crate::node::raft::types::{EntryId, Index, NodeId, Term};

impl<S: Storage> Raft<S> {
    // ---- follower -------------------------------------------------------------------------------

    /// Becomes a follower in `term`. The election timer keeps running, because a higher term alone is no
    /// reason to postpone an election. Only a former leader, whose timer was not running, restarts it.
    pub(super) fn become_follower(&mut self, now: Millis, term: Term, leader: Option<NodeId>) -> Result<()> {
        assert!(term >= self.term(), "the term must not decrease");
        if term > self.term() {
            self.set_hard_state(term, None)?;
        }

        let was_leader = self.is_leader();
        let may_be_needed = self.may_be_needed_as_candidate();
        self.role = Role::Follower(Follower::of(leader));
        if was_leader {
            self.reset_election_timer(now);
        }
        if may_be_needed {
            self.campaign_soon(now);
        }
        Ok(())
    }

    pub(super) fn reset_election_timer(&mut self, now: Millis) {
        self.timer.reset(now, self.is_voter());
    }

    /// Forgets a leader that is known to lead no longer, and shortens the election timer so that this node
    /// campaigns soon.
    pub(super) fn forget_leader(&mut self, now: Millis) {
        self.role = Role::Follower(Follower::of(None));
        self.timer.set_fast(true);
        self.reset_election_timer(now);
    }

    // ---- candidate ------------------------------------------------------------------------------

    /// Whether this node is a member that could vote for itself, and has disk space for a leader's first entry. A
    /// learner may campaign too: after a crash, the newest log may be on a learner that was about to be promoted. It
    /// leads only until a voter has caught up.
    pub(super) fn may_campaign(&mut self) -> Result<bool> {
        let is_eligible = self.is_member() && self.may_lead(self.config.id, self.last_id());
        if !is_eligible || self.is_vote_pending() {
            return Ok(false);
        }
        self.storage.reserve(ENTRY_HEADER_BYTES, Purpose::Essential)
    }

    /// Whether this node has cast a vote that is not yet durable. The election may still depend on that vote, so the
    /// node neither starts nor supports another one.
    pub(crate) fn is_vote_pending(&self) -> bool {
        let durable = self.durability.hard_state();
        self.vote().is_some() && (durable.term != self.term() || durable.vote != self.vote())
    }

    /// Whether a candidate whose log ends with `last` would found a cluster, and needs all votes for that.
    fn needs_all_votes(&self, last: EntryId) -> bool {
        self.config.is_founding_unanimous && last.index == Index(0)
    }

    /// Whether `candidate`, whose log ends with `last`, may be elected. The candidate may be this node.
    ///
    /// Its log must be up to date. And in the first election of a cluster that needs the votes of all founders, only
    /// the first voter in the list of founders may lead. A node that is not ready to found a cluster has no such list,
    /// and so refuses every candidate.
    fn may_lead(&self, candidate: NodeId, last: EntryId) -> bool {
        if !self.is_up_to_date(last) {
            return false;
        }
        if !self.needs_all_votes(last) {
            return true;
        }
        let first_voter = self.members.latest().voters().next();
        first_voter == Some(candidate)
    }

    /// Handles the election timeout: starts a pre-vote if this node may campaign.
    pub(super) fn handle_election_deadline(&mut self, now: Millis) -> Result<()> {
        // The vote requests are still waiting for the sync. A new election would drop them, and on a slow
        // disk that would repeat forever.
        if matches!(self.role, Role::Candidate(_)) && self.is_vote_pending() {
            self.reset_election_timer(now);
            return Ok(());
        }

        if self.may_campaign()? {
            return self.become_pre_candidate(now);
        }
        // Another node has to campaign. Forget the silent leader, so that no more requests are sent to it.
        self.reset_election_timer(now);
        self.become_follower(now, self.term(), None)
    }

    /// Asks the peers whether this node could win an election. The term does not change, so a node that was
    /// partitioned does not depose the leader when it returns.
    fn become_pre_candidate(&mut self, now: Millis) -> Result<()> {
        assert!(!self.is_leader(), "a leader does not campaign");
        self.reset_election_timer(now);
        let votes = self.role.votes_mut().map(std::mem::take);
        self.role = Role::PreCandidate { pre_votes: Votes::from([(self.config.id, true)]), votes };

        let campaign_term = self.term().next();
        let last = self.last_id();
        let moved = self.moved();
        self.broadcast(&Message::PreVote { campaign_term, last, moved });
        self.count_pre_votes(now)
    }

    /// Starts a new term. The vote requests and the node's own vote wait for the sync, because both depend on
    /// a durable term, vote and log.
    pub(super) fn become_candidate(&mut self, now: Millis, transfer: bool) -> Result<()> {
        assert!(!self.is_leader(), "a leader does not campaign");
        self.set_hard_state(self.term().next(), Some(self.config.id))?;
        self.reset_election_timer(now);
        self.role = Role::Candidate(Votes::new());
        self.broadcast(&Message::RequestVote { last: self.last_id(), transfer });
        Ok(())
    }

    pub(super) fn count_own_vote(&mut self, now: Millis) -> Result<()> {
        let Role::Candidate(votes) = &mut self.role else { return Ok(()) };
        votes.insert(self.config.id, true);
        // Restart the timer: the requests are sent only now, and the voters need time for their own syncs.
        self.reset_election_timer(now);
        self.count_votes(now)
    }

    fn count_pre_votes(&mut self, now: Millis) -> Result<()> {
        let Role::PreCandidate { pre_votes, votes } = &self.role else { return Ok(()) };
        match self.result_of(pre_votes) {
            VoteResult::Won => self.become_candidate(now, false),
            // The timer keeps running from the start of the election.
            VoteResult::Lost if votes.is_none() => self.become_follower(now, self.term(), None),
            VoteResult::Lost | VoteResult::Pending => Ok(()),
        }
    }

    fn count_votes(&mut self, now: Millis) -> Result<()> {
        let (Role::Candidate(votes) | Role::PreCandidate { votes: Some(votes), .. }) = &self.role else {
            return Ok(());
        };
        match (self.result_of(votes), &mut self.role) {
            (VoteResult::Pending, _) => Ok(()),
            (VoteResult::Won, _) => self.become_leader(now),
            (VoteResult::Lost, Role::PreCandidate { votes, .. }) => {
                *votes = None;
                self.count_pre_votes(now)
            }
            (VoteResult::Lost, _) => self.become_follower(now, self.term(), None),
        }
    }

    fn result_of(&self, votes: &Votes) -> VoteResult {
        let awaits_founders = self.needs_all_votes(self.last_id()) && !self.has_all_votes(votes);
        match vote_result(self.members.latest().voters(), votes) {
            VoteResult::Won if awaits_founders => VoteResult::Pending,
            result => result,
        }
    }

    fn has_all_votes(&self, votes: &Votes) -> bool {
        self.members.latest().members().iter().all(|member| votes.get(&member.id) == Some(&true))
    }

    /// Becomes leader and appends an entry of the new term, without which entries of earlier terms cannot be
    /// committed (paper, sections 5.4.2 and 8). For the first leader of a cluster, this entry is the initial
    /// configuration. Any other leader appends a no-op, followed by any pending member updates.
    fn become_leader(&mut self, now: Millis) -> Result<()> {
        assert_eq!(self.durability.term(), self.term(), "a leader's term must be durable");
        let is_founder = self.storage.last_index() == Index(0);
        let payload = if is_founder { self.members.latest().encode() } else { Vec::new() };
        let fits = self.storage.reserve(ENTRY_HEADER_BYTES + payload.len(), Purpose::Essential)?;
        if !fits {
            log::warn!("elected as leader, but stepping down because the disk is full: free some space");
            return self.become_follower(now, self.term(), None);
        }

        let term = self.term();
        assert_ne!(self.watermarks.led_term, Some(term), "this node became leader twice in term {term}");
        self.watermarks.led_term = Some(term);
        self.drop_installation()?;

        let next_index = self.storage.last_index().next();
        let interval = self.members.latest().heartbeat_interval_ms();
        let progress = self.members.peers().iter().map(|id| (*id, Progress::new(next_index, now))).collect();
        self.role = Role::Leader(Leader {
            progress,
            heartbeat_deadline: now.after(interval),
            noop_index: next_index,
            // By then, heartbeat responses have shown which peers have space.
            next_transfer_at: now.after(2 * interval),
            ..Leader::default()
        });
        self.timer.set_fast(false);
        self.out_of_space = None;

        if is_founder {
            self.append_own(EntryKind::Configuration, &payload)?;
            return self.reload_members();
        }
        self.append_own(EntryKind::NoOp, &payload)?;
        self.write_member_updates(now)
    }

    // ---- voter ----------------------------------------------------------------------------------

    /// Whether this node is the leader or has heard from it within the election timeout. If so, it grants no
    /// votes, except in a transfer or an early election: one node that lost its link to the leader is no
    /// reason for an election (thesis, section 4.2.3).
    fn has_live_leader(&self, now: Millis) -> bool {
        match &self.role {
            Role::Leader(_) => true,
            Role::Follower(Follower { leader: Some(_), .. }) => self.timer.has_leader_contact(now),
            Role::Follower(_) | Role::PreCandidate { .. } | Role::Candidate(_) => false,
        }
    }

    pub(super) fn ignores_vote_requests(&self, now: Millis) -> bool {
        self.has_live_leader(now) && !self.suspicion().is_some_and(Suspicion::is_confirmed)
    }

    /// The election restriction: the candidate's log must be at least as up to date as this one (paper,
    /// section 5.4.1). [`EntryId`] compares by term first.
    ///
    /// The disk may have lost the end of this log, so the candidate's log must also reach the hinted entry. That
    /// refuses no candidate that could rightly win: the entry is committed, so every later leader must have it (paper,
    /// section 5.4.3).
    fn is_up_to_date(&self, last: EntryId) -> bool {
        last >= self.last_id() && last >= self.storage.hinted_commit()
    }

    pub(super) fn handle_pre_vote(&mut self, now: Millis, from: NodeId, campaign_term: Term, last: EntryId) {
        self.note_pre_vote(now, from, campaign_term, last);

        let may_still_vote = self.leader().is_none() && self.vote().is_none_or(|vote| vote == from);
        let vote_is_free =
            if campaign_term == self.term() { may_still_vote } else { campaign_term > self.term() };
        // Membership is not checked, neither this node's nor the candidate's: the candidate's log may hold a
        // newer configuration.
        let is_eligible = self.may_lead(from, last);
        let wants_election = !self.has_live_leader(now) || self.supports_early(from);
        let granted = vote_is_free && is_eligible && wants_election && !self.is_vote_pending();
        if granted {
            self.note_replacement();
        }
        self.send(from, Message::PreVoteResponse { campaign_term, granted });
    }

    /// Counts a response to this node's pre-vote request. A node that missed elections also learns the
    /// current term from it.
    pub(super) fn handle_pre_vote_response(
        &mut self,
        now: Millis,
        from: NodeId,
        term: Term,
        campaign_term: Term,
        granted: bool,
    ) -> Result<()> {
        if term > self.term() {
            return self.become_follower(now, term, None);
        }

        let is_current = campaign_term == self.term().next();
        if let Some(votes) = self.role.pre_votes_mut()
            && is_current
        {
            // The latest response counts: a peer that refused may have lost its leader since.
            votes.insert(from, granted);
            self.count_pre_votes(now)?;
            self.maybe_campaign_early(now)?;
        }
        Ok(())
    }

    pub(super) fn handle_request_vote(&mut self, now: Millis, from: NodeId, last: EntryId) -> Result<()> {
        let vote_is_free = match self.vote() {
            Some(vote) => vote == from,
            None => self.leader().is_none(),
        };
        let granted = vote_is_free && self.may_lead(from, last);

        if granted {
            if self.vote().is_none() {
                self.set_hard_state(self.term(), Some(from))?;
            }
            // Give the candidate time to win.
            if matches!(self.role, Role::PreCandidate { .. }) {
                self.become_follower(now, self.term(), None)?;
            }
            self.reset_election_timer(now);
        } else if vote_is_free && !self.is_up_to_date(last) {
            self.campaign_soon(now);
        }
        self.send(from, Message::RequestVoteResponse { granted });
        Ok(())
    }

    pub(super) fn handle_vote_response(&mut self, now: Millis, from: NodeId, granted: bool) -> Result<()> {
        if let Some(votes) = self.role.votes_mut() {
            votes.entry(from).or_insert(granted);
            self.count_votes(now)?;
        }
        Ok(())
    }

    /// Accepts `from` as the leader of the current term. Called for AppendEntries, heartbeats and snapshot
    /// chunks.
    pub(super) fn follow_leader(&mut self, now: Millis, from: NodeId) -> Result<()> {
        let known_leader = match &self.role {
            Role::Follower(Follower { leader: Some(leader), .. }) => Some(*leader),
            // A leader that has stepped down still knows that no other node can lead its term.
            _ if self.watermarks.led_term == Some(self.term()) => Some(self.config.id),
            _ => None,
        };

        if let Some(leader) = known_leader {
            assert!(
                leader == from,
                "{from} and {leader} both lead term {}: a vote was lost, or two nodes share an identity",
                self.term()
            );
        } else {
            self.become_follower(now, self.term(), Some(from))?;
        }
        self.on_leader_contact(now, known_leader.is_none());
        self.settle_resignation(now, from);
        Ok(())
    }

    // ---- leader ---------------------------------------------------------------------------------

    /// Runs the leader's periodic work when a heartbeat is due. After a long stall, missed heartbeats are not
    /// made up for.
    ///
    /// The leader steps down if no majority has answered for an election timeout. There may be a new leader
    /// already, and clients must not keep waiting for this one (thesis, section 6.2).
    pub(super) fn handle_leader_deadline(&mut self, now: Millis) -> Result<()> {
        let timeout = self.config.election_timeout_ms;
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        if let Some(transfer) = &leader.transfer
            && now >= transfer.deadline
        {
            leader.transfer = None;
        }
        if now < leader.heartbeat_deadline {
            return Ok(());
        }

        let majority_heard_at = leader.reached(self.members.latest(), now, |peer| peer.last_contact);
        if now - majority_heard_at >= timeout {
            return self.become_follower(now, self.term(), None);
        }

        let interval = self.members.latest().heartbeat_interval_ms();
        leader.heartbeat_deadline = now.after(interval);
        let last_index = self.storage.last_index();
        for progress in leader.progress.values_mut() {
            progress.on_heartbeat_sent(now, last_index, timeout);
        }
        self.broadcast_heartbeat();

        self.maybe_transfer_for_space(now);
        self.advance_plan(now)?;
        self.maybe_transfer_to_voter(now);
        self.maybe_resign(now);
        Ok(())
    }
}
