//! A small blocking HTTP/1.1 client. After a failure it reports whether the request may have had an effect.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::cluster::PATIENCE;
use super::http_message::{Answer, take_answer};

/// So few requests fit into the buffers of a socket, even while their answers are not read.
const PIPELINE_DEPTH: usize = 64;

/// Why there is no answer.
#[derive(Debug)]
pub enum Failure {
    /// No byte of the request was sent: it surely has no effect.
    NotSent(io::Error),
    /// The request, or a part of it, was sent, and the connection was lost or stayed silent: its effect is unknown.
    Unknown(io::Error),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::NotSent(error) => write!(f, "not sent: {error}"),
            Failure::Unknown(error) => write!(f, "sent, and no answer: {error}"),
        }
    }
}

/// A request as it goes over the wire.
#[derive(Clone, Debug)]
pub struct Request {
    bytes: Vec<u8>,
    is_head: bool,
}

impl Request {
    /// A request with these header fields. A body is framed by its length.
    pub fn new(method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Request {
        let mut bytes = format!("{method} {target} HTTP/1.1\r\nHost: localhost\r\n").into_bytes();
        for (name, value) in headers {
            bytes.extend_from_slice(format!("{name}: {value}\r\n").as_bytes());
        }
        if !body.is_empty() || matches!(method, "PUT" | "POST") {
            bytes.extend_from_slice(format!("Content-Length: {}\r\n", body.len()).as_bytes());
        }
        bytes.extend_from_slice(b"\r\n");
        bytes.extend_from_slice(body);
        Request { bytes, is_head: method == "HEAD" }
    }

    /// The bytes to send.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// A client of one node. Keeps its connection and opens a new one when it is gone.
#[derive(Debug)]
pub struct HttpClient {
    address: SocketAddr,
    timeout: Duration,
    connection: Option<Connection>,
}

/// A connection to a node, and the bytes that were received and not yet taken.
#[derive(Debug)]
pub struct Connection {
    pub stream: TcpStream,
    received: Vec<u8>,
}

impl HttpClient {
    /// A client that connects when it is first used, and waits for an answer as long as tests wait for anything.
    pub fn new(address: SocketAddr) -> HttpClient {
        HttpClient { address, timeout: PATIENCE, connection: None }
    }

    /// Waits this long for a connection, and again for an answer.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> HttpClient {
        self.timeout = timeout;
        self
    }

    /// The node's address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the connection.
    pub fn close(&mut self) {
        self.connection = None;
    }

    /// Sends a request that is put together here and waits for its answer.
    pub fn request(
        &mut self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Answer, Failure> {
        self.send(&Request::new(method, target, headers, body))
    }

    /// Like [`HttpClient::request`], but panics if there is no answer.
    pub fn ask(&mut self, method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
        let answer = self.request(method, target, headers, body);
        answer.unwrap_or_else(|failure| panic!("{method} {target} at {}: {failure}", self.address()))
    }

    /// Reads many keys, each with a request of its own. They are pipelined, so that they share the leader's confirmations.
    pub fn get_each<'a>(&mut self, keys: impl Iterator<Item = &'a str>) -> Result<Vec<Answer>, Failure> {
        let request = |key| Request::new("GET", &format!("/v1/storage/key/{key}?timeout=5m"), &[], b"").bytes;
        let requests = Vec::from_iter(keys.map(request));
        let mut answers = Vec::new();
        for batch in requests.chunks(PIPELINE_DEPTH) {
            let pipeline = Request { bytes: batch.concat(), is_head: false };
            self.start(&pipeline)?;
            for _ in batch {
                answers.push(self.finish(&pipeline)?);
            }
        }
        Ok(answers)
    }

    /// Sends a request and waits for its answer.
    pub fn send(&mut self, request: &Request) -> Result<Answer, Failure> {
        self.start(request)?;
        self.finish(request)
    }

    /// Sends a request without waiting. [`HttpClient::finish`] must follow.
    pub fn start(&mut self, request: &Request) -> Result<(), Failure> {
        let mut connection = match self.connection.take().filter(Connection::is_usable) {
            Some(connection) => connection,
            None => Connection::open(self.address, self.timeout).map_err(Failure::NotSent)?,
        };
        connection.stream.set_write_timeout(Some(self.timeout)).map_err(Failure::NotSent)?;
        connection.stream.write_all(&request.bytes).map_err(Failure::Unknown)?;
        self.connection = Some(connection);
        Ok(())
    }

    /// Waits for the answer to a request that was sent with [`HttpClient::start`].
    pub fn finish(&mut self, request: &Request) -> Result<Answer, Failure> {
        let mut connection = self.connection.take().expect("start comes before finish");
        let deadline = Instant::now() + self.timeout;
        let answer = connection.receive(request.is_head, deadline).map_err(Failure::Unknown)?;
        if answer.header("Connection") != Some("close") {
            self.connection = Some(connection);
        }
        Ok(answer)
    }
}

impl Connection {
    /// Connects and sends these bytes as they are. Reads wait as long as tests wait for anything.
    pub fn raw(address: SocketAddr, bytes: impl AsRef<[u8]>) -> Connection {
        let mut connection = Connection::open(address, PATIENCE).expect("the node listens");
        connection.stream.set_read_timeout(Some(PATIENCE)).expect("a socket option");
        connection.stream.write_all(bytes.as_ref()).expect("the node reads");
        connection
    }

    /// The next answer, which must not be one to `HEAD`.
    pub fn answer(&mut self) -> Answer {
        self.receive(false, Instant::now() + PATIENCE).expect("an answer")
    }

    /// Everything up to the end of the connection. A client that sends more than the node reads gets a reset there.
    pub fn rest(mut self) -> Vec<u8> {
        let end = self.stream.read_to_end(&mut self.received).map_err(|error| error.kind());
        assert!(matches!(end, Ok(_) | Err(ErrorKind::ConnectionReset)), "it does not end: {end:?}");
        self.received
    }

    fn open(address: SocketAddr, timeout: Duration) -> io::Result<Connection> {
        let stream = TcpStream::connect_timeout(&address, timeout)?;
        stream.set_nodelay(true)?;
        Ok(Connection { stream, received: Vec::new() })
    }

    /// Whether the connection is still open and has no unread data. A connection that was closed while idle must not be
    /// mistaken for one that was lost after the request.
    fn is_usable(&self) -> bool {
        if !self.received.is_empty() || self.stream.set_nonblocking(true).is_err() {
            return false;
        }
        let silent =
            matches!(self.stream.peek(&mut [0]), Err(error) if error.kind() == ErrorKind::WouldBlock);
        silent && self.stream.set_nonblocking(false).is_ok()
    }

    fn receive(&mut self, is_head: bool, deadline: Instant) -> io::Result<Answer> {
        let mut buffer = vec![0; 64 << 10];
        loop {
            if let Some(answer) = take_answer(&mut self.received, is_head)? {
                return Ok(answer);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(io::Error::new(ErrorKind::TimedOut, "no answer in time"));
            }
            self.stream.set_read_timeout(Some(left))?;
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
                Err(error) => return Err(error),
            }
        }
    }
}
