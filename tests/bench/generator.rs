//! A load generator that leaves the processor to the servers: one thread, one poll, and only enough parsing to find the
//! end of a response.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};

pub use super::protocol::Kind;
use super::protocol::{Answer, Protocol, Request};
use super::transport::{Credentials, Transport};

/// Different requests per connection.
pub const REQUESTS_PER_CONNECTION: usize = 64;

/// Which keys the requests of a run name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keys {
    /// Every connection has some of its own.
    Own,
    /// This many keys, used in turn by all connections.
    Shared(usize),
    /// This many keys, each used once. Then the run ends.
    Each(usize),
}

/// A closed loop: every connection sends its next request when it has the answer to the one before.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The nodes; connections are dealt out to them in turn.
    pub nodes: Vec<SocketAddr>,
    /// Connections in total.
    pub connections: usize,
    /// What to ask for.
    pub kind: Kind,
    /// Which keys to use.
    pub keys: Keys,
    /// Length of the values, in bytes.
    pub value_bytes: usize,
    /// How long.
    pub duration: Duration,
}

/// What came out of a run.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// How long each answered request took.
    pub latencies: Vec<Duration>,
    /// Answers with another status than 200, by status.
    pub refused: BTreeMap<u16, usize>,
    /// How long the run took.
    pub elapsed: Duration,
}

impl Outcome {
    /// Requests per second.
    pub fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.elapsed.as_secs_f64()
    }

    /// The latency that this part of all requests did not exceed.
    pub fn percentile(&self, part: f64) -> Duration {
        percentile(&self.latencies, part)
    }
}

/// The value that this part of all sorted values does not exceed.
pub fn percentile<T: Copy + Default>(sorted: &[T], part: f64) -> T {
    let last = sorted.len().saturating_sub(1);
    sorted.get((last as f64 * part).round() as usize).copied().unwrap_or_default()
}

struct Connection {
    stream: Transport,
    protocol: Protocol,
    /// See [`Request::authorization`].
    authorization: String,
    number: usize,
    request: Vec<u8>,
    /// Counts its requests.
    next: usize,
    sent: usize,
    sent_at: Instant,
    received: Vec<u8>,
}

/// Runs the plan against Keva.
pub fn run(plan: &Plan) -> Outcome {
    run_with(Protocol::Keva, None, plan).unwrap_or_else(|error| panic!("load generator: {error}"))
}

/// Like [`run`], but every response must have status 200.
pub fn run_without_errors(plan: &Plan) -> Outcome {
    let outcome = run(plan);
    assert!(outcome.refused.is_empty(), "not every answer was a 200: {:?}", outcome.refused);
    outcome
}

/// Runs the plan to its end. With `credentials`, the connections use TLS.
pub fn run_with(
    protocol: Protocol,
    credentials: Option<&Credentials>,
    plan: &Plan,
) -> std::io::Result<Outcome> {
    let value = vec![b'v'; plan.value_bytes];
    let mut poll = Poll::new()?;
    let mut connections = Vec::new();
    for number in 0..plan.connections {
        let address = plan.nodes[number % plan.nodes.len()];
        let mut stream = Transport::connect(address, credentials)?;
        poll.registry().register(stream.socket(), Token(number), Interest::READABLE | Interest::WRITABLE)?;
        let authorization = credentials.map(Credentials::authorization).unwrap_or_default();
        let (request, received, sent_at) = (Vec::new(), Vec::with_capacity(16 << 10), Instant::now());
        let mut connection = Connection {
            stream,
            protocol,
            authorization,
            number,
            request,
            next: 0,
            sent: 0,
            sent_at,
            received,
        };
        if connection.prepare(plan, &value) {
            connections.push(connection);
        }
    }
    let mut outcome = Outcome { latencies: Vec::with_capacity(1 << 20), ..Outcome::default() };
    let start = Instant::now();
    for connection in &mut connections {
        connection.sent_at = start;
        connection.send()?;
    }
    let mut events = Events::with_capacity(256);
    let mut running = connections.len();
    while running > 0 {
        match poll.poll(&mut events, Some(Duration::from_secs(10))) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            other => other?,
        }
        if events.is_empty() {
            return Err(std::io::Error::new(ErrorKind::TimedOut, "no answer for 10 seconds"));
        }
        for event in &events {
            let connection = &mut connections[event.token().0];
            connection.send()?;
            while connection.receive(&mut outcome)? {
                if start.elapsed() >= plan.duration || !connection.prepare(plan, &value) {
                    // Pending acknowledgements and further input no longer matter.
                    poll.registry().deregister(connection.stream.socket())?;
                    running -= 1;
                    break;
                }
                connection.send()?;
            }
        }
    }
    outcome.elapsed = start.elapsed();
    outcome.latencies.sort_unstable();
    Ok(outcome)
}

impl Connection {
    /// Makes the next request, after the pending acknowledgements. `false`: the plan has no more.
    fn prepare(&mut self, plan: &Plan, value: &[u8]) -> bool {
        let number = self.next * plan.connections + self.number;
        let key = match plan.keys {
            Keys::Own => format!("own/{:04}/{:04}", self.number, self.next % REQUESTS_PER_CONNECTION),
            Keys::Shared(keys) => format!("bench/{:08}", number % keys),
            Keys::Each(keys) if number < keys => format!("bench/{number:08}"),
            Keys::Each(_) => return false,
        };
        let request = Request { kind: plan.kind, key: &key, value, authorization: &self.authorization };
        self.protocol.write_request(self.next, request, &mut self.request);
        (self.next, self.sent_at) = (self.next + 1, Instant::now());
        true
    }

    fn send(&mut self) -> std::io::Result<()> {
        let request = &self.request;
        while self.sent < request.len() {
            match self.stream.write(&request[self.sent..]) {
                Ok(count) => self.sent += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// True when the answer is complete, and counted.
    fn receive(&mut self, outcome: &mut Outcome) -> std::io::Result<bool> {
        loop {
            if let Some(Answer { status, length, owed, .. }) = self.protocol.answer(&self.received) {
                self.received.drain(..length);
                self.request.clear();
                self.request.extend(owed);
                self.sent = 0;
                if status == 200 {
                    outcome.latencies.push(self.sent_at.elapsed());
                } else {
                    *outcome.refused.entry(status).or_default() += 1;
                }
                return Ok(true);
            }
            let mut buffer = [0; 16 << 10];
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(std::io::Error::other("the node closed a connection")),
                Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }
}
