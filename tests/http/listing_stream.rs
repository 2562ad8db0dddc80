//! `?limit=all`, and text without a limit: any number of keys in one response, at one revision.

use keva::common::limits::PAGE_KEYS_MAX;
use keva::node::replica::io::ScanId;
use keva::node::server::scans::LISTINGS_MAX;
use serde_json::{Value, json};

use crate::callers::{ADMIN, Caller, READER, WEB, guarded, unguarded};
use support::http::{Client, VALUE_BYTES_MAX, request};
use support::http_message::{Answer, take_answer};
use support::pipe::Pipe;

const JSON_LINES: &str = "Accept: application/x-ndjson\r\n";
const ANYONE: Caller = Caller("");

/// The response on a connection. `None` if it is not complete.
fn answer(pipe: &Pipe) -> Option<Answer> {
    take_answer(&mut pipe.state().output.clone(), false).expect("it is HTTP")
}

fn list(client: &mut Client, caller: Caller, query: &str, headers: &str) -> Answer {
    let pipe = caller.open(client, &format!("GET keys?limit=all&{query}"), headers, "");
    answer(&pipe).expect("the response is complete")
}

fn objects(answer: &Answer) -> Vec<Value> {
    answer.text().lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

/// Writes keys whose values need a piece of the stream each.
fn put_long(client: &mut Client, caller: Caller, keys: &[&str]) {
    for key in keys {
        caller.write(client, &format!("PUT key/{key}"), &"v".repeat(VALUE_BYTES_MAX / 3));
    }
}

/// Starts a listing with values, whose client reads nothing yet.
fn begin_unread(client: &mut Client, caller: Caller, prefix: &str) -> Pipe {
    let pipe = client.pipe.clone();
    pipe.state().is_full = true;
    client.feed(caller.request(&format!("GET keys?limit=all&values&prefix={prefix}"), "", ""));
    client.reconnect();
    pipe
}

fn resume(client: &mut Client, pipe: &Pipe) {
    pipe.resume(&mut client.node, client.now);
    client.pass(1);
}

#[test]
fn a_stream_has_the_keys_of_a_page() {
    let mut client = unguarded();
    for target in ["a", "b%0A?ttl=1h", "b/1", "b/2", "c"] {
        ANYONE.write(&mut client, &format!("PUT key/{target}"), "\u{e4}\"");
    }

    for range in ["", "prefix=b", "prefix=none", "start=b/&end=c", "after=b/1", "consistency=stale"] {
        let page = ANYONE.get(&mut client, &format!("keys?{range}"));
        let stream = list(&mut client, ANYONE, range, "");
        assert_eq!((stream.status, stream.text().as_str()), (200, page.text()), "{range}");
        for name in ["Content-Type", "ETag", "Keva-Revision", "Vary", "Content-Security-Policy"] {
            assert_eq!(stream.header(name), page.header(name), "{name}");
        }

        for (values, headers) in [("", JSON_LINES), ("", "Accept: application/json\r\n"), ("values", "")] {
            let query = format!("{range}&{values}");
            let page = ANYONE.json(&mut client, &format!("keys?{query}"));
            let mut expected = page["keys"].as_array().expect("a list").clone();
            expected.push(json!({"revision": 6, "count": expected.len()}));

            let stream = list(&mut client, ANYONE, &query, headers);
            assert_eq!(objects(&stream), expected, "{query}");
            assert_eq!(stream.header("Content-Type"), Some("application/x-ndjson; charset=utf-8"));
        }
    }
    assert_eq!(client.metric("keva_listings"), 0.0);
}

fn with_more_than_a_page() -> (Client, String) {
    with_keys(PAGE_KEYS_MAX + 1)
}

/// A node with this many keys, and their listing as text.
fn with_keys(count: usize) -> (Client, String) {
    let mut client = unguarded();
    let keys: Vec<String> = (0..count).map(|number| format!("{number:05}")).collect();
    for batch in keys.chunks(1_000) {
        let puts: Vec<Value> = batch.iter().map(|key| json!({"put": key, "value": ""})).collect();
        ANYONE.write(&mut client, "POST txn", &json!({"then": puts}).to_string());
    }
    (client, keys.join("\n") + "\n")
}

#[test]
fn a_stream_has_more_keys_than_a_page() {
    let (mut client, all) = with_more_than_a_page();
    assert_eq!(list(&mut client, ANYONE, "", "").text(), all);
}

#[test]
fn text_without_a_limit_has_all_keys() {
    let (mut client, all) = with_more_than_a_page();
    for query in ["", "consistency=stale", "start=0&end=3", "wait=1m&since=1"] {
        let pipe = ANYONE.open(&mut client, &format!("GET keys?{query}"), "", "");
        client.pass(1);
        let listing = answer(&pipe).expect("the response is complete");
        assert_eq!(listing.text(), all, "{query}");
        assert_eq!(listing.header("Keva-Next"), None);
    }
}

#[test]
fn one_write_answers_more_long_polls_than_a_node_has_streams() {
    let (mut client, all) = with_keys(1_500);
    let target = format!("GET keys?wait=1m&since={}", client.revision());
    let polls: Vec<Pipe> =
        (0..LISTINGS_MAX + 20).map(|_| ANYONE.open(&mut client, &target, "", "")).collect();
    ANYONE.write(&mut client, "PUT key/new", "");
    client.pass(1);
    for poll in polls {
        let listing = answer(&poll).expect("the response is complete");
        assert_eq!((listing.status, listing.text()), (200, format!("{all}new\n")));
    }
}

#[test]
fn no_request_is_executed_after_text_that_becomes_a_stream() {
    let (mut client, all) = with_more_than_a_page();
    let pipe =
        client.open(&(ANYONE.request("GET keys", "", "") + &ANYONE.request("DELETE keys?all", "", "")));
    client.pass(1);
    let listing = answer(&pipe).expect("the response is complete");
    assert_eq!(listing.header("Connection"), Some("close"));
    assert_eq!(listing.text(), all);
    assert_eq!(ANYONE.get(&mut client, "keys?count").text(), "10001\n");
}

#[test]
fn text_that_becomes_a_stream_is_the_last_response_of_its_connection() {
    let (mut client, _) = with_more_than_a_page();
    let pipe = client.open(&(ANYONE.request("GET keys", "", "") + &ANYONE.request("GET key/00000", "", "")));
    client.pass(1);
    assert_eq!(pipe.output().matches("HTTP/1.1 ").count(), 1);
    assert!(pipe.state().is_output_ended);
}

#[test]
fn a_limit_or_an_empty_cursor_asks_for_one_page() {
    let (mut client, _) = with_more_than_a_page();
    for query in ["limit=1000", "after=", "contains=&limit=1000", "history&after="] {
        let page = ANYONE.get(&mut client, &format!("keys?{query}"));
        assert_eq!(page.text().lines().count(), 1_000, "{query}");
        assert!(page.header("Keva-Next").is_some(), "{query}");
    }
}

#[test]
fn long_text_that_cannot_be_streamed_is_refused() {
    let (mut client, _) = with_more_than_a_page();
    let mut requests = vec![String::from("GET /v1/storage/keys HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")];
    for query in ["contains=", "folders", "history"] {
        requests.push(ANYONE.request(&format!("GET keys?{query}"), "", ""));
    }
    for request in requests {
        let refusal = client.ask(&request);
        assert_eq!(refusal.problem(), (400, "bad-parameter".into()), "{request}");
        assert!(refusal.text().contains("limit=1000"), "{}", refusal.text());
    }
}

/// Python's `splitlines`, and so httpx, also end a line at these characters.
#[test]
fn a_line_of_json_has_no_other_line_separator() {
    let mut client = unguarded();
    let separators = ['\u{85}', '\u{2028}', '\u{2029}'];
    let text = String::from_iter(separators);
    ANYONE.write(&mut client, "POST txn", &json!({"then": [{"put": text, "value": text}]}).to_string());

    let listing = list(&mut client, ANYONE, "values", "");
    assert_eq!(objects(&listing)[0]["value"], text);
    let watch = ANYONE.watch(&mut client, "keys?watch&since=0").output();
    for stream in [listing.text(), watch] {
        assert!(stream.contains("\\u2028") && !stream.contains(separators), "{stream}");
    }
}

#[test]
fn each_stream_shows_the_revision_at_which_it_began() {
    let mut client = unguarded();
    put_long(&mut client, ANYONE, &["k/a", "k/b", "k/c", "k/d"]);
    let first = begin_unread(&mut client, ANYONE, "k/");
    ANYONE.write(&mut client, "PUT key/k/b", "new");
    ANYONE.write(&mut client, "DELETE key/k/c", "");
    ANYONE.write(&mut client, "PUT key/k/e", "new");
    let second = begin_unread(&mut client, ANYONE, "k/");
    ANYONE.write(&mut client, "DELETE keys?all", "");
    assert_eq!(client.metric("keva_listings"), 2.0);

    for (pipe, expected) in [
        (second, json!([["k/a", 2], ["k/b", 6], ["k/d", 5], ["k/e", 8], [null, 8]])),
        (first, json!([["k/a", 2], ["k/b", 3], ["k/c", 4], ["k/d", 5], [null, 5]])),
    ] {
        resume(&mut client, &pipe);
        let lines = objects(&answer(&pipe).expect("it is complete"));
        let found: Vec<Value> = lines.iter().map(|line| json!([line["key"], line["revision"]])).collect();
        assert_eq!(Value::from(found), expected);
    }
}

#[test]
fn a_node_sends_a_bounded_number_of_streams() {
    let mut client = unguarded();
    put_long(&mut client, ANYONE, &["a", "b"]);
    let mut pipes: Vec<Pipe> = (0..LISTINGS_MAX).map(|_| begin_unread(&mut client, ANYONE, "")).collect();

    let refused = list(&mut client, ANYONE, "", "");
    assert_eq!((refused.status, &objects(&refused)[0]["code"]), (503, &json!("too-many-listings")));
    assert_eq!(ANYONE.get(&mut client, "keys").text(), "a\nb\n");
    let backup = ANYONE.open(&mut client, "GET /v1/snapshot", "", "");
    assert_eq!(answer(&backup).expect("it is complete").status, 200);

    // More clients become ready than one turn serves.
    for pipe in pipes.split_off(LISTINGS_MAX - 6) {
        pipe.resume(&mut client.node, client.now);
    }
    client.pass(1);
    assert_eq!(list(&mut client, ANYONE, "", "").text(), "a\nb\n");
    assert_eq!(client.metric("keva_listings"), pipes.len() as f64);

    client.pass(client.context.limits.stall_timeout_ms + 1);
    client.reconnect();
    assert_eq!(client.metric("keva_listings"), 0.0, "clients that do not read are disconnected");
}

#[test]
fn a_stream_is_cut_when_the_node_stops() {
    let mut client = unguarded();
    put_long(&mut client, ANYONE, &["a", "b"]);
    let pipe = begin_unread(&mut client, ANYONE, "");
    client.node.ask_to_stop();
    resume(&mut client, &pipe);
    assert!(!pipe.is_open() && answer(&pipe).is_none() && !pipe.output().contains("count"));
}

#[test]
fn a_stream_is_cut_when_the_store_gives_up_its_revision() {
    let mut client = unguarded();
    put_long(&mut client, ANYONE, &["a", "b"]);
    let pipe = begin_unread(&mut client, ANYONE, "");
    let ticket = client.calls.last().expect("the listing has one");
    client.node.replica.end_scan(ScanId::Listing(ticket.0));

    resume(&mut client, &pipe);
    assert_eq!(pipe.statuses(), [200]);
    assert!(!pipe.is_open() && answer(&pipe).is_none() && !pipe.output().contains("count"));
    assert_eq!((client.metric("keva_listings"), client.metric("keva_listings_aborted_total")), (0.0, 1.0));
}

#[test]
fn a_stream_follows_the_rights_of_its_token() {
    let mut client = guarded(None);
    for key in ["app/a", "db/a"] {
        ADMIN.write(&mut client, &format!("PUT key/{key}"), "v");
    }
    for consistency in ["linearizable", "stale"] {
        for (caller, prefix, status) in
            [(WEB, "app/", 200), (WEB, "app", 403), (WEB, "", 403), (ANYONE, "", 401)]
        {
            let query = format!("prefix={prefix}&consistency={consistency}");
            assert_eq!(list(&mut client, caller, &query, "").status, status, "{caller:?} {query}");
        }
    }
    for (caller, writer) in [(WEB, json!("root")), (READER, Value::Null)] {
        assert_eq!(objects(&list(&mut client, caller, "prefix=app/", JSON_LINES))[0]["writer"], writer);
    }
}

#[test]
fn a_stream_is_cut_when_its_token_is_removed() {
    let mut client = guarded(None);
    put_long(&mut client, ADMIN, &["a", "b"]);
    let [kept, removed] = [Caller("kept"), Caller("removed")].map(|caller| {
        let token = json!({"sha256": caller.hash().to_string(), "read": [""]});
        ADMIN.write(&mut client, &format!("PUT /v1/access/{}", caller.0), &token.to_string());
        begin_unread(&mut client, caller, "")
    });
    ADMIN.write(&mut client, "DELETE /v1/access/removed", "");
    assert!(!removed.is_open());
    assert_eq!(client.node.scans.listings(), 1);

    resume(&mut client, &kept);
    assert_eq!(objects(&answer(&kept).expect("it is complete")).len(), 3);
    assert_eq!(removed.output(), "");
}

#[test]
fn conditions_and_head_are_those_of_a_page() {
    let mut client = unguarded();
    ANYONE.write(&mut client, "PUT key/a", "v");
    for (headers, status) in [
        ("If-None-Match: W/\"2\"\r\n", 304),
        ("If-None-Match: \"1\"\r\n", 200),
        ("If-Match: \"2\"\r\n", 200),
        ("If-Match: \"1\"\r\n", 412),
    ] {
        let get = list(&mut client, ANYONE, "", headers);
        assert_eq!((get.status, get.header("ETag")), (status, Some("W/\"2\"")), "{headers}");

        let mut output = ANYONE.open(&mut client, "HEAD keys?limit=all", headers, "").state().output.clone();
        let head = take_answer(&mut output, true).expect("it is HTTP").expect("it is complete");
        assert_eq!((head.headers, output), (get.headers, Vec::new()), "{headers}");
    }
}

#[test]
fn what_cannot_be_streamed_is_refused() {
    for query in ["count", "watch", "wait=1s", "wait=1s&since=1", "history"] {
        let refusal = Client::refusal("GET", &format!("/v1/storage/keys?limit=all&{query}"), "", "");
        assert_eq!(refusal.problem(), (400, "bad-parameter".into()), "{query}");
    }
}

/// Without chunks, only the last line of JSON can show that nothing is missing.
#[test]
fn http_10_gets_only_json_lines() {
    let mut client = unguarded();
    let old =
        |headers| request("GET", "/v1/storage/keys?limit=all", headers, "").replace("HTTP/1.1", "HTTP/1.0");
    assert_eq!(client.open(&old("")).statuses(), [400]);
    assert!(client.open(&old(JSON_LINES)).output().ends_with("\r\n\r\n{\"revision\":1,\"count\":0}\n"));
}
