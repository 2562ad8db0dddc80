//! Early elections: followers replace a silent leader before the election timeout, if a request waits.
//!
//! 1. A follower *suspects* its leader when the silence is unusual (`failure_detector`), and it has a waiting request
//!    or has received a pre-vote. So one waiting request is enough to alert all nodes that no longer hear the leader.
//! 2. It sends a pre-vote with each tick. It keeps its leader and its election timer, and any message from the
//!    leader ends the suspicion. So a false suspicion changes nothing.
//! 3. After a few ticks it knows the other suspecting voters, and the suspicion is *confirmed*. It then
//!    grants pre-votes, but only to the best-ranked of these *competitors*. So there is normally one
//!    candidate, and no split vote.
//! 4. With pre-votes from a majority, that voter starts an ordinary election.
//!
//! If this fails, the election timers fire as usual. Nodes that do not suspect, such as those with a `wait_time`,
//! refuse the pre-votes until their election timeout has passed.

use crate::common::util::time::Millis;
use crate::node::raft::failure_detector::FailureDetector;
use crate::node::raft::message::Message;
use crate::node::raft::quorum::{VoteResult, vote_result};
use crate::node::raft::raft::Raft;
use crate::node::raft::role::{Follower, Role};
use crate::node::raft::storage::{Result, Storage};
use crate::node::raft::suspicion::{Rank, Suspicion};
use crate::node::raft::types::{EntryId, NodeId, Patience, Term};

impl<S: Storage> Raft<S> {
    /// Tells the next [`handle_deadline`](Raft::handle_deadline) whether a request waits for the leader.
    pub fn set_demand(&mut self, has_demand: bool) {
        self.has_demand = has_demand;
    }

    /// How long this node waits before it suspects a silent leader. `None` unless it follows a leader and
    /// takes part in early elections.
    pub(crate) fn patience(&self) -> Option<Patience> {
        let Role::Follower(Follower { leader: Some(_), .. }) = &self.role else { return None };
        self.detector.as_ref().map(FailureDetector::patience)
    }

    pub(super) fn suspicion(&self) -> Option<&Suspicion> {
        let Role::Follower(follower) = &self.role else { return None };
        follower.suspicion.as_ref()
    }

    /// Records a sign of life from the leader. `is_new`: this node did not follow it before.
    pub(super) fn on_leader_contact(&mut self, now: Millis, is_new: bool) {
        self.timer.on_leader_contact(now, self.is_voter());
        let Some(detector) = &mut self.detector else { return };
        detector.on_leader_contact(now, is_new, self.members.latest().heartbeat_interval_ms());
        if let Role::Follower(follower) = &mut self.role {
            follower.is_asked = false;
            follower.suspicion = None;
        }
    }

    pub(super) fn next_tick_at(&self) -> Millis {
        match (&self.role, &self.detector) {
            (Role::Follower(Follower { leader: Some(_), .. }), Some(detector)) => detector.next_tick_at(),
            _ => Millis::NEVER,
        }
    }

    /// Handles a tick of the failure detector: begins or continues to suspect the leader, if there is a reason.
    pub(super) fn handle_tick(&mut self, now: Millis) -> Result<()> {
        let Some(detector) = &mut self.detector else { return Ok(()) };
        let Role::Follower(follower) = &mut self.role else { return Ok(()) };
        detector.tick(now);

        let is_leader_needed = self.has_demand || follower.is_asked;
        if let Some(suspicion) = &mut follower.suspicion {
            suspicion.tick();
        } else if is_leader_needed && detector.is_silence_unusual() && self.is_member() {
            self.begin_suspicion()?;
        }
        let Some(suspicion) = self.suspicion() else { return Ok(()) };

        // A node that cannot be the candidate only alerts the others. With an empty log it is not their competitor.
        let last = suspicion.own_rank.map_or(EntryId::default(), |rank| rank.last);
        self.broadcast(&Message::PreVote { campaign_term: self.term().next(), last, moved: self.moved() });
        self.maybe_campaign_early(now)
    }

    fn begin_suspicion(&mut self) -> Result<()> {
        let mut own_rank = None;
        if self.is_voter() && self.may_campaign()? {
            own_rank = Some(self.rank(self.id(), self.last_id()));
        }
        if let Role::Follower(follower) = &mut self.role {
            follower.suspicion = Some(Suspicion::new(self.config.id, own_rank));
        }
        Ok(())
    }

    fn rank(&self, id: NodeId, last: EntryId) -> Rank {
        Rank { last, leads: self.leads(id), id }
    }

    /// Records a received pre-vote request, which shows that its sender no longer hears the leader.
    pub(super) fn note_pre_vote(&mut self, now: Millis, from: NodeId, campaign_term: Term, last: EntryId) {
        if self.detector.is_none() || campaign_term <= self.term() || !self.has_peer(from) {
            return;
        }
        if self.leader() == Some(from) {
            // A leader sends no pre-votes, so it has stepped down.
            self.forget_leader(now);
            return;
        }

        let rank = self.rank(from, last);
        let is_voter = self.configuration().is_voter(from);
        let Role::Follower(follower) = &mut self.role else { return };
        follower.is_asked = true;
        if let Some(suspicion) = &mut follower.suspicion
            && is_voter
        {
            suspicion.on_competitor(rank);
        }
    }

    /// Whether this node agrees that `candidate` replaces the leader before the election timeout.
    pub(super) fn supports_early(&self, candidate: NodeId) -> bool {
        self.suspicion().is_some_and(|suspicion| suspicion.supports(candidate))
    }

    /// The leader that this node has helped to replace, for as long as it stays silent.
    pub(crate) fn replaced_leader(&self) -> Option<NodeId> {
        self.detector.as_ref()?.replaced_leader()
    }

    /// Tells the detector that this node has agreed to replace its leader, if it has one.
    pub(super) fn note_replacement(&mut self) {
        if let Some(leader) = self.leader()
            && let Some(detector) = &mut self.detector
        {
            detector.on_replacing(leader);
        }
    }

    pub(super) fn note_ignored_candidate(&mut self) {
        if self.detector.is_some()
            && let Role::Follower(follower) = &mut self.role
        {
            follower.has_ignored_candidate = true;
        }
    }

    /// Whether this node should campaign soon after its current role ends, because it may be the only one that can
    /// win.
    ///
    /// That can be the case after an outage. It also happens if a stalled leader resumes while its followers are
    /// replacing it: the candidate's higher term deposes that leader, but the candidate lacks the leader's newest
    /// entries.
    pub(super) fn may_be_needed_as_candidate(&self) -> bool {
        match &self.role {
            // A successor has the whole log, and must get the time for its sync.
            Role::Leader(leader) => {
                leader.transfer.as_ref().is_none_or(|transfer| !transfer.timeout_now_sent)
            }
            Role::Follower(follower) => follower.has_ignored_candidate,
            Role::PreCandidate { .. } | Role::Candidate(_) => false,
        }
    }

    /// Campaigns before the election timeout, unless this node votes or hears a leader first.
    pub(super) fn campaign_soon(&mut self, now: Millis) {
        if self.detector.is_some() && self.is_voter() {
            self.timer.shorten_once(now);
        }
    }

    pub(super) fn maybe_campaign_early(&mut self, now: Millis) -> Result<()> {
        let Some(suspicion) = self.suspicion() else { return Ok(()) };
        let has_majority = vote_result(self.configuration().voters(), &suspicion.votes) == VoteResult::Won;
        if !has_majority || !suspicion.supports(self.id()) {
            return Ok(());
        }

        log::info!("a majority finds the leader unusually silent: starting an election");
        self.note_replacement();
        self.timer.set_fast_for_early_election();
        self.become_candidate(now, false)
    }
}
