//! Connections between hosts. As in TCP, bytes arrive in order and without gaps, but connections can be slow, stall,
//! split writes, and break.
//!
//! Hosts are numbered: nodes first, then users. A connection has two sides, 0 dialled and 1 accepted, and a pipe from
//! each side to the other.

mod silence;

use std::collections::VecDeque;
use std::net::Ipv4Addr;

use fastrand::Rng;
use keva::node::net::socket::Readiness;
use keva::node::net::source::Source;

use crate::cluster::env::Event;
use crate::cluster::sockets::readiness;
use crate::runner::plan::{Class, Plan, exponential, stream};

/// The first address with [`Class::SeparateHosts`]. Other runs have loopback addresses, with which a majority founds a cluster.
const FIRST_SEPARATE_HOST: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);

/// How long TCP waits before it retransmits lost bytes.
const RETRANSMISSION_US: u64 = 20_000;

/// One side of a connection: twice the connection's number, plus the side.
pub(crate) type Socket = usize;

#[derive(Debug)]
enum Item {
    /// SYN, with the number of address changes that the target had when it was dialled.
    Dial(u32),
    /// SYN, ACK.
    Accepted,
    Data(Vec<u8>),
    /// FIN.
    End,
    /// RST.
    Reset,
}

/// The items in transit in one direction.
#[derive(Debug, Default)]
struct Pipe {
    items: VecDeque<(u64, Item)>,
    bytes: usize,
    last_due: u64,
    is_scheduled: bool,
    stalled_since: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Status {
    #[default]
    Connecting,
    Open,
    /// The other side or the network broke it.
    Broken,
    /// This side's kernel timed out because the other side did not answer.
    Silent,
    /// No process was listening.
    Refused,
    /// This side's process has closed it, or is gone.
    Closed,
    /// The host lost power, and with it all state of the connection.
    Forgotten,
}

#[derive(Debug, Default)]
struct End {
    host: usize,
    status: Status,
    received: Vec<u8>,
    /// The other side sends nothing more.
    is_ended: bool,
    wants_space: bool,
    is_listed: bool,
    /// The name under which a node's process has registered the socket.
    source: Option<Source>,
    /// See [`Network::set_patience`].
    silence_timeout_us: Option<u64>,
}

/// A host's part in the network.
#[derive(Debug, Default)]
struct Host {
    is_listening: bool,
    has_power: bool,
    sleeps_until: u64,
    /// Sockets with new events.
    ready: Vec<Socket>,
    accepted: Vec<Socket>,
    /// Links that other nodes dialled, and on which this host has written.
    answered: Vec<Socket>,
}

/// The state of a connection after all received bytes are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReadEnd {
    Empty,
    Ended,
    Broken,
    Silent,
    Refused,
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) now: u64,
    rng: Rng,
    pipes: Vec<Pipe>,
    ends: Vec<End>,
    hosts: Vec<Host>,
    nodes: usize,
    /// The first address of the first node.
    pub(super) first_host: Ipv4Addr,
    blocked: Vec<bool>,
    /// Events for the queue.
    pub(crate) scheduled: Vec<(u64, Event)>,
    /// Hosts that have new events.
    pub(crate) woken: Vec<usize>,
    pub(crate) hash: u64,
    pub(crate) stalled_out: u64,
    pub(crate) full: u64,
    /// How many connections between nodes broke in the middle of a write.
    pub(crate) cut_short: u64,
    pub(crate) bytes_between_nodes: u64,
    delay_min: u64,
    delay_mean: u64,
    loss: u32,
    reset: u32,
    cut: u32,
    backs_off: bool,
    capacity: usize,
    /// The capacity of connections to the hosts from `watchers` on.
    watcher_capacity: usize,
    watchers: usize,
    /// The same for those from `operators` on.
    operator_capacity: usize,
    operators: usize,
    /// Those from `holders` on have the usual capacity again.
    holders: usize,
    /// This node accepts connections only from other nodes.
    pub(crate) closed_to_users: Option<usize>,
    /// How often each node got another address.
    pub(crate) moves: Vec<u32>,
}

impl Network {
    pub(crate) fn new(plan: &Plan) -> Network {
        let host = || Host { has_power: true, ..Host::default() };
        Network {
            now: 0,
            rng: stream(plan.seed, 2),
            pipes: Vec::new(),
            ends: Vec::new(),
            hosts: (0..plan.nodes + plan.first_real_client() + plan.real_clients).map(|_| host()).collect(),
            nodes: plan.nodes,
            first_host: if plan.classes.has(Class::SeparateHosts) {
                FIRST_SEPARATE_HOST
            } else {
                Ipv4Addr::LOCALHOST
            },
            blocked: vec![false; plan.nodes * plan.nodes],
            scheduled: Vec::new(),
            woken: Vec::new(),
            hash: 0,
            stalled_out: 0,
            full: 0,
            cut_short: 0,
            bytes_between_nodes: 0,
            delay_min: plan.delay_min,
            delay_mean: plan.delay_mean,
            loss: plan.loss,
            reset: plan.reset,
            cut: plan.cut,
            backs_off: plan.classes.has(Class::LongCut),
            capacity: plan.capacity,
            watcher_capacity: plan.capacity.min(plan.watcher_capacity),
            watchers: plan.nodes + plan.users,
            operator_capacity: plan.capacity.min(plan.operator_capacity),
            operators: plan.nodes + plan.users + plan.watchers,
            holders: plan.nodes + plan.first_holder(),
            closed_to_users: None,
            moves: vec![0; plan.nodes],
        }
    }

    // ---- what hosts do --------------------------------------------------------------------------

    pub(crate) fn dial(&mut self, from: usize, to: usize) -> Socket {
        let socket = self.ends.len();
        for host in [from, to] {
            self.ends.push(End { host, ..End::default() });
            self.pipes.push(Pipe::default());
        }
        self.put(socket, Item::Dial(self.moves[to]));
        socket
    }

    pub(crate) fn status(&self, socket: Socket) -> Status {
        self.ends[socket].status
    }

    pub(crate) fn awaits_input(&self, socket: Socket) -> bool {
        let end = &self.ends[socket];
        end.status == Status::Open && !end.is_ended && end.received.is_empty()
    }

    pub(crate) fn host_of(&self, socket: Socket) -> usize {
        self.ends[socket].host
    }

    /// Writes to a connection. Returns how many bytes it accepted.
    pub(crate) fn write(&mut self, socket: Socket, bytes: &[u8]) -> usize {
        if self.ends[socket].status != Status::Open {
            return 0;
        }
        let held = self.pipes[socket].bytes + self.ends[socket ^ 1].received.len();
        let capacity = match self.ends[socket ^ 1].host {
            host if host >= self.holders => self.capacity,
            host if host >= self.operators => self.operator_capacity,
            host if host >= self.watchers => self.watcher_capacity,
            _ => self.capacity,
        };
        let space = capacity.saturating_sub(held).min(bytes.len());
        if space < bytes.len() {
            self.ends[socket].wants_space = true;
            self.full += 1;
        }
        let is_between_nodes = self.is_between_nodes(socket);
        if is_between_nodes {
            self.bytes_between_nodes += space as u64;
            let (host, other) = (self.ends[socket].host, self.ends[socket ^ 1].host);
            let answered = &mut self.hosts[host].answered;
            // A node may reach itself at one of its contact addresses.
            if socket % 2 == 1 && host != other && !answered.contains(&socket) {
                answered.push(socket);
            }
        }
        let mut rest = &bytes[..space];
        while !rest.is_empty() {
            let is_cut = rest.len() > 1 && self.chance(self.cut);
            let len = if is_cut { self.rng.usize(1..rest.len()) } else { rest.len() };
            let chunk = rest.split_off(..len).expect("it is not longer");
            if self.chance(self.reset) {
                self.cut_short += u64::from(is_between_nodes && len > 1);
                self.put(socket, Item::Data(chunk[..len / 2].to_vec()));
                self.put(socket, Item::Reset);
                return space;
            }
            self.put(socket, Item::Data(chunk.to_vec()));
        }
        space
    }

    /// Takes what has arrived.
    pub(crate) fn read(&mut self, socket: Socket, into: &mut Vec<u8>) -> ReadEnd {
        into.append(&mut self.ends[socket].received);
        self.notify_writer(socket ^ 1);
        match self.ends[socket].status {
            Status::Refused => ReadEnd::Refused,
            Status::Silent => ReadEnd::Silent,
            Status::Broken | Status::Closed | Status::Forgotten => ReadEnd::Broken,
            Status::Open | Status::Connecting if self.ends[socket].is_ended => ReadEnd::Ended,
            Status::Open | Status::Connecting => ReadEnd::Empty,
        }
    }

    /// Takes what has arrived, as much as fits into `buffer`.
    pub(crate) fn read_some(&mut self, socket: Socket, buffer: &mut [u8]) -> usize {
        let received = &mut self.ends[socket].received;
        let count = received.len().min(buffer.len());
        buffer[..count].copy_from_slice(&received[..count]);
        received.drain(..count);
        if count > 0 {
            self.notify_writer(socket ^ 1);
        }
        count
    }

    fn notify_writer(&mut self, writer: Socket) {
        if std::mem::take(&mut self.ends[writer].wants_space) {
            self.list(writer);
        }
    }

    /// From now on, events of the socket are reported under this name. The first one is reported immediately.
    pub(crate) fn register(&mut self, socket: Socket, source: Source) {
        self.ends[socket].source = Some(source);
        self.list(socket);
    }

    /// No more will be written.
    pub(crate) fn shut_write(&mut self, socket: Socket) {
        if self.ends[socket].status == Status::Open {
            self.put(socket, Item::End);
        }
    }

    /// Closes a socket. Unread input makes that a reset, as on a real system.
    pub(crate) fn close(&mut self, socket: Socket) {
        let end = &mut self.ends[socket];
        if end.status == Status::Forgotten {
            return;
        }
        let is_alive = matches!(end.status, Status::Open | Status::Connecting);
        let has_unread = !end.received.is_empty();
        end.received = Vec::new();
        end.status = Status::Closed;
        if is_alive {
            self.put(socket, if has_unread { Item::Reset } else { Item::End });
        }
    }

    pub(crate) fn take_ready(&mut self, host: usize) -> Vec<Socket> {
        let ready = std::mem::take(&mut self.hosts[host].ready);
        ready.iter().for_each(|socket| self.ends[*socket].is_listed = false);
        ready
    }

    /// Takes the ready sockets, under their registered names.
    pub(crate) fn take_events(&mut self, host: usize) -> Vec<(Source, Readiness)> {
        let ready = self.take_ready(host).into_iter();
        let ends = ready.map(|socket| &self.ends[socket]);
        let event =
            |end: &End| Some((end.source?, readiness(end.status, !end.received.is_empty(), end.is_ended)));
        ends.filter_map(event).collect()
    }

    /// After a turn: a host keeps at most one incoming link for each of its `peers`, because a new link replaces the
    /// old one.
    pub(crate) fn check_links(&mut self, host: usize, peers: usize) {
        let (ends, answered) = (&self.ends, &mut self.hosts[host].answered);
        answered.retain(|socket| ends[*socket].status == Status::Open);
        assert!(answered.len() <= peers, "node{} keeps links that were replaced", host + 1);
    }

    /// As of the last [`Network::check_links`].
    pub(crate) fn has_incoming_link(&self, host: usize, from: usize) -> bool {
        self.hosts[host].answered.iter().any(|socket| self.host_of(socket ^ 1) == from)
    }

    /// Connections that have come in, with the host that dialled.
    pub(crate) fn take_accepted(&mut self, host: usize) -> Vec<(Socket, usize)> {
        let accepted = std::mem::take(&mut self.hosts[host].accepted);
        accepted.into_iter().map(|socket| (socket, self.ends[socket ^ 1].host)).collect()
    }

    // ---- what happens to hosts ------------------------------------------------------------------

    pub(crate) fn set_listening(&mut self, host: usize, is_listening: bool) {
        self.hosts[host].is_listening = is_listening;
        self.hosts[host].has_power = true;
    }

    /// The process has ended: the kernel closes its sockets.
    pub(crate) fn end_process(&mut self, host: usize) {
        (self.hosts[host].is_listening, self.hosts[host].sleeps_until) = (false, 0);
        for socket in self.sockets_of(host) {
            self.close(socket);
        }
        self.forget_lists(host);
    }

    /// The host loses power, and sends nothing more.
    pub(crate) fn end_power(&mut self, host: usize) {
        (self.hosts[host].is_listening, self.hosts[host].sleeps_until) = (false, 0);
        self.hosts[host].has_power = false;
        for socket in self.sockets_of(host) {
            let end = &mut self.ends[socket];
            (end.status, end.received) = (Status::Forgotten, Vec::new());
            self.pipes[socket].items.clear();
            self.pipes[socket].bytes = 0;
            // The other side gets no acknowledgements, and no answers to its keepalive probes.
            self.pipes[socket].stalled_since = Some(self.now);
            let at = self.now + self.timeout_us(socket ^ 1);
            self.scheduled.push((at, Event::Silence { pipe: socket, since: self.now }));
        }
        self.forget_lists(host);
    }

    fn forget_lists(&mut self, host: usize) {
        drop(self.take_ready(host));
        self.hosts[host].accepted.clear();
    }

    fn sockets_of(&self, host: usize) -> Vec<Socket> {
        let is_alive = |socket: &Socket| match self.ends[*socket].status {
            Status::Open => true,
            Status::Connecting => socket.is_multiple_of(2),
            _ => false,
        };
        (0..self.ends.len()).filter(|socket| self.ends[*socket].host == host).filter(is_alive).collect()
    }

    // ---- delivery -------------------------------------------------------------------------------

    fn chance(&mut self, rate: u32) -> bool {
        rate > 0 && self.rng.u32(..1 << 16) < rate
    }

    fn put(&mut self, pipe: usize, item: Item) {
        let mut delay = self.delay_min + exponential(&mut self.rng, self.delay_mean - self.delay_min);
        if self.chance(self.loss) {
            delay += RETRANSMISSION_US + self.rng.u64(..RETRANSMISSION_US);
        }
        let target = &mut self.pipes[pipe];
        let due = (self.now + delay).max(target.last_due);
        target.last_due = due;
        if let Item::Data(bytes) = &item {
            target.bytes += bytes.len();
        }
        target.items.push_back((due, item));
        if !target.is_scheduled && target.stalled_since.is_none() {
            target.is_scheduled = true;
            self.scheduled.push((due, Event::Deliver { pipe }));
        }
    }

    /// The first items of a pipe are due.
    pub(crate) fn deliver(&mut self, pipe: usize) {
        self.pipes[pipe].is_scheduled = false;
        if self.is_blocked(pipe) {
            if self.pipes[pipe].stalled_since.is_none() {
                self.pipes[pipe].stalled_since = Some(self.now);
                self.expect_silence(pipe);
            }
            return;
        }
        if self.backs_off && !self.pipes[pipe].items.is_empty() {
            self.pipes[pipe].stalled_since = None;
        }
        while let Some((_, item)) = self.pipes[pipe].items.pop_front_if(|(due, _)| *due <= self.now) {
            self.arrive(pipe, item);
        }
        let target = &mut self.pipes[pipe];
        if let Some((due, _)) = target.items.front()
            && !target.is_scheduled
        {
            target.is_scheduled = true;
            self.scheduled.push((*due, Event::Deliver { pipe }));
        }
    }

    fn listens(&self, host: usize, moves: u32, from: usize) -> bool {
        let keeps_out = self.closed_to_users == Some(host) && from >= self.nodes;
        self.hosts[host].is_listening && self.moves[host] == moves && !keeps_out
    }

    fn arrive(&mut self, pipe: usize, item: Item) {
        let socket = pipe ^ 1;
        let host = self.ends[socket].host;
        if !self.hosts[host].has_power {
            if let Item::Data(bytes) = item {
                self.pipes[pipe].bytes -= bytes.len();
            }
            return;
        }
        match item {
            Item::Dial(moves) if self.listens(host, moves, self.ends[pipe].host) => {
                self.ends[socket].status = Status::Open;
                self.hosts[host].accepted.push(socket);
                self.woken.push(host);
                self.put(socket, Item::Accepted);
            }
            Item::Dial(_) => {
                self.ends[socket].status = Status::Closed;
                self.put(socket, Item::Reset);
            }
            Item::Accepted => {
                if self.ends[socket].status == Status::Connecting {
                    self.ends[socket].status = Status::Open;
                    self.list(socket);
                }
            }
            Item::Data(bytes) => self.arrive_data(pipe, &bytes),
            Item::End => {
                if self.ends[socket].status == Status::Open {
                    self.ends[socket].is_ended = true;
                    self.list(socket);
                }
            }
            Item::Reset => {
                if self.ends[socket].status == Status::Connecting {
                    self.ends[socket].status = Status::Refused;
                    self.list(socket);
                }
                self.break_end(socket);
                // A middlebox may have sent the reset. An idle sender learns of it from its keepalive probes.
                self.expect_silence(pipe);
            }
        }
    }

    fn arrive_data(&mut self, pipe: usize, bytes: &[u8]) {
        let socket = pipe ^ 1;
        self.pipes[pipe].bytes -= bytes.len();
        if self.ends[socket].status == Status::Open {
            self.hash = self.hash.rotate_left(7) ^ u64::from(crc32c::crc32c(bytes)) ^ (pipe as u64) << 32;
            self.ends[socket].received.extend_from_slice(bytes);
            self.list(socket);
        } else if matches!(self.ends[socket].status, Status::Closed | Status::Forgotten) {
            // A reset is a reply, so it does not wait for the retransmission of the FIN.
            let back = &mut self.pipes[socket];
            if self.backs_off && back.stalled_since.take().is_some() {
                (back.items, back.bytes, back.is_scheduled) = (Default::default(), 0, false);
            }
            self.put(socket, Item::Reset);
        }
    }

    /// Tells the socket's owner that there is a new event.
    fn list(&mut self, socket: Socket) {
        let end = &mut self.ends[socket];
        if matches!(end.status, Status::Closed | Status::Forgotten) || end.is_listed {
            return;
        }
        end.is_listed = true;
        self.hosts[end.host].ready.push(socket);
        self.woken.push(end.host);
    }

    /// An open connection between two nodes, for a fault.
    pub(crate) fn random_connection(&mut self, is_meant: impl Fn([usize; 2]) -> bool) -> Option<Socket> {
        let is_open = |socket: &Socket| {
            let hosts = [self.host_of(*socket), self.host_of(socket ^ 1)];
            let are_nodes = hosts.iter().all(|host| *host < self.nodes);
            self.status(*socket) == Status::Open && are_nodes && is_meant(hosts)
        };
        let open: Vec<Socket> = (0..self.ends.len()).step_by(2).filter(is_open).collect();
        if open.is_empty() { None } else { Some(open[self.rng.usize(..open.len())]) }
    }
}
