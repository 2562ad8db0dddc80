//! The table of clients' connections: what they ask, what they are answered, and how much they may take.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::api::{Action, Render};
use crate::http::response::Response;
use crate::limits::{
    CLIENT_IDLE_MS_MIN, CLIENT_READ_BYTES_PER_TURN_MAX, CLIENT_WRITE_BYTES_PER_TURN_MAX,
    CLIENTS_MEMORY_BYTES_MAX, CLIENTS_READ_BYTES_PER_TURN_MAX, CLIENTS_REFUSED_MAX, IDEMPOTENCY_MS_MIN,
    READ_BYTES_MAX, WATCHERS_PER_TURN_MAX,
};
use crate::net::slab::{Key, Slab};
use crate::net::socket::{Readiness, Socket};
use crate::net::source::Source;
use crate::net::throttle::Throttle;
use crate::replica::io::Ticket;
use crate::server::client::{Call, CallId, ClientConnection, ClientContext};
use crate::server::client_socket::ClientSocket;
use crate::server::clock::Standstill;
use crate::util::time::Millis;
use crate::watch::Outlets;

/// All clients' connections.
///
/// Calling order in a turn: [`Clients::handle_event`] and [`Clients::accept`], [`Clients::read`],
/// [`Clients::take_call`] until it returns `None`, [`Clients::handle_deadline`], [`Clients::respond`] for every answer,
/// [`Clients::write`]. Then what is `cancelled` and `drained` is taken out.
///
/// A connection may stand in one of the lists more than once, or be gone already: the second look finds nothing to do.
#[derive(Debug)]
pub struct Clients {
    context: Rc<ClientContext>,
    connections_max: usize,
    table: Slab<ClientSocket>,
    /// Sockets that may have more to read and whose connections want it.
    readable: Vec<Key>,
    /// Connections to look after at the end of the turn.
    touched: Vec<Key>,
    /// Streams that have got events, each once. One change may be for thousands, so they take several turns.
    streams: VecDeque<Key>,
    /// Connections with a request that the node may begin with.
    callers: VecDeque<Key>,
    pub(super) waiting: FxHashMap<Ticket, Waiting>,
    next_ticket: u64,
    /// Tickets whose clients went away.
    pub(super) cancelled: Vec<Ticket>,
    /// Streams that take more than they did.
    pub(super) drained: Vec<Ticket>,
    /// When to look at which connection again. Deadlines move with every request, mostly to a later time. An entry is
    /// therefore only ever moved to an earlier time; one that comes up too early is filed again. A turn costs nothing
    /// per connection.
    deadlines: BTreeSet<(Millis, Key)>,
    memory_bytes: usize,
    warnings: Throttle,
    standstill: Standstill,
    scratch: Vec<u8>,
}

/// A request without an answer, or whose answer is a stream that has not ended.
#[derive(Debug)]
pub(super) struct Waiting {
    client: Key,
    call: CallId,
    pub(super) lost_ms: u64,
    /// What becomes of the replica's reply. `None`: it was not asked, or the stream was begun.
    render: Option<Render>,
}

impl Clients {
    /// A table for up to `connections_max` connections.
    #[must_use]
    pub fn new(context: Rc<ClientContext>, connections_max: usize) -> Clients {
        Clients {
            context,
            connections_max,
            table: Slab::default(),
            readable: Vec::new(),
            touched: Vec::new(),
            streams: VecDeque::new(),
            callers: VecDeque::new(),
            waiting: FxHashMap::default(),
            next_ticket: 1,
            cancelled: Vec::new(),
            drained: Vec::new(),
            deadlines: BTreeSet::new(),
            memory_bytes: 0,
            warnings: Throttle::default(),
            standstill: Standstill::default(),
            scratch: vec![0; READ_BYTES_MAX],
        }
    }

    /// Whether another connection can be taken, and be it to tell it that it is one too many.
    pub fn has_room(&mut self, now: Millis) -> bool {
        let most = self.connections_max + CLIENTS_REFUSED_MAX;
        if self.table.count() >= most {
            self.close_idlest(now);
        }
        if self.table.count() >= most {
            // Otherwise thousands that never hang up would keep a health check waiting in the system's queue.
            let spent = self.table.iter().filter(|(_, it)| it.connection.is_spent_surplus(now));
            let surplus: Vec<Key> = spent.map(|(key, _)| key).collect();
            surplus.into_iter().for_each(|key| self.close(key));
        }
        self.table.count() < most
    }

    /// With many connections several at once: looking at all of them takes its time. Where clients have tokens, those
    /// come first who have shown none, idle or not, in the order in which they came; few newcomers among them come last.
    fn close_idlest(&mut self, now: Millis) {
        let strangers = self.table.iter().filter(|(_, it)| it.connection.stranger_since().is_some()).count();
        let newcomer = if 2 * strangers > self.connections_max { 0 } else { 2 };
        let order = |(key, socket): (Key, &ClientSocket)| {
            let is_old = |since: &Millis| now - *since >= CLIENT_IDLE_MS_MIN;
            let idle = socket.connection.idle_since().filter(|since| !socket.wants_read() && is_old(since));
            let stranger = socket.connection.stranger_since();
            let stranger = stranger.map(|since| (if is_old(&since) { 0 } else { newcomer }, since, key));
            stranger.or_else(|| Some((1, idle?, key)))
        };
        let mut closable: Vec<(u8, Millis, Key)> = self.table.iter().filter_map(order).collect();
        closable.sort_unstable();
        for (.., key) in closable.into_iter().take(1 + self.connections_max / 1024) {
            self.close(key);
        }
    }

    /// Takes a connection to this node's port for clients. When there are as many as there may be, the one that has
    /// been idle for longest makes room; when none is idle, this one is told that it is one too many.
    pub fn accept(&mut self, now: Millis, socket: Box<dyn Socket>) {
        let context = Rc::clone(&self.context);
        if self.table.count() >= self.connections_max {
            self.close_idlest(now);
        }
        let is_too_many = self.table.count() >= self.connections_max;
        if is_too_many && self.warnings.permits(now) {
            log::warn!(
                "refusing clients: there are {} connections already, and none is idle; client_connections in keva.toml \
                 sets the limit",
                self.connections_max
            );
        }
        let new = if is_too_many { ClientConnection::surplus } else { ClientConnection::new };
        let key = self.table.insert(ClientSocket::new(socket, new(now, context)));
        let client = self.table.get_mut(key).expect("just inserted");
        match client.socket.register(Source::Client(key), self.context.limits.stall_timeout_ms) {
            Ok(()) => self.touch(key),
            Err(error) => {
                log::debug!("cannot use a client's connection: {error}");
                self.table.remove(key);
            }
        }
    }

    /// Takes what the poll reports about a connection. Reading itself waits for [`Clients::read`].
    pub fn handle_event(&mut self, now: Millis, key: Key, readiness: Readiness) {
        let Some(client) = self.table.get_mut(key) else { return };
        // Both directions are closed: nobody reads an answer.
        if readiness.is_over {
            return self.close(key);
        }
        client.handle_event(now, readiness);
        self.list_if_readable(key);
        self.touch(key);
    }

    /// Reads what came, up to a bound per connection and one for all. No request may take longer than half of the time for
    /// which idempotency keys are kept. After a longer standstill, all connections are closed that were there before.
    pub fn read(&mut self, now: Millis) {
        if self.standstill.look(now) > IDEMPOTENCY_MS_MIN / 2 {
            self.table.keys().into_iter().for_each(|key| self.close(key));
        }
        let mut budget = CLIENTS_READ_BYTES_PER_TURN_MAX;
        let listed = take_list(&mut self.readable);
        for (position, key) in listed.iter().copied().enumerate() {
            if budget == 0 {
                // They come first in the next turn.
                self.readable.splice(0..0, listed[position..].iter().copied());
                break;
            }
            let Some(client) = self.table.get_mut(key) else { continue };
            client.is_listed = false;
            let most = CLIENT_READ_BYTES_PER_TURN_MAX.min(budget);
            let (count, is_over) = client.read(now, &mut self.scratch, most);
            budget = budget.saturating_sub(count);
            if is_over {
                self.close(key);
                continue;
            }
            self.list_if_readable(key);
            self.list_if_calling(key);
            self.touch(key);
        }
    }

    /// The next request for the node, and its name. Connections take turns.
    pub fn take_call(&mut self) -> Option<(Ticket, Action)> {
        while let Some(key) = self.callers.pop_front() {
            let Some(client) = self.table.get_mut(key) else { continue };
            let Some((read_at, Call { id: call, action })) = client.take_call() else { continue };
            let ticket = Ticket(self.next_ticket);
            self.next_ticket += 1;
            client.tickets.push(ticket);
            if matches!(&action, Action::Submit { render: Render::Watch(_) | Render::Wait(_), .. }) {
                client.expect_to_follow(self.context.limits.stall_timeout_ms);
            }
            let lost_ms = self.standstill.lost_ms(read_at);
            self.waiting.insert(ticket, Waiting { client: key, call, lost_ms, render: None });
            return Some((ticket, action));
        }
        None
    }

    /// The replica will answer a request: what becomes of its reply.
    ///
    /// # Panics
    /// When the client is not there: its request or reply was just taken.
    pub fn expect_reply(&mut self, ticket: Ticket, render: Render) {
        let waiting = self.waiting.get_mut(&ticket).expect("it was just taken");
        waiting.render = Some(render);
        let key = waiting.client;
        self.list_if_calling(key);
    }

    /// What becomes of the replica's reply to a request. `None` when the client went away, or gets a stream.
    pub fn take_render(&mut self, ticket: Ticket) -> Option<Render> {
        self.waiting.get_mut(&ticket)?.render.take()
    }

    /// All requests without an answer, in no order.
    pub fn waiting(&self) -> impl Iterator<Item = (Ticket, &Render)> {
        self.waiting.iter().filter_map(|(ticket, waiting)| Some((*ticket, waiting.render.as_ref()?)))
    }

    /// Answers a request. It is sent by [`Clients::write`].
    pub fn respond(&mut self, now: Millis, ticket: Ticket, response: Response) {
        let Some(Waiting { client: key, call, .. }) = self.waiting.remove(&ticket) else { return };
        let client = self.table.get_mut(key).expect("tickets of closed connections are forgotten");
        client.tickets.retain(|open| *open != ticket);
        client.connection.respond(now, call, response);
        self.collect_calls(now, key);
    }

    /// Answers a request with a stream. Its ticket stays open until the connection ends.
    pub fn begin_stream(&mut self, now: Millis, ticket: Ticket, response: Response) {
        let Some(&Waiting { client: key, call, .. }) = self.waiting.get(&ticket) else { return };
        let client = self.table.get_mut(key).expect("tickets of closed connections are forgotten");
        client.begin_stream(ticket);
        client.connection.respond(now, call, response);
        self.collect_calls(now, key);
    }

    /// Does what is due.
    pub fn handle_deadline(&mut self, now: Millis) {
        while self.next_deadline().is_some_and(|deadline| deadline <= now) {
            let (_, key) = self.deadlines.pop_first().expect("just looked at");
            let client = self.table.get_mut(key).expect("closed connections have no deadline");
            client.deadline = Millis::NEVER;
            // Whatever came of it, the next deadline is filed at the end of the turn.
            client.handle_deadline(now);
            self.collect_calls(now, key);
        }
    }

    /// When [`Clients::handle_deadline`] wants to be called.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Gives the sockets what they take, and looks after every connection that something happened to.
    pub fn write(&mut self, now: Millis) {
        for key in take_list(&mut self.touched) {
            self.look_after(now, key);
        }
        for _ in 0..WATCHERS_PER_TURN_MAX {
            let Some(key) = self.streams.pop_front() else { break };
            self.table.get_mut(key).into_iter().for_each(|client| client.is_queued = false);
            self.look_after(now, key);
        }
        if self.memory_bytes > CLIENTS_MEMORY_BYTES_MAX {
            self.close_largest(now);
        }
    }

    fn look_after(&mut self, now: Millis, key: Key) {
        let Some(client) = self.table.get_mut(key) else { return };
        let Ok(has_more) = client.write(now, CLIENT_WRITE_BYTES_PER_TURN_MAX) else { return self.close(key) };
        if client.connection.is_finished() {
            return self.close(key);
        }
        let held = client.connection.memory_bytes();
        self.memory_bytes = self.memory_bytes + held - std::mem::replace(&mut client.memory_bytes, held);
        let deadline = client.connection.next_deadline();
        if deadline < client.deadline {
            self.deadlines.remove(&(client.deadline, key));
            self.deadlines.insert((deadline, key));
            client.deadline = deadline;
        }
        self.drained.extend(client.drained_stream());
        if has_more {
            self.touch(key);
        }
        self.list_if_readable(key);
        self.list_if_calling(key);
    }

    /// Too much memory is held by connections. Clients that do not read their answers are the likely ones.
    fn close_largest(&mut self, now: Millis) {
        let mut largest: Vec<(usize, Key)> =
            self.table.iter().map(|(key, client)| (client.memory_bytes, key)).collect();
        largest.sort_unstable_by(|one, other| other.cmp(one));
        let held = self.memory_bytes;
        for (bytes, key) in largest {
            if self.memory_bytes <= CLIENTS_MEMORY_BYTES_MAX {
                break;
            }
            if self.warnings.permits(now) {
                log::warn!(
                    "closed a client's connection that held {bytes} bytes: all connections together held {held}"
                );
            }
            self.close(key);
        }
    }

    /// Closes a connection.
    fn close(&mut self, key: Key) {
        let Some(client) = self.table.remove(key) else { return };
        self.memory_bytes -= client.memory_bytes;
        self.deadlines.remove(&(client.deadline, key));
        for ticket in client.tickets {
            self.waiting.remove(&ticket);
            self.cancelled.push(ticket);
        }
    }

    /// Whether there is work that no event will announce.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !(self.readable.is_empty()
            && self.touched.is_empty()
            && self.streams.is_empty()
            && self.callers.is_empty())
    }

    /// Every connection answers what it has received, then closes.
    pub fn start_shutdown(&mut self, now: Millis) {
        for key in self.table.keys() {
            self.table.get_mut(key).expect("just listed").connection.start_shutdown(now);
            self.collect_calls(now, key);
        }
    }

    /// How many connections there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.table.count()
    }

    /// Something happened to a connection: requests may have become complete, output may be there.
    fn collect_calls(&mut self, now: Millis, key: Key) {
        self.table.get_mut(key).expect("the caller has just used it").collect_calls(now);
        self.list_if_calling(key);
        self.touch(key);
    }

    fn list_if_calling(&mut self, key: Key) {
        if self.table.get(key).is_some_and(ClientSocket::has_call) {
            self.callers.push_back(key);
        }
    }

    fn touch(&mut self, key: Key) {
        // Many answers in a row may be for one connection.
        if self.touched.last() != Some(&key) {
            self.touched.push(key);
        }
    }

    fn list_if_readable(&mut self, key: Key) {
        if let Some(client) = self.table.get_mut(key).filter(|it| it.wants_read() && !it.is_listed) {
            client.is_listed = true;
            self.readable.push(key);
        }
    }

    fn streaming(&mut self, ticket: Ticket) -> Option<(Key, &mut ClientSocket)> {
        let key = self.waiting.get(&ticket)?.client;
        self.table.get_mut(key).map(|client| (key, client))
    }
}

/// Takes the list of a turn. That of the next turn is likely to be as long, and should not grow step by step.
fn take_list(list: &mut Vec<Key>) -> Vec<Key> {
    std::mem::replace(list, Vec::with_capacity(2 * list.len()))
}

/// Where the events of watched keys go.
impl Outlets for Clients {
    fn unsent_bytes(&self, id: Ticket) -> Option<usize> {
        self.table.get(self.waiting.get(&id)?.client)?.connection.stream_unsent_bytes()
    }

    fn send(&mut self, now: Millis, id: Ticket, event: &Arc<[u8]>) {
        let Some((key, client)) = self.streaming(id) else { return };
        client.send_piece(now, event);
        if !std::mem::replace(&mut client.is_queued, true) {
            self.streams.push_back(key);
        }
    }

    fn close(&mut self, id: Ticket) {
        let Some((key, client)) = self.streaming(id) else { return };
        log::debug!("broke off a client's stream");
        client.connection.abort_stream();
        self.touch(key);
    }

    fn end(&mut self, now: Millis, id: Ticket) {
        let Some((key, client)) = self.streaming(id) else { return };
        client.connection.end_stream(now);
        self.touch(key);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, Shutdown};

    use mio::net::TcpStream;
    use mio::{Events, Poll};

    use super::*;
    use crate::http::response::TEXT;
    use crate::http::status::Status;
    use crate::net::socket::Tcp;

    const NOW: Millis = Millis(1_000);

    /// The table, and the other ends of its connections.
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

        /// A turn without the node: what came is read, what is there is sent.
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
            std::iter::repeat_with(|| self.turn().0).take(100_000).flatten().next().expect("a request")
        }
    }

    /// What was sent before a long standstill is not done after it.
    #[test]
    fn old_requests_are_not_heard() {
        for (pause, left) in [(IDEMPOTENCY_MS_MIN / 4, 1), (IDEMPOTENCY_MS_MIN, 0)] {
            let mut world = World::new();
            world.connect().write_all(b"DELETE /v1/storage/key/k HTTP/1.1\r\nhost: k\r\n\r\n").unwrap();
            world.clients.read(NOW.after(pause));
            assert_eq!(world.clients.count(), left);
        }
    }

    /// Connections that are too many make room for the next ones, which may ask how the node is.
    #[test]
    fn surplus_connections_do_not_block_the_queue() {
        let mut world = World::new();
        let _clients: Vec<_> = (0..100 + CLIENTS_REFUSED_MAX).map(|_| world.connect()).collect();
        assert!(!world.clients.has_room(NOW));
        assert!(world.clients.has_room(NOW.after(crate::limits::SURPLUS_TIMEOUT_MS)));
        assert_eq!(world.clients.count(), 100);
    }

    #[test]
    fn streams_are_written_in_several_turns() {
        let mut world = World::new();
        world.clients.connections_max = 1_000;
        let mut streams = Vec::new();
        for _ in 0..=WATCHERS_PER_TURN_MAX {
            let mut socket = world.connect();
            socket.write_all(b"GET /v1/storage/keys?watch HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
            let (ticket, Action::Submit { render: Render::Watch(watch), .. }) = world.call() else {
                panic!("a watch")
            };
            world.clients.begin_stream(NOW, ticket, watch.stream.response(Default::default()));
            streams.push((ticket, socket));
        }
        world.turn();
        streams.iter().for_each(|(ticket, _)| world.clients.send(NOW, *ticket, &Arc::from(&b"event"[..])));
        for left in [1, 0] {
            assert!(world.clients.has_work());
            world.clients.write(NOW);
            assert_eq!(
                streams.iter().filter(|(id, _)| world.clients.unsent_bytes(*id) > Some(0)).count(),
                left
            );
        }
    }

    /// Whoever sends much has one place in the queue, as everybody else.
    #[test]
    fn nobody_queues_twice() {
        let mut world = World::new();
        let mut client = world.connect();
        client
            .write_all(b"PUT /v1/storage/key/k HTTP/1.1\r\nhost: k\r\ncontent-length: 16777216\r\n\r\n")
            .unwrap();
        for _ in 0..100 {
            client.write_all(&[b'v'; 100_000]).unwrap();
            world.turn();
            assert!(world.clients.readable.len() <= 1);
        }
    }

    /// The memory of all connections is bounded by [`CLIENTS_MEMORY_BYTES_MAX`], in every turn, and those that
    /// hold most give it back.
    #[test]
    fn the_largest_connections_are_closed() {
        const LARGE: usize = 16 << 20;
        let mut world = World::new();
        let mut sockets: Vec<_> =
            (0..2 * CLIENTS_MEMORY_BYTES_MAX / LARGE).map(|_| world.connect()).collect();
        sockets.push(world.connect());
        let mut asked = Vec::new();
        for socket in &mut sockets {
            socket.write_all(b"GET /v1/storage/key/k HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
            asked.push(world.call());
        }
        let count = asked.len();
        for (position, (ticket, _)) in asked.into_iter().enumerate() {
            let bytes = if position + 1 == count { 100_000 } else { LARGE };
            world.clients.respond(NOW, ticket, Response::new(Status::OK, TEXT, vec![0; bytes]));
        }
        world.turn();
        assert!(world.clients.memory_bytes <= CLIENTS_MEMORY_BYTES_MAX, "{}", world.clients.memory_bytes);
        let left = world.clients.count();
        assert!((count / 2 - 1..count / 2 + 2).contains(&left), "{left} of {count}");
        let held = world.clients.table.iter().map(|(_, socket)| socket.memory_bytes);
        assert_eq!(world.clients.memory_bytes, held.sum::<usize>());
        assert!(sockets.pop().unwrap().read(&mut [0; 100]).unwrap() > 0, "who holds little is left alone");
    }

    /// A client that closes its side while it waits for a change is gone: its place is free at once, also when its
    /// request was the last one, or so many wait that nothing more is read.
    #[test]
    fn who_waits_and_hangs_up_is_gone() {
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
            let Action::Submit { render, .. } = action else { panic!("{action:?}") };
            world.clients.expect_reply(ticket, render);
            assert_eq!((world.turn().1, world.clients.count()), (vec![], 1));
            socket.shutdown(Shutdown::Write).unwrap();
            let cancelled = std::iter::repeat_with(|| world.turn().1).take(100_000).flatten().next();
            assert_eq!(cancelled, Some(ticket), "{request}");
            assert!(world.clients.count() == 0 && world.clients.waiting.is_empty());
        }
    }

    /// With what the hub has for it and what tables add, a connection that only watches has at most 2 KiB.
    #[test]
    fn an_idle_connection_is_small() {
        let (socket, waiting) = (size_of::<ClientSocket>(), size_of::<Waiting>());
        assert!(socket + 2 * (waiting + size_of::<Ticket>()) <= 1400, "{socket} and {waiting} bytes");
    }
}
