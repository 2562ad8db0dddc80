//! The cluster as a command sees it: several nodes, each as good as the others.
//!
//! ```text
//!  node refuses the connection, or says 503 ──> the next one; nothing was done
//!  node cannot do it itself, as with 507    ──> the next one; when all say so that are there, that is it
//!  connection breaks, or node says 504      ──> the next one; perhaps it was done: every request may be repeated
//!  any other answer                         ──> that is it
//! ```
//!
//! When all nodes were asked in vain there is a short pause, and they are asked again, until the time is over.

use std::io::{self, ErrorKind, Read as _};
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use clap::Args;

use crate::cli::answer::Answer;
use crate::cli::connection::{Connection, Head};
use crate::cli::duration::duration;
use crate::cli::endpoint::{ENDPOINT_DEFAULT, Endpoint};
use crate::cli::failure::Failure;
use crate::cli::moment::Moment;
use crate::cli::notice::Notice;
use crate::cli::request::{Request, in_millis};
use crate::cli::tries::{REPEATABLE, Tries, Trouble};
use crate::secrets::AccessFile;

/// A node that works answers this much after its time at the latest; when it has little time, within as much again.
const GRACE: Duration = Duration::from_secs(2);
/// One request that waits for a change takes this long at most, so that a dead node is noticed.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Between two rounds through all nodes, and after a stream that broke off.
const PAUSE: Duration = Duration::from_millis(100);
/// A connection that was idle for longer is not used again: a router may have forgotten it, and then no answer would come.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Nothing runs for so long.
const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 86_400);
/// Longest answer that is held in memory, in bytes: a transaction that reads as much as it may, in base64.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// Where the cluster is, and how long to try.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct Access {
    /// The nodes to ask, one after the other until one can do it
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        env = "KEVA_ENDPOINT",
        hide_env_values = true,
        value_delimiter = ',',
        default_value = ENDPOINT_DEFAULT
    )]
    pub(super) endpoint: Vec<String>,

    /// The file that shows nodes who asks, as keva token makes it
    #[arg(long, value_name = "FILE", env = "KEVA_ACCESS_FILE", hide_env_values = true)]
    pub(super) access_file: Option<PathBuf>,

    /// How long to go on trying
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = duration)]
    pub(super) timeout: Duration,
}

/// See the module's text.
#[derive(Debug)]
pub(super) struct Client {
    /// All nodes that are known.
    pub(super) endpoints: Vec<Endpoint>,
    /// Which node is asked next.
    next: usize,
    /// To the node that is asked next, from the last request.
    connection: Option<Connection>,
    /// Until then it is used again.
    reuse_until: Moment,
    /// How long it goes on trying.
    pub(super) patience: Duration,
    /// A write may have been done although it has failed.
    pub(super) is_in_doubt: bool,
    pub(super) notice: Notice,
}

impl Client {
    pub(super) fn new(access: &Access) -> Result<Client, Failure> {
        let file = access.access_file.as_deref().map(AccessFile::read).transpose().map_err(Failure::usage)?;
        let endpoint = |text: &String| Ok(Endpoint::parse(text)?.with_access(file.clone()));
        Ok(Client::at(access.endpoint.iter().map(endpoint).collect::<Result<_, _>>()?, access.timeout))
    }

    fn at(endpoints: Vec<Endpoint>, patience: Duration) -> Client {
        let notice = Notice::default();
        let reuse_until = Moment::now();
        Client { endpoints, next: 0, connection: None, reuse_until, patience, is_in_doubt: false, notice }
    }

    /// For requests at the same time.
    pub(super) fn another(&self) -> Client {
        Client::at(self.endpoints.clone(), self.patience)
    }

    /// For another node of the same cluster.
    pub(super) fn beside(&self, address: &str, patience: Duration) -> Result<Client, Failure> {
        Ok(Client::at(vec![self.endpoint().beside(address)?], patience))
    }

    /// Never gives up. What was the time for that is now the one after which everybody is told.
    pub(super) fn retry_forever(&mut self) {
        self.notice.patience = Some(self.patience);
        self.patience = FOR_EVER;
    }

    /// A stream of the node that was asked last has broken off: the next one gives another.
    pub(super) fn leave_node(&mut self) {
        self.next = (self.next + 1) % self.endpoints.len();
        thread::sleep(PAUSE);
    }

    /// The next request goes over a new connection: the node may close this one by then, and whether the request was done
    /// would be unknown.
    pub(super) fn hang_up(&mut self) {
        self.connection = None;
    }

    /// Asks for an answer that fits into memory. Errors that will not pass are answers, too.
    pub(super) fn fetch(&mut self, request: &Request) -> Result<Answer, Failure> {
        let (answer, connection) = self.ask(request, false)?;
        self.connection = connection.filter(Connection::is_reusable);
        self.reuse_until = Moment::now() + IDLE_MAX;
        Ok(answer)
    }

    /// As [`Client::fetch`], but an error is a failure.
    pub(super) fn carry_out(&mut self, request: &Request) -> Result<Answer, Failure> {
        let answer = self.fetch(request)?;
        if answer.is_success() { Ok(answer) } else { Err(answer.into_failure()) }
    }

    /// Asks again and again until the answer has another status than `unchanged`, or the time is over.
    pub(super) fn wait(
        &mut self,
        request: &Request,
        unchanged: u16,
        deadline: Option<Moment>,
    ) -> Result<Answer, Failure> {
        loop {
            let left = deadline.map_or(WAIT_MAX, Moment::time_left);
            // No time at all is none that can be asked for.
            let wait = left.clamp(Duration::from_millis(1), WAIT_MAX);
            let mut request = request.clone().parameter("wait", in_millis(wait));
            request.wait = wait;
            let answer = self.fetch(&request)?;
            if answer.head.status != unchanged
                || deadline.is_some_and(|deadline| deadline.time_left().is_zero())
            {
                return Ok(answer);
            }
        }
    }

    /// Asks for an answer that is read piece by piece: a long one, or one without end. `silence` is the longest pause
    /// in it.
    pub(super) fn open(
        &mut self,
        request: &Request,
        silence: Duration,
    ) -> Result<(Head, Connection), Failure> {
        match self.ask(request, true)? {
            (Answer { head, .. }, Some(connection)) if head.status == 200 => {
                connection.set_silence(silence).map_err(Failure::failed)?;
                Ok((head, connection))
            }
            (answer, _) => Err(answer.into_failure()),
        }
    }

    /// Gives the first answer that stays, and the connection if it came just now. `is_stream`: the body is left there
    /// when all is well.
    fn ask(&mut self, request: &Request, is_stream: bool) -> Result<(Answer, Option<Connection>), Failure> {
        let nodes = self.endpoints.len();
        let mut tries = Tries::new(self.patience + request.wait);
        let waiting = self.notice.wait(request.wait);
        loop {
            waiting.ask(self.endpoint());
            let mut used = None;
            let result = self.attempt(request, tries.time(nodes)).and_then(|(head, mut connection)| {
                let is_left = is_stream && head.status == 200;
                let body = if is_left { Vec::new() } else { read_body(&mut connection)? };
                used = Some(connection);
                Ok(Answer { head, body })
            });
            if let Some(answer) = tries.judge(self.endpoint(), nodes, result) {
                self.notice.rest();
                return Ok((answer, used));
            }
            waiting.fail(&tries.reason);
            self.advance(&mut tries, request)?;
        }
    }

    /// The node that is asked next.
    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.endpoints[self.next]
    }

    fn attempt(&mut self, request: &Request, time: Duration) -> Result<(Head, Connection), Trouble> {
        let silence = time + request.wait + GRACE.min(time);
        let (mut is_sent, begun) = (false, Moment::now());
        let is_fresh = !self.reuse_until.time_left().is_zero();
        if let Some(mut connection) = self.connection.take().filter(|_| is_fresh) {
            match connection.exchange(self.endpoint(), request, time, silence) {
                Ok(head) => return Ok((head, connection)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(Trouble::Unknown(error)),
                // The host was asleep since.
                Err(error) if (begun + REPEATABLE).time_left().is_zero() => {
                    return Err(Trouble::Unknown(error));
                }
                // The node may have closed it long ago. That says nothing about the node.
                Err(_) => is_sent = true,
            }
        }
        let mut connection = Connection::open(self.endpoint(), time)
            .map_err(|error| if is_sent { Trouble::Unknown(error) } else { Trouble::NotSent(error) })?;
        let head = connection.exchange(self.endpoint(), request, time, silence)?;
        Ok((head, connection))
    }

    /// Turns to the next node, after a pause when all were asked.
    fn advance(&mut self, tries: &mut Tries, request: &Request) -> Result<(), Failure> {
        self.next = (self.next + 1) % self.endpoints.len();
        self.connection = None;
        tries.count += 1;
        let pause = if tries.count.is_multiple_of(self.endpoints.len()) { PAUSE } else { Duration::ZERO };
        if tries.end(request).time_left() <= pause {
            self.is_in_doubt |= tries.unknown_since.is_some();
            return Err(tries.failure(request));
        }
        thread::sleep(pause);
        Ok(())
    }
}

fn read_body(connection: &mut Connection) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    connection.take(ANSWER_BYTES_MAX + 1).read_to_end(&mut body)?;
    if body.len() as u64 > ANSWER_BYTES_MAX {
        return Err(io::Error::new(ErrorKind::InvalidData, "the answer is longer than any that Keva gives"));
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
        Client::new(&Access { endpoint, access_file: None, timeout: Duration::from_millis(timeout_ms) })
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

    /// It may have been done, and is the same write at the next node.
    #[test]
    fn a_write_is_repeated_under_its_name() {
        for first_answer in ["", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok", BUSY, LOST] {
            let nodes = [FakeNode::start(&[first_answer]), FakeNode::start(&[DONE])];
            let answer =
                client(&[&nodes[0], &nodes[1]], 30_000).fetch(&write()).expect("the second one does it");
            assert_eq!((answer.head.status, answer.body.as_slice()), (200, &b"ok"[..]), "{first_answer:?}");
            assert_eq!(idempotency_key(&nodes[0]), idempotency_key(&nodes[1]), "{first_answer:?}");
        }
    }

    #[test]
    fn what_will_not_pass_is_final() {
        for status in [400, 409, 412, 414, 422] {
            let nodes = [FakeNode::start(&[&refusal(status, "why")]), FakeNode::start(&[DONE])];
            let answer = client(&[&nodes[0], &nodes[1]], 30_000).fetch(&write()).expect("an answer");
            let expected = match status {
                400 | 414 => Failure::usage("why"),
                _ => Failure::failed("why"),
            };
            assert_eq!(answer.into_failure(), expected);
            assert!(nodes[1].requests().is_empty(), "{status} is repeated");
        }
    }

    /// A command asks for nothing that a node of its own version does not know.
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

    /// A full disk, a wrong port or a strange proxy of one host is no reason to fail on every host.
    #[test]
    fn what_one_node_cannot_do_is_done_by_another() {
        for status in [401, 403, 404, 405, 413, 421, 500, 501, 502, 503, 504, 505, 507] {
            let answer = refusal(status, "not here");
            let nodes = [FakeNode::start(&[&answer]), FakeNode::absent(), FakeNode::start(&[DONE])];
            let mut client = client(&[&nodes[0], &nodes[1], &nodes[2]], 30_000);
            assert!(client.fetch(&write()).is_ok_and(|answer| answer.is_success()), "{status}");
        }
    }

    #[test]
    fn what_no_node_can_do_is_final() {
        let nodes = [(404, "what?"), (507, "full"), (421, "who?")]
            .map(|(status, detail)| FakeNode::start(&[&refusal(status, detail)]));
        let nodes: Vec<&FakeNode> = nodes.iter().collect();
        let answer = client(&nodes, 30_000).fetch(&write()).expect("an answer");
        assert_eq!(answer.into_failure(), Failure::failed("full"));
        // The first node may have done it, whatever the others say.
        let full = refusal(507, "full");
        let nodes = [FakeNode::start(&[LOST]), FakeNode::start(&[full.as_str(); 9])];
        let failure = client(&[&nodes[0], &nodes[1]], 1000).fetch(&write()).expect_err("nobody knows");
        assert!(failure.to_string().contains("whether it was done is unknown"), "{failure}");
    }

    /// A node that is gone is no reason to send a long value again and again. It may come back with room on its disk.
    #[test]
    fn a_refusal_does_not_wait_for_a_node_that_is_gone() {
        for (status, end, gone) in [(413, 413, 0), (413, 413, 1), (413, 413, 2), (507, 200, 0), (507, 200, 1)]
        {
            let refusal = refusal(status, "no");
            let nodes: [FakeNode; 3] = std::array::from_fn(|node| {
                if node == gone { FakeNode::absent() } else { FakeNode::start(&[&refusal, DONE]) }
            });
            let answer = client(&nodes.each_ref(), 30_000).fetch(&write()).expect("an answer");
            assert_eq!(answer.head.status, end, "node {gone} is gone");
        }
    }

    /// What is no problem of Keva's comes from another port or program, and may help to find the right one.
    #[test]
    fn a_wrong_port_is_left_and_named() {
        let plain = |text: &str| {
            let head = "HTTP/1.1 400 x\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: ";
            format!("{head}{}\r\n\r\n{text}", text.len())
        };
        let advice = plain("this is keva_port\n");
        let nodes = [FakeNode::start(&[&advice]), FakeNode::start(&[DONE])];
        assert!(
            client(&[&nodes[0], &nodes[1]], 30_000).fetch(&write()).is_ok_and(|answer| answer.is_success())
        );
        let status = "the node answers with status 400";
        for (answer, reason) in [
            (advice, format!("{status}: this is keva_port")),
            (plain(""), status.into()),
            (plain("\x1b[2J"), status.into()),
            (plain(&"x".repeat(10_000)), status.into()),
            (plain("<p>").replace("plain", "html"), status.into()),
        ] {
            let answer = client(&[&FakeNode::start(&[&answer])], 30_000).fetch(&write()).expect("an answer");
            assert_eq!(answer.into_failure(), Failure::usage(reason));
        }
    }

    #[test]
    fn a_failure_says_whether_anything_was_changed() {
        let reason = |node: &FakeNode, request: &Request| {
            client(&[node], 1000).fetch(request).expect_err("nobody does it").to_string()
        };
        assert!(reason(&FakeNode::absent(), &write()).contains("nothing was changed"));
        let refused = reason(&FakeNode::start(&[BUSY; 20]), &write());
        assert!(refused.contains("nothing was changed") && refused.ends_with("busy"), "{refused}");
        for answer in ["", LOST] {
            let lost = reason(&FakeNode::start(&[answer]), &write());
            assert!(lost.contains("whether it was done is unknown"), "{lost}");
            // What the next one says is true of its own try only.
            let nodes =
                [FakeNode::start(&[answer]), FakeNode::start(&[&*refusal(503, "it had no effect"); 20])];
            let failure = client(&[&nodes[0], &nodes[1]], 1000).fetch(&write()).expect_err("nobody does it");
            let end = "unknown; 127.0.0.1:PORT: no majority of the nodes answers; see keva status";
            let port = nodes[1].address().rsplit(':').next().expect("a port");
            assert!(failure.to_string().ends_with(&end.replace("PORT", port)), "{failure}");
        }
        let nodes = [FakeNode::start(&[BUSY; 20]), FakeNode::absent()];
        let failure = client(&[&nodes[0], &nodes[1]], 500).fetch(&write()).expect_err("nobody does it");
        assert!(failure.to_string().ends_with("busy"), "it says more than a node that is gone: {failure}");
        // Whoever answers may be no node, and gives no commands to a terminal.
        let answer = refusal(409, "\\u001b[2J");
        let answer = client(&[&FakeNode::start(&[&answer])], 500).fetch(&write()).expect("an answer");
        assert_eq!(answer.into_failure(), Failure::failed(" [2J"));
        #[cfg(feature = "tls")]
        {
            let nodes = [FakeNode::absent(), FakeNode::start(&[DONE; 9])];
            let mut client = client(&[&nodes[0], &nodes[1]], 500);
            client.endpoints = nodes
                .map(|node| Endpoint::parse(&format!("https://{}", node.address())).expect("it is one"))
                .into();
            let failure = client.fetch(&write()).expect_err("it speaks no TLS").to_string();
            assert!(!failure.contains("refused"), "somebody who listens says more: {failure}");
        }
        let read = reason(&FakeNode::start(&[""]), &Request::get("/"));
        assert!(!read.contains("done"), "a read has no effect: {read}");
    }

    /// Whoever waits for long asks often enough to notice that a node is dead.
    #[test]
    fn waiting_is_asking_again() {
        let in_an_hour = Moment::now() + Duration::from_secs(3600);
        for unchanged in [204, 304] {
            let answer = format!("HTTP/1.1 {unchanged} x\r\n\r\n");
            let node = FakeNode::start(&[&answer, &answer, DONE, &answer]);
            let mut client = client(&[&node], 30_000);
            for (deadline, status) in [(Some(in_an_hour), 200), (Some(Moment::now()), unchanged)] {
                let answer = client.wait(&Request::get("/x"), unchanged, deadline).expect("an answer");
                assert_eq!(answer.head.status, status);
            }
            let waits = node.requests();
            assert!(waits[..3].iter().all(|head| head.starts_with("GET /x?wait=10000ms&")), "{waits:?}");
            assert!(waits[3].starts_with("GET /x?wait=1ms&"), "{waits:?}");
        }
    }

    /// A connection that was closed while it was idle says nothing about the node.
    #[test]
    fn a_connection_that_was_closed_is_replaced() {
        let nodes = [FakeNode::start(&[DONE, DONE]), FakeNode::start(&[DONE])];
        let mut client = client(&[&nodes[0], &nodes[1]], 30_000);
        for _ in 0..2 {
            client.fetch(&write()).expect("it is done");
        }
        assert!(nodes[1].requests().is_empty());
        // On the old connection the request may have been heard, although no new one comes up.
        client.endpoints.truncate(1);
        client.patience = Duration::from_millis(250);
        let failure = client.fetch(&write()).expect_err("it is gone").to_string();
        assert!(failure.contains("whether it was done is unknown"), "{failure}");
    }

    /// Nothing is asked on a connection that a router may have forgotten.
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
        let access = Access { endpoint, access_file: None, timeout: Duration::from_secs(30) };
        let mut client = Client::new(&access).expect("an address");
        for _ in 0..2 {
            client.fetch(&write()).expect("it is done");
            client.reuse_until = Moment::now();
        }
        assert_eq!(node.join().expect("it was asked twice").expect("the client has closed it"), 0);
    }

    /// However little time there is, a node that does not answer leaves some for the others.
    #[test]
    fn a_silent_node_does_not_take_all_the_time() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let node = FakeNode::start(&[DONE]);
        let endpoint = vec![silent.local_addr().expect("it listens").to_string(), node.address().to_owned()];
        let timeout = Duration::from_secs(4);
        let mut client = Client::new(&Access { endpoint, access_file: None, timeout }).expect("addresses");
        assert!(client.fetch(&write()).is_ok_and(|answer| answer.is_success()));
    }
}
