//! Runs nodes without clients, and without the checks that assume a single history of the cluster.

use keva::node::raft::storage::StorageError;
use keva::node::replica::io::{Outcome, Request, Ticket};
use keva::node::replica::replica::Replica;
use keva::node::replica::submission::Caller;
use keva::node::server::node::{Node, Step};

use crate::cluster::env::Event;
use crate::cluster::world::World;
use support::storage_fixture::SimStorage;

/// The tickets of [`World::submit_unchecked`] begin here, above those of all connections.
const FIRST_TICKET: u64 = 1 << 40;

/// Whether a client would get a result with this outcome.
pub(crate) fn is_served(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Applied(_) | Outcome::Value(_))
}

impl World {
    pub(crate) fn replica(&self, node: usize) -> &Replica<SimStorage> {
        &self.nodes[node].process.as_ref().expect("it runs").node.replica
    }

    pub(crate) fn is_running(&self, node: usize) -> bool {
        self.nodes[node].process.is_some()
    }

    pub(crate) fn start_unchecked(&mut self, node: usize) {
        self.nodes[node].is_outside = false;
        let started = self.nodes[node].start(&self.env, &self.disks[node]);
        started.unwrap_or_else(|error| panic!("node{} does not start: {error}", node + 1));
        self.env.network.borrow_mut().set_listening(node, true);
        self.nodes[node].wake(&mut self.env, 0);
    }

    pub(crate) fn stop_at_once(&mut self, node: usize) {
        self.env.network.borrow_mut().end_process(node);
        (self.nodes[node].process, self.nodes[node].wake_at) = (None, None);
        self.disks[node].end_work(|changes| changes);
        self.disks[node].end_process();
    }

    /// Cuts the links between two nodes in both directions, and lets both notice.
    pub(crate) fn cut_between(&mut self, one: usize, other: usize) {
        let mut network = self.env.network.borrow_mut();
        network.block(one, other);
        network.block(other, one);
        while let Some(socket) =
            network.random_connection(|hosts| hosts == [one, other] || hosts == [other, one])
        {
            network.break_connection(socket);
        }
    }

    /// Gives a request to a replica. Its reply goes to no connection.
    pub(crate) fn submit_unchecked(&mut self, node: usize, request: Request) -> Ticket {
        self.submit_within(node, request, 10 * self.env.plan.election_ms)
    }

    pub(crate) fn submit_within(&mut self, node: usize, request: Request, timeout_ms: u64) -> Ticket {
        self.load.next_value += 1;
        let ticket = Ticket(FIRST_TICKET + self.load.next_value);
        let host = &mut self.nodes[node];
        let now = host.clock.read(self.env.now);
        let deadline = now.after(timeout_ms);
        host.process.as_mut().expect("it runs").node.replica.submit(
            Caller::default(),
            now,
            ticket,
            request,
            deadline,
        );
        host.wake(&mut self.env, 0);
        ticket
    }

    /// Handles the next event. Returns the node whose turn is due, if that is the event.
    pub(crate) fn next_unchecked(&mut self) -> Option<usize> {
        self.settle_network();
        match self.env.next().expect("a timer is always pending") {
            Event::Deliver { pipe } => self.env.network.borrow_mut().deliver(pipe),
            Event::Silence { pipe, since } => self.env.network.borrow_mut().handle_silence(pipe, since),
            Event::Turn { node } if self.nodes[node].wake_at == Some(self.env.now) => return Some(node),
            Event::Disk { node, batch } if self.is_running(node) => {
                self.disks[node].work(batch);
                self.nodes[node].wake(&mut self.env, 0);
            }
            _ => {}
        }
        None
    }

    /// Runs a turn, and shows the node to `before_step` before each step. An error has ended the process.
    pub(crate) fn turn_unchecked(
        &mut self,
        node: usize,
        mut before_step: impl FnMut(&Node<SimStorage>),
    ) -> Result<(), StorageError> {
        let host = &mut self.nodes[node];
        host.wake_at = None;
        loop {
            let (clock, now) = (host.clock, self.env.now);
            let step = host.process.as_ref().expect("it runs").node.step();
            if step == Step::Read {
                host.receive(&mut self.env);
            }
            let process = host.process.as_mut().expect("it runs");
            before_step(&process.node);
            if let Err(error) = process.node.do_step(&|| clock.read(now)) {
                self.env.trace(|| format!("node{} ends: {error}", node + 1));
                self.stop_at_once(node);
                return Err(error);
            }
            host.schedule_disk(&mut self.env, &self.disks[node]);
            if step == Step::Background {
                host.sleep(&mut self.env);
                return Ok(());
            }
        }
    }
}
