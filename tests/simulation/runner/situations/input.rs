//! Situations that show in the next input of a node.

use keva::common::util::time::Millis;
use keva::node::kv::payload::Payload;
use keva::node::peer::PeerEvent;
use keva::node::raft::members::Member;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::raft::Raft;
use keva::node::raft::storage::Storage as _;
use keva::node::raft::types::{NodeId, ProcessId, RoleName};
use keva::node::replica::cluster::bootstrap::PeerInfo;

use crate::checks::Harm;
use crate::checks::record::tag_of;
use crate::cluster::env::Env;
use crate::cluster::node::{Process, host_index};
use crate::runner::marks::Mark;
use crate::runner::plan::Class;
use crate::scenarios::outages::SLEEP_MS;
use support::storage_fixture::SimStorage;

impl Process {
    pub(crate) fn observe_input(&mut self, env: &mut Env, now: Millis) {
        let raft = self.node.replica.raft();
        match self.node.peers.events.front() {
            Some(PeerEvent::Greeted(other)) => self.observe_greeting(env, other),
            Some(PeerEvent::Connected { peer, process_id }) => observe_link(env, raft, *peer, *process_id),
            Some(PeerEvent::Message(envelope)) => {
                self.observe_replication(env, now, envelope);
                observe_membership(env, raft, &envelope.message);
                if let Message::HeartbeatResponse { state_max, .. } = envelope.message {
                    self.observe_memory_report(env, envelope.from, state_max);
                }
            }
            _ => {}
        }
    }

    fn observe_greeting(&self, env: &mut Env, other: &PeerInfo) {
        if self.node.replica.membership().is_some() {
            return;
        }
        let id = other.member.id;
        let host = host_index(id);
        let is_founded = env.checks.record.len() > 0;
        if is_founded && env.checks.harms.has_restarted(id, other.member.process_id) {
            env.mark(Mark::NewNodeGreetedByEarlierProcess);
        }

        let is_visitor = env.network.borrow().closed_to_users == Some(host);
        let level = env.checks.record.model.versions.level;
        if is_visitor && other.membership.is_some_and(|foreign| foreign.level > level) {
            env.mark(Mark::NewNodeMetHigherForeignLevel);
        }

        let mut known = self.node.peers.status().filter(|peer| peer.version.is_some());
        if !is_founded && known.any(|peer| peer.id != id && host_index(peer.id) == host) {
            env.mark(Mark::FounderKnownByTwoIds);
        }
    }

    fn observe_replication(&self, env: &mut Env, now: Millis, envelope: &Envelope) {
        let raft = self.node.replica.raft();
        match &envelope.message {
            Message::AppendEntries { entries, .. } if envelope.term == raft.term() => {
                if raft.role() == RoleName::Candidate && !env.checks.has_sent_vote(raft.id(), raft.term()) {
                    env.mark(Mark::CampaignOvertaken);
                }
                let segment_bytes = env.plan.segment_bytes;
                if raft.storage().is_full() && entries.iter().any(|entry| entry.bytes().len() > segment_bytes)
                {
                    env.mark(Mark::LargeEntryAtFullDisk);
                }
            }
            Message::Heartbeat { time, .. } if envelope.term == raft.term() => {
                let age_ms = self.node.replica.logical_now(now).0.saturating_sub(time.0);
                if age_ms > SLEEP_MS / 2 {
                    env.mark(Mark::HeartbeatFromBeforeSleep);
                }
            }
            Message::Forward { payloads } if raft.is_leader() && env.plan.classes.has(Class::LongCut) => {
                let writes = payloads.iter().filter_map(|bytes| Payload::decode(bytes).ok());
                let mut tags = writes.filter_map(|payload| tag_of(&payload.write.command));
                if tags.any(|tag| env.checks.record.late.is_overtaken(tag)) {
                    env.mark(Mark::AbandonedWriteReachedLeader);
                }
            }
            _ => {}
        }
    }

    fn observe_memory_report(&mut self, env: &mut Env, peer: NodeId, limit: Option<u64>) {
        let raft = self.node.replica.raft();
        let limited = &mut self.observations.peers_with_memory_limit;
        if limit.is_some() {
            limited.insert(peer);
        } else if limited.remove(&peer) && raft.is_leader() && raft.configuration().is_voter(peer) {
            env.mark(Mark::VoterLostMemoryLimit);
        }
    }
}

fn observe_link(env: &mut Env, raft: &Raft<SimStorage>, peer: NodeId, process_id: ProcessId) {
    let Some(latest) = raft.last_met(peer) else { return };
    if env.checks.harms.went_back(peer) && !process_id.can_follow(latest.process_id) {
        env.mark(Mark::RollbackExposedByLatestProcess);
    }
}

fn observe_membership(env: &mut Env, raft: &Raft<SimStorage>, message: &Message) {
    match message {
        Message::Join { member } if env.checks.members.is_gone(member.id) => {
            env.mark(Mark::JoinOfRemovedNode);
        }
        Message::Join { member } => {
            let host = host_index(member.id);
            let mut earlier = raft.peers().filter(|(id, _)| *id != member.id && host_index(*id) == host);
            let has_acknowledged = earlier.any(|(_, progress)| progress.match_index().0 > 0);
            if has_acknowledged && env.checks.harms.harm(host) == Some(Harm::SetAside) {
                env.mark(Mark::DamagedNodeAskedItsLeader);
            }
        }
        Message::Remove { name } if raft.is_leader() => {
            let is_absent = raft.configuration().members().iter().all(|member| member.name != *name);
            if is_absent && env.checks.members.committed().iter().any(|member| member.name == *name) {
                env.mark(Mark::RemovalAskedAgainBeforeCommit);
            }
        }
        Message::PreVote { last, moved, .. } if last.index < raft.last_index() => {
            let is_news = |member: &Member| {
                let Some(known) = raft.last_met(member.id) else { return false };
                let is_later = member.process_id.incarnation > known.process_id.incarnation;
                member.id != raft.id() && is_later && member.address != known.address
            };
            if moved.iter().any(is_news) {
                env.mark(Mark::MoveReportedWithOlderLog);
            }
        }
        Message::Replaced if env.checks.members.was_replaced(raft.id()) => {
            env.mark(Mark::ReplacedNodeCameBack);
        }
        _ => {}
    }
}
