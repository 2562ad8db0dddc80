//! Faults aimed at leaders and candidates. They create situations that random faults almost never reach.

use crate::cluster::env::{Env, Event};
use crate::cluster::node::Node;
use crate::faults::{Death, Faults, Order};
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, exponential};
use keva::node::raft::storage::Storage;
use keva::node::raft::types::RoleName;
use support::sim_disk::SimDisk;

/// The aimed faults that are in progress.
#[derive(Debug)]
pub(crate) struct Storms {
    /// The leader to which responses are held back until another leader is elected.
    held_back: Option<usize>,
    /// That leader afterwards: it is cut off until the new leader has led for a while.
    cut_off: Option<usize>,
    /// The node that is cut off until the log has this many committed entries.
    lags: Option<(usize, u64)>,
    /// Each node's role at the last observation.
    roles: Vec<Option<RoleName>>,
}

impl Storms {
    pub(crate) fn new(nodes: usize) -> Storms {
        Storms { held_back: None, cut_off: None, lags: None, roles: vec![None; nodes] }
    }
}

impl Faults {
    /// [`Class::ElectionStorm`]: produces several leaders at a time, and logs with many different tails.
    pub(crate) fn storm(
        &mut self,
        env: &mut Env,
        leader: Option<usize>,
        nodes: &mut [Node],
        orders: &mut Vec<Order>,
    ) {
        let rng = self.rng(Class::ElectionStorm);
        let Some(leader) = leader else {
            return if rng.bool() {
                env.network.borrow_mut().heal();
            };
        };
        let (kind, friend) = (rng.u32(..8), rng.usize(..nodes.len()));
        let others = (0..nodes.len()).filter(|other| *other != leader);
        for other in others {
            let (out, back) = match kind {
                0 | 1 => (true, true),
                2 => (true, false),
                3 => (false, true),
                4 | 5 => (other != friend, other != friend),
                _ => (false, false),
            };
            if out {
                env.network.borrow_mut().block(leader, other);
            }
            if back {
                env.network.borrow_mut().block(other, leader);
            }
            if kind < 6 && rng.u32(..4) > 0 {
                nodes[other].clock.leap(env.plan.unit() * 2);
                env.checks.record.ttls.leapt += env.plan.unit() * 2;
                nodes[other].wake(env, env.now);
            }
        }
        match kind {
            6 => orders.push(Order::Die(leader, if rng.bool() { Death::Kill } else { Death::PowerCut })),
            7 => env.network.borrow_mut().heal(),
            _ => {}
        }
        let after = exponential(self.rng(Class::ElectionStorm), env.plan.unit());
        self.heal_after(env, after);
    }

    /// The first half of [`Class::LateResponses`]: all messages to the leader are held back, including responses to heartbeats.
    /// The leader continues for as long as it believes that it has a majority.
    pub(crate) fn hold_answers(&mut self, env: &mut Env, leader: Option<usize>) {
        let Some(leader) = leader.filter(|_| self.storms.held_back.is_none()) else { return };
        self.storms.held_back = Some(leader);
        for other in (0..env.plan.nodes).filter(|other| *other != leader) {
            env.network.borrow_mut().block(other, leader);
        }
        let beat = env.plan.heartbeat_ms * 1000;
        let after = self.rng(Class::LateResponses).u64(beat / 4..beat * 3 / 2);
        env.schedule(env.now + after, Event::Depose);
    }

    /// The second half: the followers lose the leader and elect another one. Then the old responses arrive.
    pub(crate) fn depose(&mut self, env: &mut Env, nodes: &mut [Node]) {
        let Some(leader) = self.storms.held_back.take().filter(|_| !env.checks.is_calm) else { return };
        env.trace(|| format!("node{} is cut off, its answers come later", leader + 1));
        env.mark(Mark::AnswersHeldBack);
        for other in (0..nodes.len()).filter(|other| *other != leader) {
            env.network.borrow_mut().block(leader, other);
            nodes[other].clock.leap(env.plan.unit() * 2);
            env.checks.record.ttls.leapt += env.plan.unit() * 2;
            nodes[other].wake(env, env.now);
        }
        let unit = env.plan.unit();
        self.storms.cut_off = Some(leader);
        env.rush_until = env.now + unit;
        self.heal_after(env, unit);
    }

    /// [`Class::Lag`]
    pub(crate) fn cut_off_for_long(&mut self, env: &mut Env, node: usize) {
        if self.storms.lags.is_some() {
            return;
        }
        let unit = env.plan.unit();
        let more = self.rng(Class::Lag).u64(5..120);
        env.trace(|| format!("node{} is cut off until {more} more entries are committed", node + 1));
        self.storms.lags = Some((node, env.checks.record.len() + more));
        env.cut_off(node, 0..env.plan.nodes);
        env.rush_until = env.now + unit * 6;
        self.heal_after(env, unit * 12);
    }

    fn maybe_end_lag(&mut self, env: &mut Env, disks: &[SimDisk]) {
        let Some((node, until)) = self.storms.lags else { return };
        if env.checks.record.len() < until && env.now < env.rush_until {
            return;
        }
        self.storms.lags = None;
        // Often crash the node while it installs the snapshot.
        let rng = self.rng(Class::Lag);
        let (kind, crash_after) = (rng.u32(..4), rng.bool());
        let (soon, later) = (disks[node].operations() + rng.u64(..60), rng.u64(..10));
        disks[node].update_faults(|faults| {
            faults.crash_after = crash_after;
            match kind {
                0 => faults.crash_at = Some(soon),
                1 | 2 => faults.crash_behind_snapshot = Some(later),
                _ => {}
            }
        });
        self.heal_after(env, 0);
    }

    /// Injects the faults for a node that has just been elected, or has just begun to campaign.
    pub(crate) fn after_turn(&mut self, env: &mut Env, nodes: &mut [Node], disks: &[SimDisk], node: usize) {
        if !env.checks.is_calm {
            self.maybe_end_lag(env, disks);
            self.maybe_disturb_installation(env, nodes, node);
        }
        let role = nodes[node].process.as_ref().map(|process| process.node.replica.raft().role());
        let before = std::mem::replace(&mut self.storms.roles[node], role);
        if before == role || env.checks.is_calm {
            return;
        }
        match role {
            Some(RoleName::Leader) if self.storms.cut_off.is_some_and(|cut_off| cut_off != node) => {
                self.storms.cut_off = None;
                let unit = env.plan.unit();
                let after = self.rng(Class::LateResponses).u64(unit / 20..unit * 3 / 4);
                self.heal_after(env, after);
            }
            Some(RoleName::PreCandidate) if env.plan.classes.has(Class::PausedCandidate) => {
                self.hold_up_campaign(env, nodes, node);
            }
            _ => {}
        }
    }

    /// A snapshot transfer is so short that few random faults would hit it.
    fn maybe_disturb_installation(&mut self, env: &mut Env, nodes: &mut [Node], node: usize) {
        let classes = env.plan.classes;
        let Some(process) = &nodes[node].process else { return };
        let raft = process.node.replica.raft();
        let draft = raft.storage().snapshot_draft().filter(|_| raft.is_receiving_snapshot());
        if draft.is_none_or(|draft| draft.written == 0) {
            return;
        }
        if classes.has(Class::Reset) && self.rng(Class::Reset).u32(..4) == 0 {
            let mut network = env.network.borrow_mut();
            if let Some(socket) = network.random_connection(|hosts| hosts.contains(&node)) {
                env.trace(|| format!("node{} loses a connection while it gets a snapshot", node + 1));
                network.break_connection(socket);
            }
        }
        if classes.has(Class::CrashPoint) && self.rng(Class::CrashPoint).u32(..16) == 0 {
            nodes[node].die_at_send = Some(0);
        }
    }

    /// [`Class::PausedCandidate`]
    fn hold_up_campaign(&mut self, env: &mut Env, nodes: &mut [Node], node: usize) {
        let unit = env.plan.unit();
        let rng = self.rng(Class::PausedCandidate);
        if rng.u32(..3) > 0 {
            return;
        }
        let until = env.now + rng.u64(unit / 50..unit);
        let others_campaign = rng.u32(..3) > 0;
        env.mark(Mark::CampaignHeldUp);
        env.trace(|| format!("node{} stands still in its campaign", node + 1));
        nodes[node].stand_still(env, until);
        if others_campaign {
            for other in (0..nodes.len()).filter(|other| *other != node) {
                nodes[other].clock.leap(unit * 2);
                env.checks.record.ttls.leapt += unit * 2;
                nodes[other].wake(env, env.now);
            }
        }
    }
}
