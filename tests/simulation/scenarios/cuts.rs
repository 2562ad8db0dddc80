//! Tries every pattern of two-way cuts among three and five nodes, with each leader. Whenever the status of a node
//! promises to survive some losses, the cluster must take a write after each choice of that many.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use keva::node::api::responder::NodeState as _;
use keva::node::api::status::cluster;
use keva::node::replica::io::{Outcome, Request};
use keva::node::server::node::Step;

use crate::cluster::world::World;
use crate::runner::failure::catch;
use crate::runner::plan::{Class, Overrides, Plan};
use support::commands::put;
use support::parallel::for_each;

/// The sizes of clusters, each with its number of patterns up to symmetry: without and with a chosen leader.
const SIZES: [(usize, [usize; 2]); 2] = [(3, [4, 6]), (5, [34, 90])];
/// The cluster has this many election timeouts for an election and a write.
const WRITE_TIMEOUTS: u64 = 30;

/// The pairs of positions that are cut, each in rising order. The leader has position 0.
type Pattern = BTreeSet<[usize; 2]>;

/// Returns whether all promises were kept.
pub(crate) fn try_all_cuts() -> bool {
    let mut cases = Vec::new();
    for (size, counts) in SIZES {
        let with_leader = patterns(size, true);
        assert_eq!([patterns(size, false).len(), with_leader.len()], counts);
        cases.extend(with_leader.into_iter().map(|pattern| (size, pattern)));
    }

    let is_good = AtomicBool::new(true);
    let losses_tried = AtomicUsize::new(0);
    for_each(&cases, |(size, pattern)| {
        if !is_good.load(Ordering::Relaxed) {
            return;
        }
        match catch(|| try_pattern(*size, pattern)) {
            Ok(losses) => {
                losses_tried.fetch_add(losses, Ordering::Relaxed);
            }
            Err(failure) => {
                println!("FAILED: {size} nodes, of which 0 leads, with the cuts {pattern:?}\n  {failure}");
                is_good.store(false, Ordering::Relaxed);
            }
        }
    });
    println!(
        "simulation: {} patterns of cuts, and {} promised losses",
        cases.len(),
        losses_tried.into_inner()
    );
    is_good.into_inner()
}

/// One pattern of each kind. With `keeps_leader`, position 0 is not exchanged with the others.
fn patterns(size: usize, keeps_leader: bool) -> BTreeSet<Pattern> {
    let mut pairs = Vec::new();
    for one in 0..size {
        pairs.extend((one + 1..size).map(|other| [one, other]));
    }
    let mut orders = orders(size);
    orders.retain(|order| order[0] == 0 || !keeps_leader);

    let mut seen = BTreeSet::new();
    let mut kinds = BTreeSet::new();
    for bits in 0..1 << pairs.len() {
        let pattern: Pattern = chosen(pairs.len(), bits).map(|position| pairs[position]).collect();
        if !seen.contains(&pattern) {
            seen.extend(orders.iter().map(|order| renumbered(&pattern, order)));
            kinds.insert(pattern);
        }
    }
    kinds
}

/// All orders of the positions below `size`.
fn orders(size: usize) -> Vec<Vec<usize>> {
    let Some(last) = size.checked_sub(1) else { return vec![Vec::new()] };
    let mut all = Vec::new();
    for shorter in orders(last) {
        for place in 0..size {
            let mut order = shorter.clone();
            order.insert(place, last);
            all.push(order);
        }
    }
    all
}

fn renumbered(pattern: &Pattern, order: &[usize]) -> Pattern {
    let renumber =
        |[one, other]: &[usize; 2]| [order[*one].min(order[*other]), order[*one].max(order[*other])];
    pattern.iter().map(renumber).collect()
}

/// The positions below `count` whose bit is set.
fn chosen(count: usize, bits: u32) -> impl Iterator<Item = usize> {
    (0..count).filter(move |position| bits & (1 << position) != 0)
}

/// Returns how many choices of lost nodes were tried.
fn try_pattern(size: usize, pattern: &Pattern) -> usize {
    let promised = World::with_cuts(size, pattern).failures_promised();
    if pattern.is_empty() {
        assert_eq!(promised as usize, size / 2, "a healthy cluster promises too little");
    }

    let choices = (1..1_u32 << size).filter(|bits| bits.count_ones() <= promised);
    for bits in choices.clone() {
        // A world cannot be copied, but each is built the same way.
        let mut world = World::with_cuts(size, pattern);
        let lost: Vec<usize> = chosen(size, bits).collect();
        for node in &lost {
            world.stop_at_once(*node);
        }
        assert!(
            world.takes_write(),
            "the status promises {promised} losses, and that of hosts {lost:?} stops writes"
        );
    }
    choices.count()
}

impl World {
    /// A cluster whose links have settled. The nodes that the leader does not reach lack its last write.
    fn with_cuts(size: usize, pattern: &Pattern) -> World {
        let without = Class::all().collect();
        let overrides =
            Overrides { without, nodes: Some(size), election_ms: Some(100), ..Overrides::default() };
        let mut world = World::new(Plan::new(1, &overrides), false);
        world.env.checks.is_calm = true;
        for node in 0..size {
            world.start_unchecked(node);
        }
        assert!(world.takes_write(), "no cluster is founded");
        world.run_quietly(1);

        let leader = (0..size).find(|node| world.replica(*node).raft().is_leader()).expect("one node leads");
        for pair in pattern {
            let [one, other] = pair.map(|position| (leader + position) % size);
            world.cut_between(one, other);
        }
        world.submit_unchecked(leader, Request::Write(put("after", "the cuts").into()));
        world.run_quietly(5);
        world
    }

    /// The most that any node promises.
    fn failures_promised(&self) -> u32 {
        let promises = self.nodes.iter().map(|host| {
            let node = &host.process.as_ref().expect("all run").node;
            let response = cluster::describe(&node.view());
            let status: serde_json::Value =
                serde_json::from_slice(response.body.as_slice()).expect("it is JSON");
            status["failures_tolerated"].as_u64().expect("a number") as u32
        });
        promises.max().expect("there are nodes")
    }

    /// Whether a client that tries all nodes gets a write through.
    fn takes_write(&mut self) -> bool {
        for _ in 0..WRITE_TIMEOUTS {
            let running: Vec<usize> = (0..self.nodes.len()).filter(|node| self.is_running(*node)).collect();
            let write = Request::Write(put("key", "value").into());
            let tickets: Vec<_> =
                running.iter().map(|node| self.submit_unchecked(*node, write.clone())).collect();
            let applied = self.run_quietly(1);
            if tickets.iter().any(|ticket| applied.contains(&ticket.0)) {
                return true;
            }
        }
        false
    }

    /// Runs for some election timeouts. Returns the tickets of the writes that were applied.
    fn run_quietly(&mut self, timeouts: u64) -> Vec<u64> {
        let mut applied = Vec::new();
        let until = self.env.now + timeouts * self.env.plan.unit();
        while self.env.now < until {
            let Some(node) = self.next_unchecked() else { continue };
            let result = self.turn_unchecked(node, |process| {
                if process.step() == Step::Answer {
                    let writes =
                        process.replies.iter().filter(|reply| matches!(reply.outcome, Outcome::Applied(_)));
                    applied.extend(writes.map(|reply| reply.ticket.0));
                }
            });
            result.unwrap_or_else(|error| panic!("node{}: {error}", node + 1));
        }
        applied
    }
}
