//! A TCP proxy that makes a node seem far away. Unlike the relays of the tests, it goes on reading while data waits, so
//! it adds a delay and does not limit the rate.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

/// A proxy listens this far above the port of its node, where tests have their relays.
const PORT_OFFSET: u16 = 2_000;
/// Most reads whose data waits, in each direction of a connection.
const READS_WAITING_MAX: usize = 4_096;
const READ_BYTES: usize = 64 << 10;

/// How far the nodes are from each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Delay {
    /// The time from one node to another and back.
    pub round_trip: Duration,
    /// A round trip is shorter or longer by up to this time.
    pub jitter: Duration,
}

impl Delay {
    fn draw_one_way(self) -> Duration {
        (self.round_trip - self.jitter) / 2 + self.jitter.mul_f64(fastrand::f64())
    }
}

/// The proxy of one node. It accepts connections until it is dropped.
pub struct DelayLine {
    address: SocketAddr,
    is_dropped: Arc<AtomicBool>,
}

impl DelayLine {
    /// The port at which the other nodes reach a node that listens at `port`.
    pub fn port(port: u16) -> u16 {
        port + PORT_OFFSET
    }

    pub fn start(node: SocketAddr, delay: Delay) -> DelayLine {
        let address = SocketAddr::new(node.ip(), DelayLine::port(node.port()));
        let listener = TcpListener::bind(address).expect("the address is this store's own");
        let line = DelayLine { address, is_dropped: Arc::default() };

        let is_dropped = Arc::clone(&line.is_dropped);
        thread::spawn(move || {
            for incoming in listener.incoming().flatten() {
                if is_dropped.load(Ordering::SeqCst) {
                    return;
                }
                // The node may not listen yet. Its peer dials again.
                let Ok(outgoing) = TcpStream::connect(node) else { continue };
                carry(&incoming, &outgoing, delay);
                carry(&outgoing, &incoming, delay);
            }
        });
        line
    }
}

impl Drop for DelayLine {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::SeqCst);
        // This wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

/// Carries one direction of a connection, until either side closes it.
fn carry(source: &TcpStream, sink: &TcpStream, delay: Delay) {
    let mut source = source.try_clone().expect("another handle of the socket");
    let mut sink = sink.try_clone().expect("another handle of the socket");
    sink.set_nodelay(true).expect("a socket option");
    let (sender, receiver) = sync_channel(READS_WAITING_MAX);

    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(count @ 1..) = source.read(&mut buffer) {
            let due = Instant::now() + delay.draw_one_way();
            if sender.send((due, buffer[..count].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if sink.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = sink.shutdown(Shutdown::Both);
    });
}
