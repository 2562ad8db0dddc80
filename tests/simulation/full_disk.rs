//! The last act of some runs. One node's disk has no space, for good as far as anybody can tell, and the others go on
//! without it until they have nothing for it but a snapshot. Then nobody writes, and next to nothing may happen: no
//! messages and no log lines without end. Whoever asks the full node gets an answer at once. At last there is space
//! again.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};

use keva::limits::REFUSED_BYTES_PER_SECOND;
use keva::raft::raft::Raft;

use crate::marks::Mark;
use crate::plan::{Class, stream};
use crate::users::User;
use crate::world::World;

/// How long nobody writes, in microseconds.
const SILENCE_US: u64 = 10_000_000;
/// Bytes of a heartbeat and its answer, with what else small messages say.
const HEARTBEAT_BYTES: u64 = 600;
/// What may still have been on its way when the silence began.
const SLACK_BYTES: u64 = 4 << 20;
/// Lines that a node may log in that time: keys that expire are a reason for a snapshot, and that makes space.
const LINES_PER_NODE_MAX: u64 = 5;
/// Lines about another node that cannot be reached: its link broke, and dialling it fails.
const LINES_PER_UNREACHABLE_MAX: u64 = 2;
/// How often all users write before the full node is given up on.
const ROUNDS_MAX: u32 = 30;

thread_local! {
    static LINES: Cell<u64> = const { Cell::new(0) };
    /// Clients' streams that their node broke off.
    pub(crate) static STREAMS_BROKEN_OFF: Cell<u64> = const { Cell::new(0) };
    /// Those among them that were backups whose clients read too slowly.
    pub(crate) static BACKUPS_BROKEN_OFF: Cell<u64> = const { Cell::new(0) };
}

/// Counts what the nodes log, but for the debug level.
struct LineCounter;

/// All that is logged is printed, too.
static IS_TRACING: AtomicBool = AtomicBool::new(false);

impl log::Log for LineCounter {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        LINES.set(LINES.get() + u64::from(record.level() < log::Level::Debug));
        if IS_TRACING.load(Ordering::Relaxed) {
            println!("             {}", record.args());
        }
        let text = record.args().as_str().unwrap_or_default();
        if text == "aborted a client's stream" {
            STREAMS_BROKEN_OFF.set(STREAMS_BROKEN_OFF.get() + 1);
        } else if text.starts_with("aborted a client's backup") {
            BACKUPS_BROKEN_OFF.set(BACKUPS_BROKEN_OFF.get() + 1);
        }
    }

    fn flush(&self) {}
}

/// To be called once.
pub(crate) fn count_lines(is_tracing: bool) {
    IS_TRACING.store(is_tracing, Ordering::Relaxed);
    log::set_logger(&LineCounter).expect("nobody else logs");
    log::set_max_level(log::LevelFilter::Debug);
}

impl World {
    /// See the module's text. The nodes of `core` work, and all have the same.
    pub(crate) fn fill_a_disk(&mut self, core: &[usize]) {
        let leads = |node: &usize| {
            self.nodes[*node].process.as_ref().is_some_and(|process| process.node.replica.raft().is_leader())
        };
        let followers: Vec<usize> = core.iter().copied().filter(|node| !leads(node)).collect();
        if !self.env.plan.classes.has(Class::DiskFull) || !self.can_lose_one(core) {
            return;
        }
        let mut rng = stream(self.env.plan.seed, 9);
        let full = followers[rng.usize(..followers.len())];
        let free = rng.usize(..self.env.plan.segment_bytes * 2);
        self.env.trace(|| format!("the disk of node{} is full, but for {free} bytes", full + 1));
        self.nodes[full].is_disk_full = true;
        self.disks[full].update_faults(|faults| faults.free_bytes = Some(free));
        self.load.targets = core.iter().copied().filter(|node| *node != full).collect();
        self.write_without(full);
        self.listen_to_silence(core);
        self.ask_the_full_node(full);
        self.env.trace(|| format!("there is space on the disk of node{} again", full + 1));
        self.nodes[full].is_disk_full = false;
        self.disks[full].update_faults(|faults| faults.free_bytes = None);
        self.load.targets = core.to_vec();
        self.begin_final_requests();
        self.await_recovery(core);
    }

    /// Whether the others can do without any one node of `core`.
    pub(crate) fn can_lose_one(&self, core: &[usize]) -> bool {
        let voters = core.iter().filter(|node| self.env.plan.copy != Some(**node)).count();
        let is_enough = voters > self.env.plan.majority() && !self.env.plan.may_have_one_voter();
        // Without a node that goes at the same time, each would be needed.
        let is_enough = is_enough && !self.env.checks.is_moving();
        // So would it be when another one finds out only now what its disk has lost.
        is_enough && core.iter().all(|node| self.env.checks.atlas.is_sound(*node))
    }

    pub(crate) fn begin_final_requests(&mut self) {
        for user in &mut self.users {
            user.start_final(&mut self.env, &mut self.load);
        }
        for follower in &mut self.followers {
            follower.start_final(&mut self.env, &self.load);
        }
        self.settle_network();
    }

    fn run_until(&mut self, micros: u64, what: &str, is_over: impl Fn(&World) -> bool) {
        let until = self.env.now + micros;
        while !is_over(self) {
            self.do_next();
            assert!(self.env.now < until, "one full disk, and nothing else is wrong: {what}");
        }
    }

    /// The others' users are served, until the full node needs a snapshot that it has no space for.
    fn write_without(&mut self, full: usize) {
        for _ in 0..ROUNDS_MAX {
            self.begin_final_requests();
            self.run_until(20_000_000, "users of the other nodes wait in vain", |world| {
                world.users.iter().all(User::is_satisfied)
            });
            let rafts = self.nodes.iter().filter_map(|node| Some(node.process.as_ref()?.node.replica.raft()));
            let mut peers = rafts.flat_map(Raft::peers);
            let needs_snapshot = peers
                .any(|(peer, progress)| crate::node::place(peer) == full && progress.is_sending_snapshot());
            let process = self.nodes[full].process.as_ref().expect("a full disk ends no process");
            if process.node.replica.raft().falls_behind() && needs_snapshot {
                self.env.mark(Mark::FullNeedsSnapshot);
                return;
            }
        }
    }

    fn listen_to_silence(&mut self, core: &[usize]) {
        let (start, sent, lines) =
            (self.env.now, self.env.network.borrow_mut().bytes_between_nodes, LINES.get());
        let heartbeats = SILENCE_US / (self.env.plan.heartbeat_ms * 1000) * core.len() as u64;
        let bytes_max =
            heartbeats * HEARTBEAT_BYTES + REFUSED_BYTES_PER_SECOND * SILENCE_US / 1_000_000 + SLACK_BYTES;
        let pairs = |nodes: usize| (nodes * (nodes - 1)) as u64;
        let unreachable = pairs(self.nodes.len()) - pairs(core.len());
        let lines_max =
            LINES_PER_NODE_MAX * self.nodes.len() as u64 + LINES_PER_UNREACHABLE_MAX * unreachable;
        while self.env.now < start + SILENCE_US {
            self.do_next();
            let (bytes, lines) =
                (self.env.network.borrow_mut().bytes_between_nodes - sent, LINES.get() - lines);
            let millis = (self.env.now - start) / 1000;
            assert!(bytes <= bytes_max, "nobody writes, and the nodes send {bytes} bytes in {millis} ms");
            assert!(lines <= lines_max, "nobody writes, and the nodes log {lines} lines in {millis} ms");
        }
    }

    /// It does what it can, and refuses the rest at once, however much time it is given.
    fn ask_the_full_node(&mut self, full: usize) {
        let timeout_ms = self.env.plan.timeout_ms;
        self.env.plan.timeout_ms = self.env.plan.election_ms * 100;
        self.load.targets = vec![full];
        self.begin_final_requests();
        self.load.ask_promptly(self.env.plan.unit() * 20, 5 * self.users.len() as u32);
        self.users.iter_mut().for_each(|user| user.owed = 0);
        self.run_until(60_000_000, "users of the full node wait in vain", |world| {
            world.load.is_done() && world.users.iter().all(User::is_satisfied)
        });
        self.load.ask_promptly(u64::MAX, 0);
        self.env.plan.timeout_ms = timeout_ms;
    }
}
