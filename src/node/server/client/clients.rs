//! The table of client connections: their requests, responses and resource limits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::common::limits::{
    CLIENT_WRITE_BYTES_PER_TURN_MAX, CLIENTS_READ_BYTES_PER_TURN_MAX, IDEMPOTENCY_MS_MIN, READ_BYTES_MAX,
    WATCHERS_PER_TURN_MAX,
};
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::Millis;
use crate::node::api::action::{Action, Delivery};
use crate::node::api::responder::Answer;
use crate::node::http::response::Response;
use crate::node::net::slab::{Key, Slab};
use crate::node::net::socket::Readiness;
use crate::node::net::throttle::Throttle;
use crate::node::replica::io::Ticket;
use crate::node::server::client::heartbeats::Heartbeats;
use crate::node::server::client::pending::PendingRequest;
use crate::node::server::client::socket::ClientSocket;
use crate::node::server::client::work_lists::WorkLists;
use crate::node::server::client::{Call, ClientContext};
use crate::node::server::system::clock::Standstill;
use crate::node::watch::Outlets;

/// The maximum number of bytes read from one client in one turn, so that one client cannot delay the others.
pub(crate) const CLIENT_READ_BYTES_PER_TURN_MAX: usize = 256 << 10;
/// The maximum number of bytes of memory for all client connections, on a node with plenty of it.
pub(crate) const CLIENTS_MEMORY_BYTES_MAX: usize = 128 << 20;
/// When there are too many connections, one that has been idle for this many milliseconds may be closed.
pub const CLIENT_IDLE_MS_MIN: u64 = 1_000;

/// Limits HTTP pipelining. Once the requests in progress outnumber the connections by this many, each connection runs
/// one request at a time. So pipelining cannot fill the replica's queues, or delay other requests by more than a few
/// turns.
const PIPELINED_IN_PROGRESS_MAX: usize = 2_048;
/// The maximum number of responses with the node's status or metrics in one turn.
const DESCRIPTIONS_PER_TURN_MAX: usize = 64;
/// The metrics of this many tokens take about as long to write as all others, so they count as one more description.
const TOKENS_PER_DESCRIPTION: usize = 64;
/// About this many bytes are written to all clients in one turn.
const CLIENTS_WRITE_BYTES_PER_TURN: usize = 16 << 20;
/// The smallest quota of a connection: it may always read and write this many bytes when it is served.
const TRANSFER_BYTES_MIN: usize = 16 << 10;

/// All client connections.
///
/// Calling order in a turn: [`Clients::handle_event`] and [`Clients::accept`], [`Clients::read`],
/// [`Clients::take_call`] until it returns `None`, [`Clients::handle_deadline`], [`Clients::respond`] for
/// each response, [`Clients::write`]. Then the caller empties `cancelled` and `drained`.
///
/// A [`Key`] in this file is a connection's position in the table, not a key of the store.
#[derive(Debug)]
pub struct Clients {
    pub(super) context: Rc<ClientContext>,
    pub(super) connections_max: usize,
    pub(super) table: Slab<ClientSocket>,
    pub(super) work: WorkLists,
    pub(crate) waiting: FxHashMap<Ticket, PendingRequest>,
    next_ticket: u64,
    /// Tickets whose clients have disconnected.
    pub(crate) cancelled: Vec<Ticket>,
    /// Streams that have buffer space again.
    pub(crate) drained: Vec<Ticket>,
    /// The next deadline of each connection. Each request moves a deadline, usually to a later time. To save
    /// work, a stored deadline is only moved to an earlier time, and one that fires too early is inserted
    /// again. Idle connections cost nothing in a turn.
    deadlines: BTreeSet<(Millis, Key)>,
    pub(super) memory_bytes: usize,
    pub(super) memory_bytes_max: usize,
    /// When the memory of all connections is counted again.
    pub(super) recount_at: Millis,
    /// For each client, the connections that upload a large body while memory is short. Only the first one is read. The
    /// others wait, for at most `stall_timeout`.
    pub(super) uploads: BTreeMap<ClientId, VecDeque<Key>>,
    /// The connections that were accepted beyond the connection limit, each for one short request.
    pub(super) surplus: BTreeSet<Key>,
    /// How many more requests that describe the node, such as for its status or metrics, may start in this turn. At
    /// zero, all further requests wait for the next turn.
    descriptions_left: usize,
    pub(super) warnings: Throttle,
    standstill: Standstill,
    heartbeats: Heartbeats,
    scratch: Vec<u8>,
}

impl Clients {
    /// A table for up to `connections_max` connections.
    #[must_use]
    pub fn new(context: Rc<ClientContext>, connections_max: usize) -> Clients {
        Clients {
            context,
            connections_max,
            table: Slab::default(),
            work: WorkLists::default(),
            waiting: FxHashMap::default(),
            next_ticket: 1,
            cancelled: Vec::new(),
            drained: Vec::new(),
            deadlines: BTreeSet::new(),
            memory_bytes: 0,
            memory_bytes_max: CLIENTS_MEMORY_BYTES_MAX,
            recount_at: Millis(0),
            uploads: BTreeMap::new(),
            surplus: BTreeSet::new(),
            descriptions_left: DESCRIPTIONS_PER_TURN_MAX,
            warnings: Throttle::default(),
            standstill: Standstill::default(),
            heartbeats: Heartbeats::default(),
            scratch: vec![0; READ_BYTES_MAX],
        }
    }

    /// Handles a poll event for a connection. The data is read later, by [`Clients::read`].
    pub fn handle_event(&mut self, now: Millis, key: Key, readiness: Readiness) {
        let Some(client) = self.table.get_mut(key) else { return };
        // Both directions are closed, so the client cannot read a response.
        if readiness.is_over {
            return self.close(key);
        }
        client.handle_event(now, readiness);
        self.work.list_if_readable(key, client);
        self.work.touch(key, client);
    }

    /// Reads from the readable connections, up to a limit for each and a limit for all.
    ///
    /// After a standstill of more than half the time for which idempotency keys are kept, all existing
    /// connections are closed. An unread request may be a retry whose key is about to be forgotten, and could
    /// then run twice.
    pub fn read(&mut self, now: Millis) {
        let standstill_ms = self.standstill.update(now);
        if standstill_ms > 0 {
            self.heartbeats.awake_since = now;
        }
        if standstill_ms > IDEMPOTENCY_MS_MIN / 2 {
            for key in self.table.keys() {
                self.close(key);
            }
        }

        self.descriptions_left = DESCRIPTIONS_PER_TURN_MAX;
        let mut budget = CLIENTS_READ_BYTES_PER_TURN_MAX;
        let listed = self.work.readable.len();
        let share = (budget / listed.max(1)).clamp(TRANSFER_BYTES_MIN, CLIENT_READ_BYTES_PER_TURN_MAX);
        for _ in 0..listed {
            if budget == 0 {
                // The remaining connections come first in the next turn.
                break;
            }
            let Some(key) = self.work.readable.pop_front() else { break };

            let client_budget = self.read_allowance(key).min(share).min(budget);
            let Some(client) = self.table.get_mut(key) else { continue };
            client.is_listed = false;
            let scratch = &mut self.scratch[..client_budget.min(READ_BYTES_MAX)];
            let (count, is_over) = client.read(now, scratch, client_budget);
            budget = budget.saturating_sub(count);
            if is_over {
                self.close(key);
                continue;
            }
            self.work.list_if_readable(key, client);
            self.work.list_if_has_call(key, client);
            self.work.touch(key, client);
            self.count_memory(key);
            self.enforce_memory_limit(now);
        }
    }

    /// The next request to start, with its ticket. Connections are served round-robin.
    pub(crate) fn take_call(&mut self) -> Option<(Ticket, Action)> {
        let may_pipeline = self.waiting.len() < self.table.count() + PIPELINED_IN_PROGRESS_MAX;
        while self.descriptions_left > 0
            && let Some(key) = self.work.with_calls.pop_front()
        {
            let Some(client) = self.table.get_mut(key) else { continue };
            // The next response lists the connection again.
            if !may_pipeline && !client.tickets.is_empty() {
                continue;
            }
            let Some((read_at, Call { id: call, action, client_rights, waited_ms })) = client.take_call()
            else {
                continue;
            };

            let ticket = Ticket(self.next_ticket);
            self.next_ticket += 1;
            client.tickets.push(ticket);
            if matches!(action, Action::Describe(_)) {
                let cost = 1 + self.context.access.usage.token_count() / TOKENS_PER_DESCRIPTION;
                self.descriptions_left = self.descriptions_left.saturating_sub(cost);
            }
            if let Some(header) = client.connection.take_waiter() {
                self.heartbeats.on_request(read_at, ticket, header, action.options().waits);
            }
            if action.follows_changes() {
                client.set_send_timeout(self.context.limits.stall_timeout_ms);
            }

            let pending = PendingRequest {
                if_long: None,
                client: key,
                call,
                client_id: client.owner(),
                address: Rc::clone(&client.address),
                waited_ms: self.standstill.standstill_ms(read_at).max(waited_ms),
                effect: action.effect(),
                delivery: None,
                client_rights,
            };
            self.waiting.insert(ticket, pending);
            return Some((ticket, action));
        }
        None
    }

    /// Sets whether the later requests of this request's connection must wait.
    pub(crate) fn set_paused(&mut self, ticket: Ticket, is_paused: bool) {
        if let Some((_, client)) = connection_of(ticket, &self.waiting, &mut self.table) {
            client.is_paused = is_paused;
        }
    }

    /// Records how the replica's reply to a request will be delivered to the client.
    ///
    /// # Panics
    /// If the ticket is unknown. Call this right after taking the request or its reply.
    pub(crate) fn expect_reply(&mut self, ticket: Ticket, delivery: Delivery) {
        let waiting = self.waiting.get_mut(&ticket).expect("the request is pending");
        waiting.delivery = Some(delivery);
        let client = self.table.get(waiting.client).expect("tickets of closed connections are forgotten");
        self.work.list_if_has_call(waiting.client, client);
    }

    /// Takes the [`Delivery`] that was recorded for a request. `None` if the client has disconnected or is
    /// receiving a stream.
    pub(crate) fn take_delivery(&mut self, ticket: Ticket) -> Option<Delivery> {
        self.waiting.get_mut(&ticket)?.delivery.take()
    }

    /// All requests that wait for a reply, in no particular order.
    pub fn waiting(&self) -> impl Iterator<Item = (Ticket, &PendingRequest)> {
        let submitted = self.waiting.iter().filter(|(_, pending)| pending.delivery.is_some());
        submitted.map(|(ticket, pending)| (*ticket, pending))
    }

    /// The number of requests without a complete response.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.waiting.len()
    }

    /// Queues the response to a request. [`Clients::write`] sends it.
    pub fn respond(&mut self, now: Millis, ticket: Ticket, answer: Answer) {
        let Some(PendingRequest { client: key, call, .. }) = self.waiting.remove(&ticket) else { return };
        let client = self.table.get_mut(key).expect("tickets of closed connections are forgotten");
        client.tickets.retain(|open| *open != ticket);
        self.heartbeats.forget(ticket);
        if client.connection.is_finished() {
            self.cancelled.push(ticket);
        }
        client.respond(now, ticket, call, answer);
        self.work.collect_calls(now, key, client);
        self.count_memory(key);
    }

    /// Ends the ticket of a denied request, and lets its connection check the request again. Returns `false`, and does
    /// nothing, if the connection has not kept the request.
    pub(crate) fn reconsider(&mut self, now: Millis, ticket: Ticket) -> bool {
        let Some(&PendingRequest { client: key, call, waited_ms, .. }) = self.waiting.get(&ticket) else {
            return false;
        };
        let client = self.table.get_mut(key).expect("tickets of closed connections are forgotten");
        if !client.connection.reconsider(call, waited_ms) {
            return false;
        }
        client.tickets.retain(|open| *open != ticket);
        self.waiting.remove(&ticket);
        self.work.collect_calls(now, key, client);
        true
    }

    /// Answers a request with a stream. Its ticket stays open until the connection ends.
    pub fn begin_stream(&mut self, now: Millis, ticket: Ticket, response: Response) {
        let Some(&PendingRequest { client: key, call, .. }) = self.waiting.get(&ticket) else { return };
        let client = self.table.get_mut(key).expect("tickets of closed connections are forgotten");
        client.begin_stream(ticket);
        client.connection.respond(now, call, Ok(response));
        self.work.collect_calls(now, key, client);
    }

    /// Handles the deadlines that are due.
    pub fn handle_deadline(&mut self, now: Millis) {
        while let Some(ticket) = self.heartbeats.take_silent(now) {
            log::debug!("closing the connection of a waiter that sends no heartbeats");
            self.close(self.waiting[&ticket].client);
        }
        while self.deadlines.first().is_some_and(|(deadline, _)| *deadline <= now) {
            let (_, key) = self.deadlines.pop_first().expect("a deadline is due");
            let client = self.table.get_mut(key).expect("closed connections have no deadline");
            client.deadline = Millis::NEVER;
            // The next deadline is inserted at the end of the turn.
            client.handle_deadline(now);
            self.work.collect_calls(now, key, client);
        }
    }

    /// When [`Clients::handle_deadline`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        let first = self.deadlines.first().map(|(deadline, _)| *deadline);
        first.into_iter().chain(self.heartbeats.next_deadline()).min()
    }

    /// Writes queued output, and updates the state of each connection that was active in this turn.
    pub fn write(&mut self, now: Millis) {
        let touched_count = self.work.touched.len();
        let stream_count = self.work.streams.len().min(WATCHERS_PER_TURN_MAX);
        if let Some(equal_share) = CLIENTS_WRITE_BYTES_PER_TURN.checked_div(touched_count + stream_count) {
            let share = equal_share.clamp(TRANSFER_BYTES_MIN, CLIENT_WRITE_BYTES_PER_TURN_MAX);
            // A connection that has more to send is listed again, for the next turn.
            for _ in 0..touched_count {
                if let Some(key) = self.work.take_touched(&mut self.table) {
                    self.service(now, key, share);
                }
            }
            for _ in 0..stream_count {
                if let Some(key) = self.work.take_stream(&mut self.table) {
                    self.service(now, key, share);
                }
            }
        }
        self.maintain_memory(now);
    }

    fn service(&mut self, now: Millis, key: Key, budget: usize) {
        let is_frugal = self.is_memory_short();
        let Some(client) = self.table.get_mut(key) else { return };
        client.set_frugal(now, is_frugal);
        let Ok(has_more) = client.write(now, budget) else { return self.close(key) };
        if client.connection.is_finished() {
            return self.close(key);
        }

        let deadline = client.connection.next_deadline();
        if deadline < client.deadline {
            self.deadlines.remove(&(client.deadline, key));
            self.deadlines.insert((deadline, key));
            client.deadline = deadline;
        }

        if let Some(ticket) = client.drained_stream() {
            self.drained.push(ticket);
        }
        if has_more {
            self.work.touch(key, client);
        }
        self.work.list_if_readable(key, client);
        self.work.list_if_has_call(key, client);
        self.count_memory(key);
        self.enforce_memory_limit(now);
    }

    /// Closes a connection.
    pub(super) fn close(&mut self, key: Key) {
        let Some(client) = self.table.remove(key) else { return };
        client.connection.log_unanswered();
        self.memory_bytes -= client.memory_bytes;
        self.surplus.remove(&key);
        if client.is_parked
            && let Some(uploads) = self.uploads.get_mut(&client.owner())
        {
            uploads.retain(|other| *other != key);
        }
        self.deadlines.remove(&(client.deadline, key));
        for ticket in client.tickets {
            self.heartbeats.forget(ticket);
            self.waiting.remove(&ticket);
            self.cancelled.push(ticket);
        }
    }

    /// Whether work is left that no poll event will announce.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.work.is_empty()
    }

    /// Makes each connection answer the requests that it has received, and then close.
    pub fn start_shutdown(&mut self, now: Millis) {
        for key in self.table.keys() {
            let client = self.table.get_mut(key).expect("just listed");
            client.connection.start_shutdown(now);
            self.work.collect_calls(now, key, client);
        }
    }

    /// Sends the new list of members to the watches that have asked for it.
    pub(crate) fn announce_members(&mut self, now: Millis) {
        for key in self.table.keys() {
            let client = self.table.get_mut(key).expect("just listed");
            let has_sent = client.connection.announce_members(now);
            if has_sent {
                self.work.collect_calls(now, key, client);
            }
        }
    }

    /// The number of connections.
    #[must_use]
    pub fn count(&self) -> usize {
        self.table.count()
    }
}

/// The connection of a request in progress.
fn connection_of<'a>(
    ticket: Ticket,
    waiting: &FxHashMap<Ticket, PendingRequest>,
    table: &'a mut Slab<ClientSocket>,
) -> Option<(Key, &'a mut ClientSocket)> {
    let key = waiting.get(&ticket)?.client;
    Some((key, table.get_mut(key)?))
}

/// Delivers watch events, listings and backups to clients.
impl Outlets for Clients {
    fn spare_bytes(&self) -> usize {
        self.memory_bytes_max.saturating_sub(self.memory_bytes)
    }

    fn unsent_bytes(&self, id: Ticket) -> Option<usize> {
        let key = self.waiting.get(&id)?.client;
        self.table.get(key)?.connection.stream_unsent_bytes()
    }

    fn send(&mut self, now: Millis, id: Ticket, event: &Arc<[u8]>) {
        let Some((key, client)) = connection_of(id, &self.waiting, &mut self.table) else { return };
        client.send_piece(now, event);
        self.work.list_stream(key, client);
    }

    fn close(&mut self, id: Ticket) {
        let Some((key, client)) = connection_of(id, &self.waiting, &mut self.table) else { return };
        log::debug!("aborted a client's stream");
        client.connection.abort_stream();
        self.work.touch(key, client);
    }

    fn end(&mut self, now: Millis, id: Ticket) {
        let Some((key, client)) = connection_of(id, &self.waiting, &mut self.table) else { return };
        client.connection.end_stream(now);
        self.work.touch(key, client);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, Shutdown};

    use mio::net::TcpStream;
    use mio::{Events, Poll};

    use super::*;
    use crate::common::content_type::TEXT;
    use crate::common::limits::CLIENTS_REFUSED_MAX;
    use crate::node::http::status::Status;
    use crate::node::net::socket::Tcp;
    use crate::node::net::source::Source;

    const NOW: Millis = Millis(1_000);

    /// The table, and a listener for making connections to it.
    struct World {
        poll: Poll,
        tcp: Tcp,
        clients: Clients,
        listener: std::net::TcpListener,
    }

    impl World {
        fn new() -> World {
            let poll = Poll::new().unwrap();
            let tcp = Tcp(Rc::new(poll.registry().try_clone().unwrap()));
            let clients = Clients::new(Rc::default(), 100);
            let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            World { poll, tcp, clients, listener }
        }

        fn connect(&mut self) -> std::net::TcpStream {
            let client = std::net::TcpStream::connect(self.listener.local_addr().unwrap()).unwrap();
            let (stream, _) = self.listener.accept().unwrap();
            stream.set_nonblocking(true).unwrap();
            self.clients.accept(NOW, self.tcp.socket(TcpStream::from_std(stream)));
            client
        }

        /// A turn without the node: reads the input and writes the output.
        fn turn(&mut self) -> (Vec<(Ticket, Action)>, Vec<Ticket>) {
            let mut events = Events::with_capacity(64);
            self.poll.poll(&mut events, Some(std::time::Duration::from_millis(1))).unwrap();
            for event in &events {
                if let Source::Client(key) = Source::of(event.token()) {
                    self.clients.handle_event(NOW, key, event.into());
                }
            }
            self.clients.read(NOW);
            let calls = std::iter::from_fn(|| self.clients.take_call()).collect();
            self.clients.write(NOW);
            (calls, std::mem::take(&mut self.clients.cancelled))
        }

        fn call(&mut self) -> (Ticket, Action) {
            for _ in 0..100_000 {
                let (calls, _) = self.turn();
                if let Some(call) = calls.into_iter().next() {
                    return call;
                }
            }
            panic!("no request arrived")
        }

        /// Runs turns until a request is cancelled.
        fn cancelled_ticket(&mut self) -> Option<Ticket> {
            for _ in 0..100_000 {
                let (_, cancelled) = self.turn();
                if let Some(ticket) = cancelled.first() {
                    return Some(*ticket);
                }
            }
            None
        }
    }

    /// A request that was sent before a long standstill is not executed after it.
    #[test]
    fn requests_from_before_a_long_standstill_are_dropped() {
        for (pause, left) in [(IDEMPOTENCY_MS_MIN / 4, 1), (IDEMPOTENCY_MS_MIN, 0)] {
            let mut world = World::new();
            world.connect().write_all(b"DELETE /v1/storage/key/k HTTP/1.1\r\nhost: k\r\n\r\n").unwrap();
            world.clients.read(NOW.after(pause));
            assert_eq!(world.clients.count(), left);
        }
    }

    /// Connections beyond the limit are closed after a short timeout, to make room for new ones, which may be health
    /// checks.
    #[test]
    fn surplus_connections_do_not_block_the_queue() {
        let mut world = World::new();
        let _clients: Vec<_> = (0..100 + CLIENTS_REFUSED_MAX).map(|_| world.connect()).collect();
        assert!(!world.clients.can_accept(NOW));
        assert!(world.clients.can_accept(NOW.after(crate::common::limits::SURPLUS_TIMEOUT_MS)));
        assert_eq!(world.clients.count(), 100);
    }

    #[test]
    fn a_connection_for_heartbeats_gives_way_at_once() {
        for (header, count) in [("", 2), ("Keva-Heartbeat: ?1\r\n", 1)] {
            let mut world = World::new();
            world.clients.connections_max = 1;
            let mut check = world.connect();
            check
                .write_all(format!("GET /readyz HTTP/1.1\r\nHost: localhost\r\n{header}\r\n").as_bytes())
                .unwrap();
            let (ticket, _) = world.call();
            world.clients.respond(NOW, ticket, Ok(Response::empty(Status::OK)));
            world.turn();
            let _other = world.connect();
            assert_eq!(world.clients.count(), count);
        }
    }

    #[test]
    fn streams_are_written_in_several_turns() {
        let mut world = World::new();
        world.clients.connections_max = 1_000;
        let mut streams = Vec::new();
        for _ in 0..=WATCHERS_PER_TURN_MAX {
            let mut socket = world.connect();
            socket.write_all(b"GET /v1/storage/keys?watch HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
            let (ticket, action) = world.call();
            let Action::Submit(submission) = action else { panic!("{action:?}") };
            let Delivery::Stream(stream) = submission.delivery else { panic!("{submission:?}") };
            world.clients.begin_stream(NOW, ticket, stream.head.response(Default::default()));
            streams.push((ticket, socket));
        }
        world.turn();

        for (ticket, _) in &streams {
            world.clients.send(NOW, *ticket, &Arc::from(&b"event"[..]));
        }
        for left in [1, 0] {
            assert!(world.clients.has_work());
            world.clients.write(NOW);
            let unwritten =
                streams.iter().filter(|(ticket, _)| world.clients.unsent_bytes(*ticket) > Some(0));
            assert_eq!(unwritten.count(), left);
        }
    }

    /// A connection is listed at most once in the queue of readable connections, however much its client sends.
    #[test]
    fn a_connection_is_queued_only_once() {
        let mut world = World::new();
        let mut client = world.connect();
        client
            .write_all(b"PUT /v1/storage/key/k HTTP/1.1\r\nhost: k\r\ncontent-length: 16777216\r\n\r\n")
            .unwrap();
        for _ in 0..100 {
            client.write_all(&[b'v'; 100_000]).unwrap();
            world.turn();
            assert!(world.clients.work.readable.len() <= 1);
        }
    }

    /// The memory of all connections stays within [`CLIENTS_MEMORY_BYTES_MAX`] in every turn.
    #[test]
    fn the_largest_connections_are_closed() {
        const LARGE: usize = 16 << 20;
        let mut world = World::new();
        let mut sockets: Vec<_> =
            (0..2 * CLIENTS_MEMORY_BYTES_MAX / LARGE).map(|_| world.connect()).collect();
        sockets.push(world.connect());
        let mut calls = Vec::new();
        for socket in &mut sockets {
            socket.write_all(b"GET /v1/storage/key/k HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
            calls.push(world.call());
        }

        let count = calls.len();
        for (position, (ticket, _)) in calls.into_iter().enumerate() {
            let bytes = if position + 1 == count { 100_000 } else { LARGE };
            world.clients.respond(NOW, ticket, Ok(Response::new(Status::OK, TEXT, vec![0; bytes])));
        }
        world.turn();

        assert!(world.clients.memory_bytes <= CLIENTS_MEMORY_BYTES_MAX, "{}", world.clients.memory_bytes);
        let left = world.clients.count();
        assert!((count / 2 - 1..count / 2 + 2).contains(&left), "{left} of {count}");
        let sizes = world.clients.table.iter().map(|(_, socket)| socket.memory_bytes);
        assert_eq!(world.clients.memory_bytes, sizes.sum::<usize>());
        assert!(sockets.pop().unwrap().read(&mut [0; 100]).unwrap() > 0, "a small connection stays open");
    }

    /// A client that closes its side while it waits for a change is dropped at once. That holds even if it
    /// asked to close the connection, or has pipelined so many requests that reading is paused.
    #[test]
    fn a_waiting_client_that_half_closes_is_dropped() {
        let wait = "GET /v1/storage/key/k?wait=5m HTTP/1.1\r\nHost: localhost\r\n";
        let list = "GET /v1/storage/keys?wait=5m HTTP/1.1\r\nHost: localhost\r\nIf-None-Match: \"1\"\r\n";
        for request in [
            format!("{wait}\r\n"),
            format!("{wait}Connection: close\r\n\r\n"),
            format!("{list}\r\n"),
            format!("{wait}\r\n{}", "GET /v1/storage/key/k HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(100)),
        ] {
            let mut world = World::new();
            let mut socket = world.connect();
            socket.write_all(request.as_bytes()).unwrap();
            let (ticket, action) = world.call();
            let Action::Submit(submission) = action else { panic!("{action:?}") };
            world.clients.expect_reply(ticket, submission.delivery);
            let (_, cancelled) = world.turn();
            assert!(cancelled.is_empty(), "{cancelled:?}");
            assert_eq!(world.clients.count(), 1);

            socket.shutdown(Shutdown::Write).unwrap();
            assert_eq!(world.cancelled_ticket(), Some(ticket), "{request}");
            assert!(world.clients.count() == 0 && world.clients.waiting.is_empty());
        }
    }

    /// A connection that only watches should take at most 2 KiB. Its socket and its pending request must be small
    /// enough to leave room for its subscription.
    #[test]
    fn an_idle_connection_is_small() {
        let socket = size_of::<ClientSocket>();
        let waiting = size_of::<PendingRequest>();
        assert!(socket + 2 * (waiting + size_of::<Ticket>()) <= 1400, "{socket} and {waiting} bytes");
    }
}
