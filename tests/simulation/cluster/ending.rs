//! The end of a run: the faults stop, the cluster must recover in time, and the history must be correct.

use keva::common::limits::REPLACEMENT_SILENCE_MS;

use crate::checks::order;
use crate::checks::versions::hash_of;
use crate::cluster::env::Event;
use crate::cluster::node::Memory;
use crate::cluster::world::World;
use crate::faults::Death;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, stream};
use crate::workloads::requests::ttl_ms_max;
use support::{linearizability, witness};

/// The time allowed for recovery after the last fault, in addition to many election timeouts. Links that broke silently
/// take a while to time out.
const RECOVERY_US: u64 = 25_000_000;
/// How long a name may stay taken by a host that had it by mistake, or by the same host at its old address.
const NAMESAKE_US: u64 = 2 * REPLACEMENT_SILENCE_MS * 1000;
/// A rollout may wait for several turns to expire, and then visits each host.
const ROLLOUT_US: u64 = 60_000_000;
/// Recovery must take fewer events than this. It catches nodes that are busy without progress.
const RECOVERY_EVENTS_MAX: u64 = 1_500_000;

impl World {
    /// Ends the faults. The cluster must recover in time, and the history must be correct.
    pub(crate) fn end(&mut self) {
        let core = self.calm_down();
        self.await_recovery(&core);
        if self.env.plan.has_services() {
            // The other phases would find no service running.
            if self.env.plan.classes.has(Class::Moves) {
                self.observe_ranks(&core);
            } else {
                self.observe_services(&core);
            }
            return self.check_history();
        }
        self.fill_a_disk(&core);
        self.measure_outages(&core);
        self.trouble_one_node(&core);
        self.run_errands(&core);
        self.try_long_sleep(&core);
        self.try_lost_replies(&core);
        self.try_close_renewals(&core);
        self.try_long_deletion(&core);
        self.try_secrets(&core);
        self.fill_all_disks(&core);
        self.try_stalled_backup(&core);
        self.check_history();
    }

    /// Their requests have a short timeout, so that a wait soon outlasts it.
    fn run_errands(&mut self, core: &[usize]) {
        let timeout_ms = self.env.plan.timeout_ms;
        self.env.plan.timeout_ms = timeout_ms.min(2 * self.env.plan.election_ms);
        self.try_lines(core);
        self.try_long_leases(core);
        self.env.plan.timeout_ms = timeout_ms;
    }

    /// Ends the faults within a majority, and returns that majority. The nodes outside it stay down or cut off.
    fn calm_down(&mut self) -> Vec<usize> {
        let mut rng = stream(self.env.plan.seed, 4);
        let mut core: Vec<usize> = (0..self.nodes.len()).collect();
        // A node that cannot vote yet may need all other nodes.
        let (least, checks) = (self.env.plan.majority(), &self.env.checks);
        let is_whole = |node: &usize| checks.harms.is_whole(*node);
        let mut whole: Vec<usize> = core.iter().copied().filter(is_whole).collect();
        let is_partial = rng.bool() && whole.len() >= least && !checks.is_removing();
        if is_partial {
            rng.shuffle(&mut whole);
            whole.truncate(rng.usize(least..=whole.len()));
        }
        if is_partial && checks.are_enough(|node| whole.contains(&node)) {
            core = whole;
        } else if (0..core.len()).any(|node| !is_whole(&node)) {
            self.env.mark(Mark::AllRecover);
        }
        core.sort_unstable();
        self.env.trace(|| format!("the faults end inside of {core:?}"));
        self.env.checks.is_calm = true;
        let delay = self.env.plan.unit() / 400;
        self.env.network.borrow_mut().calm_down(delay);
        for node in 0..self.nodes.len() {
            self.disks[node].update_faults(|faults| *faults = Default::default());
            let host = &mut self.nodes[node];
            (host.is_disk_full, host.rot) = (false, None);
            host.set_memory(Memory::PLENTY);
            host.clock.thaw(self.env.now);
            (host.pause, host.die_at_send, host.busy_until) = (None, None, self.env.now);
            host.wake_at = None;
            if self.nodes[node].named != node {
                self.die(node, Death::Kill);
            }
            let host = &mut self.nodes[node];
            if core.contains(&node) {
                host.wake(&mut self.env, 0);
                self.env.schedule(self.env.now, Event::Start { node });
            } else {
                self.leave_outside(node, rng.bool());
            }
        }
        self.env.plan.sync_mean = self.env.plan.sync_mean.min(self.env.plan.unit() / 200);
        self.load.targets = core.clone();
        for user in &mut self.users {
            user.start_final(&mut self.env, &mut self.load);
        }
        for watcher in &mut self.watchers {
            watcher.start_final(&mut self.env, &self.load);
        }
        for operator in &mut self.operators {
            operator.start_final(&mut self.env, &self.load);
        }
        self.script.start_final();
        for holder in &mut self.holders {
            holder.start_final(&mut self.env);
        }
        for auditor in &mut self.auditors {
            auditor.start_final(&mut self.env);
        }
        self.real_clients.start_final(&mut self.env);
        self.settle_network();
        core
    }

    /// A node outside the majority stays down or cut off permanently.
    fn leave_outside(&mut self, node: usize, stays_up: bool) {
        self.nodes[node].is_outside = true;
        if stays_up {
            self.env.cut_off(node, 0..self.nodes.len());
            self.nodes[node].wake(&mut self.env, 0);
        } else if self.nodes[node].process.is_some() {
            self.die(node, Death::PowerCut);
        }
    }

    pub(crate) fn await_recovery(&mut self, core: &[usize]) {
        let until = self.env.now + self.env.plan.unit() * 100 + RECOVERY_US + self.env.plan.timeout_ms * 3000;
        let is_long = [Class::DuplicateName, Class::AddressChange]
            .iter()
            .any(|class| self.env.plan.classes.has(*class));
        let until = until + if is_long { NAMESAKE_US } else { 0 };
        let until = until + if self.real_clients.awaits_rollout { ROLLOUT_US } else { 0 };
        let events_max = self.env.events + RECOVERY_EVENTS_MAX;
        loop {
            for _ in 0..32 {
                self.do_next();
            }
            self.empty_untold_nodes();
            match self.what_is_missing(core) {
                None => return,
                Some(missing) => {
                    assert!(self.env.now < until, "long after the last fault: {missing}");
                    assert!(self.env.events < events_max, "busy without end after the last fault: {missing}");
                }
            }
        }
    }

    fn what_is_missing(&mut self, core: &[usize]) -> Option<String> {
        if let Some(user) = self.users.iter().position(|user| !user.is_satisfied()) {
            return Some(format!("user{} waits in vain", user + 1));
        }
        if let Some(missing) = self.real_clients.what_is_missing(&mut self.env) {
            return Some(missing);
        }
        let env = &self.env;
        if let Some(watcher) =
            self.watchers.iter_mut().find_map(|watcher| (!watcher.is_satisfied(env)).then_some(watcher))
        {
            return Some(format!("a watcher waits in vain: {watcher:?}"));
        }
        if let Some(operator) = self.operators.iter().find(|operator| !operator.is_satisfied()) {
            return Some(format!("an operator waits in vain: {operator:?}"));
        }
        if !self.script.is_satisfied() {
            return Some(format!("the script waits in vain for {}", self.script.line()));
        }
        // Services keep their lock and their line until they were judged.
        let must_be_idle = !self.real_clients.runs_services();
        if must_be_idle && let Some((key, ttl_ms)) = env.checks.record.model.expiring(ttl_ms_max(&env.plan)) {
            return Some(format!("{key} outlives its {ttl_ms} ms"));
        }
        if must_be_idle && let Some(waiter) = env.checks.record.model.lines.waiters.first() {
            return Some(format!("the client of {waiter:?} is gone"));
        }
        let mut leaders = 0;
        let mut places = Vec::new();
        for node in core {
            let Some(process) = &self.nodes[*node].process else {
                return Some(format!("node{} is down", node + 1));
            };
            if process.node.is_stopping() {
                self.env.mark(Mark::StopOutlastedFaults);
                return Some(format!("node{} is still stopping", node + 1));
            }
            let status = process.node.replica.status();
            let members = process.node.replica.raft().configuration();
            if !env.plan.has_final_role(*node, status.member_status, members) {
                return Some(format!("node{} is {:?} of {members:?}", node + 1, status.member_status));
            }
            let is_leader = process.node.replica.raft().is_leader();
            if is_leader && env.plan.tiebreakers.contains(node) && self.has_willing_voter(core) {
                return Some(format!("node{} has leads = false, and still leads", node + 1));
            }
            leaders += usize::from(is_leader);
            places.push((status.last_index, status.commit_index, status.applied_index));
            let waiting = process.node.replica.in_flight();
            if must_be_idle
                && waiting.writes + waiting.reads + waiting.forwarded_bytes + waiting.uncommitted_bytes > 0
            {
                return Some(format!("node{} has work left: {waiting:?}", node + 1));
            }
        }
        let (last, commit, applied) = places[0];
        let is_even = last == commit && commit == applied && places.iter().all(|place| *place == places[0]);
        if leaders != 1 || !is_even {
            return Some(format!("{leaders} leaders; last, commit, applied: {places:?}"));
        }
        let processes = core.iter().filter_map(|node| self.nodes[*node].process.as_ref());
        let mut hashes = processes.map(|process| hash_of(process.node.replica.store()));
        let first = hashes.next();
        (!hashes.all(|hash| Some(hash) == first)).then(|| "the nodes have different states".into())
    }

    /// Whether a voter of `core` would keep leadership.
    fn has_willing_voter(&self, core: &[usize]) -> bool {
        let willing = core.iter().filter(|node| !self.env.plan.tiebreakers.contains(node));
        let mut processes = willing.filter_map(|node| self.nodes[*node].process.as_ref());
        processes.any(|process| process.node.replica.raft().is_voter())
    }

    fn check_history(&mut self) {
        let history = &mut self.load.history;
        self.env.checks.record.settle(history);
        if self.env.is_tracing {
            println!("{}", history.summary());
        }
        for tracked in &self.load.rich_requests {
            tracked.settle(&self.env.checks.record);
        }
        self.env.checks.record.check_promises(&mut self.env.marks);
        self.env.checks.record.check_outcomes();
        self.real_clients.check_history(&mut self.env);
        order::check(&self.load.spans);
        if let Err(error) = witness::check(history) {
            panic!("the history is not what the revisions say: {error}");
        }
        if let Err(error) = linearizability::check(history) {
            panic!("the history is not linearizable: {error}");
        }
        let network = self.env.network.borrow();
        let (stalled_out, cut_short, full) = (network.stalled_out, network.cut_short, network.full);
        drop(network);
        if stalled_out > 0 {
            self.env.mark(Mark::LinkStalledOut);
        }
        if cut_short > 0 {
            self.env.mark(Mark::LinkResetInFrame);
        }
        if self.disks.iter().any(|disk| disk.reuses() > 0) {
            self.env.mark(Mark::FileReused);
        }
        if full > 0 {
            self.env.mark(Mark::SocketFull);
        }
    }
}
