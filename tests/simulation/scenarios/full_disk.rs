//! A final phase of some runs. One node's disk stays full, and the other nodes continue until it needs a snapshot. Then
//! all writes stop, and the cluster must be quiet: no endless messages or log lines. The full node must answer its
//! clients promptly. Finally it gets space again, and must recover.

use std::collections::BTreeSet;

use keva::common::limits::{APPEND_ENTRIES_BYTES_MAX, IN_FLIGHT_BYTES_MAX};
use keva::node::raft::backoff::{REFUSAL_PAUSE_MS_MAX, REFUSED_BYTES_PER_SECOND};
use keva::node::raft::raft::Raft;
use keva::node::raft::snapshot_sender::SNAPSHOT_IN_FLIGHT_BYTES_MAX;
use keva::node::raft::storage::Storage as _;

use crate::cluster::logger::LINES;
use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, stream};
use crate::workloads::users::User;

/// How long the writes stop, in microseconds. A loop repeats in that time, even at the longest backoff.
const SILENCE_US: u64 = 2 * REFUSAL_PAUSE_MS_MAX * 1000;
/// Bytes of a heartbeat and its response, plus other small messages.
const HEARTBEAT_BYTES: u64 = 600;
/// The followers in the largest cluster that a seed has.
const FOLLOWERS_MAX: u64 = 6;
/// Bytes that may still be due when the writes stop: a window of the snapshot, and a message for each follower.
const SLACK_BYTES: u64 = SNAPSHOT_IN_FLIGHT_BYTES_MAX + FOLLOWERS_MAX * APPEND_ENTRIES_BYTES_MAX as u64;
/// Bytes that a node may cost by storing more entries: the leader sends it a whole window, before it is full again.
const CATCH_UP_BYTES: u64 = IN_FLIGHT_BYTES_MAX as u64;
/// Lines that a node may log in that time. Expiring keys can trigger a snapshot, which frees space.
const LINES_PER_NODE_MAX: u64 = 5;
/// Lines for each snapshot with which the full node catches up: it is full, has space and installs it, and the leader
/// limits and frees the history. A loop earns none, because each snapshot must be newer than the last.
const LINES_PER_INSTALL_MAX: u64 = 5;
/// Lines of each node about a transfer of leadership, such as its new role and its new leader.
const LINES_PER_TRANSFER_MAX: u64 = 3;
/// The transfers that a full disk can rightly cause: to a node with `leads = false`, and from there on. A loop has more.
const TRANSFERS_MAX: u64 = 2;
/// Lines about another node that cannot be reached: its link broke, and dialling it fails.
const LINES_PER_UNREACHABLE_MAX: u64 = 2;
/// Most rounds of writes that may pass before the full node needs a snapshot.
const ROUNDS_MAX: u32 = 30;
/// Longest mean pause of the full node's users, in microseconds. With many users and few operations, the plan's pauses
/// alone would use up the time that the node has for its answers.
const THINK_US_MAX: u64 = 2_000_000;

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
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
        self.listen_to_silence(core, full);
        self.ask_the_full_node(full);
        self.env.trace(|| format!("there is space on the disk of node{} again", full + 1));
        self.nodes[full].is_disk_full = false;
        self.disks[full].update_faults(|faults| faults.free_bytes = None);
        self.load.targets = core.to_vec();
        self.begin_final_requests();
        self.await_recovery(core);
    }

    /// Whether `core` keeps a majority after the loss of any one node.
    pub(crate) fn can_lose_one(&self, core: &[usize]) -> bool {
        let voters = core.iter().filter(|node| self.env.plan.read_only != Some(**node)).count();
        let is_enough = voters > self.env.plan.majority() && !self.env.plan.may_have_one_voter();
        // A removal in progress may make every remaining node necessary.
        let is_enough = is_enough && !self.env.checks.is_removing();
        // So may a node that has not yet noticed what its disk has lost.
        is_enough && core.iter().all(|node| self.env.checks.harms.is_sound(*node))
    }

    pub(crate) fn begin_final_requests(&mut self) {
        for user in &mut self.users {
            user.start_final(&mut self.env, &mut self.load);
        }
        for watcher in &mut self.watchers {
            watcher.start_final(&mut self.env, &self.load);
        }
        self.settle_network();
    }

    #[track_caller]
    fn run_until(&mut self, micros: u64, what: &str, is_over: impl Fn(&World) -> bool) {
        let until = self.env.now + micros;
        while !is_over(self) {
            self.do_next();
            assert!(self.env.now < until, "one full disk, and nothing else is wrong: {what}");
        }
    }

    /// Writes through the other nodes, until the full node needs a snapshot for which it has no space.
    fn write_without(&mut self, full: usize) {
        for _ in 0..ROUNDS_MAX {
            self.begin_final_requests();
            self.run_until(20_000_000, "users of the other nodes wait in vain", |world| {
                world.users.iter().all(User::is_satisfied)
            });
            let rafts = self.nodes.iter().filter_map(|node| Some(node.process.as_ref()?.node.replica.raft()));
            let mut peers = rafts.flat_map(Raft::peers);
            let needs_snapshot = peers.any(|(peer, progress)| {
                crate::cluster::node::host_index(peer) == full && progress.is_sending_snapshot()
            });
            let process = self.nodes[full].process.as_ref().expect("a full disk ends no process");
            if process.node.replica.raft().falls_behind() && needs_snapshot {
                self.env.mark(Mark::FullNeedsSnapshot);
                return;
            }
        }
    }

    fn listen_to_silence(&mut self, core: &[usize], full: usize) {
        let (start, sent, lines) =
            (self.env.now, self.env.network.borrow_mut().bytes_between_nodes, LINES.get());
        let heartbeats = SILENCE_US / (self.env.plan.heartbeat_ms * 1000) * core.len() as u64;
        let bytes_max =
            heartbeats * HEARTBEAT_BYTES + REFUSED_BYTES_PER_SECOND * SILENCE_US / 1_000_000 + SLACK_BYTES;
        let pairs = |nodes: usize| (nodes * (nodes - 1)) as u64;
        let unreachable = pairs(self.nodes.len()) - pairs(core.len());
        let lines_max =
            LINES_PER_NODE_MAX * self.nodes.len() as u64 + LINES_PER_UNREACHABLE_MAX * unreachable;
        let installs = |world: &World| world.env.marks.count(Mark::SnapshotInstalled);
        let earlier_installs = installs(self);
        let earlier_transfers = self.env.marks.count(Mark::Transferred);
        let last_index =
            |world: &World| world.is_running(full).then(|| world.replica(full).raft().last_index());
        let earlier_last_index = last_index(self);
        // Its own snapshots also make space for more. Those of later entries could be part of a loop.
        let missed_up_to = self.env.checks.record.len();
        let mut own_snapshots = BTreeSet::new();
        while self.env.now < start + SILENCE_US {
            self.do_next();
            if self.is_running(full)
                && let raft = self.replica(full).raft()
                && let Some(draft) = raft.storage().snapshot_draft()
                && !raft.is_receiving_snapshot()
                && draft.last.index.0 <= missed_up_to
            {
                own_snapshots.insert(draft.last);
            }
            let transfers = (self.env.marks.count(Mark::Transferred) - earlier_transfers).min(TRANSFERS_MAX);
            let lines_max = lines_max
                + LINES_PER_TRANSFER_MAX * transfers * core.len() as u64
                + LINES_PER_INSTALL_MAX * (installs(self) - earlier_installs + own_snapshots.len() as u64);
            let bytes_max =
                bytes_max + if last_index(self) > earlier_last_index { CATCH_UP_BYTES } else { 0 };
            let (bytes, lines) =
                (self.env.network.borrow_mut().bytes_between_nodes - sent, LINES.get() - lines);
            let millis = (self.env.now - start) / 1000;
            assert!(bytes <= bytes_max, "without writes, the nodes send {bytes} bytes in {millis} ms");
            assert!(lines <= lines_max, "without writes, the nodes log {lines} lines in {millis} ms");
        }
        let installed = installs(self) - earlier_installs;
        if installed == 0 && last_index(self) > earlier_last_index {
            self.env.mark(Mark::FullNodeStoredInSilence);
        }
        if installed + own_snapshots.len() as u64 > 1 {
            self.env.mark(Mark::FullNodeCaughtUpTwice);
        }
    }

    /// The full node must serve or refuse each request promptly, however long the request's timeout is.
    fn ask_the_full_node(&mut self, full: usize) {
        let timeout_ms = self.env.plan.timeout_ms;
        let think = self.env.plan.think;
        self.env.plan.timeout_ms = self.env.plan.election_ms * 100;
        self.env.plan.think = think.min(THINK_US_MAX);
        self.load.targets = vec![full];
        self.begin_final_requests();
        self.load.ask_promptly(self.env.plan.unit() * 20, 5 * self.users.len() as u32);
        self.users.iter_mut().for_each(|user| user.owed = 0);
        self.run_until(60_000_000, "users of the full node wait in vain", |world| {
            world.load.is_done() && world.users.iter().all(User::is_satisfied)
        });
        self.load.ask_promptly(u64::MAX, 0);
        self.env.plan.timeout_ms = timeout_ms;
        self.env.plan.think = think;
    }
}
