//! [`Class::OldCopy`], a final phase. A host gets back its disk from a time when it was the only voter. The copy
//! serves alone for a while, and then meets the cluster, which may have shrunk to another host.
//!
//! The copy must never serve after a proof, and no other node may stop. During the faults before this phase,
//! `World::explain` checks that no only voter takes its intact disk for a copy.

use fastrand::Rng;
use keva::node::peer::PeerEvent;
use keva::node::raft::message::Message;
use keva::node::raft::storage::{Storage as _, StorageError};
use keva::node::raft::types::{Index, NodeId};
use keva::node::replica::io::{Consistency, Request};
use keva::node::server::node::{Node, Step};

use crate::cluster::world::World;
use crate::faults::Death;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, NO_SNAPSHOT_LOG_BYTES, stream};
use crate::scenarios::unchecked::is_served;
use support::commands::put;
use support::sim_disk::SimDisk;
use support::storage_fixture::SimStorage;

/// Only the copy has this key.
const KEY: &str = "old-copy";
/// How long each part of the phase may take, beyond 100 election timeouts. Silent links take seconds to end.
const PART_US: u64 = 25_000_000;

/// The disk of an only voter.
pub(crate) struct OldCopy {
    host: usize,
    id: NodeId,
    /// The last entry that the node had. The copy knows no later one of the cluster.
    last_index: Index,
    has_learner: bool,
    disk: SimDisk,
}

/// The state of the phase.
struct Trial {
    copy: OldCopy,
    /// The hosts that must keep running.
    intact: Vec<usize>,
    is_restored: bool,
    has_met_proof: bool,
    is_condemned: bool,
}

impl Trial {
    /// Looks at the copy before each of its steps.
    fn observe(&mut self, node: &Node<SimStorage>) {
        if node.step() == Step::Answer && node.replies.iter().any(|reply| is_served(&reply.outcome)) {
            assert!(!self.has_met_proof && !self.is_condemned, "an old copy serves after a proof");
        }
        if node.step() == Step::Input && self.is_proof(node) {
            self.has_met_proof = true;
        }
    }

    /// Whether the next input shows something that the cluster has done since the copy was made.
    fn is_proof(&self, node: &Node<SimStorage>) -> bool {
        let raft = node.replica.raft();
        match node.peers.events.front() {
            Some(PeerEvent::Greeted(other)) => {
                let listed = other.membership.map_or(Index(0), |membership| membership.listed);
                listed > self.copy.last_index && listed > raft.storage().log_start().index
            }
            Some(PeerEvent::Message(envelope)) => match envelope.message {
                Message::Heartbeat { .. } => envelope.term > raft.term(),
                Message::RolledBack | Message::Replaced => true,
                _ => false,
            },
            _ => false,
        }
    }
}

impl World {
    /// Copies the disk of an only voter now and then.
    pub(crate) fn keep_old_copy(&mut self, node: usize) {
        let is_own_disk = self.visit.is_none() && self.nodes[node].named == node;
        if !self.env.plan.classes.has(Class::OldCopy) || !is_own_disk || !self.env.checks.harms.is_sound(node)
        {
            return;
        }
        let replica = self.replica(node);
        let raft = replica.raft();
        let is_recorded = replica.membership().is_some_and(|own| own.listed == raft.configuration_index());
        if !is_recorded || !raft.configuration().voters().eq([raft.id()]) {
            return;
        }

        let (id, last_index) = (raft.id(), raft.last_index());
        let has_learner = raft.configuration().members().len() > 1;
        if self.old_copy.is_none() || self.faults.rng(Class::OldCopy).u32(..300) == 0 {
            let disk = self.disks[node].fork();
            self.old_copy = Some(OldCopy { host: node, id, last_index, has_learner, disk });
        }
    }

    /// Below level 4, an only voter cannot tell a node of its removal once the log has lost that time. The
    /// operator empties that node's disk without being asked.
    pub(crate) fn empty_untold_nodes(&mut self) {
        for node in 0..self.nodes.len() {
            if self.is_running(node) && self.cannot_be_told(node) {
                self.nodes[node].is_removed = true;
                self.die(node, Death::Kill);
            }
        }
    }

    fn cannot_be_told(&self, node: usize) -> bool {
        let Some(own) = self.replica(node).membership() else { return false };
        if own.level >= 4 || !self.env.checks.members.is_gone(self.replica(node).raft().id()) {
            return false;
        }
        let mut others = (0..self.nodes.len()).filter(|other| *other != node && self.is_running(*other));
        others.any(|other| {
            let raft = self.replica(other).raft();
            raft.configuration().voters().eq([raft.id()]) && raft.storage().log_start().index >= own.listed
        })
    }

    /// See the module documentation.
    pub(crate) fn restore_old_copy(&mut self) {
        let Some(mut trial) = self.old_copy.take().and_then(|copy| self.begin_trial(copy)) else { return };
        let mut rng = stream(self.env.plan.seed, 60);
        self.run_trial(&mut trial, 2 * self.env.plan.unit());
        if rng.u32(..3) == 0 {
            self.shrink_to_another_host(&mut trial, &mut rng);
        }
        let listed = trial.intact.iter().filter_map(|node| self.replica(*node).membership());
        let Some(listed) = listed.map(|membership| membership.listed).max() else { return };

        // A copy with both a learner and a later snapshot can stop that learner.
        let wants_snapshot = !trial.copy.has_learner && rng.bool();
        self.serve_alone(&mut trial, &mut rng, wants_snapshot, listed);
        let has_snapshot = self.replica(trial.copy.host).raft().storage().log_start().index >= listed;
        if trial.copy.has_learner && (has_snapshot || listed <= trial.copy.last_index) {
            return;
        }

        self.meet_cluster(&mut trial, has_snapshot);
        if trial.is_condemned {
            self.env.mark(Mark::OldCopyStopped);
            if trial.copy.has_learner {
                self.env.mark(Mark::OldCopyHadLearner);
            }
            if has_snapshot {
                self.env.mark(Mark::OldCopyHadSnapshot);
            }
            self.start_condemned_copy(&mut trial, &mut rng);
        }
        for node in &trial.intact {
            assert_eq!(self.replica(*node).store().get(KEY), None, "node{} has the copy's data", node + 1);
        }
    }

    /// Stops the nodes that are cut off. `None`: the cluster has not grown, or has other troubles.
    fn begin_trial(&mut self, copy: OldCopy) -> Option<Trial> {
        let classes = self.env.plan.classes;
        if classes.has(Class::BitRot) || classes.has(Class::MisdirectedWrite) || self.env.checks.is_removing()
        {
            return None;
        }
        let is_inside = |node: &usize| self.is_running(*node) && !self.nodes[*node].is_outside;
        let (inside, outside): (Vec<usize>, Vec<usize>) = (0..self.nodes.len()).partition(is_inside);
        let is_settled = |node: &usize| {
            let configuration = self.replica(*node).raft().configuration();
            let has_grown = !configuration.voters().eq([copy.id]);
            has_grown && configuration.level >= 4 && self.env.checks.harms.is_sound(*node)
        };
        if !inside.iter().all(is_settled) {
            return None;
        }

        for node in outside {
            self.stop_at_once(node);
        }
        let intact = inside.into_iter().filter(|node| *node != copy.host).collect();
        Some(Trial { copy, intact, is_restored: false, has_met_proof: false, is_condemned: false })
    }

    /// Removes all members but one, so that the copy is that of a removed node, and meets an only voter.
    fn shrink_to_another_host(&mut self, trial: &mut Trial, rng: &mut Rng) {
        let voters = trial.intact.iter().filter(|node| self.replica(**node).raft().is_voter());
        let Some(kept) = rng.choice(voters.copied().collect::<Vec<usize>>()) else { return };
        trial.intact = vec![kept];

        let own_id = self.replica(kept).raft().id();
        let until = self.end_of_part();
        loop {
            let members = self.replica(kept).raft().configuration().members();
            // Learners would get votes, and the majority may need the voters that run.
            let others = members.iter().filter(|member| member.id != own_id);
            let next = others.min_by_key(|member| (member.votes, self.runs_with(member.id)));
            let Some(name) = next.map(|member| member.name.clone()) else { break };
            self.submit_unchecked(kept, Request::Remove { name });
            self.run_trial(trial, 3 * self.env.plan.unit());
            assert!(self.env.now < until, "the cluster does not shrink to node{}", kept + 1);
        }
        for node in (0..self.nodes.len()).filter(|node| *node != kept) {
            self.stop_at_once(node);
        }
        self.env.mark(Mark::OldCopyOfRemovedNode);
    }

    fn runs_with(&self, id: NodeId) -> bool {
        (0..self.nodes.len()).any(|node| self.is_running(node) && self.replica(node).raft().id() == id)
    }

    /// Starts the copy without links, up to three times. With `wants_snapshot`, its log then begins after `listed`.
    fn serve_alone(&mut self, trial: &mut Trial, rng: &mut Rng, wants_snapshot: bool, listed: Index) {
        let host = trial.copy.host;
        self.env.trace(|| format!("node{} has its disk from the time as the only voter", host + 1));
        self.stop_at_once(host);
        self.disks[host] = trial.copy.disk.fork();
        trial.is_restored = true;
        for other in 0..self.nodes.len() {
            self.cut_between(host, other);
        }
        let plan = &mut self.env.plan;
        plan.snapshot_log_bytes = if wants_snapshot { 1 << 10 } else { NO_SNAPSHOT_LOG_BYTES };
        plan.log_margin_bytes = 0;
        if rng.bool() {
            plan.classes = plan.classes.with(Class::Contacts);
        }

        let until = self.end_of_part() + listed.0 * self.env.plan.unit();
        for _ in 0..rng.u32(1..=3) {
            self.stop_at_once(host);
            self.start_unchecked(host);
            loop {
                for _ in 0..rng.u32(..100) {
                    self.submit_unchecked(host, Request::Write(put(KEY, "value").into()));
                }
                self.run_trial(trial, self.env.plan.unit());
                if !wants_snapshot || self.replica(host).raft().storage().log_start().index >= listed {
                    break;
                }
                assert!(self.env.now < until, "the copy makes no snapshot");
            }
        }
    }

    /// Connects the copy, while clients ask it. It must stop if the cluster can reach it with a proof.
    fn meet_cluster(&mut self, trial: &mut Trial, has_snapshot: bool) {
        let host = trial.copy.host;
        let must_stop = trial.intact.iter().any(|node| {
            let configuration = self.replica(*node).raft().configuration();
            let running = configuration.voters().filter(|id| *id != trial.copy.id && self.runs_with(*id));
            let can_elect = 2 * running.count() > configuration.voters().count();
            configuration.get(trial.copy.id).is_some() && (can_elect || !has_snapshot)
        });

        self.env.network.borrow_mut().heal();
        let until = if must_stop { self.end_of_part() } else { self.env.now + 30 * self.env.plan.unit() };
        while self.is_running(host) && self.env.now < until {
            self.ask_copy(host);
            self.run_trial(trial, self.env.plan.unit());
        }
        assert!(trial.is_condemned || !(must_stop || trial.has_met_proof), "an old copy goes on running");
        self.run_trial(trial, 3 * self.env.plan.unit());
    }

    /// After a power cut, and without links, the copy still knows.
    fn start_condemned_copy(&mut self, trial: &mut Trial, rng: &mut Rng) {
        let host = trial.copy.host;
        for other in 0..self.nodes.len() {
            self.cut_between(host, other);
        }
        self.disks[host].crash(&mut |outcomes| rng.usize(..outcomes));
        self.start_unchecked(host);
        let has_data = self.replica(host).raft().last_index() > Index(0);
        assert!(has_data, "the files of an only voter were set aside");
        self.ask_copy(host);
        self.run_trial(trial, 3 * self.env.plan.unit());
        assert!(!self.is_running(host), "an old copy runs again");
    }

    fn ask_copy(&mut self, host: usize) {
        self.submit_unchecked(host, Request::Read { key: KEY.into(), consistency: Consistency::Stale });
        // Its refusal is ready at once, and must not keep the process alive.
        self.submit_within(host, Request::Barrier, 0);
    }

    fn end_of_part(&self) -> u64 {
        self.env.now + 100 * self.env.plan.unit() + PART_US
    }

    fn run_trial(&mut self, trial: &mut Trial, micros: u64) {
        let until = self.env.now + micros;
        while self.env.now < until {
            let Some(node) = self.next_unchecked() else { continue };
            let is_copy = node == trial.copy.host && trial.is_restored;
            let result = self.turn_unchecked(node, |process| {
                if is_copy {
                    trial.observe(process);
                }
            });
            match result {
                Ok(()) => {}
                Err(StorageError::Refused(_) | StorageError::Removed) if is_copy => trial.is_condemned = true,
                Err(StorageError::Removed) if !trial.intact.contains(&node) => {}
                Err(error) => panic!("node{} stops beside an old copy: {error}", node + 1),
            }
        }
    }
}
