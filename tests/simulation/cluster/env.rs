//! What every part of the simulation shares: virtual time, the queue of events, the network, the checks.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;
use std::rc::Rc;

use crate::checks::Checks;
use crate::cluster::network::Network;
use crate::runner::marks::{Mark, Marks};
use crate::runner::plan::{Class, Plan};

/// Something that happens at a point in time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Event {
    /// Bytes arrive at the end of a pipe.
    Deliver { pipe: usize },
    /// Checks whether a pipe has been stalled for too long, since `since`.
    Silence { pipe: usize, since: u64 },
    /// A node's process runs.
    Turn { node: usize },
    /// The disk completes this batch of work.
    Disk { node: usize, batch: u64 },
    /// A client wakes up.
    User { user: usize },
    /// A node's host starts its process.
    Start { node: usize },
    /// A fault of a kind is due.
    Fault { class: Class },
    /// The followers lose contact with the leader whose responses are held back.
    Depose,
    /// A partition ends.
    Heal { number: u64 },
    /// A host wakes from sleep.
    Awake,
    /// Nothing happens, but a final phase gets control at this time.
    Timer,
}

/// See the module documentation.
pub(crate) struct Env {
    pub(crate) now: u64,
    queue: BinaryHeap<Reverse<(u64, u64, Event)>>,
    sequence: u64,
    pub(crate) events: u64,
    hash: u64,
    /// Until this time, all users send requests faster.
    pub(crate) rush_until: u64,
    pub(crate) is_tracing: bool,
    pub(crate) plan: Plan,
    pub(crate) network: Rc<RefCell<Network>>,
    pub(crate) checks: Checks,
    pub(crate) marks: Marks,
}

impl Env {
    pub(crate) fn new(plan: Plan, is_tracing: bool) -> Env {
        Env {
            now: 0,
            queue: BinaryHeap::new(),
            sequence: 0,
            events: 0,
            hash: 0,
            rush_until: 0,
            is_tracing,
            network: Rc::new(RefCell::new(Network::new(&plan))),
            checks: Checks::new(&plan),
            marks: Marks::default(),
            plan,
        }
    }

    pub(crate) fn schedule(&mut self, at: u64, event: Event) {
        self.sequence += 1;
        self.queue.push(Reverse((at.max(self.now), self.sequence, event)));
    }

    /// Moves the network's pending events into the queue.
    pub(crate) fn schedule_network(&mut self) {
        let mut scheduled = std::mem::take(&mut self.network.borrow_mut().scheduled);
        while let Some((at, event)) = scheduled.pop() {
            self.schedule(at, event);
        }
    }

    /// Takes the next event, and advances time to it.
    pub(crate) fn next(&mut self) -> Option<Event> {
        let Reverse((at, sequence, event)) = self.queue.pop()?;
        self.now = at;
        self.events += 1;
        self.network.borrow_mut().now = at;
        self.checks.record.ttls.advance_to(at);
        self.note(at ^ sequence.rotate_left(32));
        Some(event)
    }

    /// Mixes a number into the hash of the run.
    pub(crate) fn note(&mut self, number: u64) {
        self.hash = (self.hash.rotate_left(5) ^ number).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    /// Equal for runs that did the same.
    pub(crate) fn trace_hash(&self) -> u64 {
        self.hash ^ self.network.borrow().hash
    }

    pub(crate) fn mark(&mut self, mark: Mark) {
        self.marks.hit(mark);
    }

    /// Prints a line, with `--trace`.
    pub(crate) fn trace(&self, line: impl FnOnce() -> String) {
        if self.is_tracing {
            println!("{:>11.3} {}", self.now as f64 / 1000.0, line());
        }
    }

    /// Blocks both directions between a node and these others.
    pub(crate) fn cut_off(&self, node: usize, others: std::ops::Range<usize>) {
        for other in others.filter(|other| *other != node) {
            self.network.borrow_mut().block(node, other);
            self.network.borrow_mut().block(other, node);
        }
    }
}

impl fmt::Debug for Env {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} us, {} events", self.now, self.events)
    }
}
