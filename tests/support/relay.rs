//! TCP relays between the nodes of a test cluster, to take links down without touching the nodes or the kernel.
//!
//! Each node dials each other node through its own relay. A relay that holds traffic delivers nothing and loses
//! nothing: the data arrives when it is healed, as with TCP after a network outage. A relay can also hold one direction
//! only, deliver late, deliver in small pieces, break its connections, and lowercase the names of HTTP headers.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

/// How often a relay looks whether it still holds.
const PAUSE: Duration = Duration::from_millis(2);
/// The pause after each small piece.
const PIECE_PAUSE: Duration = Duration::from_micros(500);

/// All relays of a cluster.
#[derive(Debug, Default)]
pub struct Relays {
    links: Vec<Arc<Link>>,
}

/// The connections that one node dials to another one.
#[derive(Debug)]
struct Link {
    from: usize,
    to: usize,
    listener: TcpListener,
    target: SocketAddr,
    /// Both ends of each connection, to wake the threads that read them.
    sockets: Mutex<Vec<Weak<TcpStream>>>,
    /// What the one that dialled sends.
    forth: Direction,
    /// What it is sent.
    back: Direction,
    /// Whether a held `back` lets new connections pass.
    holds_answers: AtomicBool,
    /// Counts the times the connections were broken.
    breaks: AtomicU32,
    ended: AtomicBool,
}

/// One direction of a link.
#[derive(Debug, Default)]
struct Direction {
    held: AtomicBool,
    /// Milliseconds that everything waits before it is delivered.
    delay_ms: AtomicU32,
    /// The most bytes that are delivered at once, 0 for no limit.
    piece_bytes: AtomicUsize,
    /// Whether the names of response headers are delivered in lower case.
    lowers_names: AtomicBool,
}

impl Relays {
    /// Relays what `from` dials at `listen` to the node `to` at `target`.
    pub fn add(&mut self, from: usize, to: usize, listen: SocketAddr, target: SocketAddr) {
        let listener = TcpListener::bind(listen).expect("the address is this cluster's own");
        let (forth, back) = (Direction::default(), Direction::default());
        let (breaks, ended) = (AtomicU32::new(0), AtomicBool::new(false));
        let sockets = Mutex::default();
        let holds_answers = AtomicBool::new(false);
        let link =
            Arc::new(Link { from, to, listener, target, sockets, forth, back, holds_answers, breaks, ended });
        self.links.push(Arc::clone(&link));
        std::thread::spawn(move || link.accept());
    }

    /// Lets nothing through between this node and all others.
    pub fn isolate(&self, node: usize) {
        self.hold(|sender, receiver| sender == node || receiver == node);
    }

    /// Lets nothing through that any of the senders sends to any of the receivers. The other direction stays open.
    pub fn hold_one_way(&self, senders: &[usize], receivers: &[usize]) {
        self.hold(|sender, receiver| senders.contains(&sender) && receivers.contains(&receiver));
    }

    /// Holds what this node sends on the connections that others have dialled. New connections still reach it.
    pub fn hold_answers(&self, node: usize) {
        for link in self.links.iter().filter(|link| link.to == node) {
            link.holds_answers.store(true, Ordering::SeqCst);
            link.back.held.store(true, Ordering::SeqCst);
        }
    }

    /// Lets nothing through between nodes of this group and nodes outside it.
    pub fn split(&self, group: &[usize]) {
        self.hold(|sender, receiver| group.contains(&sender) != group.contains(&receiver));
    }

    /// Breaks the connections between two nodes, and lets no new one through.
    pub fn cut(&self, one: usize, other: usize) {
        let is_between = |from, to| [from, to] == [one, other] || [from, to] == [other, one];
        self.hold(is_between);
        for link in self.links.iter().filter(|link| is_between(link.from, link.to)) {
            link.break_connections();
        }
    }

    /// Delivers everything that this node sends and is sent later by so many milliseconds.
    pub fn delay(&self, node: usize, delay_ms: u32) {
        self.directions(|sender, receiver, direction| {
            if sender == node || receiver == node {
                direction.delay_ms.store(delay_ms, Ordering::SeqCst);
            }
        });
    }

    /// Delivers everything that this node sends and is sent in pieces of at most so many bytes, with pauses.
    pub fn chop(&self, node: usize, piece_bytes: usize) {
        self.directions(|sender, receiver, direction| {
            if sender == node || receiver == node {
                direction.piece_bytes.store(piece_bytes, Ordering::SeqCst);
            }
        });
    }

    /// Delivers all responses with the names of their headers in lower case, as HTTP/2 and many proxies do.
    pub fn lower_names(&self) {
        self.directions(|_, _, direction| direction.lowers_names.store(true, Ordering::SeqCst));
    }

    fn hold(&self, concerns: impl Fn(usize, usize) -> bool) {
        self.directions(|sender, receiver, direction| {
            if concerns(sender, receiver) {
                direction.held.store(true, Ordering::SeqCst);
            }
        });
    }

    /// Visits every direction of every link, with its sender and its receiver.
    fn directions(&self, visit: impl Fn(usize, usize, &Direction)) {
        for link in &self.links {
            visit(link.from, link.to, &link.forth);
            visit(link.to, link.from, &link.back);
        }
    }

    /// Lets everything through again, at once and whole, what was held first.
    pub fn heal(&self) {
        self.directions(|_, _, direction| {
            direction.held.store(false, Ordering::SeqCst);
            direction.delay_ms.store(0, Ordering::SeqCst);
            direction.piece_bytes.store(0, Ordering::SeqCst);
        });
    }

    /// Breaks all connections of this node. They may be dialled again.
    pub fn break_links(&self, node: usize) {
        for link in self.links.iter().filter(|link| link.from == node || link.to == node) {
            link.break_connections();
        }
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        for link in &self.links {
            link.ended.store(true, Ordering::SeqCst);
            link.break_connections();
            // This wakes the thread that accepts.
            rustix::net::shutdown(&link.listener, rustix::net::Shutdown::Both).expect("it listens");
        }
    }
}

impl Link {
    fn has_ended(&self) -> bool {
        self.ended.load(Ordering::SeqCst)
    }

    /// Whether a connection made after so many breaks must go.
    fn is_broken(&self, breaks: u32) -> bool {
        self.has_ended() || self.breaks.load(Ordering::SeqCst) != breaks
    }

    fn break_connections(&self) {
        let mut sockets = self.sockets.lock().expect("no relay panics");
        self.breaks.fetch_add(1, Ordering::SeqCst);
        for socket in sockets.drain(..).filter_map(|socket| socket.upgrade()) {
            // The other side may have closed it.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    fn register(&self, socket: TcpStream) -> Arc<TcpStream> {
        let socket = Arc::new(socket);
        self.sockets.lock().expect("no relay panics").push(Arc::downgrade(&socket));
        socket
    }

    fn accept(self: &Arc<Link>) {
        while !self.has_ended() {
            match self.listener.accept() {
                Ok((incoming, _)) => {
                    let link = Arc::clone(self);
                    std::thread::spawn(move || link.connect(incoming));
                }
                Err(_) => std::thread::sleep(PAUSE),
            }
        }
    }

    /// Joins an accepted connection with one to the node. If that cannot be had, dropping the first one tells so.
    fn connect(&self, incoming: TcpStream) {
        let breaks = self.breaks.load(Ordering::SeqCst);
        // Both directions have a part in a connection's first packets.
        let needs_back = !self.holds_answers.load(Ordering::SeqCst);
        while (self.forth.is_held() || (needs_back && self.back.is_held())) && !self.is_broken(breaks) {
            std::thread::sleep(PAUSE);
        }
        let Ok(outgoing) = TcpStream::connect_timeout(&self.target, Duration::from_secs(1)) else { return };
        let incoming = self.register(incoming);
        let outgoing = self.register(outgoing);
        std::thread::scope(|scope| {
            scope.spawn(|| self.pump(&self.back, &outgoing, &incoming, breaks));
            self.pump(&self.forth, &incoming, &outgoing, breaks);
        });
    }

    /// Carries bytes in one direction until either side or the relay ends the connection.
    fn pump(&self, direction: &Direction, mut source: &TcpStream, sink: &TcpStream, breaks: u32) {
        sink.set_nodelay(true).expect("a socket option");
        let mut buffer = vec![0; 64 << 10];
        while !self.is_broken(breaks) {
            let count = match source.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(_) => break,
            };
            if direction.lowers_names.load(Ordering::SeqCst) {
                lower_names(&mut buffer[..count]);
            }
            let delivered = self.deliver(direction, &buffer[..count], sink, breaks);
            if !matches!(delivered, Ok(true)) {
                break;
            }
        }
        let _ = source.shutdown(Shutdown::Both);
        let _ = sink.shutdown(Shutdown::Both);
    }

    /// Hands bytes on as the state of this direction asks for. Says whether the connection is still wanted.
    fn deliver(
        &self,
        direction: &Direction,
        bytes: &[u8],
        mut sink: &TcpStream,
        breaks: u32,
    ) -> std::io::Result<bool> {
        let read_at = Instant::now();
        let mut rest = bytes;
        while !rest.is_empty() {
            // Polled, so that `heal` takes effect at once.
            while direction.is_held() || read_at.elapsed() < direction.delay() {
                if self.is_broken(breaks) {
                    return Ok(false);
                }
                std::thread::sleep(PAUSE);
            }
            let piece_bytes = direction.piece_bytes.load(Ordering::SeqCst);
            let (piece, others) =
                rest.split_at(if piece_bytes == 0 { rest.len() } else { piece_bytes.min(rest.len()) });
            sink.write_all(piece)?;
            if !others.is_empty() {
                std::thread::sleep(PIECE_PAUSE);
            }
            rest = others;
        }
        Ok(!self.is_broken(breaks))
    }
}

/// Lowercases the header names of each response head in `bytes`. A node sends each head in one piece.
fn lower_names(bytes: &mut [u8]) {
    let mut is_head = bytes.starts_with(b"HTTP/1.1 ");
    for line in bytes.split_mut(|byte| *byte == b'\n') {
        if line == b"\r" {
            is_head = false;
        } else if line.starts_with(b"HTTP/1.1 ") {
            is_head = true;
        } else if is_head {
            let end = line.iter().position(|byte| *byte == b':').unwrap_or(0);
            line[..end].make_ascii_lowercase();
        }
    }
}

impl Direction {
    fn is_held(&self) -> bool {
        self.held.load(Ordering::SeqCst)
    }

    fn delay(&self) -> Duration {
        Duration::from_millis(u64::from(self.delay_ms.load(Ordering::SeqCst)))
    }
}
