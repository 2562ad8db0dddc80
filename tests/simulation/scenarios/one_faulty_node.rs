//! A final phase of some runs: clients get through. One node of a healthy cluster gets into trouble and stays there. Each
//! request of the script goes to that node first, and must succeed at some node within a stated time.

use fastrand::Rng;

use crate::cluster::env::Event;
use crate::cluster::node::Memory;
use crate::cluster::world::World;
use crate::faults::Death;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, Plan, stream};
use crate::workloads::script::attempt_us;

/// What happens to the one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Trouble {
    PowerCut,
    Stopped,
    Frozen,
    CutOff,
    CutOffFromOne,
    RestartedAndCutOff,
    NewDiskAndCutOff,
    DiskFull,
    DiesWithFullBuffers,
    DiesAtMemoryLimit,
}

const TROUBLES: [Trouble; 10] = [
    Trouble::PowerCut,
    Trouble::Stopped,
    Trouble::Frozen,
    Trouble::CutOff,
    Trouble::CutOffFromOne,
    Trouble::RestartedAndCutOff,
    Trouble::NewDiskAndCutOff,
    Trouble::DiskFull,
    Trouble::DiesWithFullBuffers,
    Trouble::DiesAtMemoryLimit,
];
/// Troubles in one run, one after the other.
const TROUBLES_PER_RUN: usize = 2;

/// The stated time for one request, in microseconds: ten election timeouts, and two attempts at each node.
fn request_us_max(plan: &Plan) -> u64 {
    10 * plan.unit() + 2 * plan.nodes as u64 * attempt_us(plan)
}

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn trouble_one_node(&mut self, core: &[usize]) {
        let mut rng = stream(self.env.plan.seed, 13);
        for _ in 0..TROUBLES_PER_RUN {
            if !self.env.plan.classes.has(Class::Scripts)
                || core.len() < self.nodes.len()
                || !self.can_lose_one(core)
            {
                return;
            }
            let node = if rng.bool() { self.leader() } else { rng.usize(..self.nodes.len()) };
            let trouble = TROUBLES[rng.usize(..TROUBLES.len())];
            self.env.trace(|| format!("node{} is in trouble: {trouble:?}", node + 1));
            self.begin_trouble(node, trouble, &mut rng);
            self.await_round(node, trouble);
            self.env.mark(Mark::ScriptGotThrough);
            self.end_trouble(node);
            self.await_recovery(core);
        }
    }

    fn begin_trouble(&mut self, node: usize, trouble: Trouble, rng: &mut Rng) {
        match trouble {
            Trouble::PowerCut => self.lose_host(node),
            Trouble::Stopped => {
                self.nodes[node].is_outside = true;
                self.nodes[node].process.as_mut().expect("all nodes run").node.ask_to_stop();
                self.nodes[node].wake(&mut self.env, 0);
            }
            Trouble::Frozen => self.nodes[node].stand_still(&mut self.env, u64::MAX / 2),
            Trouble::CutOff => self.env.cut_off(node, 0..self.nodes.len()),
            Trouble::CutOffFromOne => {
                let leader = self.leader();
                let other = if leader == node { (node + 1) % self.nodes.len() } else { leader };
                self.env.cut_off(node, other..other + 1);
            }
            Trouble::RestartedAndCutOff | Trouble::NewDiskAndCutOff => {
                self.env.cut_off(node, 0..self.nodes.len());
                self.die(node, Death::PowerCut);
                if trouble == Trouble::NewDiskAndCutOff && self.env.checks.may_harm(node, &self.disks) {
                    self.wipe(node);
                }
            }
            Trouble::DiskFull => {
                // The checks allow for a full disk only in runs that have this fault.
                self.env.plan.classes = self.env.plan.classes.with(Class::DiskFull);
                let free = rng.usize(..self.env.plan.segment_bytes);
                self.nodes[node].is_disk_full = true;
                self.disks[node].update_faults(|faults| faults.free_bytes = Some(free));
            }
            Trouble::DiesWithFullBuffers => {
                self.die_with(node, Memory { buffer_bytes: 20 << 20, limit: 16 << 20 });
            }
            Trouble::DiesAtMemoryLimit => self.die_with(node, Memory { buffer_bytes: 0, limit: 0 }),
        }
        self.settle_network();
    }

    fn lose_host(&mut self, node: usize) {
        self.nodes[node].is_outside = true;
        self.die(node, Death::PowerCut);
    }

    /// The node dies after it has told the leader of its memory.
    fn die_with(&mut self, node: usize, memory: Memory) {
        self.nodes[node].set_memory(memory);
        self.run_for(self.env.plan.unit());
        self.lose_host(node);
    }

    fn await_round(&mut self, node: usize, trouble: Trouble) {
        self.script.start_round(&mut self.env, node);
        while !self.script.is_satisfied() {
            self.do_next();
            let waited = self.env.now - self.script.trying_since;
            assert!(
                waited <= request_us_max(&self.env.plan),
                "a majority is healthy and node{} has {trouble:?}, but no node has served {} for {waited} us",
                node + 1,
                self.script.line()
            );
        }
    }

    fn end_trouble(&mut self, node: usize) {
        self.env.network.borrow_mut().heal();
        self.disks[node].update_faults(|faults| faults.free_bytes = None);
        let host = &mut self.nodes[node];
        host.is_disk_full = false;
        host.is_outside = false;
        host.set_memory(Memory::PLENTY);
        host.busy_until = self.env.now;
        host.wake_at = None;
        host.wake(&mut self.env, 0);
        self.env.schedule(self.env.now, Event::Start { node });
        self.settle_network();
    }
}
