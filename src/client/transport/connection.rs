//! A blocking HTTP/1.1 connection to a node (RFC 9112). It sends requests, parses response heads and streams
//! bodies.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write as _};
use std::time::Duration;

use crate::client::host::{Host, Socket};
use crate::client::transport::endpoint::{Endpoint, EndpointSource};
use crate::client::transport::request::{Request, in_millis};
use crate::common::limits::REQUEST_HEAD_BYTES_MAX;
use crate::common::secrets::AccessFile;

/// The maximum number of header fields in a response. Keva sends fewer than half as many, and proxies add some.
const HEADERS_MAX: usize = 64;
/// The maximum number of interim (1xx) responses before the final one.
const INTERIM_HEADS_MAX: usize = 16;
/// Longest time for each step of connecting.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The status and headers of a response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReplyHead {
    pub(crate) status: u16,
    /// The headers as names and values. Names are in lower case.
    headers: Vec<(String, String)>,
}

impl ReplyHead {
    /// The value of a header. `name` must be in lower case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Whether the response has any `Keva-*` header. A node sends one with each response except `401`.
    pub(super) fn has_keva_header(&self) -> bool {
        self.headers.iter().any(|(name, _)| name.starts_with("keva-"))
    }

    /// The value of a header as a number.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.header(name)?.parse().ok()
    }

    /// The revision in the `ETag`.
    pub(crate) fn etag(&self) -> Option<u64> {
        self.header("etag")?.trim_matches('"').parse().ok()
    }

    /// Whether `word` is among the comma-separated values of a header.
    fn lists(&self, name: &str, word: &str) -> bool {
        let Some(value) = self.header(name) else { return false };
        value.split(',').any(|part| part.trim().eq_ignore_ascii_case(word))
    }

    fn parse(bytes: &[u8]) -> io::Result<ReplyHead> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        let parsed = response.parse(bytes);
        if !matches!(parsed, Ok(httparse::Status::Complete(_))) {
            return Err(malformed("the server does not speak HTTP; is this the user_port?"));
        }
        let to_owned = |header: &httparse::Header<'_>| {
            (header.name.to_ascii_lowercase(), String::from_utf8_lossy(header.value).into_owned())
        };
        let status = response.code.expect("a complete head has a status");
        Ok(ReplyHead { status, headers: response.headers.iter().map(to_owned).collect() })
    }
}

/// How much of the body is still unread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum BodyRest {
    Bytes(u64),
    /// Bytes left in the current chunk. More chunks follow.
    Chunk(u64),
    /// Everything until the connection closes.
    ToTheEnd,
}

/// A connection to a node. Reading from it gives the body of the last response.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: BufReader<Box<dyn Socket>>,
    rest: BodyRest,
    /// The connection closes after the current response.
    is_last: bool,
    /// The socket's timeout.
    silence: Duration,
}

impl Connection {
    /// Connects within `timeout`.
    pub(crate) fn open(host: &dyn Host, endpoint: &Endpoint, timeout: Duration) -> io::Result<Connection> {
        let timeout = timeout.min(CONNECT_TIMEOUT);
        endpoint.connect_to_any(host, timeout).map(Connection::over)
    }

    pub(super) fn over(stream: Box<dyn Socket>) -> Connection {
        Connection {
            stream: BufReader::new(stream),
            rest: BodyRest::Bytes(0),
            is_last: false,
            silence: CONNECT_TIMEOUT,
        }
    }

    /// The underlying socket, so that the caller can wait for input on it.
    pub(super) fn socket(&self) -> &dyn Socket {
        self.stream.get_ref().as_ref()
    }

    /// Whether the node has sent data, or the connection has ended. It does not wait. Polling the socket is not enough,
    /// because TLS's own messages make it readable too.
    pub(crate) fn has_input(&mut self) -> bool {
        if self.stream.get_mut().set_timeout(Duration::ZERO).is_err() {
            return true;
        }
        let is_silent = self.stream.fill_buf().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        if self.set_silence(self.silence).is_err() {
            return true;
        }
        !is_silent
    }

    /// Whether another request can be sent.
    pub(crate) fn is_reusable(&self) -> bool {
        self.rest == BodyRest::Bytes(0) && !self.is_last
    }

    /// Sets the timeout for each read and write.
    pub(in crate::client) fn set_silence(&mut self, silence: Duration) -> io::Result<()> {
        self.silence = silence;
        self.stream.get_mut().set_timeout(silence)
    }

    /// Sends a request and reads the response head. `timeout` is sent to the node as its time limit. `silence` is the
    /// socket's timeout.
    pub(crate) fn exchange(
        &mut self,
        endpoint: &Endpoint,
        request: &Request,
        timeout: Duration,
        silence: Duration,
    ) -> io::Result<ReplyHead> {
        self.send(endpoint, request, &request.target(timeout), silence)?;
        self.receive_head()
    }

    /// Sends a request without reading the response: the first half of [`Connection::exchange`].
    pub(crate) fn send(
        &mut self,
        endpoint: &Endpoint,
        request: &Request,
        target: &str,
        silence: Duration,
    ) -> io::Result<()> {
        self.set_silence(silence)?;
        let bytes = encode(endpoint, request, target)?;
        let stream = self.stream.get_mut();
        let written = stream.write_all(&bytes).and_then(|()| stream.flush());
        match written {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(error),
            // A node that refuses a large body replies early and stops reading. Any other error shows again
            // in the read.
            _ => Ok(()),
        }
    }

    /// Reads the response head: the second half of [`Connection::exchange`].
    pub(super) fn receive_head(&mut self) -> io::Result<ReplyHead> {
        let head = self.read_head()?;
        (self.rest, self.is_last) = framing(&head)?;
        Ok(head)
    }

    /// Sends a request without its body, so that it has no effect. The status is 100 if the node would read
    /// the body (RFC 9110, section 10.1.1).
    pub(crate) fn offer(
        mut self,
        endpoint: &Endpoint,
        request: Request,
        timeout: Duration,
    ) -> io::Result<ReplyHead> {
        assert!(!request.body.is_empty(), "without a body, the request would be complete");
        let request = request.header("Expect", "100-continue");
        let bytes = encode(endpoint, &request, &request.target(timeout))?;

        self.set_silence(timeout)?;
        let stream = self.stream.get_mut();
        stream.write_all(&bytes[..bytes.len() - request.body.len()])?;
        stream.flush()?;
        self.read_any_head()
    }

    /// Sends a small request `count` times before it reads the replies. Returns their bodies, whatever their
    /// status.
    pub(crate) fn pipeline(
        &mut self,
        endpoint: &Endpoint,
        request: &Request,
        count: usize,
        timeout: Duration,
    ) -> io::Result<Vec<Vec<u8>>> {
        self.set_silence(timeout)?;
        let stream = self.stream.get_mut();

        let bytes = encode(endpoint, request, &request.target(timeout))?;
        stream.write_all(&bytes.repeat(count))?;
        stream.flush()?;

        let mut bodies = vec![Vec::new(); count];
        for body in &mut bodies {
            self.receive_head()?;
            self.take(REQUEST_HEAD_BYTES_MAX as u64).read_to_end(body)?;
        }
        Ok(bodies)
    }

    /// Reads the head of the final response. A proxy may send interim responses first (RFC 9110, section
    /// 15.2).
    fn read_head(&mut self) -> io::Result<ReplyHead> {
        for _ in 0..=INTERIM_HEADS_MAX {
            let head = self.read_any_head()?;
            if !matches!(head.status, 100..200) {
                return Ok(head);
            }
        }
        Err(malformed("too many interim responses; is this the user_port?"))
    }

    fn read_any_head(&mut self) -> io::Result<ReplyHead> {
        let mut bytes = Vec::new();
        while !bytes.windows(4).any(|window| window == b"\r\n\r\n") {
            self.read_line(&mut bytes)?;
        }
        ReplyHead::parse(&bytes)
    }

    /// Appends a line to `bytes`, up to the size limit of a head.
    fn read_line(&mut self, bytes: &mut Vec<u8>) -> io::Result<()> {
        let space = REQUEST_HEAD_BYTES_MAX.saturating_sub(bytes.len());
        let count = (&mut self.stream).take(space as u64).read_until(b'\n', bytes)?;
        if count > 0 && bytes.ends_with(b"\n") {
            Ok(())
        } else if bytes.len() >= REQUEST_HEAD_BYTES_MAX {
            Err(malformed("the response head is too long; is this the user_port?"))
        } else {
            Err(ended())
        }
    }

    /// Reads the size line of a chunk.
    fn next_chunk(&mut self) -> io::Result<BodyRest> {
        let mut line = Vec::new();
        self.read_line(&mut line)?;
        match httparse::parse_chunk_size(&line) {
            Ok(httparse::Status::Complete((_, 0))) => {
                // Keva sends no trailers, but a proxy might.
                while !line.ends_with(b"\n\r\n") {
                    self.read_line(&mut line)?;
                }
                Ok(BodyRest::Bytes(0))
            }
            Ok(httparse::Status::Complete((_, length))) => Ok(BodyRest::Chunk(length)),
            _ => Err(malformed("the reply is malformed: a chunk without a length")),
        }
    }
}

impl Read for Connection {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.rest == BodyRest::Chunk(0) {
            self.rest = self.next_chunk()?;
        }
        let left = match &mut self.rest {
            BodyRest::Bytes(left) | BodyRest::Chunk(left) => left,
            BodyRest::ToTheEnd => return self.stream.read(out),
        };
        let space = usize::try_from(*left).unwrap_or(usize::MAX).min(out.len());
        if space == 0 {
            return Ok(0);
        }

        let count = self.stream.read(&mut out[..space])?;
        if count == 0 {
            return Err(ended());
        }
        *left -= count as u64;
        if self.rest == BodyRest::Chunk(0) {
            self.read_line(&mut Vec::new())?;
        }
        Ok(count)
    }
}

/// Serializes a request as HTTP/1.1, with the endpoint's token and Keva's own headers.
fn encode(endpoint: &Endpoint, request: &Request, target: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(512 + request.body.len());

    write!(bytes, "{} {target} HTTP/1.1\r\nHost: {endpoint}\r\n", request.method)?;
    if let Some(AccessFile { token, .. }) = &endpoint.access
        && !request.is_anonymous
    {
        write!(bytes, "Authorization: Bearer {}\r\n", token.as_str())?;
    }
    if let Some(silence) = request.silence_max
        && let Some(name) = request.waiter_name()
    {
        write!(bytes, "Keva-Waiter: {name} {}\r\n", in_millis(silence))?;
    }
    match endpoint.expected_cluster {
        Some(cluster) => write!(bytes, "Keva-Cluster: {cluster:016x}\r\n")?,
        None => bytes.extend_from_slice(b"Keva-Cluster: ?1\r\n"),
    }
    if let EndpointSource::Learned { cluster } = endpoint.source {
        write!(bytes, "Keva-Members: {cluster}\r\n")?;
    } else if endpoint.asks_for_members {
        bytes.extend_from_slice(b"Keva-Members: ?1\r\n");
    }
    for (name, value) in &request.headers {
        write!(bytes, "{name}: {value}\r\n")?;
    }
    if request.method != "GET" {
        write!(bytes, "Content-Length: {}\r\n", request.body.len())?;
    }
    bytes.extend_from_slice(b"\r\n");
    bytes.extend_from_slice(&request.body);
    Ok(bytes)
}

/// The length of the body, and whether the connection closes after it (RFC 9112, section 6.3).
fn framing(head: &ReplyHead) -> io::Result<(BodyRest, bool)> {
    let closes = head.lists("connection", "close");
    if matches!(head.status, 204 | 304) {
        return Ok((BodyRest::Bytes(0), closes));
    }
    if head.lists("transfer-encoding", "chunked") {
        return Ok((BodyRest::Chunk(0), closes));
    }
    let Some(length) = head.header("content-length") else { return Ok((BodyRest::ToTheEnd, true)) };
    let length = length.parse().map_err(|_| malformed("the reply has an invalid Content-Length"))?;
    Ok((BodyRest::Bytes(length), closes))
}

/// The text of a socket error. A socket timeout arrives as `WouldBlock`.
pub(crate) fn describe_error(error: &io::Error) -> String {
    if error.kind() == ErrorKind::WouldBlock { "the node does not answer".into() } else { error.to_string() }
}

fn malformed(reason: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}

fn ended() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the connection ended in the middle of the answer")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::system::System;
    use crate::client::transport::fake_node::FakeNode;

    /// The status and body of a response, or the error.
    fn receive(reply: &str) -> Result<(u16, String), String> {
        let node = FakeNode::start(&[reply]);
        let timeout = Duration::from_secs(30);
        let mut connection = Connection::open(&System::default(), &node.endpoint(), timeout)
            .map_err(|error| error.to_string())?;
        let mut body = String::new();
        let head = connection.exchange(&node.endpoint(), &Request::get("/"), timeout, timeout);
        let head = head.map_err(|error| error.to_string())?;
        connection.read_to_string(&mut body).map_err(|error| error.to_string())?;
        Ok((head.status, body))
    }

    #[test]
    fn bodies_end_where_their_framing_says() {
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        let rows = [
            ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabcdef".into(), "abc"),
            ("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\nabc".into(), ""),
            ("HTTP/1.1 200 OK\r\n\r\nabc\r\n\r\n".into(), "abc\r\n\r\n"),
            (format!("{chunked}3\r\nabc\r\n0a;x=y\r\n0123456789\r\n0\r\n\r\nx"), "abc0123456789"),
            (format!("{chunked}1\r\na\r\n0\r\nTrailer: x\r\n\r\n"), "a"),
            (format!("{chunked}0\r\n\r\n"), ""),
        ];
        for (reply, body) in rows {
            assert_eq!(receive(&reply), Ok((200, body.to_owned())), "{reply:?}");
        }
        for status in [204, 304] {
            let reply = format!("HTTP/1.1 {status} x\r\nContent-Length: 3\r\n\r\nabc");
            assert_eq!(receive(&reply), Ok((status, String::new())));
        }
    }

    /// A proxy's "100 Continue" must not count as success, for example when taking a lock.
    #[test]
    fn interim_answers_are_not_the_answer() {
        let interim = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n";
        let last = "HTTP/1.1 412 x\r\nContent-Length: 2\r\n\r\nno";
        assert_eq!(receive(&format!("{interim}{last}")), Ok((412, "no".to_owned())));
        let error = receive(&interim.repeat(INTERIM_HEADS_MAX)).expect_err("nothing else comes");
        assert!(error.contains("too many interim responses"), "{error}");
    }

    /// A partial value must never be mistaken for the whole value.
    #[test]
    fn a_truncated_or_malformed_response_is_an_error() {
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        let cut = "the connection ended in the middle";
        let endless = format!("HTTP/1.1 200 OK\r\nA: {}", "x".repeat(REQUEST_HEAD_BYTES_MAX));
        let rows = [
            (String::new(), cut),
            ("HTTP/1.1 200 OK\r\n".into(), cut),
            ("not a web server\n".into(), cut),
            ("\n".repeat(REQUEST_HEAD_BYTES_MAX + 1), "head is too long"),
            (format!("{chunked}0\r\n{}", "A: b\r\n".repeat(REQUEST_HEAD_BYTES_MAX)), "head is too long"),
            ("HTTP/1.1 200 OK\r\nContent-".into(), cut),
            ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nab".into(), cut),
            ("HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\nab".into(), "invalid Content-Length"),
            (format!("{chunked}3\r\nab"), cut),
            (format!("{chunked}3\r\nabc\r\n"), cut),
            (format!("{chunked}3\r\nabc"), cut),
            (format!("{chunked}0\r\n"), cut),
            (format!("{chunked}x\r\nabc\r\n"), "a chunk without a length"),
            (endless, "head is too long"),
            ("SSH-2.0-x\r\n\r\n".into(), "does not speak HTTP"),
        ];
        for (reply, reason) in rows {
            let error = receive(&reply).expect_err(&reply);
            assert!(error.contains(reason), "{reply:?}: {error}");
        }
    }

    #[test]
    fn silence_is_an_error() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("it listens").to_string();
        let endpoint = Endpoint::parse(&address, None).expect("an address");
        let timeout = Duration::from_millis(20);
        let mut connection =
            Connection::open(&System::default(), &endpoint, Duration::from_secs(30)).expect("it listens");
        let head = connection.exchange(&endpoint, &Request::get("/"), timeout, timeout);
        let error = head.expect_err("no reply comes");
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
    }
}
