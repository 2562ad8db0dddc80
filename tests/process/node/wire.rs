//! Raw HTTP/1.1 over real sockets. The rules of the protocol are tested in tests/http.

use std::io::Write;
use std::net::Shutdown;
use std::time::Duration;

use crate::program::read;
use support::cluster::{Cluster, ClusterOptions};
use support::disks::put;
use support::failover::make_leader;
use support::http_client::Connection;

#[test]
fn pipelined_requests_are_answered_in_order() {
    // On a follower, a read could overtake the write before it.
    let mut cluster = Cluster::start(3);
    make_leader(&cluster, 1);
    cluster.wait_all_ready();
    let mut requests = String::new();
    for number in 0..200 {
        requests += &format!(
            "PUT /v1/storage/key/k{number} HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\n{number:03}\
             GET /v1/storage/key/k{number} HTTP/1.1\r\nHost: x\r\n\r\n\
             GET /livez HTTP/1.1\r\nHost: x\r\n\r\n\
             GET /v1/storage/key/none HTTP/1.1\r\nHost: x\r\n\r\n"
        );
    }
    let mut wire = Connection::raw(cluster.client_address(0), requests);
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
    let mut wire = Connection::raw(
        cluster.client_address(0),
        "PUT /v1/storage/key/half HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello\
         GET /v1/storage/key/half HTTP/1.1\r\nHost: x\r\n\r\n",
    );
    wire.stream.shutdown(Shutdown::Write).expect("close one half");
    assert_eq!(wire.answer().status, 200);
    assert_eq!(wire.answer().text(), "hello");
    assert_eq!(wire.rest(), b"");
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
        let mut wire = Connection::raw(cluster.client_address(0), head.as_bytes());
        for _ in 0..64 {
            wire.stream.write_all(&chunk).expect("the node reads");
        }
        assert_eq!(wire.answer().status, status, "{head}");
        wire.stream.shutdown(Shutdown::Write).expect("shut down");
        assert_eq!(wire.rest(), b"");
    }
}

// The node serves other clients while one does not read its responses.
#[test]
fn client_that_does_not_read_blocks_no_other() {
    let cluster = Cluster::start_with(&ClusterOptions::new(1).settings("[limits]\nstall_timeout = '1h'\n"));
    let mut writer = cluster.client(0);
    assert_eq!(put(&mut writer, "big", &"x".repeat(1 << 20)).status, 200);
    let mut lazy = Connection::raw(cluster.client_address(0), "");
    lazy.stream.set_write_timeout(Some(Duration::from_millis(500))).expect("a socket option");
    let request = b"GET /v1/storage/key/big HTTP/1.1\r\nHost: x\r\n\r\n".repeat(2_000);
    // The node stops reading when it cannot send: either all of this fits into the kernel's buffers, or it times out.
    let _ = lazy.stream.write_all(&request);
    for number in 0..50 {
        assert_eq!(put(&mut writer, "other", &number.to_string()).status, 200);
    }
}

/// A node on loopback accepts no other names, because a stranger could point them at it (DNS rebinding).
#[test]
fn names_of_a_node() {
    let cluster = Cluster::start(1);
    let own = read("/proc/sys/kernel/hostname");
    for (host, status) in [("localhost", 204), ("h", 204), (own.trim(), 421), ("host1", 421)] {
        let mut wire = Connection::raw(
            cluster.client_address(0),
            format!("GET /v1/storage/key/k HTTP/1.1\r\nHost: {host}\r\n\r\n"),
        );
        assert_eq!(wire.answer().status, status, "{host}");
    }
}
