//! A client connection: interim responses, back-pressure, timeouts, and closing.

use std::sync::Arc;

use keva::common::content_type::TEXT;
use keva::common::limits::{LINGER_MS, PIPELINED_REQUESTS_MAX, SHUTDOWN_GRACE_MS};
use keva::common::util::time::Millis;
use keva::node::api::responder::Answer;
use keva::node::http::response::Response;
use keva::node::http::status::Status;
use keva::node::server::client::Call;
use keva::node::server::client::connection::LINGER_MS_MAX;
use keva::node::server::client::outbox::UNSENT_BYTES_MAX;

use support::http::{Client, VALUE_BYTES_MAX, get, put, request};
use support::http_connection::BareConnection;

const K: &str = "/v1/storage/key/k";

fn text(body: &str) -> Answer {
    Ok(Response::new(Status::OK, TEXT, body))
}

fn calls(client: &mut BareConnection) -> Vec<Call> {
    std::iter::from_fn(|| client.next_call()).collect()
}

#[test]
#[should_panic(expected = "answered once")]
fn a_call_is_answered_once() {
    let mut client = BareConnection::new();
    let calls = client.receive(get("a") + &get("b"));
    client.connection.respond(client.now, calls[1].id, text("b"));
    client.connection.respond(client.now, calls[1].id, text("b"));
}

/// RFC 9110, section 10.1.1: `100 Continue` comes after all earlier responses, and before the response to its own request.
#[test]
fn continue_comes_in_order() {
    let head = format!("PUT {K} HTTP/1.1\r\nHost: h\r\nExpect: 100-Continue\r\nContent-Length: 3\r\n\r\n");
    let mut client = BareConnection::new();
    let first = client.receive(get("a") + &head);
    assert_eq!((first.len(), client.drain()), (1, 0), "the earlier response comes first");
    client.now = Millis(500_000);
    client.connection.handle_deadline(client.now);
    assert!(!client.connection.is_finished(), "the client waits for 100 Continue, so its time does not run");
    client.connection.respond(client.now, first[0].id, text("a"));
    client.run();
    assert_eq!(client.statuses(), [200, 100]);
    client.at(529_999);
    assert_eq!(
        client.connection.next_deadline(),
        Millis(530_000),
        "the body's time starts with 100 Continue"
    );
    client.feed("abc");
    assert_eq!(client.statuses(), [200, 100, 200]);

    let mut client = BareConnection::new();
    client.feed(&head);
    assert_eq!(client.statuses(), [100]);
    client.feed("a").feed("b").feed("c");
    assert_eq!(client.statuses(), [100, 200], "100 Continue is sent once");

    let mut client = BareConnection::new();
    client.feed(head + "abc");
    assert_eq!(client.statuses(), [200], "the body was there already");

    let chunked =
        format!("PUT {K} HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n");
    let mut client = BareConnection::new();
    client.feed(&chunked).feed("3\r\nabc\r\n0\r\n\r\n");
    assert_eq!(client.statuses(), [100, 200]);
    let empty = format!("PUT {K} HTTP/1.1\r\nHost: h\r\nExpect: 100-continue\r\nContent-Length: 0\r\n\r\n");
    let mut client = BareConnection::new();
    client.feed(empty);
    assert_eq!(client.statuses(), [200], "there is no body to wait for");
}

/// A client that sends many requests and reads nothing holds a bounded number of calls and bytes.
#[test]
fn pipelines_are_bounded() {
    let mut client = BareConnection::new();
    let many = get("k").repeat(200);
    let first = client.receive(many);
    assert_eq!(first.len(), PIPELINED_REQUESTS_MAX);
    assert!(!client.connection.wants_input());
    assert_eq!(client.connection.next_deadline(), Millis::NEVER, "the node is slow, not the client");
    // Responses free slots, in the order of the requests.
    client.connection.respond(client.now, first[1].id, text("1"));
    assert!(client.next_call().is_none());
    client.connection.respond(client.now, first[0].id, text("0"));
    assert_eq!(calls(&mut client).len(), 2);
    for call in &first[2..] {
        client.connection.respond(client.now, call.id, text(""));
    }
    assert_eq!(calls(&mut client).len(), 62);
}

/// Values that wait for the node count as much as values that wait to be sent.
#[test]
fn values_that_wait_are_bounded() {
    let mut client = BareConnection::new();
    let value = "x".repeat(VALUE_BYTES_MAX);
    let mut waiting = Vec::new();
    while client.connection.wants_input() {
        assert!(waiting.len() < PIPELINED_REQUESTS_MAX, "all were let in");
        client.connection.receive(client.now, put("k", &value).as_bytes());
        waiting.append(&mut calls(&mut client));
    }
    let held = waiting.len() * VALUE_BYTES_MAX;
    assert!((UNSENT_BYTES_MAX..UNSENT_BYTES_MAX + VALUE_BYTES_MAX).contains(&held), "{held} bytes");
    assert!(client.connection.memory_bytes() >= held, "what the requests hold counts");
    assert_eq!(client.connection.next_deadline(), Millis::NEVER, "the node is slow, not the client");
    for call in waiting {
        client.connection.respond(client.now, call.id, text("done"));
    }
    assert!(client.connection.wants_input(), "responses free the memory");
    client.run();
    assert!(client.connection.memory_bytes() <= 32 << 10, "{}", client.connection.memory_bytes());
}

/// Requests that read many keys can have very long responses, so they are processed one at a time.
#[test]
fn long_answers_come_one_by_one() {
    let list = |query: &str| {
        request("GET", &format!("/v1/storage/keys?{query}"), "Accept: application/json\r\n", "")
    };
    let body = "{\"if\":[],\"then\":[{\"get\":\"k\"}]}";
    let wait = request("GET", "/v1/storage/keys?wait=1s", "If-None-Match: \"1\"\r\n", "");
    for long in [
        list("values"),
        list("limit=10"),
        list("count"),
        request("POST", "/v1/storage/txn", "", body),
        request("POST", "/v1/storage/txn", "", "{\"if\":[],\"then\":[],\"else\":[{\"get\":\"k\"}]}"),
        wait,
    ] {
        let mut client = BareConnection::new();
        client.connection.receive(client.now, long.repeat(64).as_bytes());
        for number in 0..64 {
            let open = calls(&mut client);
            assert_eq!(open.len(), 1, "{long}");
            assert_eq!(client.connection.next_deadline(), Millis::NEVER, "the node is slow, not the client");
            assert!(!client.connection.wants_input());
            client.connection.respond(client.now, open[0].id, text(&number.to_string()));
            client.drain();
        }
        assert!(client.connection.wants_input());
        assert_eq!(client.statuses(), [200; 64]);
    }
    // Requests before a long one do not wait for it. Requests after it do.
    let mut client = BareConnection::new();
    let write =
        request("POST", "/v1/storage/txn", "", "{\"if\":[],\"then\":[{\"put\":\"k\",\"value\":\"v\"}]}");
    client.connection.receive(client.now, (get("a") + &write + &list("count") + &get("b")).as_bytes());
    assert_eq!(calls(&mut client).len(), 3);
}

/// If a client half-closes after a request that waits for a change, the connection ends once all earlier requests have
/// their responses.
#[test]
fn hanging_up_ends_a_wait() {
    let wait = request("GET", "/v1/storage/key/k?wait=5m", "", "");
    for close in ["", "Connection: close\r\n"] {
        let mut client = BareConnection::new();
        let wait = request("GET", "/v1/storage/key/k?wait=5m", close, "");
        client.connection.receive(client.now, wait.as_bytes());
        assert_eq!(calls(&mut client).len(), 1);
        assert!(!client.connection.is_finished());
        client.end();
        assert!(client.connection.is_finished() && client.sent.is_empty());
    }
    // Requests that do not wait get their responses even after a half-close.
    let mut client = BareConnection::new();
    let open = client.receive(get("a") + &wait);
    client.connection.receive_end(client.now);
    assert!(!client.connection.is_finished());
    client.connection.respond(client.now, open[0].id, text("a"));
    assert!(!client.connection.is_finished());
    client.drain();
    assert!(client.connection.is_finished());
    assert_eq!(client.statuses(), [200]);
    // This holds even if the end is announced before all bytes were received.
    let mut client = BareConnection::new();
    client.connection.announce_end(client.now);
    client.feed(get("a")).end();
    assert_eq!(client.statuses(), [204]);
}

#[test]
fn unsent_output_stops_reading() {
    let mut client = BareConnection::new();
    client.value = Some(Arc::from([b'x'; 10_000]));
    client.connection.receive(client.now, get("k").repeat(64).as_bytes());

    client.answer_calls();
    assert!(!client.connection.wants_input());
    let answered = client.calls.len();
    assert!(answered < 40, "{answered} responses wait");
    assert!(
        client.connection.memory_bytes() < UNSENT_BYTES_MAX + 64 * 1024,
        "{}",
        client.connection.memory_bytes()
    );
    client.run();
    assert!(client.connection.wants_input());
    assert_eq!(client.statuses(), [200; 64]);
}

/// A body that has started is read to its end even if the output is full. The next request is not read.
#[test]
fn a_body_is_finished_though_the_output_is_full() {
    let mut client = BareConnection::new();
    let (start, rest) = ("PUT /v1/storage/key/k HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\n\r\nab", "cd");
    client.connection.receive(client.now, (get("a") + &get("b") + start).as_bytes());
    for call in calls(&mut client) {
        client.connection.respond(client.now, call.id, text(&"x".repeat(VALUE_BYTES_MAX)));
    }
    assert!(client.connection.wants_input(), "for the body");
    client.connection.receive(client.now, (rest.to_owned() + &get("c")).as_bytes());
    assert_eq!(calls(&mut client).len(), 1);
    assert!(!client.connection.wants_input());
    client.drain();
    assert_eq!(calls(&mut client).len(), 1);
}

/// Long values are shared, not copied, and arrive intact however little the socket takes at once.
#[test]
fn long_values_in_small_writes() {
    let mut client = BareConnection::new();
    let value: String = (0..VALUE_BYTES_MAX / 10).map(|i| format!("{i:09}\n")).collect();
    for (position, call) in client.receive(get("k") + &get("none") + &get("k")).iter().enumerate() {
        client.value = if position == 1 { None } else { Some(Arc::from(value.as_bytes())) };
        client.answer(call);
    }
    let mut step = 1;
    while !client.connection.output().is_empty() {
        let count = client.connection.output().len().min(step);
        client.sent.extend_from_slice(&client.connection.output()[..count]);
        client.connection.sent(client.now, count);
        step = step * 7 % 5003 + 1;
    }
    let answers = client.responses();
    assert_eq!(client.statuses(), [200, 204, 200]);
    assert!(answers[0].text() == value && answers[2].text() == value);
}

#[test]
fn memory_is_given_back() {
    let mut client = BareConnection::new();
    let idle = client.connection.memory_bytes();
    assert_eq!(idle, 0, "a new connection costs no buffers");
    let value = "x".repeat(VALUE_BYTES_MAX);
    for chunk in put("k", &value).as_bytes().chunks(50_000) {
        client.feed(chunk);
        assert!(client.connection.memory_bytes() < 2 * VALUE_BYTES_MAX);
    }
    client.value = Some(Arc::from(value.as_bytes()));
    client.feed(get("k"));
    assert_eq!(client.statuses(), [200, 200]);
    assert!(client.connection.memory_bytes() <= 32 << 10, "{}", client.connection.memory_bytes());

    // Announcing a body costs nothing before it comes.
    let mut client = BareConnection::new();
    client.feed(format!("PUT {K} HTTP/1.1\r\nHost: h\r\nContent-Length: {VALUE_BYTES_MAX}\r\n\r\nx"));
    assert!(client.connection.memory_bytes() <= 32 << 10, "{}", client.connection.memory_bytes());
}

/// A value that many clients read at once is in memory once. If it were counted for each, a few readers of a large value
/// would exceed the memory limit of all connections and be disconnected.
#[test]
fn a_shared_value_is_counted_once() {
    let stored: Arc<[u8]> = Arc::from(vec![b'x'; VALUE_BYTES_MAX]);
    let mut readers: Vec<BareConnection> = (0..20).map(|_| BareConnection::new()).collect();
    for reader in &mut readers {
        reader.value = Some(Arc::clone(&stored));
        reader.connection.receive(reader.now, (get("k") + &get("k")).as_bytes());
        reader.answer_calls();
    }
    let held: usize = readers.iter().map(|reader| reader.connection.memory_bytes()).sum();
    assert!(held < VALUE_BYTES_MAX + readers.len() * 4096, "{held} bytes");
    // If the store no longer has the value, it counts in full for its last reader.
    drop(stored);
    let mut last = readers.pop().unwrap();
    readers.clear();
    last.value = None;
    assert!(last.connection.memory_bytes() >= VALUE_BYTES_MAX, "{}", last.connection.memory_bytes());
}

/// Every wait for a client has a timeout.
#[test]
fn slow_clients() {
    // The client sends nothing: the connection is closed without a response.
    let mut client = BareConnection::new();
    assert_eq!(client.connection.next_deadline(), Millis(11_000));
    client.at(10_999);
    assert!(!client.connection.is_finished());
    client.at(11_000);
    assert!(client.connection.is_finished() && client.sent.is_empty());

    // A head arrives slowly: its timeout runs from its first byte.
    let mut client = BareConnection::new();
    for (offset, byte) in get("k").bytes().enumerate().take(9) {
        client.at(1_000 + offset as u64 * 1_200).feed([byte]);
    }
    client.at(10_999);
    assert!(client.sent.is_empty());
    client.at(11_000);
    assert_eq!(client.statuses(), [408]);
    assert_eq!(client.responses()[0].header("connection"), Some("close"));
    assert!(client.calls.is_empty() && client.is_closing());

    // A body that stops.
    let mut client = BareConnection::new();
    client.feed(put("k", "value").strip_suffix("lue").unwrap()).at(30_999);
    assert!(client.sent.is_empty());
    client.at(31_000);
    assert_eq!(client.statuses(), [408]);
    assert!(client.calls.is_empty());

    // A body that trickles.
    let mut client = BareConnection::new();
    client.feed(put("k", &"x".repeat(1000)).trim_end_matches('x'));
    let mut time = 1_000;
    while client.sent.is_empty() && time < 100_000 {
        time += 1_000;
        client.at(time);
        client.feed("x");
    }
    assert_eq!(client.statuses(), [408]);
    assert!((30_000..33_000).contains(&time), "{time}");

    // An idle connection that was used before has more time, and is closed without a response.
    let mut client = BareConnection::new();
    client.feed(get("k")).at(120_999);
    assert!(!client.connection.is_finished());
    client.at(121_000);
    assert!(client.connection.is_finished());
    assert_eq!(client.statuses(), [204]);

    // A refused request whose body does not come gets no second answer.
    let mut client = BareConnection::new();
    client.feed("PUT /nowhere HTTP/1.1\r\nHost: h\r\nContent-Length: 10\r\n\r\n").at(31_000);
    assert_eq!(client.statuses(), [404]);
    assert!(client.is_closing());
}

#[test]
fn clients_that_do_not_read() {
    let mut client = BareConnection::new();
    let call = client.receive(get("k")).remove(0);
    client.connection.respond(Millis(5_000), call.id, text(&"x".repeat(VALUE_BYTES_MAX)));
    assert_eq!(client.connection.next_deadline(), Millis(35_000));
    client.connection.sent(Millis(20_000), 100);
    assert_eq!(
        client.connection.next_deadline(),
        Millis(35_097),
        "a hundred bytes earn a hundred milliseconds"
    );
    client.connection.handle_deadline(Millis(35_096));
    assert!(!client.connection.is_finished());
    client.connection.handle_deadline(Millis(35_097));
    assert!(client.connection.is_finished(), "the client would not read a response");
}

/// RFC 9112, section 9.6: the node closes its writing side first, and discards input for a while.
#[test]
fn lingering_close() {
    let bad = "GET / HTTP/1.1\r\nHost : h\r\n\r\n";
    let mut client = BareConnection::new();
    client.connection.receive(client.now, bad.as_bytes());
    assert!(client.next_call().is_none());
    assert!(!client.connection.wants_shutdown_write(), "first the response");
    assert!(!client.connection.wants_input());
    client.run();
    assert!(client.connection.wants_shutdown_write() && client.connection.wants_input());
    assert!(!client.connection.is_finished());
    client.feed(get("k"));
    assert_eq!((client.statuses(), client.calls.len()), (vec![400], 0));
    client.end();
    assert!(client.connection.is_finished(), "the client has seen the end");

    let mut client = BareConnection::new();
    client.feed(bad);
    assert_eq!(client.connection.next_deadline(), Millis(1_000 + LINGER_MS));
    client.at(1_000 + LINGER_MS);
    assert!(client.connection.is_finished(), "time is bounded");

    // Many clients send their whole request before they read, however long it is.
    let mut client = BareConnection::new();
    client.feed(bad);
    let chunk = vec![0; 1 << 20];
    let begin = client.now;
    for _ in 0..LINGER_MS_MAX / 1_000 - 1 {
        client.at(client.now.0 + 1_000);
        client.feed(&chunk);
        assert!(!client.connection.is_finished());
    }
    assert!(client.connection.memory_bytes() <= 32 << 10);
    client.at(begin.after(LINGER_MS_MAX).0);
    assert!(client.connection.is_finished(), "all time is bounded");

    // A node that stops does not wait as long.
    let mut client = BareConnection::new();
    client.feed(bad);
    client.connection.start_shutdown(client.now);
    for _ in 0..LINGER_MS / 1_000 {
        assert!(!client.connection.is_finished());
        client.feed(&chunk);
        client.at(client.now.0 + 1_000);
    }
    assert!(client.connection.is_finished());
}

#[test]
fn shutdown() {
    // An idle connection: a request may be on its way. It gets the last response.
    let mut client = BareConnection::new();
    client.feed(get("k"));
    client.connection.start_shutdown(client.now);
    assert!(client.connection.wants_input() && !client.is_closing());
    client.feed(put("k", "v"));
    assert_eq!(client.statuses(), [204, 200]);
    assert_eq!(client.responses()[1].header("connection"), Some("close"));
    assert!(client.is_closing() && client.connection.wants_shutdown_write());

    // No complete request comes: the connection is closed without a response.
    for start in ["", "GET /v1/sto"] {
        let mut client = BareConnection::new();
        client.feed(get("k") + start);
        client.connection.start_shutdown(client.now);
        let end = client.now.after(SHUTDOWN_GRACE_MS);
        assert_eq!(client.connection.next_deadline(), end);
        client.at(end.0 - 1);
        assert!(!client.connection.is_finished());
        client.at(end.0);
        assert!(client.connection.is_finished());
        assert_eq!(client.statuses(), [204]);
    }

    // Everything that was received is answered; only the last answer ends the connection.
    let mut client = BareConnection::new();
    let waiting = client.receive(get("a") + &get("b") + "GET /v1/sto");
    client.connection.start_shutdown(client.now);
    assert!(!client.connection.wants_input() && !client.connection.is_finished());
    for call in &waiting {
        client.connection.respond(client.now, call.id, text("late"));
        assert!(client.next_call().is_none());
    }
    client.run();
    let answers = client.responses();
    assert_eq!(client.statuses(), [200, 200]);
    assert_eq!((answers[0].header("connection"), answers[1].header("connection")), (None, Some("close")));
    assert!(client.connection.wants_shutdown_write());

    // More requests than may be open at once: all get a response.
    let mut client = BareConnection::new();
    let first = client.receive(get("k").repeat(70));
    client.connection.start_shutdown(client.now);
    client.connection.respond(client.now, first[0].id, text("0"));
    client.connection.respond(client.now, first[1].id, text("1"));
    let second = calls(&mut client);
    assert_eq!(second.len(), 2);
    for call in first[2..].iter().chain(&second) {
        client.connection.respond(client.now, call.id, text("x"));
        client.run();
    }
    assert_eq!(client.statuses(), [&[200; 66][..], &[204; 4]].concat());
    assert_eq!(client.responses()[69].header("connection"), Some("close"));

    // Half a body: refused, and certainly not applied.
    let mut client = BareConnection::new();
    client.feed(put("k", "value").strip_suffix("lue").unwrap());
    client.connection.start_shutdown(client.now);
    client.run();
    let answers = client.responses();
    assert_eq!((answers[0].status, answers[0].member("applied").as_str()), (503, "no"));
    assert!(client.calls.is_empty() && client.is_closing());
}

/// A connection beyond the limit gets one response, and cannot wait or stream. The 503 is sent after the request, because
/// the client would take an earlier one for a broken connection.
#[test]
fn too_many_connections() {
    let probe = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: h\r\n\r\n");
    for (request, status) in [
        (get("k"), 204),
        (put("k", "v"), 200),
        (probe("/v1/storage/key/k?watch"), 503),
        (probe("/v1/storage/keys?limit=all"), 503),
        (probe("/nowhere"), 404),
        (probe("/livez"), 200),
        (probe("/readyz"), 200),
        (probe("/metrics"), 200),
        (probe("/v1/cluster"), 200),
    ] {
        let mut client = Client::new();
        client.exceed_connection_limit();
        let (first, rest) = request.split_at(10);
        client.feed(first);
        assert!(client.sent.is_empty() && !client.is_closing(), "there is no request yet");
        client.feed(rest.to_owned() + &get("k"));
        let answers = client.responses();
        assert_eq!((answers.len(), answers[0].status), (1, status), "{request}");
        assert_eq!(answers[0].header("connection"), Some("close"));
        assert_eq!(answers[0].header("retry-after").is_some(), status == 503);
        assert!(client.is_closing());
    }
}

/// A refused request has no body to finish, so it gives no right to read beyond the limit.
#[test]
fn refused_requests_are_bounded_too() {
    let mut client = BareConnection::new();
    let refused = request("GET", "/nowhere", "", "").repeat(3 * PIPELINED_REQUESTS_MAX);
    let first = client.receive(get("a") + &refused + &get("b"));
    assert_eq!(first.len(), 1, "the last request is not read while the first one waits");
    client.answer(&first[0]);
    assert_eq!(client.run().statuses().len(), 3 * PIPELINED_REQUESTS_MAX + 2);
}
