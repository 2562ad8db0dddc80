//! Schedules and injects faults.

pub(crate) mod disks;
pub(crate) mod elections;
pub(crate) mod foreign_directory;
mod lost_tails;
pub(crate) mod resends;

use fastrand::Rng;
use keva::common::limits::IDEMPOTENCY_MS_MIN;
use keva::node::replica::leader::expiry::TIME_CHECKPOINT_MS;

use crate::checks::Harm;
use crate::cluster::env::{Env, Event};
use crate::cluster::node::{Memory, Node, draw_wall_clock};
use crate::faults::elections::Storms;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, exponential, stream};
use support::sim_disk::SimDisk;

/// Faults that last for seconds, however short the election timeout is.
pub(crate) const LONG: [Class; 3] = [Class::Suspend, Class::LongPause, Class::LongCut];
/// In microseconds: the minimum length of a run with such faults, the mean time between two of a kind, and their length.
pub(crate) const LONG_RUN_US: u64 = 15_000_000;
const LONG_FAULTS_APART_US: u64 = 4_000_000;
pub(crate) const LONG_FAULT_US: std::ops::Range<u64> = 300_000..9_000_000;

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Death {
    /// The host keeps running: it keeps its page cache and closes the sockets.
    Kill,
    /// The host stops.
    PowerCut,
}

/// The faults that `World` carries out. This file handles all others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    Die(usize, Death),
    Stop(usize),
    Wipe(usize),
    RollBack(usize),
    /// Some hosts lose their power, and then the end of their logs.
    LoseTails,
    /// The node gets another cluster's directory. If a node already has one, that node gets its own back.
    Visit(usize),
}

/// Draws the faults. Each kind has its own random stream.
#[derive(Debug)]
pub(crate) struct Faults {
    streams: Vec<Rng>,
    partition: u64,
    pub(crate) storms: Storms,
}

impl Faults {
    pub(crate) fn new(env: &mut Env) -> Faults {
        let plan = &env.plan;
        let seed = plan.seed;
        let streams: Vec<Rng> = Class::all().map(|class| stream(seed, 300 + class as u64)).collect();
        let mut faults = Faults { streams, partition: 0, storms: Storms::new(plan.nodes) };
        for class in env.plan.classes.iter() {
            faults.schedule(env, class);
        }
        faults
    }

    /// The random stream of a kind of fault.
    pub(crate) fn rng(&mut self, class: Class) -> &mut Rng {
        &mut self.streams[class as usize]
    }

    fn schedule(&mut self, env: &mut Env, class: Class) {
        if matches!(class, Class::ElectionStorm | Class::LateResponses) {
            let unit = env.plan.unit();
            let at = env.now + self.rng(class).u64(unit / 4..unit * 4);
            if at < env.plan.duration && env.plan.nodes > 1 {
                env.schedule(at, Event::Fault { class });
            }
            return;
        }
        if LONG.contains(&class) {
            let at = env.now + 1 + exponential(self.rng(class), LONG_FAULTS_APART_US);
            if at < env.plan.duration {
                env.schedule(at, Event::Fault { class });
            }
            return;
        }
        let factor = match class {
            Class::Lag
            | Class::Partition
            | Class::OneWay
            | Class::Pause
            | Class::CrashPoint
            | Class::Reset
            | Class::History => 1,
            Class::Kill
            | Class::PowerCut
            | Class::ClockJump
            | Class::Stop
            | Class::ClockFreeze
            | Class::LostTail
            | Class::Memory => 2,
            Class::CrashAll
            | Class::SyncError
            | Class::DiskFull
            | Class::BitRot
            | Class::MisdirectedWrite
            | Class::RollBack
            | Class::ForeignDirectory
            | Class::Wipe => 4,
            _ => return,
        };
        let at = env.now + 1 + exponential(self.rng(class), env.plan.fault_interval * factor);
        if at < env.plan.duration {
            env.schedule(at, Event::Fault { class });
        }
    }

    /// A fault is due.
    pub(crate) fn strike(
        &mut self,
        env: &mut Env,
        class: Class,
        nodes: &mut [Node],
        disks: &[SimDisk],
        orders: &mut Vec<Order>,
    ) {
        if env.checks.is_calm {
            return;
        }
        self.schedule(env, class);
        let leader = nodes.iter().position(|node| {
            node.process.as_ref().is_some_and(|process| process.node.replica.raft().is_leader())
        });
        let rng = self.rng(class);
        let any = rng.usize(..nodes.len());
        // Prefer the leader, where faults do the most harm.
        let node = leader.filter(|_| rng.u32(..3) == 0).unwrap_or(any);
        if env.network.borrow_mut().closed_to_users == Some(node) && class != Class::ForeignDirectory {
            return;
        }
        let has_visitor = env.network.borrow().closed_to_users.is_some();
        env.trace(|| format!("fault: {class} on node{}", node + 1));
        let rots_in_use = class == Class::BitRot && rng.bool();
        if rots_in_use && has_visitor {
            env.mark(Mark::DiskInUseSparedDuringVisit);
        }
        match class {
            Class::Partition => {
                self.partition(env, Class::Partition, leader);
                self.plan_heal(env, Class::Partition);
            }
            Class::OneWay => self.one_way(env, leader),
            Class::Reset => {
                let mut network = env.network.borrow_mut();
                if let Some(socket) = network.random_connection(|_| true) {
                    network.break_connection(socket);
                }
            }
            Class::Pause => {
                let unit = env.plan.unit();
                let duration = match rng.u32(..4) {
                    0 => rng.u64(unit / 10..unit),
                    1 | 2 => rng.u64(unit..unit * 4),
                    _ => rng.u64(unit * 4..unit * 30),
                };
                nodes[node].pause = Some((rng.u32(..16), duration));
            }
            Class::ClockJump => {
                let mut leap = rng.u64(..env.plan.unit() * 10);
                // Idempotency keys are remembered for a limited time, which leaps must not use up.
                let may_be_long = env.checks.record.ttls.leapt < IDEMPOTENCY_MS_MIN * 1000 / 2;
                let is_long = leap.is_multiple_of(2) && may_be_long;
                if is_long && env.plan.classes.has(Class::Ttls) && nodes.len() == 1 {
                    // Long enough to force a time checkpoint. In a larger cluster, such a leap would depose the leader.
                    leap += TIME_CHECKPOINT_MS * 1000;
                }
                nodes[node].clock.leap(leap);
                env.checks.record.ttls.leapt += leap;
                nodes[node].wake(env, env.now);
            }
            Class::ClockFreeze => {
                let until = env.now + rng.u64(..env.plan.unit() * 10);
                env.mark(Mark::ClockStoodStill);
                nodes[node].clock.freeze(env.now, until);
                // All other clocks leap, as seen from this one.
                env.checks.record.ttls.leapt += until - env.now;
                if rng.bool() {
                    nodes[node].stand_still(env, until);
                }
            }
            Class::Suspend => {
                let duration = rng.u64(LONG_FAULT_US);
                env.mark(Mark::HostSlept);
                env.trace(|| format!("node{}'s host sleeps for {duration} us", node + 1));
                env.network.borrow_mut().suspend(node, env.now + duration);
                nodes[node].stand_still(env, env.now + duration);
                env.schedule(env.now + duration, Event::Awake);
            }
            Class::LongPause => nodes[node].pause = Some((rng.u32(..16), rng.u64(LONG_FAULT_US))),
            Class::LongCut => {
                self.partition(env, Class::LongCut, leader);
                let after = self.rng(Class::LongCut).u64(LONG_FAULT_US);
                self.heal_after(env, after);
            }
            Class::Kill => orders.push(Order::Die(node, Death::Kill)),
            Class::PowerCut => orders.push(Order::Die(node, Death::PowerCut)),
            Class::CrashAll => {
                let death = if rng.bool() { Death::Kill } else { Death::PowerCut };
                orders.extend((0..nodes.len()).map(|node| Order::Die(node, death)));
            }
            Class::CrashPoint if rng.u32(..4) == 0 => {
                let later = rng.u64(..10);
                let crash_after = rng.bool();
                disks[node].update_faults(|faults| {
                    (faults.crash_behind_snapshot, faults.crash_after) = (Some(later), crash_after);
                });
            }
            Class::CrashPoint if rng.bool() => {
                let crash_at = disks[node].operations() + rng.u64(..14);
                let crash_after = rng.bool();
                disks[node].update_faults(|faults| {
                    (faults.crash_at, faults.crash_after) = (Some(crash_at), crash_after);
                });
            }
            Class::CrashPoint => nodes[node].die_at_send = Some(rng.u32(..20)),
            Class::SyncError => {
                let at = disks[node].syncs() + rng.u64(..8);
                disks[node].update_faults(|faults| faults.sync_error_at = Some(at));
            }
            Class::DiskFull => {
                nodes[node].is_disk_full = !nodes[node].is_disk_full;
                let free = nodes[node].is_disk_full.then(|| rng.usize(..env.plan.segment_bytes * 3));
                disks[node].update_faults(|faults| faults.free_bytes = free);
            }
            // Without its data, the node would join the visitor's cluster.
            Class::BitRot if rots_in_use && !has_visitor && env.checks.may_harm(node, disks) => {
                // Observe the node first: what it wrote in a paused turn may be unreadable afterwards.
                if let Some(process) = &nodes[node].process {
                    env.checks.observe(&mut env.marks, node, &process.node.replica, disks);
                }
                let is_rotten = self.rot_in_use(&disks[node]);
                if is_rotten {
                    env.checks.on_harm(node, Harm::Rotten, &disks[node]);
                }
            }
            Class::BitRot | Class::MisdirectedWrite => {
                // Corrupt the disk while the node is down. It shows at the next start.
                nodes[node].rot = Some(class);
                orders.push(Order::Die(node, Death::PowerCut));
            }
            Class::LostTail if !has_visitor => orders.push(Order::LoseTails),
            Class::Memory => {
                let held = nodes[node]
                    .process
                    .as_ref()
                    .map_or(0, |process| process.node.replica.used_memory_bytes());
                let limit = if rng.bool() { held + rng.u64(..2_000) } else { Memory::PLENTY.limit };
                nodes[node].set_memory(Memory { buffer_bytes: rng.u64(..1 << 20), limit });
            }
            Class::History => {
                nodes[node].wall_clock_s = Some(draw_wall_clock(rng));
                env.mark(Mark::WallClockJumped);
            }
            Class::ElectionStorm => self.storm(env, leader, nodes, orders),
            Class::LateResponses => self.hold_answers(env, leader),
            Class::Lag => self.cut_off_for_long(env, node),
            Class::Stop => {
                let giver = nodes.iter().position(|node| {
                    let process = node.process.as_ref().filter(|process| !process.node.is_stopping());
                    process.is_some_and(|process| process.node.scans.has_backup())
                });
                // Prefer a node that is sending a backup, because it must abort that.
                orders.push(Order::Stop(giver.unwrap_or(node)));
            }
            Class::Wipe if env.checks.may_harm(node, disks) => orders.push(Order::Wipe(node)),
            Class::ForeignDirectory if nodes.len() > 1 => orders.push(Order::Visit(node)),
            Class::RollBack if env.checks.may_harm(node, disks) => orders.push(Order::RollBack(node)),
            _ => {}
        }
    }

    fn partition(&mut self, env: &mut Env, class: Class, leader: Option<usize>) {
        let nodes = env.plan.nodes;
        let rng = &mut self.streams[class as usize];
        let mut order: Vec<usize> = (0..nodes).collect();
        rng.shuffle(&mut order);
        let kind = rng.u32(..6);
        let split = rng.usize(..=nodes);
        let place = |node: usize| order.iter().position(|other| *other == node).expect("all nodes are in it");
        let separates = |from: usize, to: usize| match kind {
            0 | 1 => (place(from) < split) != (place(to) < split),
            2 => from == order[0] || to == order[0],
            3 => leader.is_some_and(|leader| from == leader || to == leader),
            // A ring: each node reaches two others.
            4 => {
                !matches!(place(from).abs_diff(place(to)), 1) && place(from).abs_diff(place(to)) != nodes - 1
            }
            // A bridge: one node reaches all, the halves do not reach one another.
            _ => {
                let half = |node: usize| (place(node) - 1) < (nodes - 1) / 2;
                place(from) > 0 && place(to) > 0 && half(from) != half(to)
            }
        };
        let pairs = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
        let blocked: Vec<(usize, usize)> =
            pairs.filter(|(from, to)| from != to && separates(*from, *to)).collect();
        env.trace(|| format!("partition: no way for {blocked:?}"));
        for (from, to) in blocked {
            env.network.borrow_mut().block(from, to);
        }
    }

    fn one_way(&mut self, env: &mut Env, leader: Option<usize>) {
        let nodes = env.plan.nodes;
        let rng = self.rng(Class::OneWay);
        let from = leader.filter(|_| rng.bool()).unwrap_or(rng.usize(..nodes));
        let is_outgoing = rng.bool();
        let some = rng.bool();
        for other in (0..nodes).filter(|other| *other != from) {
            if some && self.rng(Class::OneWay).bool() {
                continue;
            }
            let (from, to) = if is_outgoing { (from, other) } else { (other, from) };
            env.network.borrow_mut().block(from, to);
        }
        self.plan_heal(env, Class::OneWay);
    }

    fn plan_heal(&mut self, env: &mut Env, class: Class) {
        let after = exponential(self.rng(class), env.plan.unit() * 4);
        self.heal_after(env, after);
    }

    pub(crate) fn heal_after(&mut self, env: &mut Env, micros: u64) {
        self.partition += 1;
        env.schedule(env.now + 1 + micros, Event::Heal { number: self.partition });
    }

    pub(crate) fn heal(&mut self, env: &mut Env, number: u64) {
        if number == self.partition && !env.checks.is_calm {
            env.mark(Mark::PartitionHealed);
            env.trace(|| "the partition is healed".into());
            env.network.borrow_mut().heal();
        }
    }
}
