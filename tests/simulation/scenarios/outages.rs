//! A final phase of some runs. It limits how long writes are unavailable after a network cut of several seconds, and
//! after the loss of the leader's host; waiting requests must be answered by then. It also checks that logical time
//! advances while all hosts sleep.

use keva::common::limits::IDEMPOTENCY_MS_MIN;
use keva::common::util::time::LogicalTime;
use keva::node::raft::types::Term;

use crate::cluster::env::Event;
use crate::cluster::node::Node;
use crate::cluster::world::World;
use crate::faults::{Death, LONG_FAULT_US};
use crate::runner::plan::{Class, stream};
use crate::workloads::users::User;

/// The time that nodes may need to reconnect, in addition to an election.
const RETURN_US: u64 = 1_000_000;
/// No longer pause is measured.
const PAUSE_US_MAX: u64 = 60_000_000;
/// How long all hosts sleep. It is short enough that retries still find their idempotency keys.
pub(crate) const SLEEP_MS: u64 = IDEMPOTENCY_MS_MIN / 4;

impl World {
    /// See the module documentation. All nodes are healthy and up to date.
    pub(crate) fn measure_outages(&mut self, core: &[usize]) {
        if !self.env.plan.classes.has(Class::LongCut)
            || core.len() < self.nodes.len()
            || !self.can_lose_one(core)
        {
            return;
        }
        let timeout_ms = std::mem::replace(&mut self.env.plan.timeout_ms, 60_000);
        self.sleep();
        self.cut_links(core);
        self.lose_leader(core);
        self.env.plan.timeout_ms = timeout_ms;
        self.await_recovery(core);
    }

    /// Waits for a leader, because an election may be in progress after an outage.
    pub(crate) fn leader(&mut self) -> usize {
        let leads = |node: &Node| {
            node.process.as_ref().is_some_and(|process| process.node.replica.raft().is_leader())
        };
        loop {
            match self.nodes.iter().position(leads) {
                Some(leader) => return leader,
                None => self.do_next(),
            }
        }
    }

    fn term(&mut self) -> Term {
        let leader = self.leader();
        self.nodes[leader].process.as_ref().expect("it leads").node.replica.raft().term()
    }

    /// The leader's logical time.
    fn time(&mut self) -> LogicalTime {
        let leader = self.leader();
        self.time_of(leader)
    }

    /// The logical time of a running node.
    pub(crate) fn time_of(&self, node: usize) -> LogicalTime {
        self.replica(node).logical_now(self.nodes[node].clock.read(self.env.now))
    }

    /// A node sets its logical clock from the first message of a new leader, however long that was in transit. A
    /// restarted node knows only the time in its log. So the hosts go to sleep only when one leader has led for a
    /// while.
    fn sleep(&mut self) {
        let mut seen = None;
        while seen.replace(self.term()) != seen {
            self.run_for(self.env.plan.unit());
        }
        let (before, until) = (self.time(), self.env.now + SLEEP_MS * 1000);
        for node in &mut self.nodes {
            self.env.network.borrow_mut().suspend(node.index, until);
            node.stand_still(&mut self.env, until);
        }
        self.env.schedule(until, Event::Awake);
        self.run_for(SLEEP_MS * 1000);
        self.ask_once();
        self.await_writes("all hosts slept", self.env.plan.unit() * 100);
        let passed = self.time() - before;
        // One clock may run at four fifths of true time.
        assert!(passed >= SLEEP_MS * 4 / 5, "keys are {passed} ms older after {SLEEP_MS} ms of sleep");
    }

    fn cut_links(&mut self, core: &[usize]) {
        let mut rng = stream(self.env.plan.seed, 12);
        let (unit, victim) = (self.env.plan.unit(), rng.usize(..core.len()));
        let victim = if rng.bool() { self.leader() } else { victim };
        let hits_all = rng.u32(..3) == 0;
        for (from, to) in core.iter().flat_map(|from| core.iter().map(|to| (*from, *to))) {
            if from != to && (hits_all || from == victim || to == victim) {
                self.env.network.borrow_mut().block(from, to);
            }
        }
        let length = rng.u64(unit * 3..unit * 3 + LONG_FAULT_US.end);
        self.env
            .trace(|| format!("node{} is cut off for {length} us, and all others: {hits_all}", victim + 1));
        self.ask_once();
        self.run_for(length);
        self.env.network.borrow_mut().heal();
        self.await_writes("the end of a cut", unit + RETURN_US);
    }

    fn lose_leader(&mut self, core: &[usize]) {
        let (leader, unit) = (self.leader(), self.env.plan.unit());
        self.load.targets.retain(|node| *node != leader);
        // Let the users connect first.
        self.ask_once();
        self.await_writes("the first outage", unit * 100);
        self.env.trace(|| format!("the host of the leader, node{}, is gone", leader + 1));
        self.nodes[leader].is_outside = true;
        self.die(leader, Death::PowerCut);
        self.ask_once();
        self.await_writes("the end of the leader's host", 2 * unit + RETURN_US);
        self.nodes[leader].is_outside = false;
        self.env.schedule(self.env.now, Event::Start { node: leader });
        self.load.targets = core.to_vec();
    }

    /// Every user needs one more successful request.
    fn ask_once(&mut self) {
        self.begin_final_requests();
        self.users.iter_mut().for_each(|user| user.owed = 1);
    }

    pub(crate) fn run_for(&mut self, micros: u64) {
        let until = self.env.now + micros;
        while self.env.now < until {
            self.do_next();
        }
    }

    /// Unlike [`World::run_for`], it does not go on to the next event after that time.
    pub(crate) fn run_exactly(&mut self, micros: u64) {
        self.env.schedule(self.env.now + micros, Event::Timer);
        self.run_for(micros);
    }

    fn await_writes(&mut self, after: &str, micros: u64) {
        let start = self.env.now;
        while !self.users.iter().all(User::is_satisfied) && self.env.now < start + PAUSE_US_MAX {
            self.do_next();
        }
        let pause = self.env.now - start;
        self.env.trace(|| format!("writes work {pause} us after {after}"));
        assert!(pause <= micros, "writes work again {pause} us after {after}, not within {micros}");
    }
}
