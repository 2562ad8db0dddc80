//! Streams of changes and waiting requests, over real sockets of real nodes.

use std::io::Read;
use std::net::{SocketAddr, TcpStream};

use keva::common::secrets::TokenHash;

use support::cluster::{Cluster, ClusterOptions, wait_for};
use support::disks::stop;
use support::http_client::{Connection, HttpClient, Request};
use support::workload::write_once;

/// A client that reads a stream as it comes.
struct Watcher {
    stream: TcpStream,
    received: Vec<u8>,
}

impl Watcher {
    fn open(address: SocketAddr, target: &str, headers: &str) -> Watcher {
        let request = format!("GET {target} HTTP/1.1\r\nHost: h\r\n{headers}\r\n");
        let mut watcher = Watcher { stream: Connection::raw(address, request).stream, received: Vec::new() };
        let head = watcher.read_until("\r\n\r\n");
        assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
        watcher
    }

    /// Takes everything up to and including the next `end`.
    fn read_until(&mut self, end: &str) -> String {
        let mut buffer = [0; 4096];
        loop {
            if let Some(at) = self.received.windows(end.len()).position(|window| window == end.as_bytes()) {
                let taken = self.received.drain(..at + end.len()).collect();
                return String::from_utf8(taken).expect("text");
            }
            match self.stream.read(&mut buffer) {
                Ok(0) => panic!("ended without {end:?}: {:?}", String::from_utf8_lossy(&self.received)),
                Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                Err(error) => panic!("{error}: {:?}", String::from_utf8_lossy(&self.received)),
            }
        }
    }

    /// The next event, without comments and chunks.
    fn event(&mut self) -> String {
        loop {
            let size = self.read_until("\r\n");
            let size = usize::from_str_radix(size.trim_end(), 16).expect("a chunk");
            let chunk = self.read_until("\r\n");
            assert_eq!(chunk.len(), size + 2, "{chunk}");
            if !chunk.starts_with(':') {
                return chunk.trim_end().to_owned();
            }
        }
    }

    /// Everything up to the end of the connection.
    fn rest(mut self) -> String {
        self.stream.read_to_end(&mut self.received).expect("the connection ends in good order");
        String::from_utf8(self.received).expect("text")
    }
}

fn put(client: &mut HttpClient, key: &str, value: &[u8]) -> u64 {
    let answer = client.ask("PUT", &format!("/v1/storage/key/{key}"), &[], value);
    assert_eq!(answer.status, 200);
    answer.etag().expect("a revision")
}

fn expect_put(event: &str, key: &str, revision: u64, value: &str) {
    let (_, json) = event.split_once("data: ").expect("an event has data");
    let json: serde_json::Value = serde_json::from_str(json).expect("JSON");
    let time = json["written"].as_str().expect("a put has its time");

    let attribution = format!("\"writer\":\"127.0.0.1\",\"written\":\"{time}\"");
    let data = format!("{{\"key\":\"{key}\",\"revision\":{revision},{attribution},\"value\":\"{value}\"}}");
    assert_eq!(event, format!("id: {revision}\nevent: put\ndata: {data}"));
}

/// The client knows a revision of another cluster, or of this one before a restore.
#[test]
fn an_unknown_revision_resets_streams_and_ends_waits() {
    let cluster = Cluster::start(1);
    let mut writer = cluster.client(0);
    put(&mut writer, "b", b"no");
    let headers = "Last-Event-ID: 999999999\r\n";
    let mut watcher = Watcher::open(cluster.client_address(0), "/v1/storage/key/b?watch", headers);
    assert!(watcher.event().starts_with("event: reset\n"));
    let answer = writer.ask("GET", "/v1/storage/keys?prefix=b&wait=5m&since=999999999", &[], b"");
    assert_eq!((answer.status, answer.text().as_str()), (200, "b\n"));
}

/// Patroni logs an error and changes the node if its own timeout ends a wait before the head has arrived.
#[test]
fn a_wait_of_patroni_gets_its_head_at_once() {
    let cluster = Cluster::start(1);
    let mut writer = cluster.client(0);
    let target = format!("/v2/keys/leader?wait=true&waitIndex={}", put(&mut writer, "leader", b"a") + 1);
    let mut watcher = Watcher::open(cluster.client_address(0), &target, "");
    let revision = put(&mut writer, "leader", b"b");
    let node = format!(r#"{{"key":"/leader","modifiedIndex":{revision},"value":"b"}}"#);
    assert_eq!(watcher.event(), format!(r#"{{"action":"set","node":{node}}}"#));
    assert_eq!(watcher.rest(), "0\r\n\r\n");
}

/// A clean stop ends streams properly. Waiting requests get 503, because this node will not see their change.
#[test]
fn a_clean_stop_ends_streams() {
    let mut cluster = Cluster::start(1);
    let address = cluster.client_address(0);
    let mut writer = cluster.client(0);
    let revision = put(&mut writer, "k", b"v");
    let watcher = Watcher::open(address, "/v1/storage/key/k?watch", "");
    let mut waiter = cluster.client(0);
    let tag = format!("\"{revision}\"");
    let wait = Request::new("GET", "/v1/storage/key/k?wait=5m", &[("If-None-Match", &tag)], b"");
    waiter.start(&wait).expect("sent");
    // The node has read the first request once it has responded to a later one.
    let later = writer.request("GET", "/v1/storage/key/k?wait=50ms", &[("If-None-Match", &tag)], b"");
    assert_eq!(later.expect("an answer").status, 304);
    cluster.node(0).terminate();
    let text = watcher.rest();
    assert!(text.ends_with("\r\n0\r\n\r\n"), "{text:?}");
    let answer = waiter.finish(&wait).expect("an answer");
    assert_eq!((answer.status, answer.text().contains("\"code\":\"stopping\"")), (503, true));
    assert!(cluster.node(0).wait_exit().success());
    let said = cluster.node(0).log_since(0);
    assert!(!said.contains("took too long"), "it has waited until its time was over: {said}");
}

/// The simulator checks waits that a change ends, and the recipes of the help run them.
#[test]
fn answers_to_waits_without_a_change() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let revision = put(&mut client, "a/k", b"1");
    let latest = put(&mut client, "b", b"");
    for (target, status, etag) in [
        (format!("key/a/k?wait=100ms&since={revision}"), 304, Some(revision)),
        // The tag of a listing advances even though its keys have not changed.
        (format!("keys?prefix=a/&wait=100ms&since={revision}"), 304, Some(latest)),
        ("keys?prefix=a/&wait=5m".into(), 200, Some(latest)),
        ("key/none?wait=100ms".into(), 204, None),
        ("key/none?wait=100ms&missing=404".into(), 404, None),
    ] {
        let answer = client.ask("GET", &format!("/v1/storage/{target}"), &[], b"");
        assert_eq!((answer.status, answer.etag()), (status, etag), "{target}");
    }
}

/// A client that does not read holds a bounded buffer, then loses its connection; others are not disturbed.
#[test]
fn a_client_that_does_not_read_is_cut_off() {
    let options = ClusterOptions::new(1).settings("[limits]\nhistory_size = '64KiB'\n");
    let mut cluster = Cluster::start_with(&options);
    let address = cluster.client_address(0);
    let mut slow = Watcher::open(address, "/v1/storage/keys?prefix=&watch", "");
    let mut quick = Watcher::open(address, "/v1/storage/key/end?watch", "");
    let mut writer = cluster.client(0);
    let value = [b'x'; 60_000];
    // The buffers of the sockets hold some megabytes.
    for _ in 0..300 {
        put(&mut writer, "k", &value);
    }
    let revision = put(&mut writer, "end", b"v");
    expect_put(&quick.event(), "end", revision, "v");
    let mut text = Vec::new();
    // The connection ends, with or without a reset.
    let _ = slow.stream.read_to_end(&mut text);
    assert!(!text.ends_with(b"\r\n0\r\n\r\n"), "a stream that broke off does not look complete");
    assert!(text.len() < 300 * value.len(), "{} bytes", text.len());
    cluster.node(0).assert_running();
}

// A node that is cut off must not tell a client that nothing has changed.
#[test]
fn an_isolated_node_ends_watches_and_waits() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5").relayed());
    let leader = cluster.leader();
    let [isolated, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    let revision = put(&mut cluster.client(leader), "k", b"old");
    let tag = format!("\"{revision}\"");
    let known = [("If-None-Match", tag.as_str())];
    let asks = [
        ("/v1/storage/key/k?wait=8s&timeout=1s", &known[..], 503),
        ("/v1/storage/keys?wait=8s&timeout=1s", &known[..], 503),
        ("/v1/storage/key/k?wait=5m", &known[..], 503),
        ("/v1/storage/key/k?watch", &[], 200),
        ("/v1/storage/keys?watch", &[("Accept", "application/x-ndjson")], 200),
    ];
    let followers = asks.map(|(target, headers, status)| {
        let request = Request::new("GET", target, headers, b"");
        let mut client = cluster.client(isolated);
        client.start(&request).expect("sent");
        (client, request, status)
    });
    // The node has read the earlier requests once it has responded to this one.
    assert_eq!(cluster.client(isolated).ask("GET", "/v1/storage/key/k", &[], b"").text(), "old");
    cluster.relays().isolate(isolated);
    wait_for("a write of the others", || write_once(&mut cluster.client(other), "k", "new").ok());
    for (mut client, request, status) in followers {
        let answer = client.finish(&request).expect("an end in good order");
        assert_eq!(answer.status, status, "{answer:?}");
        assert!(!answer.text().contains("new"), "{answer:?}");
    }
    // A browser's EventSource never reconnects after an error status.
    let mut client = cluster.client(isolated);
    let target = "/v1/storage/key/k?watch&timeout=100ms";
    assert_eq!(client.ask("GET", target, &[], b"").status, 503);
    let browser = [("Accept", "text/event-stream")];
    let answer = client.ask("GET", target, &browser, b"");
    assert_eq!((answer.status, answer.text().as_str()), (200, "retry: 1000\n\n"));
    assert!(answer.header("Content-Type").is_some_and(|name| name.starts_with("text/event-stream")));
    // A request that accepts stale data still gets its response.
    let stale = "/v1/storage/key/k?consistency=stale&wait=50ms";
    assert_eq!(client.ask("GET", stale, &known, b"").status, 304);
}

/// A reader gets no values from before its rights, and a restart alone does not make those new.
#[test]
fn rights_from_the_file_outlast_a_restart() {
    let token_table = |name: &str, right: &str| {
        format!(
            "[[token]]\nname = '{right}'\nsha256 = '{}'\n{right} = ['']\n",
            TokenHash::of(name.as_bytes())
        )
    };
    let options = ClusterOptions::new(1).settings("secret_file = 'keva.secret'\n[anonymous]\n");
    let mut cluster = crate::node::secrets::create(&options);
    let path = cluster.directory().join("keva.toml");
    let settings = std::fs::read_to_string(&path).expect("it was written") + &token_table("writer", "write");
    let start_with = |cluster: &mut Cluster, reader| {
        std::fs::write(&path, settings.clone() + &token_table(reader, "read")).expect("it can be written");
        cluster.start_node(0);
    };
    start_with(&mut cluster, "first");
    let ask = |method| {
        cluster.client(0).ask(method, "/v1/storage/key/job", &[("Authorization", "Bearer writer")], b"")
    };
    let since = ask("PUT").revision().expect("a revision") - 1;
    assert_eq!(ask("DELETE").status, 200);

    for (reader, expected) in [("first", "put"), ("first", "put"), ("second", "reset"), ("first", "reset")] {
        stop(&mut cluster, 0);
        start_with(&mut cluster, reader);
        let headers = format!("Authorization: Bearer {reader}\r\nAccept: text/event-stream\r\n");
        let target = format!("/v1/storage/keys?prefix=job&watch&since={since}");
        let mut watcher = Watcher::open(cluster.client_address(0), &target, &headers);
        watcher.read_until("event: ");
        assert_eq!(watcher.read_until("\n").trim(), expected, "for {reader}");
    }
}
