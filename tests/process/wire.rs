//! Raw HTTP/1.1 over real sockets. The rules of the protocol are tested in tests/http.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use crate::program::read;
use support::cluster::{Cluster, ClusterOptions, PATIENCE};
use support::failover::make_leader;
use support::http_message::{Answer, AnswerParser};

/// A connection to the node, and the bytes received on it.
struct Wire {
    stream: TcpStream,
    received: Vec<u8>,
}

impl Wire {
    fn connect(cluster: &Cluster) -> Wire {
        let stream = TcpStream::connect(cluster.client_address(0)).expect("connect");
        stream.set_nodelay(true).expect("a socket option");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket option");
        Wire { stream, received: Vec::new() }
    }

    fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream.write_all(bytes.as_ref()).expect("send");
    }

    /// Receives more. False when the node has closed its end.
    fn receive(&mut self) -> bool {
        let mut buffer = [0; 16 << 10];
        match self.stream.read(&mut buffer) {
            Ok(count) => {
                self.received.extend_from_slice(&buffer[..count]);
                count > 0
            }
            Err(error) if error.kind() == ErrorKind::ConnectionReset => false,
            Err(error) => {
                panic!("no more bytes ({error}) after {:?}", String::from_utf8_lossy(&self.received))
            }
        }
    }

    fn answer(&mut self) -> Answer {
        let mut parser = AnswerParser::new(false);
        loop {
            if let Some(answer) = parser.parse(&mut self.received).expect("a proper answer") {
                return answer;
            }
            if !self.receive() {
                return parser.parse_end(&mut self.received).expect("an answer before the end");
            }
        }
    }

    #[track_caller]
    fn assert_closed(&mut self) {
        while self.receive() {}
        assert!(self.received.is_empty(), "unexpected: {:?}", String::from_utf8_lossy(&self.received));
    }
}

fn put(wire: &mut Wire, key: &str, value: &str) {
    wire.send(format!(
        "PUT /v1/storage/key/{key} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n{value}",
        value.len()
    ));
    assert_eq!(wire.answer().status, 200);
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    // On a follower, a read could overtake the write before it.
    let mut cluster = Cluster::start(3);
    make_leader(&cluster, 1);
    cluster.wait_all_ready();
    let mut wire = Wire::connect(&cluster);
    let mut requests = String::new();
    for number in 0..200 {
        requests += &format!(
            "PUT /v1/storage/key/k{number} HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\n{number:03}\
             GET /v1/storage/key/k{number} HTTP/1.1\r\nHost: x\r\n\r\n\
             GET /livez HTTP/1.1\r\nHost: x\r\n\r\n\
             GET /v1/storage/key/none HTTP/1.1\r\nHost: x\r\n\r\n"
        );
    }
    wire.send(requests);
    for number in 0..200 {
        assert_eq!(wire.answer().text(), r#"{"done":"true"}"#);
        assert_eq!(
            wire.answer().text(),
            format!("{number:03}"),
            "a read sees the write before it on its connection"
        );
        assert_eq!(wire.answer().status, 200);
        assert_eq!(wire.answer().status, 204);
    }
}

#[test]
fn half_closed_client_gets_all_its_answers() {
    let cluster = Cluster::start(1);
    let mut wire = Wire::connect(&cluster);
    wire.send(
        "PUT /v1/storage/key/half HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello\
         GET /v1/storage/key/half HTTP/1.1\r\nHost: x\r\n\r\n",
    );
    wire.stream.shutdown(Shutdown::Write).expect("close one half");
    assert_eq!(wire.answer().status, 200);
    assert_eq!(wire.answer().text(), "hello");
    wire.assert_closed();
}

/// A client that sends its whole body before it reads still gets the error response, however long the body is.
#[test]
fn refusals_arrive_after_any_body() {
    let cluster = Cluster::start(1);
    let chunk = vec![b'x'; 1 << 20];
    for (head, status) in [
        (format!("PUT /v1/storage/key/k HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", 64 << 20), 413),
        (format!("PUT /nowhere HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", 64 << 20), 404),
        (
            "PUT /v1/storage/key/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n4000000\r\n"
                .into(),
            413,
        ),
        ("GET /v1/storage/key/".into(), 414),
        ("GET /livez HTTP/1.1\r\nX: ".into(), 431),
        ("nonsense\r\n\r\n".into(), 400),
    ] {
        let mut wire = Wire::connect(&cluster);
        wire.send(head.as_bytes());
        for _ in 0..64 {
            wire.send(&chunk);
        }
        assert_eq!(wire.answer().status, status, "{head}");
        wire.stream.shutdown(Shutdown::Write).expect("shut down");
        wire.assert_closed();
    }
}

// The node serves other clients while one does not read its responses.
#[test]
fn client_that_does_not_read_blocks_no_other() {
    let cluster = Cluster::start_with(&ClusterOptions::new(1).settings("[limits]\nstall_timeout = '1h'\n"));
    let mut writer = Wire::connect(&cluster);
    put(&mut writer, "big", &"x".repeat(1 << 20));
    let mut lazy = Wire::connect(&cluster);
    lazy.stream.set_write_timeout(Some(Duration::from_millis(500))).expect("a socket option");
    let request = b"GET /v1/storage/key/big HTTP/1.1\r\nHost: x\r\n\r\n".repeat(2_000);
    // The node stops reading when it cannot send: either all of this fits into the kernel's buffers, or it times out.
    let _ = lazy.stream.write_all(&request);
    for number in 0..50 {
        put(&mut writer, "other", &number.to_string());
    }
}

/// A node on loopback accepts no other names, because a stranger could point them at it (DNS rebinding).
#[test]
fn names_of_a_node() {
    let cluster = Cluster::start(1);
    let own = read("/proc/sys/kernel/hostname");
    for (host, status) in [("localhost", 204), ("h", 204), (own.trim(), 421), ("host1", 421)] {
        let mut wire = Wire::connect(&cluster);
        wire.send(format!("GET /v1/storage/key/k HTTP/1.1\r\nHost: {host}\r\n\r\n"));
        assert_eq!(wire.answer().status, status, "{host}");
    }
}
