//! Tests the client against servers that send prepared responses.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use crate::client::call::Client;
use crate::client::error::{Error, ErrorKind, Refusal};
use crate::client::fake_host::{FakeHost, ScriptedReply};
use crate::client::host::BootTime;
use crate::client::transport::endpoint::Endpoint;
use crate::client::transport::fake_node::{FakeNode, client_of, patient_client_of};
use crate::client::transport::nodes::Nodes;
use crate::client::transport::request::Request;

const DONE: &str = "HTTP/1.1 200 OK\r\nKeva-Node: a\r\nContent-Length: 2\r\n\r\nok";
const BUSY: &str = "HTTP/1.1 503 x\r\nKeva-Node: a\r\nContent-Length: 17\r\n\r\n{\"detail\":\"busy\"}";
const LOST: &str = "HTTP/1.1 504 x\r\nContent-Length: 0\r\n\r\n";

fn client(nodes: &[&FakeNode], timeout_ms: u64) -> Client {
    let endpoints: Vec<String> = nodes.iter().map(|node| node.address().to_owned()).collect();
    patient_client_of(&endpoints, timeout_ms)
}

fn refusal(status: u16, detail: &str) -> String {
    let body = format!("{{\"detail\":\"{detail}\"}}");
    format!("HTTP/1.1 {status} x\r\nKeva-Node: a\r\nContent-Length: {}\r\n\r\n{body}", body.len())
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
            client(&[&nodes[0], &nodes[1]], 30_000).call().fetch(write()).expect("the second one does it");
        assert_eq!((reply.head.status, reply.body.as_slice()), (200, &b"ok"[..]), "{first_answer:?}");
        assert_eq!(idempotency_key(&nodes[0]), idempotency_key(&nodes[1]), "{first_answer:?}");
    }
}

#[test]
fn permanent_errors_are_not_retried() {
    for status in [400, 409, 412, 414, 422] {
        let nodes = [FakeNode::start(&[&refusal(status, "why")]), FakeNode::start(&[DONE])];
        let reply = client(&[&nodes[0], &nodes[1]], 30_000).call().fetch(write()).expect("an answer");
        let expected = match status {
            400 | 414 => Refusal::Invalid,
            412 => Refusal::ConditionFailed,
            _ => Refusal::Other,
        };
        assert_eq!(reply.into_error(), Error::new(ErrorKind::Refused(expected), "why"));
        assert!(nodes[1].requests().is_empty(), "{status} is retried");
    }
}

#[test]
fn the_timeout_of_a_proxy_is_no_refusal() {
    let node = FakeNode::start(&[&LOST.replace("504", "524")]);
    let error = client(&[&node], 30_000).call().single_round().execute(write()).expect_err("it has failed");
    assert_eq!(error.kind, ErrorKind::Unknown);
}

/// If a node does not know a parameter, or its reply cannot be parsed, the error must advise updating the nodes. A node
/// of the client's own version knows every path and parameter that a command uses.
#[test]
fn a_node_of_another_version_is_named() {
    let unknown = "HTTP/1.1 400 x\r\nKeva-Node: a\r\nContent-Length: 45\r\n\r\n{\"detail\":\"what?\",\"code\":\"unknown-parameter\"}";
    let node = FakeNode::start(&[unknown, DONE]);
    let mut client = client(&[&node], 30_000);
    let refusal = client.call().fetch(write()).expect("an answer").reason();
    let failure =
        client.call().fetch(write()).expect("an answer").parse::<u64>().expect_err("it is no number");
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
        assert!(client.call().fetch(write()).is_ok_and(|reply| reply.is_success()), "{status}");
    }
}

#[test]
fn a_refusal_by_all_nodes_is_final() {
    let nodes = [(404, "what?"), (507, "full"), (421, "who?")]
        .map(|(status, detail)| FakeNode::start(&[&refusal(status, detail)]));
    let nodes: Vec<&FakeNode> = nodes.iter().collect();
    let reply = client(&nodes, 30_000).call().fetch(write()).expect("an answer");
    assert_eq!(reply.into_error().reason, "full");
    // The first node may have applied the write, whatever the others reply.
    let full = refusal(507, "full");
    let nodes = [FakeNode::start(&[LOST]), FakeNode::start(&[full.as_str(); 9])];
    let failure =
        client(&[&nodes[0], &nodes[1]], 1000).call().fetch(write()).expect_err("the outcome is unknown");
    assert!(failure.to_string().contains("whether it was done is unknown"), "{failure}");
}

/// If all reachable nodes refuse a value as too large (413), the client must give up rather than send it repeatedly
/// while one node is down. If they are out of space (507), it must retry, because that node may return with free space.
#[test]
fn a_refusal_does_not_wait_for_a_node_that_is_gone() {
    for (status, end, gone) in [(413, 413, 0), (413, 413, 1), (413, 413, 2), (507, 200, 0), (507, 200, 1)] {
        let refusal = refusal(status, "no");
        let nodes: [FakeNode; 3] = std::array::from_fn(|node| {
            if node == gone { FakeNode::absent() } else { FakeNode::start(&[&refusal, DONE]) }
        });
        let reply = client(&nodes.each_ref(), 30_000).call().fetch(write()).expect("an answer");
        assert_eq!(reply.head.status, end, "node {gone} is gone");
    }
}

/// An error that is not in Keva's format comes from another port or program. Its text may help to find the
/// right port.
#[test]
fn a_wrong_port_is_skipped_and_reported() {
    let plain = |text: &str| {
        let head = "HTTP/1.1 400 x\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: ";
        format!("{head}{}\r\n\r\n{text}", text.len())
    };
    let advice = plain("this is keva_port\n");
    let nodes = [FakeNode::start(&[&advice]), FakeNode::start(&[DONE])];
    assert!(
        client(&[&nodes[0], &nodes[1]], 30_000).call().fetch(write()).is_ok_and(|reply| reply.is_success())
    );
    let status = "the node answers with status 400";
    for (reply, reason) in [
        (advice, format!("{status}: this is keva_port")),
        (plain(""), status.into()),
        (plain("\x1b[2J"), status.into()),
        (plain(&"x".repeat(10_000)), status.into()),
        (plain("<p>").replace("plain", "html"), status.into()),
    ] {
        let reply = client(&[&FakeNode::start(&[&reply])], 30_000).call().fetch(write()).expect("an answer");
        assert_eq!(reply.into_error(), Error::invalid(reason));
    }
}

#[test]
fn a_failure_says_whether_anything_was_changed() {
    let reason = |node: &FakeNode, request: &Request| {
        client(&[node], 1000).call().fetch(request.clone()).expect_err("all nodes fail").to_string()
    };
    assert!(reason(&FakeNode::absent(), &write()).contains("nothing was changed"));
    let refused = reason(&FakeNode::start(&[BUSY; 20]), &write());
    assert!(refused.contains("nothing was changed") && refused.ends_with("busy"), "{refused}");
    for reply in ["", LOST] {
        let lost = reason(&FakeNode::start(&[reply]), &write());
        assert!(lost.contains("whether it was done is unknown"), "{lost}");
        // The second node's reply describes only its own attempt.
        let no_effect = refusal(503, "it had no effect");
        let nodes = [FakeNode::start(&[reply]), FakeNode::start(&[no_effect.as_str(); 20])];
        let failure =
            client(&[&nodes[0], &nodes[1]], 1000).call().fetch(write()).expect_err("all nodes fail");
        let end =
            "unknown; 127.0.0.1:PORT: no majority of the nodes has confirmed the request; see keva status";
        let port = nodes[1].address().rsplit(':').next().expect("a port");
        assert!(failure.to_string().ends_with(&end.replace("PORT", port)), "{failure}");
    }
    let nodes = [FakeNode::start(&[BUSY; 20]), FakeNode::absent()];
    let failure = client(&[&nodes[0], &nodes[1]], 500).call().fetch(write()).expect_err("all nodes fail");
    assert!(failure.to_string().ends_with("busy"), "a reply is more useful than no reply: {failure}");
    // The server may not be a Keva node, and must not control the terminal.
    let reply = refusal(409, "\\u001b[2J");
    let reply = client(&[&FakeNode::start(&[&reply])], 500).call().fetch(write()).expect("an answer");
    assert_eq!(reply.into_error().reason, " [2J");
    let read = reason(&FakeNode::start(&[""]), &Request::get("/"));
    assert!(!read.contains("done"), "a read has no effect: {read}");
}

/// The TLS error is more useful than the closed port, whichever came last.
#[cfg(feature = "tls")]
#[test]
fn a_node_without_tls_is_named_as_such() {
    for plain in [0, 1] {
        let mut nodes = [FakeNode::absent(), FakeNode::absent()];
        nodes[plain] = FakeNode::start(&[DONE; 9]);
        let endpoints = nodes.map(|node| format!("https://{}", node.address()));
        let failure = patient_client_of(&endpoints, 500).call().fetch(write()).expect_err("it speaks no TLS");
        assert!(failure.reason.contains("it may speak http:// only"), "{failure}");
    }
}

#[test]
fn the_status_of_a_web_server_is_named() {
    for (status, is_no_proxy) in
        [(200, true), (204, true), (302, true), (404, true), (500, false), (503, false)]
    {
        let reply = format!("HTTP/1.1 {status} x\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
        for request in [Request::get("/x"), write()] {
            let server = FakeNode::start(&[reply.as_str(); 9]);
            let failure = client(&[&server], 1).call().execute(request).expect_err("it is not Keva");
            assert!(failure.reason.contains(&format!("status {status}")), "{failure}");
            assert_eq!(failure.reason.contains("is not Keva"), is_no_proxy, "{failure}");
        }
    }
}

/// A long wait is split into short requests, so that a dead node is noticed.
#[test]
fn a_long_wait_is_split() {
    for unchanged in [204, 304] {
        // On a real clock, the time for a new connection shortens a wait.
        let host = FakeHost::default();
        host.world().steps =
            [unchanged, unchanged, 200, unchanged].map(|status| ScriptedReply::reply(status, "")).into();
        let mut client = host.client(&[]);
        for (deadline, status) in [(BootTime::NEVER, 200), (BootTime::default(), unchanged)] {
            let reply = client.call().poll(&Request::get("/x"), unchanged, deadline).expect("an answer");
            assert_eq!(reply.head.status, status);
        }
        let waits = host.world().requests.clone();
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
        client.call().fetch(write()).expect("it is done");
    }
    assert!(nodes[1].requests().is_empty());
}

/// If a connection breaks after a write was sent, the outcome stays unknown even when the node refuses the retry as out
/// of space. The node may have applied the first attempt.
#[test]
fn a_refusal_after_a_broken_connection_settles_nothing() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it listens").to_string();
    let mut client = patient_client_of(&[address], 1000);
    thread::spawn(move || {
        let (mut first, _) = listener.accept().expect("a client");
        assert!(first.read(&mut [0; 4096]).expect("a request") > 0);
        first.write_all(DONE.as_bytes()).expect("the client waits");
        assert!(first.read(&mut [0; 4096]).expect("a second request") > 0);
        drop(first);
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(refusal(507, "nothing was written").as_bytes());
        }
    });
    client.call().within(Duration::from_secs(240)).fetch(write()).expect("it is done");

    let failure = client.call().fetch(write()).expect_err("the outcome is unknown").to_string();
    assert!(
        failure.contains("whether it was done is unknown") && !failure.contains("nothing was"),
        "{failure}"
    );
}

#[test]
fn a_conflict_of_the_moment_is_final_only_without_doubt() {
    let body = r#"{"detail":"nothing was changed","code":"is-needed","applied":"no"}"#;
    let needed = format!("HTTP/1.1 409 x\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    for (first_reply, status) in [(BUSY, 409), (LOST, 200)] {
        let nodes = [FakeNode::start(&[first_reply]), FakeNode::start(&[&needed]), FakeNode::start(&[DONE])];
        let reply = client(&nodes.each_ref(), 240_000).call().fetch(write()).expect("an answer");
        assert_eq!(reply.head.status, status);
    }
}

/// The client must still accept a slow node's reply after it has sent the request to a second node. In this test, the
/// first node replies only then.
#[test]
fn a_slow_node_is_still_heard_when_the_next_is_asked() {
    let slow = TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    // With many endpoints, each has a short share of the time.
    let mut endpoints = vec![silent.local_addr().expect("it listens").to_string(); 200];
    endpoints[0] = slow.local_addr().expect("it listens").to_string();
    let nodes = thread::spawn(move || {
        let (mut first, _) = slow.accept().expect("a client");
        assert!(first.read(&mut [0; 4096]).expect("a request") > 0);
        let second = silent.accept().expect("a second attempt");
        first.write_all(DONE.as_bytes()).expect("the client waits");
        (first, second, silent)
    });

    let mut client = client_of(&endpoints, 40_000);
    assert_eq!(client.call().fetch(write()).expect("an answer").body, b"ok");
    assert_eq!(client.nodes.position().endpoint, 0, "it stays with the node that works");
    drop(nodes);
}

/// A request ends with 401 once most nodes refuse the token, but not if only one of three does. `keva access` needs
/// that refusal to try its next token, even while one node is unavailable.
#[test]
fn a_token_is_refused_by_most_nodes_but_not_by_one() {
    let unknown = refusal(401, "who?");
    for (second_reply, status) in [(unknown.as_str(), 401), (BUSY, 200)] {
        let nodes =
            [FakeNode::start(&[BUSY, DONE]), FakeNode::start(&[second_reply]), FakeNode::start(&[&unknown])];
        let reply = client(&nodes.each_ref(), 240_000).call().fetch(Request::get("/")).expect("an answer");
        assert_eq!(reply.head.status, status);
    }
}

#[test]
fn each_address_of_a_name_is_a_node() {
    for first_reply in [BUSY, LOST, &refusal(507, "full"), &refusal(401, "who?")] {
        let nodes = [FakeNode::start(&[first_reply]), FakeNode::absent(), FakeNode::start(&[DONE])];
        let addresses = nodes.iter().map(|node| node.address().parse().expect("an address")).collect();
        let mut client = client_of(&[], 240_000);
        client.nodes = Nodes::fixed(vec![Endpoint::with_addresses(addresses)]);
        assert_eq!(client.call().fetch(write()).expect("an answer").head.status, 200, "{first_reply}");
        assert_eq!(nodes[0].requests().len(), 1);
    }
}

/// The client must not reuse a connection that was idle for long, because a router may have dropped its state.
#[test]
fn a_connection_that_was_idle_for_long_is_replaced() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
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
    let mut client = client_of(&endpoint, 30_000);
    for _ in 0..2 {
        client.call().fetch(write()).expect("it is done");
        client.nodes.reuse_until = BootTime::default();
    }
    let last_read = node.join().expect("it was asked twice");
    assert_eq!(last_read.expect("the client has closed it"), 0);
}

/// A refusal in a later call does not tell whether an earlier call has applied the write.
#[test]
fn a_write_stays_in_doubt_in_a_later_call() {
    let node = FakeNode::start(&[BUSY, LOST, BUSY]);
    let mut client = client(&[&node], 240_000);
    let mut write = write().prepare(client.host());
    for expected in [ErrorKind::NotApplied, ErrorKind::Unknown, ErrorKind::Unknown] {
        let error = client.call().single_round().send(&mut write).expect_err("the node fails");
        assert_eq!(error.kind, expected);
    }
}
