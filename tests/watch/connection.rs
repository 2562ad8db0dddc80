//! A connection whose last response is a stream: what is on the wire, when, and how it ends.

use std::rc::Rc;
use std::sync::Arc;

use keva::common::util::time::Millis;
use keva::node::api::action::{Action, Delivery, Stream, StreamSource};
use keva::node::api::responder::Answer;
use keva::node::http::response::Response;
use keva::node::raft::types::Index;
use keva::node::replica::io::KeyRange;
use keva::node::server::client::{Call, ClientConnection};
use keva::node::watch::{Format, WatchKind};
use support::http_connection::BareConnection;

const WATCH: &str = "GET /v1/storage/key/k?watch HTTP/1.1\r\nHost: localhost\r\n\r\n";

fn new_client() -> BareConnection {
    BareConnection::with(Rc::default())
}

/// Asks for a stream and answers with one.
fn watching(request: &str) -> BareConnection {
    let mut client = new_client();
    let call = client.receive(request).pop().expect("a request");
    client.connection.respond(client.now, call.id, stream(&call));
    client.drain();
    client
}

fn send(client: &mut BareConnection, piece: &[u8]) {
    client.connection.send_piece(client.now, &Arc::from(piece));
}

/// Takes all output, and returns everything that was sent so far.
fn drain(client: &mut BareConnection) -> &str {
    client.drain();
    std::str::from_utf8(&client.sent).expect("text")
}

fn stream_of(call: &Call) -> &Stream {
    let Action::Submit(submission) = &call.action else { panic!("{call:?} is not submitted") };
    let Delivery::Stream(stream) = &submission.delivery else { panic!("{call:?} is no stream") };
    stream
}

fn stream(call: &Call) -> Answer {
    Ok(stream_of(call).head.response(Index(8)))
}

/// The head without its date, and what follows.
fn wire(text: &str) -> String {
    let lines = text.split_inclusive("\r\n").filter(|line| !line.starts_with("Date: "));
    lines.collect()
}

#[test]
fn chunked_for_http_11() {
    let mut client = watching(WATCH);
    send(&mut client, b": 8\n\n");
    send(&mut client, b"id: 9\nevent: delete\ndata: {\"key\":\"k\",\"revision\":9}\n\n");
    assert_eq!(
        wire(drain(&mut client)),
        "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream; charset=utf-8\r\nTransfer-Encoding: chunked\r\n\
         X-Accel-Buffering: no\r\nX-Content-Type-Options: nosniff\r\nContent-Security-Policy: sandbox\r\n\
         Keva-Revision: 8\r\nCache-Control: no-store, no-transform\r\nVary: Accept\r\nConnection: close\r\n\r\n\
         5\r\n: 8\n\n\r\n34\r\nid: 9\nevent: delete\ndata: {\"key\":\"k\",\"revision\":9}\n\n\r\n"
    );
    client.sent.clear();
    client.connection.start_shutdown(client.now);
    assert_eq!(drain(&mut client), "0\r\n\r\n", "a clean stop ends the stream properly");
    assert!(client.connection.wants_shutdown_write() && client.connection.stream_unsent_bytes().is_none());
}

#[test]
fn until_the_end_for_http_10() {
    for keep_alive in ["", "Connection: keep-alive\r\n"] {
        let request = format!(
            "GET /v1/storage/key/k?watch&since=3 HTTP/1.0\r\nAccept: application/x-ndjson\r\n{keep_alive}\r\n"
        );
        let mut client = watching(&request);
        send(&mut client, b"{}\n");
        let text = wire(drain(&mut client));
        assert!(text.contains("Content-Type: application/x-ndjson; charset=utf-8\r\n"), "{text}");
        assert!(text.ends_with("Connection: close\r\n\r\n{}\n"), "{text}");
        assert!(!text.contains("chunked") && !text.contains("Content-Length"), "{text}");
        client.sent.clear();
        client.connection.start_shutdown(client.now);
        assert_eq!(drain(&mut client), "");
        assert!(
            client.connection.wants_shutdown_write(),
            "the end of the connection is the end of the stream"
        );
    }
}

#[test]
fn head_gets_no_stream() {
    let client = watching(&WATCH.replace("GET", "HEAD"));
    assert_eq!(client.connection.stream_unsent_bytes(), None);
    let text = wire(std::str::from_utf8(&client.sent).unwrap());
    assert!(text.contains("Transfer-Encoding: chunked\r\n") && text.ends_with("\r\n\r\n"), "{text}");
    assert!(client.connection.wants_shutdown_write());
}

/// A stream starts after the earlier responses. No request after it is read.
#[test]
fn pipelines_end_with_a_stream() {
    let mut client = new_client();
    let get = "GET /v1/storage/key/a HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let calls = client.receive(get.to_owned() + WATCH + get);
    assert_eq!(calls.len(), 2, "nothing after the watch is read");
    client.connection.respond(client.now, calls[1].id, stream(&calls[1]));
    assert_eq!(drain(&mut client), "", "not its turn yet");
    assert_eq!(client.connection.stream_unsent_bytes(), None);
    client.connection.respond(
        client.now,
        calls[0].id,
        Ok(Response::empty(keva::node::http::status::Status::NO_CONTENT)),
    );
    assert!(client.connection.stream_unsent_bytes().is_some());
    let text = wire(drain(&mut client));
    assert_eq!(text.matches("HTTP/1.1 ").count(), 2, "{text}");
    assert!(client.connection.wants_input(), "only to see its end");
    assert!(client.receive(get).is_empty());
    client.connection.receive_end(client.now);
    assert!(client.connection.is_finished(), "the client has gone");
}

/// A long event is shared, not copied, however little the socket takes at once.
#[test]
fn long_pieces() {
    let piece: Arc<[u8]> = (0..100_000u32).map(|number| b'a' + (number % 26) as u8).collect();
    for step in [1, 7, 4096, usize::MAX] {
        let mut client = watching(WATCH);
        client.sent.clear();
        client.connection.send_piece(client.now, &piece);
        assert_eq!(client.connection.stream_unsent_bytes(), None, "one long piece at a time");
        assert!(client.connection.memory_bytes() <= piece.len() / 2 + 4096, "it is shared");
        while !client.connection.output().is_empty() {
            let count = client.connection.output().len().min(step);
            client.sent.extend_from_slice(&client.connection.output()[..count]);
            client.connection.sent(client.now, count);
        }
        send(&mut client, b"end");
        client.drain();
        let mut expected = format!("{:x}\r\n", piece.len()).into_bytes();
        expected.extend_from_slice(&piece);
        expected.extend_from_slice(b"\r\n3\r\nend\r\n");
        assert!(client.sent == expected, "in steps of {step}");
    }
    // The last chunk comes after the event.
    let mut client = watching(WATCH);
    client.connection.send_piece(client.now, &piece);
    client.connection.start_shutdown(client.now);
    assert!(client.connection.stream_unsent_bytes().is_none());
    assert!(drain(&mut client).ends_with("\r\n0\r\n\r\n"));
}

/// An idle stream has no timeout. A stream that is not read has one.
#[test]
fn only_unsent_bytes_have_a_deadline() {
    let mut client = watching(WATCH);
    assert_eq!(client.connection.next_deadline(), Millis::NEVER);
    client.at(10_000_000);
    assert!(client.connection.stream_unsent_bytes().is_some());
    send(&mut client, b": 1\n\n");
    assert_eq!(client.connection.next_deadline(), Millis(10_030_000));
    client.drain();
    assert_eq!(client.connection.next_deadline(), Millis::NEVER);
    send(&mut client, b": 1\n\n");
    client.at(10_030_000);
    assert!(client.connection.is_finished());
    assert_eq!(client.connection.stream_unsent_bytes(), None);
}

/// An idle stream holds no buffers.
#[test]
fn idle_streams_hold_no_memory() {
    let many = "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(20) + WATCH;
    let mut client = watching(&many);
    assert_eq!(client.connection.memory_bytes(), 0);
    send(&mut client, &[b'x'; 10_000]);
    client.drain();
    assert_eq!(client.connection.memory_bytes(), 0);
    let bytes = size_of::<ClientConnection>();
    assert!(bytes <= 1024, "a connection has {bytes} bytes");
}

#[test]
fn an_aborted_stream_does_not_look_complete() {
    let mut client = watching(WATCH);
    client.connection.abort_stream();
    client.connection.start_shutdown(client.now);
    assert!(client.connection.is_finished() && !drain(&mut client).ends_with("0\r\n\r\n"));
}

/// The parameters and headers of a request for a stream.
#[test]
fn parameters() {
    let ask = |target: &str, headers: &str| {
        let mut client = new_client();
        let calls = client
            .receive(format!("GET /v1/storage/key/{target} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n"));
        let text = drain(&mut client).to_owned();
        calls.into_iter().next().ok_or(text)
    };
    let watch = |target: &str, headers: &str| match &stream_of(&ask(target, headers).expect(target)).source {
        StreamSource::Changes(subscription) => subscription.clone(),
        other => panic!("{target} is no watch: {other:?}"),
    };
    let plain = watch("a%2Fb?watch", "");
    assert_eq!(*plain.range, KeyRange::key("a/b"));
    assert_eq!((plain.kind, plain.since), (WatchKind::Stream(Format::ServerSentEvents), None));
    assert_eq!(watch("k?watch&since=0", "").since, Some(Index(0)));
    assert_eq!(watch("k?watch&since=7", "").since, Some(Index(7)));
    // A browser reconnects with the original URL, and gives its position in the header.
    assert_eq!(watch("k?watch&since=7", "Last-Event-ID: 9\r\n").since, Some(Index(9)));
    assert_eq!(watch("k?watch&since=7", "Last-Event-ID:\r\n").since, Some(Index(7)));
    for (accept, format) in [
        ("*/*", Format::ServerSentEvents),
        ("text/event-stream", Format::ServerSentEvents),
        ("application/x-ndjson", Format::JsonLines),
        ("text/html, Application/X-NDJSON;q=0.9", Format::JsonLines),
        ("text/event-stream, application/x-ndjson", Format::ServerSentEvents),
        ("text/event-stream;q=0.1, application/x-ndjson", Format::JsonLines),
        ("application/x-ndjson;q=0.5, text/event-stream", Format::ServerSentEvents),
        ("application/x-ndjson;q=0", Format::ServerSentEvents),
    ] {
        let asked = watch("k?watch", &format!("Accept: {accept}\r\n"));
        assert_eq!(asked.kind, WatchKind::Stream(format), "{accept}");
    }
    for (target, headers) in [
        ("k?watch=0", ""),
        ("k?watch&since=", ""),
        ("k?watch&since=-1", ""),
        ("k?watch&since=1x", ""),
        ("k?watch&since=99999999999999999999", ""),
        ("k?since=1", ""),
        ("k?watch&wait=1s", ""),
        ("k?watch&missing=404", ""),
        ("k?watch", "Last-Event-ID: x\r\n"),
        ("k?watch", "Last-Event-ID: 1\r\nLast-Event-ID: 1\r\n"),
        ("k?watch", "If-None-Match: \"1\"\r\n"),
        ("k?wait", ""),
        ("k?wait=0s", ""),
        ("k?wait=301s", ""),
        ("k?wait=5", ""),
        ("k?if_absent", ""),
        ("k?watch&if_absent", ""),
        ("k?wait=5s&since=x", ""),
        ("k?wait=5s&since=1&if_absent", ""),
        ("k?wait=5s&since=1", "If-None-Match: \"2\"\r\n"),
        ("k?wait=5s&if_absent", "If-None-Match: \"2\"\r\n"),
    ] {
        let answer = ask(target, headers).expect_err(target);
        assert!(answer.starts_with("HTTP/1.1 400 "), "{target} {headers}: {answer}");
    }
}

/// A backup has an end, unlike a stream of changes. So a client that half-closes after its request gets all of it.
#[test]
fn half_closed_clients_get_their_backup() {
    for closes_first in [true, false] {
        let mut client = new_client();
        client.connection.receive(client.now, b"GET /v1/snapshot HTTP/1.1\r\nHost: localhost\r\n\r\n");
        let call = client.connection.next_call(client.now).expect("a request");
        if closes_first {
            client.connection.receive_end(client.now);
        }
        client.connection.respond(client.now, call.id, stream(&call));
        if !closes_first {
            client.connection.receive_end(client.now);
        }
        send(&mut client, b"{}\n");
        client.connection.end_stream(client.now);
        assert!(drain(&mut client).ends_with("\r\n\r\n3\r\n{}\n\r\n0\r\n\r\n"));
        assert!(client.connection.is_finished());
    }
}
