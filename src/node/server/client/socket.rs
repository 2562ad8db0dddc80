//! One client's socket and its HTTP connection.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;

use crate::common::limits::VALUE_BYTES_MAX;
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::Millis;
use crate::node::api::action::Effect;
use crate::node::api::responder::Answer;
use crate::node::http::status::Status;
use crate::node::kv::command::Command;
use crate::node::net::socket::{Readiness, Socket};
use crate::node::replica::io::{Request, Ticket};
use crate::node::server::client::{Call, CallId, ClientConnection};
use crate::node::watch::DrainNotice;

/// Moves bytes between a socket and its [`ClientConnection`], and orders the connection's requests.
/// [`Clients`](crate::node::server::client::clients::Clients) holds all of these sockets.
#[derive(Debug)]
pub(crate) struct ClientSocket {
    pub(crate) socket: Box<dyn Socket>,
    pub(crate) connection: ClientConnection,
    /// The client's IP address, as text.
    pub(crate) address: Rc<str>,
    /// The client, as long as it has sent no token.
    address_id: ClientId,
    /// Complete requests that have not started yet, each with the time at which it was read.
    calls: VecDeque<(Millis, Call)>,
    /// The time of the last read.
    read_at: Millis,
    /// Requests in progress, including an open stream. All of them have the same `order`.
    pub(crate) tickets: Vec<Ticket>,
    order: Order,
    /// A request waits for a read barrier, or in the queue of large writes. Later ones must not overtake it.
    pub(crate) is_paused: bool,
    /// Set if the last response is a stream.
    stream: Option<Stream>,
    /// The connection is queued for reading in `WorkLists::readable`. It is read once in a turn.
    pub(crate) is_listed: bool,
    /// The connection is in `WorkLists::touched`. It is written once in a turn.
    pub(crate) is_touched: bool,
    /// The connection is in `WorkLists::streams`, the queue of streams with new events to write.
    pub(crate) is_queued: bool,
    /// Reading is suspended because memory is short, and another connection of the same client is uploading a large
    /// body: see `memory.rs`.
    pub(crate) is_parked: bool,
    /// The socket may have more to read. Events are edge-triggered, so this is reported only once.
    is_readable: bool,
    /// The socket may accept more bytes.
    is_writable: bool,
    is_write_shut: bool,
    /// The connection's memory when it was last serviced, in bytes.
    pub(crate) memory_bytes: usize,
    /// When this connection is next checked for a timeout: the time under which `Clients::deadlines` lists it.
    pub(crate) deadline: Millis,
}

/// Which requests of a connection may be in progress together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Order {
    /// Reads may run together, because their order does not matter.
    Read,
    /// Writes may run together, because the log keeps them in order.
    Write,
    /// The request must run alone, because the log does not order it with the other writes: it is a renewal, or it
    /// waits for a lock.
    Alone,
}

impl Order {
    fn of(call: &Call) -> Order {
        match call.action.effect() {
            Effect::None | Effect::Transfer | Effect::Removal => Order::Read,
            Effect::Write => Order::Write,
            Effect::Renewal | Effect::Wait => Order::Alone,
        }
    }
}

/// The state of a streamed response.
#[derive(Clone, Copy, Debug)]
struct Stream {
    ticket: Ticket,
    drain_notice: DrainNotice,
}

/// The work of parsing a request beyond that of reading it, as an equivalent number of bytes.
fn parsing_effort(call: &Call) -> usize {
    const OPERATION_BYTES: usize = 256;

    let Some(Request::Write(write)) = call.action.request() else { return 0 };
    let Command::Transaction(transaction) = &write.command else { return 0 };
    OPERATION_BYTES * (transaction.conditions.len() + transaction.operations().count())
}

impl ClientSocket {
    pub(crate) fn new(socket: Box<dyn Socket>, mut connection: ClientConnection) -> ClientSocket {
        let address: Rc<str> = socket.remote_ip().to_string().into();
        connection.set_address(Rc::clone(&address));
        ClientSocket {
            address_id: ClientId::of(&address),
            address,
            socket,
            connection,
            calls: VecDeque::new(),
            read_at: Millis(0),
            tickets: Vec::new(),
            order: Order::Read,
            is_paused: false,
            stream: None,
            is_listed: false,
            is_touched: false,
            is_queued: false,
            is_parked: false,
            is_readable: false,
            is_writable: true,
            is_write_shut: false,
            memory_bytes: 0,
            deadline: Millis::NEVER,
        }
    }

    /// Sets a send timeout for a client that watches or waits. If its host vanishes, TCP would otherwise
    /// retransmit the next event or response for 15 minutes. Other clients get no such timeout, so they can
    /// pause while they read a value.
    pub(crate) fn set_send_timeout(&self, stall_ms: u64) {
        if let Err(error) = self.socket.expect_reader(stall_ms) {
            log::debug!("cannot set the send timeout of a client's connection: {error}");
        }
    }

    /// Handles a poll event.
    pub(crate) fn handle_event(&mut self, now: Millis, readiness: Readiness) {
        if readiness.is_readable || readiness.is_read_closed {
            self.is_readable = true;
        }
        if readiness.is_writable {
            self.is_writable = true;
        }

        self.socket.handle_event(readiness);
        if readiness.is_read_closed {
            // Data that the client sent before it closed its side may still be unread.
            self.connection.announce_end(now);
        }
    }

    /// The client that owns the connection: identified by its token, or else by its address.
    pub(crate) fn owner(&self) -> ClientId {
        self.connection.token_owner().unwrap_or(self.address_id)
    }

    /// The memory of the connection, beyond that of an idle one, in bytes.
    pub(crate) fn measure(&self) -> usize {
        self.connection.memory_bytes()
            + self.socket.buffered_bytes()
            + self.calls.capacity() * size_of::<(Millis, Call)>()
    }

    /// Frees the buffers that are empty.
    pub(crate) fn release_buffers(&mut self) {
        self.connection.release_buffers();
        if self.calls.is_empty() {
            self.calls = VecDeque::new();
        }
    }

    /// Whether a request is being read, or has not gone to the replica yet.
    pub(crate) fn holds_upload(&self) -> bool {
        self.connection.is_uploading() || self.is_paused || !self.calls.is_empty()
    }

    /// Whether the socket may have data and the connection wants it.
    pub(crate) fn wants_read(&self) -> bool {
        self.is_readable && !self.is_parked && self.connection.wants_input()
    }

    /// Reads up to about `budget` bytes, and collects the complete requests. Returns the cost in bytes
    /// (including [`Socket::take_effort`]), and whether the socket has failed.
    pub(crate) fn read(&mut self, now: Millis, scratch: &mut [u8], budget: usize) -> (usize, bool) {
        let mut total = 0;
        let mut is_over = false;
        while total < budget && self.wants_read() && !is_over {
            match self.socket.read(scratch) {
                Ok(0) => {
                    self.is_readable = false;
                    self.connection.receive_end(now);
                }
                Ok(count) => {
                    total += count;
                    self.read_at = now;
                    self.connection.set_plaintext(!self.socket.is_private());
                    self.connection.set_tls(self.socket.is_tls());
                    self.connection.receive(now, &scratch[..count]);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_readable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => is_over = true,
            }
            total += self.collect_calls(now);
        }
        (total + self.socket.take_effort(), is_over)
    }

    /// Sets whether the connection saves memory by reading one request at a time. When that ends, the requests that
    /// were held back are collected.
    pub(crate) fn set_frugal(&mut self, now: Millis, is_frugal: bool) {
        let was_frugal = std::mem::replace(&mut self.connection.is_frugal, is_frugal);
        if was_frugal && !is_frugal {
            self.collect_calls(now);
        }
    }

    /// Collects the requests that are complete. Returns their [`parsing_effort`].
    #[inline]
    pub(crate) fn collect_calls(&mut self, now: Millis) -> usize {
        let mut effort = 0;
        while let Some(call) = self.connection.next_call(now) {
            effort += parsing_effort(&call);
            self.calls.push_back((self.read_at, call));
        }
        effort
    }

    /// Whether the next request may start. A read waits for earlier writes, and a write waits for earlier
    /// reads, so that pipelined requests have the same effect as sequential ones (RFC 9112, section 9.3.2).
    #[inline]
    pub(crate) fn has_call(&self) -> bool {
        if self.is_paused {
            return false;
        }
        let Some((_, call)) = self.calls.front() else { return false };
        self.tickets.is_empty() || (self.order == Order::of(call) && self.order != Order::Alone)
    }

    /// Takes the next request that may start, with the time at which it was read.
    pub(crate) fn take_call(&mut self) -> Option<(Millis, Call)> {
        if !self.has_call() {
            return None;
        }
        let (read_at, call) = self.calls.pop_front()?;
        self.order = Order::of(&call);
        Some((read_at, call))
    }

    /// Writes up to about `budget` bytes, and collects the requests that were delayed by unsent output.
    /// Returns whether the budget ran out before the output did.
    pub(crate) fn write(&mut self, now: Millis, budget: usize) -> io::Result<bool> {
        let mut total = 0;
        while self.is_writable && !self.connection.output().is_empty() {
            if total >= budget {
                return Ok(true);
            }
            let output = self.connection.output();
            match self.socket.write(&output[..output.len().min(budget)]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => {
                    total += count;
                    self.connection.sent(now, count);
                    self.collect_calls(now);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_writable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }

        if self.connection.wants_shutdown_write() && !self.is_write_shut {
            self.is_write_shut = true;
            self.socket.shut_down_write()?;
        }
        Ok(false)
    }

    /// Handles the connection's deadline. Tries to write first: the kernel reports a socket as writable only
    /// when a third of its buffer (possibly megabytes) is free, so a slow reader may have made progress
    /// without an event.
    pub(crate) fn handle_deadline(&mut self, now: Millis) {
        self.is_writable = true;
        // An error can be ignored here: the write at the end of the turn fails again, and closes the
        // connection.
        let _ = self.write(now, VALUE_BYTES_MAX);
        if self.is_parked && self.connection.next_deadline() <= now {
            self.is_parked = false;
            self.connection.refuse_upload(now);
        }
        self.connection.handle_deadline(now);
    }

    /// Notes that the last request is answered with a stream. A stream may be idle for hours, so the memory for
    /// requests is freed.
    pub(crate) fn begin_stream(&mut self, ticket: Ticket) {
        self.stream = Some(Stream { ticket, drain_notice: DrainNotice::default() });
        self.calls = VecDeque::new();
        self.tickets.shrink_to_fit();
    }

    /// Queues a response. If a `200` head was already sent while the request waited, only the body is queued. An error
    /// can then no longer be reported, so it aborts the stream.
    pub(crate) fn respond(&mut self, now: Millis, ticket: Ticket, call: CallId, answer: Answer) {
        let has_sent_head = self.stream.is_some_and(|stream| stream.ticket == ticket);
        if !has_sent_head {
            return self.connection.respond(now, call, answer);
        }
        self.stream = None;

        let body = match &answer {
            Ok(response) if response.status == Status::OK => response.body.as_slice(),
            _ => &[],
        };
        if body.is_empty() || self.connection.stream_unsent_bytes().is_none() {
            return self.connection.abort_stream();
        }
        self.connection.send_piece(now, &body.into());
        self.connection.end_stream(now);
    }

    /// Adds a piece to the stream.
    pub(crate) fn send_piece(&mut self, now: Millis, piece: &Arc<[u8]>) {
        self.connection.send_piece(now, piece);
        self.stream.as_mut().expect("only a stream takes pieces").drain_notice.on_queued();
    }

    /// The stream's ticket, if the code that produces the stream must be told that the send buffer has space again.
    pub(crate) fn drained_stream(&mut self) -> Option<Ticket> {
        let unsent = self.connection.stream_unsent_bytes()?;
        let stream = self.stream.as_mut()?;
        let is_notice_due = stream.drain_notice.take(unsent);
        if is_notice_due { Some(stream.ticket) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::rc::Rc;

    use mio::net::TcpStream;

    use super::*;
    use crate::common::content_type::TEXT;
    use crate::node::api::action::{Action, Delivery};
    use crate::node::http::response::Response;
    use crate::node::net::socket::Tcp;
    use crate::node::raft::types::Index;
    use crate::node::replica::io::{Change, ChangeKind, Consistency, Item, KeyRange, RecentChanges, Store};
    use crate::node::watch::{Format, Hub, Outlets, Subscriber, Subscription, WatchKind};

    const NOW: Millis = Millis(1_000);
    const TICKET: Ticket = Ticket(7);

    impl Outlets for ClientSocket {
        fn unsent_bytes(&self, _id: Ticket) -> Option<usize> {
            self.connection.stream_unsent_bytes()
        }

        fn send(&mut self, now: Millis, _id: Ticket, event: &Arc<[u8]>) {
            self.send_piece(now, event);
        }

        fn close(&mut self, id: Ticket) {
            panic!("{id:?} reads");
        }

        fn end(&mut self, _now: Millis, id: Ticket) {
            panic!("the changes of {id:?} have no end");
        }

        fn spare_bytes(&self) -> usize {
            usize::MAX
        }
    }

    /// A connection that has received a request for `target`, and the client's end of it.
    fn with_request(target: &str) -> (ClientSocket, Call, std::net::TcpStream) {
        let listener = std::net::TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0)).unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let connection = ClientConnection::new(NOW, Rc::default());
        let registry = mio::Poll::new().unwrap().registry().try_clone().unwrap();
        let tcp = Tcp(Rc::new(registry));
        let mut socket = ClientSocket::new(tcp.socket(TcpStream::from_std(stream)), connection);

        let request = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        socket.connection.receive(NOW, request.as_bytes());
        let call = socket.connection.next_call(NOW).unwrap();
        (socket, call, client)
    }

    /// A connection that watches all keys.
    fn watching() -> ClientSocket {
        let (mut socket, Call { id, action, .. }, _) = with_request("/v1/storage/keys?watch");
        let Action::Submit(submission) = action else { panic!("{action:?}") };
        let Delivery::Stream(stream) = submission.delivery else { panic!("{submission:?}") };
        socket.begin_stream(TICKET);
        socket.connection.respond(NOW, id, Ok(stream.head.response(Index(0))));
        socket
    }

    /// A slow reader is not dropped, although the kernel reports no event for the little space that it frees.
    #[test]
    fn a_slow_reader_is_not_dropped() {
        let (mut socket, call, mut client) = with_request("/v1/storage/key/k");
        let response = Response::new(Status::OK, TEXT, vec![0; 64 << 20]);
        socket.connection.respond(NOW, call.id, Ok(response));
        while socket.write(NOW, usize::MAX).unwrap() {}
        for (bytes, is_finished) in [(1 << 20, false), (0, true)] {
            client.read_exact(&mut vec![0; bytes]).unwrap();
            socket.handle_deadline(socket.connection.next_deadline());
            assert_eq!(socket.connection.is_finished(), is_finished, "after {bytes} bytes");
        }
    }

    /// A node's state and its subscriptions.
    struct World {
        store: Store,
        recent_changes: RecentChanges,
        hub: Hub,
    }

    impl World {
        fn put(&mut self, bytes: usize) {
            let revision = self.store.applied_index().next();
            let value = vec![b'x'; bytes].into();
            let kind = ChangeKind::Put(Item {
                value,
                content_type: None,
                revision,
                expires_at: None,
                lease: None,
                attribution: None,
            });
            self.store.apply_empty(revision);
            self.recent_changes.push(vec![Change {
                revision,
                key: "k".into(),
                kind,
                attribution: None,
                is_last: true,
            }]);
        }

        /// One turn, in which the socket accepts either all output or none.
        fn turn(&mut self, socket: &mut ClientSocket, takes_all: bool) -> usize {
            self.hub.pump(NOW, &self.recent_changes, &self.store, socket);
            let mut total = 0;
            if takes_all {
                while !socket.connection.output().is_empty() {
                    let count = socket.connection.output().len();
                    socket.connection.sent(NOW, count);
                    total += count;
                }
            }
            if let Some(ticket) = socket.drained_stream() {
                self.hub.drained(ticket);
            }
            total
        }
    }

    /// An event that did not fit in the buffer is sent as soon as there is space, not with the next keepalive
    /// comment.
    #[test]
    fn a_long_event_follows_at_once() {
        let store = Store::default();
        let recent_changes = RecentChanges::new(Index(0), 1 << 20);
        let hub = Hub::new(&recent_changes, &store);
        let mut world = World { store, recent_changes, hub };
        let mut socket = watching();
        let range = KeyRange::prefix("");
        let kind = WatchKind::Stream(Format::ServerSentEvents);
        let subscription = Subscription::new(range, kind, None, Consistency::Linearizable);
        world.hub.follow(
            Subscriber::default(),
            NOW,
            TICKET,
            subscription,
            &world.recent_changes,
            &world.store,
        );
        world.turn(&mut socket, true);

        for _ in 0..2 {
            world.put(10_000);
            world.turn(&mut socket, false);
        }
        assert!(socket.connection.stream_unsent_bytes().is_some_and(|unsent| unsent > 20_000));

        world.put(60_000);
        world.turn(&mut socket, false);
        assert!(world.turn(&mut socket, true) < 30_000, "both do not fit");
        assert!(world.turn(&mut socket, true) > 60_000, "there is space");
        assert!(!world.hub.has_work(&world.recent_changes));
    }
}
