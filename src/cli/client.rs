//! The client of the commands. It sends each request to any of the nodes, and fails over to the next one.
//!
//! ```text
//!  connection refused, or 503      ──> try the next node; the request had no effect
//!  this node refuses, as with 507  ──> try the next node; final when all reachable nodes refuse
//!  connection breaks, or 504       ──> try the next node; the outcome is unknown, but a retry is safe
//!  any other reply                 ──> final
//! ```
//!
//! After all nodes have failed, the client pauses briefly and starts again, until its timeout.

use std::io::{self, ErrorKind, Read as _};
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::cli::boot_time::BootTime;
use crate::cli::connection::{Connection, ReplyHead};
use crate::cli::duration::duration;
use crate::cli::endpoint::{ENDPOINT_DEFAULT, Endpoint};
use crate::cli::failure::Failure;
use crate::cli::reply::Reply;
use crate::cli::request::{Request, in_millis};
use crate::cli::retry::{AttemptError, RETRY_WINDOW, RetryState};
use crate::cli::wait_notice::WaitNotice;
use crate::secrets::AccessFile;

/// Extra time for a reply after the request's timeout. A shorter timeout is doubled instead.
const GRACE: Duration = Duration::from_secs(2);
/// Longest single long-poll request, so that the client notices a dead node.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Pause between two rounds over all nodes, and after a broken stream.
const PAUSE: Duration = Duration::from_millis(100);
/// A connection that was idle for longer is not reused: a router may have dropped its state, so no reply would come.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A timeout that is never reached.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 86_400);
/// Largest reply held in memory, in bytes. The largest transaction result fits, even in base64.
const REPLY_BYTES_MAX: u64 = 64 << 20;

/// The options that all client commands share.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct ClientOptions {
    /// Nodes to try, in this order
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = ENDPOINT_DEFAULT)]
    #[arg(env = "KEVA_ENDPOINT", hide_env_values = true)]
    pub(super) endpoint: Vec<String>,

    /// Access file, created by keva access add or keva token
    #[arg(long, value_name = "FILE", env = "KEVA_ACCESS_FILE", hide_env_values = true)]
    pub(super) access_file: Option<PathBuf>,

    /// How long to keep trying
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = duration)]
    pub(super) timeout: Duration,
}

impl ClientOptions {
    pub(super) fn read_access_file(&self) -> Result<Option<AccessFile>, Failure> {
        self.access_file.as_deref().map(AccessFile::read).transpose().map_err(Failure::usage)
    }
}

/// A client with retries and failover.
#[derive(Debug)]
pub(super) struct Client {
    /// All known nodes.
    pub(super) endpoints: Vec<Endpoint>,
    /// Index of the node to try next.
    next: usize,
    /// An open connection to that node, left from the last request.
    connection: Option<Connection>,
    /// `connection` may be reused until this time.
    reuse_until: BootTime,
    /// How long one request is retried.
    pub(super) timeout: Duration,
    /// A write failed with an unknown outcome.
    pub(super) is_in_doubt: bool,
    pub(super) notice: WaitNotice,
}

impl Client {
    pub(super) fn new(access: &ClientOptions) -> Result<Client, Failure> {
        Client::with_access(access, access.read_access_file()?.as_ref())
    }

    /// A client that uses `file` instead of the access file in the options.
    pub(super) fn with_access(access: &ClientOptions, file: Option<&AccessFile>) -> Result<Client, Failure> {
        let endpoint = |text: &String| Endpoint::parse(text, file.cloned());
        Ok(Client::at(access.endpoint.iter().map(endpoint).collect::<Result<_, _>>()?, access.timeout))
    }

    fn at(endpoints: Vec<Endpoint>, timeout: Duration) -> Client {
        let notice = WaitNotice::default();
        let reuse_until = BootTime::now();
        Client { endpoints, next: 0, connection: None, reuse_until, timeout, is_in_doubt: false, notice }
    }

    /// An independent client for the same nodes, for parallel requests.
    pub(super) fn another(&self) -> Client {
        Client::at(self.endpoints.clone(), self.timeout)
    }

    /// A client for another node of the same cluster.
    pub(super) fn for_node(&self, address: &str, timeout: Duration) -> Result<Client, Failure> {
        Ok(Client::at(vec![self.endpoint().for_node(address)?], timeout))
    }

    /// Retries without a limit. The former timeout becomes the delay before a warning is printed.
    pub(super) fn retry_forever(&mut self) {
        self.notice.timeout = Some(self.timeout);
        self.timeout = FOREVER;
    }

    /// Moves to the next node after a stream broke.
    pub(super) fn fail_over(&mut self) {
        self.next = (self.next + 1) % self.endpoints.len();
        thread::sleep(PAUSE);
    }

    /// Closes the connection before a long pause. If the node closed it during the next request, that request's outcome
    /// would be unknown.
    pub(super) fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Sends a request and reads the whole reply. An error that a retry cannot fix is returned as a reply.
    pub(super) fn fetch(&mut self, request: &Request) -> Result<Reply, Failure> {
        let (reply, connection) = self.ask(request, false)?;
        self.connection = connection.filter(Connection::is_reusable);
        self.reuse_until = BootTime::now() + IDLE_MAX;
        Ok(reply)
    }

    /// Like [`Client::fetch`], but an error reply is a failure.
    pub(super) fn execute(&mut self, request: &Request) -> Result<Reply, Failure> {
        let reply = self.fetch(request)?;
        if reply.is_success() { Ok(reply) } else { Err(reply.into_failure()) }
    }

    /// Repeats a long-poll request until the status differs from `unchanged`, or the deadline passes.
    pub(super) fn wait(
        &mut self,
        request: &Request,
        unchanged: u16,
        deadline: Option<BootTime>,
    ) -> Result<Reply, Failure> {
        loop {
            let left = deadline.map_or(WAIT_MAX, BootTime::time_left);
            // Nodes refuse a wait of zero.
            let wait = left.clamp(Duration::from_millis(1), WAIT_MAX);
            let mut request = request.clone().parameter("wait", in_millis(wait));
            request.wait = wait;
            let reply = self.fetch(&request)?;
            if reply.head.status != unchanged
                || deadline.is_some_and(|deadline| deadline.time_left().is_zero())
            {
                return Ok(reply);
            }
        }
    }

    /// Sends a request whose body the caller reads as a stream. `silence` is the longest pause allowed in it.
    pub(super) fn open(
        &mut self,
        request: &Request,
        silence: Duration,
    ) -> Result<(ReplyHead, Connection), Failure> {
        match self.ask(request, true)? {
            (Reply { head, .. }, Some(connection)) if head.status == 200 => {
                connection.set_silence(silence).map_err(Failure::failed)?;
                Ok((head, connection))
            }
            (reply, _) => Err(reply.into_failure()),
        }
    }

    /// The retry loop. Returns the first final reply, and the connection of the last attempt. With `is_stream`, the body of
    /// a successful reply is left unread.
    fn ask(&mut self, request: &Request, is_stream: bool) -> Result<(Reply, Option<Connection>), Failure> {
        let nodes = self.endpoints.len();
        let mut retry = RetryState::new(self.timeout + request.wait);
        let waiting = self.notice.wait(request.wait);
        loop {
            waiting.on_attempt(self.endpoint());
            let mut used = None;
            let result =
                self.attempt(request, retry.start_attempt(nodes)).and_then(|(head, mut connection)| {
                    let is_left = is_stream && head.status == 200;
                    let body = if is_left { Vec::new() } else { read_body(&mut connection)? };
                    used = Some(connection);
                    Ok(Reply { head, body })
                });
            if let Some(reply) = retry.record(self.endpoint(), nodes, result) {
                self.notice.on_reply();
                return Ok((reply, used));
            }
            waiting.on_error(&retry.reason);
            self.advance(&mut retry, request)?;
        }
    }

    /// The node to try next.
    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.endpoints[self.next]
    }

    fn attempt(
        &mut self,
        request: &Request,
        time: Duration,
    ) -> Result<(ReplyHead, Connection), AttemptError> {
        let silence = time + request.wait + GRACE.min(time);
        let (mut is_sent, begun) = (false, BootTime::now());
        let is_fresh = !self.reuse_until.time_left().is_zero();
        if let Some(mut connection) = self.connection.take().filter(|_| is_fresh) {
            match connection.exchange(self.endpoint(), request, time, silence) {
                Ok(head) => return Ok((head, connection)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Err(AttemptError::Unknown(error));
                }
                // The host was suspended, and the idempotency key may have expired.
                Err(error) if (begun + RETRY_WINDOW).time_left().is_zero() => {
                    return Err(AttemptError::Unknown(error));
                }
                // The node may have closed the idle connection long ago, so try the same node again.
                Err(_) => is_sent = true,
            }
        }
        let mut connection = Connection::open(self.endpoint(), time).map_err(|error| {
            if is_sent { AttemptError::Unknown(error) } else { AttemptError::NotSent(error) }
        })?;
        let head = connection.exchange(self.endpoint(), request, time, silence)?;
        Ok((head, connection))
    }

    /// Moves to the next node, with a pause after each full round. Fails when the time is up.
    fn advance(&mut self, retry: &mut RetryState, request: &Request) -> Result<(), Failure> {
        self.next = (self.next + 1) % self.endpoints.len();
        self.connection = None;
        retry.count += 1;
        let pause = if retry.count.is_multiple_of(self.endpoints.len()) { PAUSE } else { Duration::ZERO };
        if retry.end(request).time_left() <= pause {
            self.is_in_doubt |= retry.unknown_since.is_some();
            return Err(retry.failure(request));
        }
        thread::sleep(pause);
        Ok(())
    }
}

fn read_body(connection: &mut Connection) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    connection.take(REPLY_BYTES_MAX + 1).read_to_end(&mut body)?;
    if body.len() as u64 > REPLY_BYTES_MAX {
        return Err(io::Error::new(ErrorKind::InvalidData, "the reply is too long to come from Keva"));
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::cli::connection::fake_node::FakeNode;

    const DONE: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
    const BUSY: &str = "HTTP/1.1 503 x\r\nContent-Length: 17\r\n\r\n{\"detail\":\"busy\"}";
    const LOST: &str = "HTTP/1.1 504 x\r\nContent-Length: 0\r\n\r\n";

    fn client(nodes: &[&FakeNode], timeout_ms: u64) -> Client {
        let endpoint = nodes.iter().map(|node| node.address().to_owned()).collect();
        Client::new(&ClientOptions {
            endpoint,
            access_file: None,
            timeout: Duration::from_millis(timeout_ms),
        })
        .expect("addresses with ports")
    }

    fn refusal(status: u16, detail: &str) -> String {
        let body = format!("{{\"detail\":\"{detail}\"}}");
        format!("HTTP/1.1 {status} x\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    }

    fn write() -> Request {
        Request::write("POST", "/x", Vec::new())
    }

    fn idempotency_key(node: &FakeNode) -> String {
        let requests = node.requests();
        assert_eq!(requests.len(), 1, "{requests:?}");
        let line = requests[0].lines().find(|line| line.starts_with("Idempotency-Key: "));
        line.expect("every write has one").to_owned()
    }

    /// The first node may have applied the write, so the second one must get the same idempotency key.
    #[test]
    fn a_retried_write_keeps_its_idempotency_key() {
        for first_answer in ["", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok", BUSY, LOST] {
            let nodes = [FakeNode::start(&[first_answer]), FakeNode::start(&[DONE])];
            let reply =
                client(&[&nodes[0], &nodes[1]], 30_000).fetch(&write()).expect("the second one does it");
            assert_eq!((reply.head.status, reply.body.as_slice()), (200, &b"ok"[..]), "{first_answer:?}");
            assert_eq!(idempotency_key(&nodes[0]), idempotency_key(&nodes[1]), "{first_answer:?}");
        }
    }

    #[test]
    fn permanent_errors_are_not_retried() {
        for status in [400, 409, 412, 414, 422] {
            let nodes = [FakeNode::start(&[&refusal(status, "why")]), FakeNode::start(&[DONE])];
            let reply = client(&[&nodes[0], &nodes[1]], 30_000).fetch(&write()).expect("an answer");
            let expected = match status {
                400 | 414 => Failure::usage("why"),
                _ => Failure::failed("why"),
            };
            assert_eq!(reply.into_failure(), expected);
            assert!(nodes[1].requests().is_empty(), "{status} is repeated");
        }
    }

    /// A node of the same version knows every path and parameter that a command uses.
    #[test]
    fn a_node_of_another_version_is_named() {
        let unknown = "HTTP/1.1 400 x\r\nContent-Length: 45\r\n\r\n{\"detail\":\"what?\",\"code\":\"unknown-parameter\"}";
        let node = FakeNode::start(&[unknown, DONE]);
        let mut client = client(&[&node], 30_000);
        let refusal = client.fetch(&write()).expect("an answer").reason();
        let failure = client.fetch(&write()).expect("an answer").parse::<u64>().expect_err("it is no number");
        for reason in [refusal, failure.reason] {
            assert!(reason.contains("update the nodes"), "{reason}");
        }
    }

    /// A full disk, a wrong port or a proxy on one host must not fail the request.
    #[test]
    fn a_refusal_by_one_node_fails_over() {
        for status in [401, 403, 404, 405, 413, 421, 500, 501, 502, 503, 504, 505, 507] {
            let reply = refusal(status, "not here");
            let nodes = [FakeNode::start(&[&reply]), FakeNode::absent(), FakeNode::start(&[DONE])];
            let mut client = client(&[&nodes[0], &nodes[1], &nodes[2]], 30_000);
            assert!(client.fetch(&write()).is_ok_and(|reply| reply.is_success()), "{status}");
        }
    }

    #[test]
    fn a_refusal_by_all_nodes_is_final() {
        let nodes = [(404, "what?"), (507, "full"), (421, "who?")]
            .map(|(status, detail)| FakeNode::start(&[&refusal(status, detail)]));
        let nodes: Vec<&FakeNode> = nodes.iter().collect();
        let reply = client(&nodes, 30_000).fetch(&write()).expect("an answer");
        assert_eq!(reply.into_failure(), Failure::failed("full"));
        // The first node may have applied the write, whatever the others reply.
        let full = refusal(507, "full");
        let nodes = [FakeNode::start(&[LOST]), FakeNode::start(&[full.as_str(); 9])];
        let failure =
            client(&[&nodes[0], &nodes[1]], 1000).fetch(&write()).expect_err("the outcome is unknown");
        assert!(failure.to_string().contains("whether it was done is unknown"), "{failure}");
    }

    /// One unreachable node must not cause a large value to be sent repeatedly. But after 507, that node may return with
    /// free space.
    #[test]
    fn a_refusal_does_not_wait_for_a_node_that_is_gone() {
        for (status, end, gone) in [(413, 413, 0), (413, 413, 1), (413, 413, 2), (507, 200, 0), (507, 200, 1)]
        {
            let refusal = refusal(status, "no");
            let nodes: [FakeNode; 3] = std::array::from_fn(|node| {
                if node == gone { FakeNode::absent() } else { FakeNode::start(&[&refusal, DONE]) }
            });
            let reply = client(&nodes.each_ref(), 30_000).fetch(&write()).expect("an answer");
            assert_eq!(reply.head.status, end, "node {gone} is gone");
        }
    }

    /// An error that is not in Keva's format comes from another port or program. Its text may help to find the right port.
    #[test]
    fn a_wrong_port_is_skipped_and_reported() {
        let plain = |text: &str| {
            let head = "HTTP/1.1 400 x\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: ";
            format!("{head}{}\r\n\r\n{text}", text.len())
        };
        let advice = plain("this is keva_port\n");
        let nodes = [FakeNode::start(&[&advice]), FakeNode::start(&[DONE])];
        assert!(
            client(&[&nodes[0], &nodes[1]], 30_000).fetch(&write()).is_ok_and(|reply| reply.is_success())
        );
        let status = "the node answers with status 400";
        for (reply, reason) in [
            (advice, format!("{status}: this is keva_port")),
            (plain(""), status.into()),
            (plain("\x1b[2J"), status.into()),
            (plain(&"x".repeat(10_000)), status.into()),
            (plain("<p>").replace("plain", "html"), status.into()),
        ] {
            let reply = client(&[&FakeNode::start(&[&reply])], 30_000).fetch(&write()).expect("an answer");
            assert_eq!(reply.into_failure(), Failure::usage(reason));
        }
    }

    #[test]
    fn a_failure_says_whether_anything_was_changed() {
        let reason = |node: &FakeNode, request: &Request| {
            client(&[node], 1000).fetch(request).expect_err("all nodes fail").to_string()
        };
        assert!(reason(&FakeNode::absent(), &write()).contains("nothing was changed"));
        let refused = reason(&FakeNode::start(&[BUSY; 20]), &write());
        assert!(refused.contains("nothing was changed") && refused.ends_with("busy"), "{refused}");
        for reply in ["", LOST] {
            let lost = reason(&FakeNode::start(&[reply]), &write());
            assert!(lost.contains("whether it was done is unknown"), "{lost}");
            // The second node's reply describes only its own attempt.
            let nodes =
                [FakeNode::start(&[reply]), FakeNode::start(&[&*refusal(503, "it had no effect"); 20])];
            let failure = client(&[&nodes[0], &nodes[1]], 1000).fetch(&write()).expect_err("all nodes fail");
            let end = "unknown; 127.0.0.1:PORT: no majority of the nodes answers; see keva status";
            let port = nodes[1].address().rsplit(':').next().expect("a port");
            assert!(failure.to_string().ends_with(&end.replace("PORT", port)), "{failure}");
        }
        let nodes = [FakeNode::start(&[BUSY; 20]), FakeNode::absent()];
        let failure = client(&[&nodes[0], &nodes[1]], 500).fetch(&write()).expect_err("all nodes fail");
        assert!(failure.to_string().ends_with("busy"), "a reply is more useful than no reply: {failure}");
        // The server may not be a Keva node, and must not control the terminal.
        let reply = refusal(409, "\\u001b[2J");
        let reply = client(&[&FakeNode::start(&[&reply])], 500).fetch(&write()).expect("an answer");
        assert_eq!(reply.into_failure(), Failure::failed(" [2J"));
        #[cfg(feature = "tls")]
        {
            let nodes = [FakeNode::absent(), FakeNode::start(&[DONE; 9])];
            let mut client = client(&[&nodes[0], &nodes[1]], 500);
            client.endpoints = nodes
                .map(|node| {
                    Endpoint::parse(&format!("https://{}", node.address()), None).expect("an address")
                })
                .into();
            let failure = client.fetch(&write()).expect_err("it speaks no TLS").to_string();
            assert!(!failure.contains("refused"), "a TLS error is more useful: {failure}");
        }
        let read = reason(&FakeNode::start(&[""]), &Request::get("/"));
        assert!(!read.contains("done"), "a read has no effect: {read}");
    }

    /// A long wait is split into short requests, so that a dead node is noticed.
    #[test]
    fn a_long_wait_is_split() {
        let in_an_hour = BootTime::now() + Duration::from_secs(3600);
        for unchanged in [204, 304] {
            let reply = format!("HTTP/1.1 {unchanged} x\r\n\r\n");
            let node = FakeNode::start(&[&reply, &reply, DONE, &reply]);
            let mut client = client(&[&node], 30_000);
            for (deadline, status) in [(Some(in_an_hour), 200), (Some(BootTime::now()), unchanged)] {
                let reply = client.wait(&Request::get("/x"), unchanged, deadline).expect("an answer");
                assert_eq!(reply.head.status, status);
            }
            let waits = node.requests();
            assert!(waits[..3].iter().all(|head| head.starts_with("GET /x?wait=10000ms&")), "{waits:?}");
            assert!(waits[3].starts_with("GET /x?wait=1ms&"), "{waits:?}");
        }
    }

    /// A connection that was closed while idle does not mean that the node has failed.
    #[test]
    fn a_connection_that_was_closed_is_replaced() {
        let nodes = [FakeNode::start(&[DONE, DONE]), FakeNode::start(&[DONE])];
        let mut client = client(&[&nodes[0], &nodes[1]], 30_000);
        for _ in 0..2 {
            client.fetch(&write()).expect("it is done");
        }
        assert!(nodes[1].requests().is_empty());
        // The node may have received the request on the old connection, although a new connection fails.
        client.endpoints.truncate(1);
        client.timeout = Duration::from_millis(250);
        let failure = client.fetch(&write()).expect_err("it is gone").to_string();
        assert!(failure.contains("whether it was done is unknown"), "{failure}");
    }

    /// A router may have dropped the state of an idle connection.
    #[test]
    fn a_connection_that_was_idle_for_long_is_replaced() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = vec![listener.local_addr().expect("it listens").to_string()];
        let node = thread::spawn(move || {
            let mut streams = [(); 2].map(|()| {
                let (mut stream, _) = listener.accept().expect("a client");
                assert!(stream.read(&mut [0; 4096]).expect("a request") > 0);
                stream.write_all(DONE.as_bytes()).expect("the client waits");
                stream
            });
            streams[0].read(&mut [0; 4096])
        });
        let access = ClientOptions { endpoint, access_file: None, timeout: Duration::from_secs(30) };
        let mut client = Client::new(&access).expect("an address");
        for _ in 0..2 {
            client.fetch(&write()).expect("it is done");
            client.reuse_until = BootTime::now();
        }
        assert_eq!(node.join().expect("it was asked twice").expect("the client has closed it"), 0);
    }

    /// Even with a short timeout, a silent node leaves time for the other nodes.
    #[test]
    fn a_silent_node_does_not_take_all_the_time() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let node = FakeNode::start(&[DONE]);
        let endpoint = vec![silent.local_addr().expect("it listens").to_string(), node.address().to_owned()];
        let timeout = Duration::from_secs(4);
        let mut client =
            Client::new(&ClientOptions { endpoint, access_file: None, timeout }).expect("addresses");
        assert!(client.fetch(&write()).is_ok_and(|reply| reply.is_success()));
    }
}
