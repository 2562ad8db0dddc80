//! Situations that show in the state of a node, or in its replies.

use std::collections::BTreeSet;

use keva::node::api::action::Effect;
use keva::node::raft::members::Member;
use keva::node::raft::storage::Storage as _;
use keva::node::raft::types::NodeId;
use keva::node::replica::io::Reply;

use crate::checks::Harm;
use crate::cluster::env::Env;
use crate::cluster::node::{Process, host_index};
use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::runner::plan::Class;

impl World {
    /// The node has just started at a new address.
    pub(crate) fn observe_move(&mut self, node: usize) {
        let raft = self.replica(node).raft();
        let is_listed = self.env.checks.members.is_member(raft.id());
        let knows_membership = raft.is_member();
        let processes = self.nodes.iter().filter_map(|host| host.process.as_ref());
        let mut rafts = processes.map(|process| process.node.replica.raft());
        let has_unknown_leader =
            rafts.any(|other| other.is_leader() && raft.configuration().get(other.id()).is_none());

        if is_listed && !knows_membership {
            self.env.mark(Mark::MovedBeforeKnowingMembership);
        }
        if is_listed && knows_membership && has_unknown_leader {
            self.env.mark(Mark::MovedWithoutKnowingLeader);
        }
        if self.env.checks.harms.harm(node) == Some(Harm::RolledBack) {
            self.env.mark(Mark::RolledBackAtNewAddress);
        }
    }
}

impl Process {
    pub(crate) fn observe_turn(&mut self, env: &mut Env, is_disk_stalled: bool) {
        let raft = self.node.replica.raft();
        if env.checks.members.is_gone(raft.id()) {
            self.observe_removed_node(env);
        }
        if raft.is_leader() && raft.configuration().voters().eq([raft.id()]) {
            if raft.storage().is_full() && env.checks.members.has_just_lost_voter() {
                env.mark(Mark::LastVoterFullAfterRemoval);
            }
            let waiting_bytes = self.node.replica.in_flight().uncommitted_bytes;
            if is_disk_stalled && waiting_bytes > 4 * env.plan.segment_bytes {
                env.mark(Mark::LargeValuesAtStalledOnlyVoter);
            }
        }
        if env.plan.classes.has(Class::AddressChange) {
            self.observe_moved_peers(env);
        }

        let raft = self.node.replica.raft();
        let is_unlisted = !raft.is_member() && self.has_configuration_of_snapshot();
        if is_unlisted && env.checks.members.is_member(raft.id()) {
            env.mark(Mark::SnapshotUnlistedItsNode);
        }
        let clients = &self.node.clients;
        let is_founding = raft.is_leader() && self.node.replica.membership().is_none();
        if is_founding && clients.pending_count() > clients.waiting().count() {
            env.mark(Mark::BarrierAtFoundingLeader);
        }
        self.observations.configuration_index = raft.configuration_index();
        self.observations.is_member = Some(raft.is_member());
    }

    fn observe_removed_node(&self, env: &mut Env) {
        let raft = self.node.replica.raft();
        if raft.is_member() {
            if self.observations.is_member == Some(false) {
                env.mark(Mark::MembershipLearnedAfterRemoval);
            }
            return;
        }
        let has_log = raft.configuration_index().0 > 0;
        let was_listed = self.node.replica.membership().is_some_and(|own| own.listed.0 > 0);
        if !has_log || was_listed {
            return;
        }
        let known = raft.configuration().members();
        let gone = known.iter().filter(|member| env.checks.members.is_gone(member.id)).count();
        if gone > 0 {
            env.mark(Mark::RemovedWithStartOfLog);
        }
        if gone == known.len() {
            env.mark(Mark::RemovedKnowingNoMember);
        }
    }

    fn observe_moved_peers(&mut self, env: &mut Env) {
        let raft = self.node.replica.raft();
        let own_host = host_index(raft.id());
        let moved = self.node.peers.status().filter(|peer| peer.moved.is_some());
        let moved: BTreeSet<NodeId> = moved.map(|peer| peer.id).collect();
        let network = env.network.borrow();

        if raft.configuration_index() != self.observations.configuration_index {
            let is_current =
                |member: &Member| member.address == network.address_of(host_index(member.id)).to_string();
            let mut listed =
                self.observations.moved_peers.iter().filter_map(|peer| raft.configuration().get(*peer));
            if listed.any(|member| !is_current(member)) {
                env.marks.hit(Mark::ConfigurationHadOlderAddress);
            }
        }

        for peer in self.node.peers.status() {
            let host = host_index(peer.id);
            let is_lost = !peer.is_connected && self.observations.moved_peers.contains(&peer.id);
            if !is_lost || !network.is_cut(own_host, host) {
                continue;
            }
            if network.has_incoming_link(own_host, host) {
                env.marks.hit(Mark::MovedPeerCutOffWithOpenLink);
            } else {
                env.marks.hit(Mark::MovedPeerCutOff);
            }
        }
        self.observations.moved_peers = moved;
    }

    pub(crate) fn observe_reply(&self, env: &mut Env, reply: &Reply) {
        let mut removals =
            self.node.clients.waiting().filter(|(_, request)| request.effect == Effect::Removal);
        let is_due = self.asked.get(&reply.ticket).is_some_and(|arrival| arrival.deadline <= self.now);
        if is_due && removals.any(|(ticket, _)| ticket == reply.ticket) {
            env.mark(Mark::RemovalAnsweredAtDeadline);
        }
    }

    fn has_configuration_of_snapshot(&self) -> bool {
        let raft = self.node.replica.raft();
        (1..=raft.storage().log_start().index.0).contains(&raft.configuration_index().0)
    }
}
