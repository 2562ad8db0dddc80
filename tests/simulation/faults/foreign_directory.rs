//! For a while, a host runs on the working directory of another cluster that has the same keva.toml: a visit.
//!
//! The other cluster is a small `World` of its own, which has run before. During the visit, the host uses that world's
//! disk and checks. Neither cluster may take data from the other, and both must work when the directory is back.

use std::mem::swap;

use crate::cluster::env::Event;
use crate::cluster::node::Node;
use crate::cluster::world::World;
use crate::faults::Death;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, Classes};

/// A node that runs on another cluster's directory.
pub(crate) struct Visit {
    node: usize,
    home: Box<World>,
}

impl World {
    /// Whether the node has another cluster's directory.
    pub(crate) fn is_visited(&self, node: usize) -> bool {
        self.visit.as_ref().is_some_and(|visit| visit.node == node)
    }

    /// Handles a node's event, with the disks and checks of the cluster that its directory belongs to.
    pub(crate) fn take_event(&mut self, node: usize, act: impl FnOnce(&mut World, usize)) {
        let Some(mut visit) = self.visit.take_if(|visit| visit.node == node) else {
            return act(self, node);
        };
        self.exchange_places(&mut visit.home);
        act(self, node);
        self.exchange_places(&mut visit.home);
        self.visit = Some(visit);
    }

    fn exchange_places(&mut self, home: &mut World) {
        swap(&mut self.env.checks, &mut home.env.checks);
        swap(&mut self.disks, &mut home.disks);
        swap(&mut self.copies, &mut home.copies);
        swap(&mut self.recent, &mut home.recent);
        swap(&mut self.set_back_due, &mut home.set_back_due);
        swap(&mut self.missing, &mut home.missing);
    }

    /// Starts a visit only when all nodes know their cluster ID. Before that, they cannot recognize a foreign founder.
    pub(crate) fn begin_visit(&mut self, node: usize) {
        let knows = |node: &Node| {
            node.process.as_ref().is_some_and(|process| process.node.replica.membership().is_some())
        };
        if !self.nodes.iter().all(knows) || self.nodes[node].named != node {
            return;
        }
        let mut plan = self.env.plan.clone();
        let rng = self.faults.rng(Class::ForeignDirectory);
        (plan.seed, plan.classes) = (rng.u64(..), Classes::default());
        (plan.rich, plan.watchers, plan.operators) = (0, 0, 0);
        plan.holders = 0;
        plan.auditors = 0;
        plan.real_clients = 0;
        plan.founders = plan.nodes;
        let events = rng.u64(100..8_000);
        let mut home = Box::new(World::new(plan, self.env.is_tracing));
        while home.env.events < events {
            home.do_next();
        }
        if !knows(&home.nodes[node]) {
            return;
        }
        home.die(node, Death::Kill);
        // The other cluster is suspended during the visit.
        home.nodes[node].is_outside = true;
        if self.nodes[node].process.is_some() {
            self.die(node, Death::Kill);
        }
        self.env.trace(|| format!("node{} gets the directory of another cluster", node + 1));
        self.env.mark(Mark::DirectoryOfAnotherCluster);
        self.env.network.borrow_mut().closed_to_users = Some(node);
        self.visit = Some(Visit { node, home });
    }

    pub(crate) fn end_visit(&mut self) {
        let Some(Visit { node, .. }) = self.visit else { return };
        if self.nodes[node].process.is_some() {
            self.take_event(node, |world, node| world.die(node, Death::Kill));
        }
        let Visit { mut home, .. } = self.visit.take().expect("just looked at");
        self.env.trace(|| format!("node{} has its own directory again", node + 1));
        self.env.network.borrow_mut().closed_to_users = None;
        let down = self.env.plan.unit() / 10;
        self.env.schedule(self.env.now + down, Event::Start { node });
        home.nodes[node].is_outside = false;
        home.end();
    }
}
