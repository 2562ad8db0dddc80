//! One run: the event loop over nodes, clients and faults.

use keva::node::raft::storage::StorageError;
use keva::node::raft::types::{Incarnation, NodeId};
use keva::node::server::node::Step;
use keva::node::storage::LogStorage;

use crate::checks::Harm;
use crate::cluster::env::{Env, Event};
use crate::cluster::node::{Halt, Node};
use crate::faults::foreign_directory::Visit;
use crate::faults::{Death, Faults, Order};
use crate::runner::marks::{Mark, Marks};
use crate::runner::plan::{Class, Plan, stream};
use crate::scenarios::old_copy::OldCopy;
use crate::workloads::auditors::Auditor;
use crate::workloads::holders::Holder;
use crate::workloads::operators::Operator;
use crate::workloads::real_clients::RealClients;
use crate::workloads::script::Script;
use crate::workloads::users::{Load, User};
use crate::workloads::watchers::Watcher;
use support::sim_disk::SimDisk;

/// The faults end after this many events at the latest.
const EVENTS_MAX: u64 = 150_000;

/// The result of a successful run.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) events: u64,
    pub(crate) operations: usize,
    pub(crate) commits: u64,
    pub(crate) hash: u64,
    pub(crate) marks: Marks,
}

/// See the module documentation.
pub(crate) struct World {
    pub(crate) env: Env,
    pub(crate) nodes: Vec<Node>,
    pub(crate) disks: Vec<SimDisk>,
    /// For each disk: copies from before earlier starts, with the ID and incarnation of the process that started.
    pub(crate) copies: Vec<Vec<(NodeId, Incarnation, SimDisk)>>,
    /// For each disk: a copy made since the last start.
    pub(crate) recent: Vec<Option<SimDisk>>,
    /// The node whose disk is replaced by its recent copy as soon as that loses no committed data.
    pub(crate) set_back_due: Option<usize>,
    /// For each host: an unmounted disk, which returns after a start on an empty one.
    pub(crate) missing: Vec<Option<SimDisk>>,
    /// A disk from a time when its node was the only voter.
    pub(crate) old_copy: Option<OldCopy>,
    pub(crate) users: Vec<User>,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) operators: Vec<Operator>,
    pub(crate) script: Script,
    pub(crate) holders: Vec<Holder>,
    pub(crate) auditors: Vec<Auditor>,
    pub(crate) real_clients: RealClients,
    pub(crate) load: Load,
    pub(crate) faults: Faults,
    pub(crate) orders: Vec<Order>,
    pub(crate) visit: Option<Visit>,
}

/// Runs a plan to its end.
///
/// # Panics
/// When a check fails.
pub(crate) fn run(plan: Plan, is_tracing: bool) -> Report {
    let mut world = World::new(plan, is_tracing);
    // Clients may use up their requests before a `--join` list has a cluster.
    let is_one_line = world.env.plan.classes.has(Class::JoinList);
    let has_work = |world: &World| world.has_requests() || is_one_line && world.env.checks.record.len() == 0;
    while world.env.now < world.env.plan.duration && has_work(&world) && world.env.events < EVENTS_MAX {
        world.do_next();
    }
    if is_one_line && world.env.checks.record.len() > 0 {
        world.env.mark(Mark::FoundedByList);
    }
    world.end_visit();
    world.end();
    world.recover_from_survivor();
    world.restore_old_copy();
    world.run_incidents();
    let marks = world.env.marks.clone();
    Report {
        events: world.env.events,
        operations: world.load.history.operations.len() + world.load.rich_requests.len(),
        commits: world.env.checks.record.len(),
        hash: world.env.trace_hash(),
        marks,
    }
}

impl World {
    pub(crate) fn new(plan: Plan, is_tracing: bool) -> World {
        let mut env = Env::new(plan.clone(), is_tracing);
        let mut rng = stream(plan.seed, 3);
        for node in 0..plan.founders {
            env.schedule(rng.u64(..plan.unit()), Event::Start { node });
        }
        for node in plan.founders..plan.nodes {
            env.schedule(rng.u64(plan.unit() * 2..plan.duration), Event::Start { node });
        }
        let mut users: Vec<User> = (0..plan.users).map(|user| User::new(user, &plan)).collect();
        for user in &mut users {
            user.alarm.set(&mut env, 1);
        }
        let mut watchers: Vec<Watcher> =
            (0..plan.watchers).map(|number| Watcher::new(number, &plan)).collect();
        for watcher in &mut watchers {
            watcher.alarm.set(&mut env, 1);
        }
        let mut operators: Vec<Operator> =
            (0..plan.operators).map(|number| Operator::new(number, &plan)).collect();
        for operator in &mut operators {
            operator.alarm.set(&mut env, 1);
        }
        let mut script = Script::new(&plan);
        script.wake(&mut env, 1);
        let mut holders: Vec<Holder> = (0..plan.holders).map(|number| Holder::new(number, &plan)).collect();
        for holder in &mut holders {
            holder.alarm.set(&mut env, 1);
        }
        let mut auditors: Vec<Auditor> =
            (0..plan.auditors).map(|number| Auditor::new(number, &plan)).collect();
        for auditor in &mut auditors {
            auditor.alarm.set(&mut env, 1);
        }
        World {
            script,
            holders,
            auditors,
            real_clients: RealClients::new(&mut env),
            nodes: (0..plan.nodes).map(|node| Node::new(node, &plan)).collect(),
            disks: (0..plan.nodes).map(|_| SimDisk::default()).collect(),
            copies: vec![Vec::new(); plan.nodes],
            recent: vec![None; plan.nodes],
            set_back_due: None,
            missing: vec![None; plan.nodes],
            old_copy: None,
            users,
            watchers,
            operators,
            load: Load::new(&plan),
            faults: Faults::new(&mut env),
            orders: Vec::new(),
            visit: None,
            env,
        }
    }

    fn has_requests(&self) -> bool {
        !self.load.is_done()
            || !self.holders.iter().all(Holder::is_done)
            || !self.auditors.iter().all(Auditor::is_done)
            || self.real_clients.has_jobs()
    }

    pub(crate) fn do_next(&mut self) {
        let env = &mut self.env;
        let Some(event) = env.next() else { panic!("the event queue is empty") };
        match event {
            Event::Deliver { pipe } => env.network.borrow_mut().deliver(pipe),
            Event::Silence { pipe, since } => env.network.borrow_mut().handle_silence(pipe, since),
            Event::Turn { node } => self.take_event(node, World::take_turn),
            Event::Disk { node, batch } => self.take_event(node, |world, node| world.work_disk(node, batch)),
            Event::User { user } if user >= env.plan.first_real_client() => self.real_clients.act(env, user),
            Event::User { user } if user >= env.plan.first_auditor() => {
                let auditor = &mut self.auditors[user - env.plan.first_auditor()];
                if auditor.alarm.take_due(env.now) {
                    auditor.act(env, &mut self.load);
                }
            }
            Event::User { user } if user >= env.plan.first_holder() => {
                let holder = &mut self.holders[user - env.plan.first_holder()];
                if holder.alarm.take_due(env.now) {
                    holder.act(env, &mut self.load);
                }
            }
            Event::User { user } if user == self.script.index => {
                if self.script.alarm.take_due(env.now) {
                    self.script.act(env);
                }
            }
            Event::User { user } if user >= self.users.len() + self.watchers.len() => {
                let operator = &mut self.operators[user - self.users.len() - self.watchers.len()];
                if operator.alarm.take_due(env.now) {
                    operator.act(env, &mut self.load);
                }
            }
            Event::User { user } if user >= self.users.len() => {
                let watcher = &mut self.watchers[user - self.users.len()];
                if watcher.alarm.take_due(env.now) {
                    watcher.act(env, &mut self.load);
                }
            }
            Event::User { user } => {
                if self.users[user].alarm.take_due(env.now) {
                    self.users[user].act(env, &mut self.load);
                }
            }
            Event::Start { node } => self.take_event(node, World::start),
            Event::Fault { class } => {
                self.faults.strike(env, class, &mut self.nodes, &self.disks, &mut self.orders);
                for user in &mut self.users {
                    user.speed_up(env);
                }
            }
            Event::Depose => {
                self.faults.depose(env, &mut self.nodes);
                for user in &mut self.users {
                    user.speed_up(env);
                }
                for holder in &mut self.holders {
                    holder.speed_up(env);
                }
            }
            Event::Heal { number } => self.faults.heal(env, number),
            Event::Awake => env.network.borrow_mut().send_again(),
            Event::Timer => {}
        }
        for order in std::mem::take(&mut self.orders) {
            self.obey(order);
        }
        self.settle_network();
    }

    /// Wakes all hosts that have new network events.
    pub(crate) fn settle_network(&mut self) {
        let env = &mut self.env;
        env.schedule_network();
        let woken = std::mem::take(&mut env.network.borrow_mut().woken);
        for host in woken.into_iter().rev() {
            let now = env.now;
            match host.checked_sub(env.plan.nodes) {
                None => self.nodes[host].wake(env, now),
                Some(user) if user >= env.plan.first_real_client() => self.real_clients.wake(env, user),
                Some(user) if user >= env.plan.first_auditor() => {
                    self.auditors[user - env.plan.first_auditor()].alarm.set(env, now);
                }
                Some(user) if user >= env.plan.first_holder() => {
                    self.holders[user - env.plan.first_holder()].alarm.set(env, now);
                }
                Some(user) if user == self.script.index => self.script.wake(env, now),
                Some(user) if user >= self.users.len() + self.watchers.len() => {
                    self.operators[user - self.users.len() - self.watchers.len()].alarm.set(env, now);
                }
                Some(user) if user >= self.users.len() => {
                    self.watchers[user - self.users.len()].alarm.set(env, now);
                }
                Some(user) => self.users[user].alarm.set(env, now),
            }
        }
    }

    fn take_turn(&mut self, node: usize) {
        if self.nodes[node].wake_at != Some(self.env.now) {
            return;
        }
        self.nodes[node].wake_at = None;
        if self.nodes[node].process.is_none() {
            return;
        }
        if let Err(halt) = self.nodes[node].turn(&mut self.env, &self.disks) {
            return self.handle_halt(node, halt);
        }
        if self.nodes[node].is_done(self.env.now) {
            return self.finish(node);
        }
        let process = self.nodes[node].process.as_ref().expect("it has just finished a turn");
        match self.env.checks.after_turn(node, &process.node.replica, &self.disks[node]) {
            Some(Harm::Wiped) => self.env.mark(Mark::EmptiedAdmitted),
            Some(Harm::SetAside) => self.env.mark(Mark::DamageRepaired),
            Some(Harm::StartedOver) => self.env.mark(Mark::RolledBackAdmitted),
            Some(Harm::SetBack) => self.env.mark(Mark::SetBackCaughtUpUntold),
            Some(Harm::LostTail) => self.env.mark(Mark::TailRestored),
            Some(Harm::Rotten | Harm::RolledBack) | None => {}
        }
        self.check_space(node);
        if self.env.network.borrow_mut().closed_to_users != Some(node) {
            // During a visit, these faults would be recorded in the wrong cluster's checks.
            self.faults.after_turn(&mut self.env, &mut self.nodes, &self.disks, node);
        }
        self.maybe_lose_founder(node);
        self.keep_recent_copy(node);
        self.keep_old_copy(node);
        self.maybe_set_back();
    }

    /// The disk completes a batch of the helper thread, unless the process has already waited for it.
    fn work_disk(&mut self, node: usize, batch: u64) {
        let disk = &self.disks[node];
        if self.nodes[node].process.is_none() {
            return;
        }
        disk.work(batch);
        if disk.is_dead() {
            self.env.mark(Mark::CrashAtDisk);
            self.env.trace(|| format!("node{} loses its power while the disk is at work", node + 1));
            return self.die(node, Death::PowerCut);
        }
        self.nodes[node].wake(&mut self.env, 0);
    }

    /// The disk never holds much more than the data.
    fn check_space(&mut self, node: usize) {
        let Env { plan, checks, marks, .. } = &mut self.env;
        let process = self.nodes[node].process.as_ref().expect("it has just finished a turn");
        if process.node.step() != Step::Read || !plan.takes_snapshots() {
            return;
        }
        checks.snapshots.check_space(marks, plan, node, &process.node.replica, &self.disks[node]);
    }

    /// A node that was asked to stop is done.
    fn finish(&mut self, node: usize) {
        let process = self.nodes[node].process.take().expect("it has just finished a turn");
        match process.node.finish().and_then(LogStorage::close) {
            Ok(()) => self.handle_halt(node, Halt::Stopped),
            Err(error) => self.handle_halt(node, Halt::Storage(error)),
        }
    }

    fn handle_halt(&mut self, node: usize, halt: Halt) {
        let death = match &halt {
            Halt::Killed | Halt::Stopped => Death::Kill,
            Halt::Storage(error) => {
                self.explain(node, error).unwrap_or_else(|| panic!("node{}: {error}", node + 1))
            }
        };
        self.env.trace(|| format!("node{} ends: {halt:?}", node + 1));
        self.die(node, death);
    }

    /// Which fault made the storage fail, and how the process ends with it.
    pub(crate) fn explain(&mut self, node: usize, error: &StorageError) -> Option<Death> {
        let env = &mut self.env;
        if self.disks[node].is_dead() {
            env.mark(Mark::CrashAtDisk);
            return Some(Death::PowerCut);
        }
        if matches!(error, StorageError::StartOver(_)) {
            env.mark(Mark::RolledBackNoticed);
            return Some(Death::Kill);
        }
        if matches!(error, StorageError::Damaged { .. })
            && env.checks.harms.harm(node) == Some(Harm::Rotten)
            && self.nodes[node].process.is_some()
        {
            env.mark(Mark::RotFoundInUse);
            return Some(Death::Kill);
        }
        if let (StorageError::Removed, Some(process)) = (error, &self.nodes[node].process) {
            let id = process.node.replica.raft().id();
            // A leader that did not know of the removal may have admitted the node again.
            let members = &env.checks.members;
            let is_so = members.is_gone(id) || members.returned.contains(&id);
            assert!(is_so, "node{} is told that it was removed", node + 1);
            self.nodes[node].is_removed = true;
            env.mark(Mark::RemovedTold);
            return Some(Death::Kill);
        }
        let StorageError::Io { source, .. } = error else { return None };
        if error.is_disk_full() && self.nodes[node].is_disk_full {
            // Only the initialization of a directory may fail for lack of space.
            let is_ready = self.disks[node].names().iter().any(|name| name == "hard-state");
            let is_starting = self.nodes[node].process.is_none();
            assert!(
                is_starting && !(is_ready && env.checks.harms.is_sound(node)),
                "node{}: {error}",
                node + 1
            );
            env.mark(Mark::DiskFilled);
            return Some(Death::Kill);
        }
        if source.to_string().contains("does not answer") {
            env.mark(Mark::SyncFailed);
            let is_power_cut = self.faults.rng(Class::SyncError).bool();
            return Some(if is_power_cut { Death::PowerCut } else { Death::Kill });
        }
        None
    }

    fn obey(&mut self, order: Order) {
        match order {
            Order::Die(node, _) | Order::Stop(node) if self.is_visited(node) => {}
            // Only one directory fault at a time: a lost directory is refilled from what all other nodes know.
            Order::Wipe(_) | Order::RollBack(_) if self.visit.is_some() => {}
            Order::Visit(node) => match &self.visit {
                Some(_) => self.end_visit(),
                None => self.begin_visit(node),
            },
            Order::Die(node, death) => {
                if self.nodes[node].process.is_some() {
                    self.env.trace(|| format!("node{} ends: {death:?}", node + 1));
                    self.die(node, death);
                }
            }
            Order::Stop(node) => {
                let node = &mut self.nodes[node];
                if node.process.as_ref().is_some_and(|process| process.node.step() == Step::Read) {
                    node.process.as_mut().expect("just looked at").node.ask_to_stop();
                    node.wake(&mut self.env, 0);
                }
            }
            Order::Wipe(node) => {
                if self.nodes[node].process.is_some() {
                    self.die(node, Death::PowerCut);
                }
                let disk = self.disks[node].fork();
                // A learner may have been a member so briefly that its disk does not record it.
                let is_good = self.env.checks.harms.is_whole(node) && self.nodes[node].named == node;
                self.wipe(node);
                if is_good && self.faults.rng(Class::Wipe).bool() {
                    self.faults.crash_disk(&self.env.plan, &disk);
                    self.missing[node] = Some(disk);
                }
            }
            Order::RollBack(node) => self.roll_back(node),
            Order::LoseTails => self.cut_power_after_quiet(),
        }
    }
}
