//! The way from a real client's socket to the simulated network. Like a faulty proxy, it can end or stall at any byte,
//! and can deliver a request long after its client has given up.

use fastrand::Rng;

use super::host::Shared;
use crate::cluster::env::Env;
use crate::cluster::network::{ReadEnd, Socket, Status};
use crate::runner::marks::Mark;
use crate::runner::plan::exponential;

/// Longer than any client waits for a byte.
const SILENCE_US: u64 = 30_000_000;

/// How a connection ends for the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ending {
    Closed,
    Reset,
}

/// The client's end of a connection.
#[derive(Debug, Default)]
pub(super) struct Buffers {
    node: usize,
    output_bytes_max: usize,
    pub(super) is_connected: bool,
    /// The client has seen that it is connected.
    pub(super) is_in_use: bool,
    pub(super) input: Vec<u8>,
    pub(super) output: Vec<u8>,
    pub(super) ending: Option<Ending>,
    pub(super) is_dropped: bool,
}

impl Buffers {
    pub(super) fn new(node: usize, output_bytes_max: usize) -> Buffers {
        Buffers { node, output_bytes_max, ..Buffers::default() }
    }

    /// No link moves its bytes.
    pub(super) fn of_stranger(is_running: bool) -> Buffers {
        let ending = if is_running { None } else { Some(Ending::Reset) };
        Buffers { is_connected: is_running, ending, ..Buffers::default() }
    }

    pub(super) fn space(&self) -> usize {
        self.output_bytes_max - self.output.len()
    }

    pub(super) fn is_readable(&self) -> bool {
        !self.input.is_empty() || self.ending.is_some() || (self.is_connected && !self.is_in_use)
    }

    pub(super) fn is_writable(&self) -> bool {
        (self.is_connected && self.space() > 0) || self.ending.is_some()
    }

    fn is_abandoned(&self) -> bool {
        self.is_dropped || self.ending.is_some()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Direction {
    ToNode,
    ToClient,
}

#[derive(Clone, Copy, Debug)]
struct LinkFault {
    direction: Direction,
    /// This many more bytes get through before it strikes.
    after_bytes: usize,
    /// The remaining bytes are held for this long. With zero, they are lost.
    stall_us: u64,
    /// What the client sees at once.
    ending: Option<Ending>,
    /// For this long after the stall, the node does not learn that the client is gone.
    linger_us: u64,
}

impl LinkFault {
    fn draw(rng: &mut Rng) -> LinkFault {
        let direction = if rng.u32(..3) == 0 { Direction::ToNode } else { Direction::ToClient };
        // A request or a reply has about 200 bytes.
        let bytes_max = [0, 200, 200, 700, 2_000][rng.usize(..5)];
        let ending = if rng.bool() { Ending::Closed } else { Ending::Reset };
        let delay_us = 1 + exponential(rng, 1_000_000);
        let (stall_us, ending) = match rng.u32(..8) {
            0 => (SILENCE_US, None),
            1 | 2 => (delay_us, None),
            3 | 4 => (delay_us, Some(ending)),
            _ => (0, Some(ending)),
        };
        let linger_us = if rng.bool() { exponential(rng, 500_000) } else { 0 };
        LinkFault { direction, after_bytes: rng.usize(..=bytes_max), stall_us, ending, linger_us }
    }
}

/// One connection. It may outlive its process.
#[derive(Debug)]
pub(super) struct Link {
    buffers: Shared<Buffers>,
    socket: Socket,
    /// What the node has sent, and the client has not got yet.
    received: Vec<u8>,
    fault: Option<LinkFault>,
    stalled_until: u64,
    open_until: u64,
}

impl Link {
    pub(super) fn dial(env: &Env, host: usize, buffers: Shared<Buffers>) -> Link {
        let socket = env.network.borrow_mut().dial(host, buffers.lock().node);
        Link { buffers, socket, received: Vec::new(), fault: None, stalled_until: 0, open_until: 0 }
    }

    pub(super) fn plan_fault(&mut self, rng: &mut Rng) {
        self.fault = Some(LinkFault::draw(rng));
    }

    /// Ends a stream within its first few events.
    pub(super) fn plan_stream_cut(&mut self, rng: &mut Rng) {
        self.fault = Some(LinkFault {
            direction: Direction::ToClient,
            after_bytes: rng.usize(200..1_500),
            stall_us: 0,
            ending: Some(Ending::Reset),
            linger_us: 0,
        });
    }

    /// The request gets through, and no byte of its reply does.
    pub(super) fn plan_lost_reply(&mut self, rng: &mut Rng) {
        let ending = [None, Some(Ending::Closed), Some(Ending::Reset)][rng.usize(..3)];
        let stall_us = if ending.is_none() { SILENCE_US } else { 0 };
        self.fault = Some(LinkFault {
            direction: Direction::ToClient,
            after_bytes: 0,
            stall_us,
            ending,
            linger_us: 0,
        });
    }

    pub(super) fn heal(&mut self) {
        self.fault = None;
        self.stalled_until = 0;
        self.open_until = 0;
    }

    /// Both sides learn at once that the connection is gone.
    pub(super) fn reset(self, env: &Env) {
        self.buffers.lock().ending = Some(Ending::Reset);
        env.network.borrow_mut().break_connection(self.socket);
    }

    /// When it has something to do without an event of the network.
    pub(super) fn due_at(&self, now: u64) -> Option<u64> {
        [self.stalled_until, self.open_until].into_iter().find(|at| *at > now)
    }

    /// Moves bytes to the node, and back if the host `gets_replies`. Returns whether the link still exists.
    pub(super) fn advance(&mut self, env: &mut Env, gets_replies: bool) -> bool {
        let buffers = self.buffers.clone();
        let mut buffers = buffers.lock();
        let is_open = env.network.borrow().status(self.socket) == Status::Open;
        buffers.is_connected |= is_open;

        if self.stalled_until <= env.now && is_open {
            self.send(env, &mut buffers);
        }
        if self.stalled_until <= env.now && gets_replies {
            self.receive(env, &mut buffers);
        }

        let has_output = is_open && !buffers.output.is_empty();
        if !buffers.is_abandoned() || has_output || env.now < self.open_until {
            return true;
        }
        env.network.borrow_mut().close(self.socket);
        false
    }

    fn send(&mut self, env: &mut Env, buffers: &mut Buffers) {
        if buffers.output.is_empty() {
            return;
        }
        if buffers.is_dropped && self.stalled_until > 0 {
            env.mark(Mark::ClientRequestCameLate);
        }

        let allowed = self.allowed(Direction::ToNode, buffers.output.len());
        let count = env.network.borrow_mut().write(self.socket, &buffers.output[..allowed]);
        self.trace(env, "to", &buffers.output[..count]);
        buffers.output.drain(..count);
        self.count(env, buffers, Direction::ToNode, count);
    }

    fn receive(&mut self, env: &mut Env, buffers: &mut Buffers) {
        let end = env.network.borrow_mut().read(self.socket, &mut self.received);
        if buffers.is_abandoned() {
            return;
        }

        if !self.received.is_empty() {
            let count = self.allowed(Direction::ToClient, self.received.len());
            self.trace(env, "from", &self.received[..count]);
            buffers.input.extend(self.received.drain(..count));
            self.count(env, buffers, Direction::ToClient, count);
        }
        if self.received.is_empty() && end != ReadEnd::Empty {
            buffers.ending = Some(if end == ReadEnd::Ended { Ending::Closed } else { Ending::Reset });
        }
    }

    /// How many of these bytes come before the fault.
    fn allowed(&self, direction: Direction, bytes: usize) -> usize {
        match self.fault {
            Some(fault) if fault.direction == direction => bytes.min(fault.after_bytes),
            _ => bytes,
        }
    }

    /// Counts bytes that got through, and strikes if the fault is due.
    fn count(&mut self, env: &mut Env, buffers: &mut Buffers, direction: Direction, bytes: usize) {
        let Some(fault) = &mut self.fault else { return };
        if fault.direction != direction {
            return;
        }
        fault.after_bytes -= bytes;
        if fault.after_bytes > 0 {
            return;
        }

        env.trace(|| format!("link {}: {fault:?}", self.socket));
        env.mark(match (direction, fault.ending) {
            (Direction::ToNode, Some(_)) => Mark::ClientRequestCut,
            (Direction::ToNode, None) => Mark::ClientRequestStalled,
            (Direction::ToClient, Some(_)) => Mark::ClientReplyCut,
            (Direction::ToClient, None) => Mark::ClientReplyStalled,
        });
        if fault.stall_us == 0 {
            buffers.output.clear();
        }
        buffers.ending = fault.ending;
        self.stalled_until = env.now + fault.stall_us;
        self.open_until = self.stalled_until + fault.linger_us;
        self.fault = None;
    }

    fn trace(&self, env: &Env, preposition: &str, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        env.trace(|| {
            let network = env.network.borrow();
            let client = network.host_of(self.socket) - env.plan.nodes;
            let node = network.host_of(self.socket ^ 1) + 1;
            let text = String::from_utf8_lossy(bytes);
            format!("client{client}, link {} {preposition} node{node}: {text:?}", self.socket)
        });
    }
}
