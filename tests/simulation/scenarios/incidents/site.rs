//! The hosts of one incident, and what an operator can do with them. Times are in milliseconds.

use std::collections::BTreeMap;

use fastrand::Rng;
use keva::node::kv::command::Command;
use keva::node::kv::outcome::Applied;
use keva::node::raft::raft::Raft;
use keva::node::raft::storage::StorageError;
use keva::node::replica::io::{Consistency, Outcome, Request, Ticket};
use keva::node::server::node::Step;
use keva::node::storage::LogStorage;

use crate::cluster::env::Event;
use crate::cluster::turn::describe;
use crate::cluster::world::World;
use crate::runner::plan::{Class, Overrides, Plan, stream};
use support::commands::put;
use support::sim_disk::SimDisk;
use support::storage_fixture::SimStorage;

/// Enough for five nodes and their clones.
const HOSTS: usize = 10;
const ELECTION_MS: u64 = 3_000;
/// What has not happened by then never will.
const PATIENCE_MS: u64 = 60_000;

pub(super) const WRITTEN: Outcome = Outcome::Applied(Applied::Written);

pub(super) struct Site {
    pub(super) world: World,
    pub(super) rng: Rng,
    /// The nodes run on the first hosts.
    pub(super) size: usize,
    /// The hosts whose process may end with an error.
    pub(super) may_exit: Vec<usize>,
    pub(super) exits: BTreeMap<usize, StorageError>,
    outcomes: BTreeMap<Ticket, Outcome>,
}

impl Site {
    pub(super) fn new(seed: u64, class: Class, is_tracing: bool) -> Site {
        let mut only = vec![Class::Fragmentation, Class::EarlyElections];
        if class == Class::EmptyMajority {
            only.push(Class::SeparateHosts);
        }
        let overrides =
            Overrides { only, nodes: Some(HOSTS), election_ms: Some(ELECTION_MS), ..Overrides::default() };
        let plan = Plan {
            delay_min: 100,
            delay_mean: 300,
            snapshot_log_bytes: 16 << 10,
            ..Plan::new(seed, &overrides)
        };
        Site {
            world: World::new(plan, is_tracing),
            rng: stream(seed, 300 + class as u64),
            size: 0,
            may_exit: Vec::new(),
            exits: BTreeMap::new(),
            outcomes: BTreeMap::new(),
        }
    }

    /// Starts a cluster of one of these sizes. Of two nodes, only the first votes.
    pub(super) fn found(&mut self, sizes: &[usize]) {
        self.size = *self.rng.choice(sizes).expect("there is a size");
        self.world.env.plan.founders = if self.size == 2 { 1 } else { self.size };
        for node in 0..self.size {
            self.start(node);
        }
        self.await_health();
        self.run_up_to(1_000);
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.world.env.now / 1000
    }

    pub(super) fn raft(&self, node: usize) -> &Raft<SimStorage> {
        self.world.replica(node).raft()
    }

    pub(super) fn any_node(&mut self) -> usize {
        self.rng.usize(..self.size)
    }

    /// The other nodes, in a random order.
    pub(super) fn others(&mut self, node: usize) -> Vec<usize> {
        let mut others: Vec<usize> = (0..self.size).filter(|other| *other != node).collect();
        self.rng.shuffle(&mut others);
        others
    }

    pub(super) fn leader(&self) -> Option<usize> {
        (0..HOSTS).find(|node| self.world.is_running(*node) && self.raft(*node).has_committed_in_term())
    }

    /// How many peers the node has a link to.
    pub(super) fn links(&self, node: usize) -> usize {
        let process = self.world.nodes[node].process.as_ref().expect("it runs");
        process.node.peers.status().filter(|peer| peer.is_connected).count()
    }

    // ---- hosts ----------------------------------------------------------------------------------

    pub(super) fn start(&mut self, node: usize) {
        self.world.env.trace(|| format!("node{} starts", node + 1));
        self.exits.remove(&node);
        self.world.start_unchecked(node);
    }

    /// Runs `keva init` on a host whose node is stopped.
    pub(super) fn init(&mut self, node: usize) {
        self.world.env.trace(|| format!("keva init runs on node{}", node + 1));
        self.world.disks[node] = SimDisk::default();
        self.world.nodes[node].init(&self.world.env, &self.world.disks[node]).expect("the disk works");
    }

    pub(super) fn ask_to_stop(&mut self, node: usize) {
        let host = &mut self.world.nodes[node];
        host.process.as_mut().expect("it runs").node.ask_to_stop();
        host.wake(&mut self.world.env, 0);
    }

    pub(super) fn stop(&mut self, node: usize) {
        self.ask_to_stop(node);
        self.run_until("a node stops", |site| !site.world.is_running(node));
    }

    pub(super) fn cut_power(&mut self, node: usize) {
        self.world.env.trace(|| format!("node{} loses its power", node + 1));
        self.world.env.network.borrow_mut().end_power(node);
        self.world.nodes[node].process = None;
        self.world.nodes[node].wake_at = None;
        self.world.disks[node].end_work(|changes| self.rng.usize(..=changes));
        self.world.disks[node].crash(&mut |outcomes| self.rng.usize(..outcomes));
    }

    pub(super) fn isolate(&mut self, node: usize) {
        for other in 0..HOSTS {
            self.world.cut_between(node, other);
        }
    }

    pub(super) fn heal(&mut self) {
        self.world.env.network.borrow_mut().heal();
    }

    // ---- requests -------------------------------------------------------------------------------

    pub(super) fn ask(&mut self, node: usize, request: Request) -> Outcome {
        let ticket = self.world.submit_unchecked(node, request);
        self.run_until("a request is answered", |site| site.outcomes.contains_key(&ticket));
        self.outcomes.remove(&ticket).expect("it has just come")
    }

    pub(super) fn write(&mut self, node: usize, command: Command) -> Outcome {
        self.ask(node, Request::Write(command.into()))
    }

    #[track_caller]
    pub(super) fn put(&mut self, node: usize, key: &str, value: &str) {
        assert_eq!(self.write(node, put(key, value)), WRITTEN, "{key} at node{}", node + 1);
    }

    #[track_caller]
    pub(super) fn get(&mut self, node: usize, key: &str, consistency: Consistency) -> Option<String> {
        let outcome = self.ask(node, Request::Read { key: key.into(), consistency });
        let Outcome::Value(item) = outcome else {
            panic!("node{} does not serve {key}: {outcome:?}", node + 1)
        };
        Some(String::from_utf8_lossy(&item?.value).into_owned())
    }

    // ---- time -----------------------------------------------------------------------------------

    /// Waits until all nodes are members, and have the leader's whole log. Returns the leader.
    #[track_caller]
    pub(super) fn await_health(&mut self) -> usize {
        self.run_until("the cluster is healthy", |site| {
            let Some(leader) = site.leader() else { return false };
            let raft = site.raft(leader);
            let is_whole =
                |node| site.raft(node).is_member() && site.raft(node).commit_index() == raft.last_index();
            let has_votes = site.size == 2 || (0..site.size).all(|node| site.raft(node).is_voter());
            has_votes && (0..site.size).all(is_whole)
        });
        self.run(700);
        self.run_until("a node leads", |site| site.leader().is_some());
        self.leader().expect("it was just seen")
    }

    pub(super) fn run(&mut self, millis: u64) {
        let until = self.world.env.now + 1000 * millis;
        self.world.env.schedule(until, Event::Timer);
        while self.world.env.now < until {
            self.do_next();
        }
    }

    pub(super) fn run_up_to(&mut self, millis: u64) {
        let millis = self.rng.u64(..=millis);
        self.run(millis);
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, what: &str, is_so: impl Fn(&Site) -> bool) {
        let until = self.now_ms() + PATIENCE_MS;
        while !is_so(self) {
            self.do_next();
            assert!(self.now_ms() < until, "not in time: {what}");
        }
    }

    fn do_next(&mut self) {
        let Some(node) = self.world.next_unchecked() else { return };
        let is_tracing = self.world.env.is_tracing;
        let mut sent = Vec::new();
        let result = self.world.turn_unchecked(node, |process| match process.step() {
            Step::Answer => self
                .outcomes
                .extend(process.replies.iter().map(|reply| (reply.ticket, reply.outcome.clone()))),
            Step::Send | Step::Write if is_tracing => sent.extend(process.messages.iter().map(describe)),
            _ => {}
        });
        for line in sent {
            self.world.env.trace(|| line);
        }

        if let Err(error) = result {
            assert!(self.may_exit.contains(&node), "node{} ends: {error}", node + 1);
            self.exits.insert(node, error);
        } else if self.world.nodes[node].is_done(self.world.env.now) {
            let process = self.world.nodes[node].process.take().expect("it has just had a turn");
            process.node.finish().and_then(LogStorage::close).expect("the disk works");
            self.world.stop_at_once(node);
        }
    }
}
