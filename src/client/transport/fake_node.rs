//! Servers with prepared responses on real sockets, and clients for them.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::client::call::{Client, ClientSetup};
use crate::client::host::{BootTime, Host, NodeIdentity, Socket};
use crate::client::system::System;
use crate::client::transport::endpoint::Endpoint;
use crate::common::secrets::AccessFile;

/// The first byte that a TLS client sends.
const TLS_HANDSHAKE: u8 = 0x16;
/// The real time after which a test on a [`PatientHost`] fails, instead of hanging.
const PATIENCE: Duration = Duration::from_secs(240);

/// A client on the real clock, for tests that never reach its timeout.
pub(crate) fn client_of(endpoints: &[String], timeout_ms: u64) -> Client {
    client_on(Arc::new(System::default()), endpoints, timeout_ms)
}

/// A client on a [`PatientHost`]. For a node that is slow or silent, use `FakeHost` instead.
pub(super) fn patient_client_of(endpoints: &[String], timeout_ms: u64) -> Client {
    let host = PatientHost { system: System::default(), now: Mutex::default(), created: Instant::now() };
    client_on(Arc::new(host), endpoints, timeout_ms)
}

fn client_on(host: Arc<dyn Host>, endpoints: &[String], timeout_ms: u64) -> Client {
    let timeout = Duration::from_millis(timeout_ms);
    let setup = ClientSetup { endpoints: endpoints.to_vec(), timeout, ..ClientSetup::default() };
    Client::new(host, setup).expect("addresses")
}

/// The real host, except that its time passes only while the client waits for no socket. So every server is prompt,
/// however busy the machine is.
#[derive(Debug)]
struct PatientHost {
    system: System,
    now: Mutex<BootTime>,
    created: Instant,
}

impl Host for PatientHost {
    fn now(&self) -> BootTime {
        *self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn random(&self) -> u128 {
        self.system.random()
    }

    fn name(&self) -> String {
        self.system.name()
    }

    fn process_id(&self) -> u32 {
        self.system.process_id()
    }

    fn look_up(&self, name: &str, port: u16, timeout: Duration) -> io::Result<Vec<SocketAddr>> {
        self.system.look_up(name, port, timeout)
    }

    fn dial(&self, address: SocketAddr, identity: Option<NodeIdentity<'_>>) -> io::Result<Box<dyn Socket>> {
        self.system.dial(address, identity)
    }

    fn wait_for_input(&self, sockets: &[&dyn Socket], timeout: Duration) {
        assert!(self.created.elapsed() < PATIENCE, "the client waits for a server that stays silent");
        if sockets.is_empty() {
            self.sleep(timeout);
        } else {
            self.system.wait_for_input(sockets, timeout);
        }
    }

    fn sleep(&self, time: Duration) {
        let mut now = self.now.lock().unwrap_or_else(PoisonError::into_inner);
        *now = *now + time;
    }

    fn read_access_file(&self, path: &Path) -> Option<AccessFile> {
        self.system.read_access_file(path)
    }
}

/// A server that sends prepared responses.
pub(crate) struct FakeNode {
    address: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl FakeNode {
    /// On each connection, reads one request without a body, sends the next response and closes. Stops
    /// listening after the last response.
    pub(crate) fn start(answers: &[&str]) -> FakeNode {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("it listens").to_string();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let answers: Vec<String> = answers.iter().map(ToString::to_string).collect();
        let heard = Arc::clone(&requests);
        thread::spawn(move || {
            for reply in answers {
                let Some((mut stream, request)) = next_request(&listener) else { return };
                heard.lock().unwrap_or_else(PoisonError::into_inner).push(request);
                // The client may have closed the connection already.
                let _ = stream.write_all(reply.as_bytes());
            }
        });
        FakeNode { address, requests }
    }

    /// Creates a node that refuses every connection.
    pub(crate) fn absent() -> FakeNode {
        // A port that was free a moment ago could go to another test.
        FakeNode { address: String::from("127.0.0.1:1"), requests: Arc::default() }
    }

    /// The server's host and port.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        Endpoint::parse(&self.address, None).expect("an address with a port")
    }

    /// The heads of the requests that the server received.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Accepts connections until one carries a real request. Skips the health checks and unused connections that a client
/// makes when this machine is slow.
fn next_request(listener: &TcpListener) -> Option<(TcpStream, String)> {
    loop {
        let (mut stream, _) = listener.accept().ok()?;
        let request = read_head(&mut stream);
        if !request.is_empty() && !request.starts_with("GET /readyz") {
            return Some((stream, request));
        }
    }
}

/// Reads the head of a request. The start of a TLS handshake counts as a head: a node without TLS answers it at once,
/// too.
fn read_head(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    let mut buffer = [0; 4096];
    while bytes.first() != Some(&TLS_HANDSHAKE) && !bytes.windows(4).any(|window| window == b"\r\n\r\n") {
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => break,
            Ok(count) => bytes.extend_from_slice(&buffer[..count]),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
