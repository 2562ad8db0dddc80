//! The API: the meaning of requests, and the form of responses, byte by byte where it matters.

use keva::node::kv::command::{Command, Condition, Matcher, Write};
use keva::node::raft::types::Index;
use keva::node::replica::io::{NotApplied, Outcome, Request};

use support::http::{self, Client, request};
use support::http_connection::submitted;
use support::http_connection::understood;

const K: &str = "/v1/storage/key/k";

fn revisions(list: &[u64]) -> Option<Matcher> {
    Some(Matcher::Revisions(list.iter().copied().map(Index).collect()))
}

/// The three requests of the original Keva, byte for byte. A missing key and an empty value differ.
#[test]
fn answers_of_the_original() {
    let mut client = Client::new();
    client.feed(request("POST", K, "Content-Type: application/x-www-form-urlencoded\r\n", "hello"));
    let written = "HTTP/1.1 200 OK\r\nContent-Type: application/json; charset=utf-8\r\nContent-Length: 15\r\n\
                   ETag: \"2\"\r\nKeva-Revision: 2\r\nKeva-Node: host1\r\nKeva-Leader: host1\r\n\
                   Cache-Control: no-store, no-transform\r\n\r\n{\"done\":\"true\"}";
    assert_eq!(String::from_utf8_lossy(&client.sent), written);

    client.sent.clear();
    client.feed(http::get("k"));
    let value = "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: 5\r\n\
                 X-Content-Type-Options: nosniff\r\nContent-Security-Policy: sandbox\r\n\
                 ETag: \"2\"\r\nKeva-Revision: 2\r\nKeva-Writer: 127.0.0.1\r\nKeva-Written: 1970-01-01T00:00:00Z\r\n\
                 Keva-Node: host1\r\nKeva-Leader: host1\r\n\
                 Cache-Control: no-store, no-transform\r\n\r\nhello";
    assert_eq!(String::from_utf8_lossy(&client.sent), value);

    for _ in 0..2 {
        let answer = client.tell("DELETE", K, "", "");
        assert_eq!((answer.status, answer.text()), (200, "{\"done\":\"true\"}"), "absent or not");
        assert_eq!(answer.header("etag"), None, "a deleted key has no revision of its own");
    }
    client.feed(http::get("k"));
    let missing = "HTTP/1.1 204 No Content\r\nKeva-Revision: 4\r\nKeva-Node: host1\r\nKeva-Leader: host1\r\n\
                   Cache-Control: no-store, no-transform\r\n\r\n";
    assert_eq!(String::from_utf8_lossy(&client.sent), missing);

    let mut client = Client::new();
    assert_eq!(client.tell("PUT", K, "", "").status, 200);
    let empty = client.tell("GET", K, "", "");
    assert_eq!(
        (empty.status, empty.header("content-length"), empty.header("etag")),
        (200, Some("0"), Some("\"2\""))
    );
}

#[test]
fn a_missing_key_can_be_an_error() {
    let mut client = Client::new();
    let answer = client.tell("GET", &format!("{K}?missing=404"), "", "");
    assert_eq!((answer.status, answer.member("code").as_str()), (404, "key-not-found"));
    assert_eq!(answer.header("keva-revision"), Some("1"));
    // RFC 9110, section 13.2.1: what fails without a condition fails in the same way with one.
    for (target, status) in [(format!("{K}?missing=404"), 404), (K.to_owned(), 412)] {
        assert_eq!(client.tell("GET", &target, "If-Match: \"1\"\r\n", "").status, status, "{target}");
    }
}

/// `curl -F` wraps the value in a form, which is never what the user wants to store.
#[test]
fn forms_are_refused() {
    let mut client = Client::new();
    let header = "Content-Type: multipart/form-data; boundary=x\r\n";
    let form =
        "--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"m\"\r\n\r\nvalue\r\n--x--\r\n";
    for (method, target) in [("PUT", K.to_owned()), ("POST", K.to_owned()), ("POST", format!("{K}?append"))] {
        let answer = client.tell(method, &target, header, form);
        assert_eq!((answer.status, answer.member("code").as_str()), (415, "form-not-supported"));
        assert!(answer.text().contains("-T FILE"), "{}", answer.text());
    }
    assert_eq!(client.tell("GET", K, "", "").status, 204);
    let answer = client.tell("POST", "/v1/storage/txn", header, form);
    assert!(answer.status == 400 && answer.text().contains("instead of -F"), "{}", answer.text());
}

#[test]
fn head_is_get_without_the_body() {
    let mut client = Client::new();
    let long = "x".repeat(100_000);
    for value in ["hello", "", "{\"a\":1}", &long] {
        client.tell("PUT", K, "", value);
        for target in
            [K, "/v1/storage/key/missing", "/v1/storage/key/missing?missing=404", "/", "/livez", "/nowhere"]
        {
            let get = client.tell("GET", target, "", "");
            let head = client.tell("HEAD", target, "", "");
            assert_eq!((head.status, head.headers), (get.status, get.headers), "{target}");
        }
    }
    let head = client.tell("HEAD", K, "", "");
    assert_eq!(head.header("content-length"), Some("100000"));
}

#[test]
fn content_types() {
    let form = "application/x-www-form-urlencoded";
    let rows: &[(&str, &str, &str)] = &[
        ("", "text", "text/plain; charset=utf-8"),
        ("", "{\"a\":1}", "application/json; charset=utf-8"),
        ("", "[1]", "application/json; charset=utf-8"),
        ("", "1", "text/plain; charset=utf-8"),
        (form, "[1]", "application/json; charset=utf-8"),
        ("Application/X-WWW-Form-Urlencoded; charset=utf-8", "a=b", "text/plain; charset=utf-8"),
        ("text/html", "<b>", "text/html"),
        ("multipart/form-data; boundary=x", "--x--", "multipart/form-data; boundary=x"),
    ];
    for (given, value, expected) in rows {
        let mut client = Client::new();
        let header = if given.is_empty() { String::new() } else { format!("Content-Type:  {given} \r\n") };
        client.tell("PUT", K, &header, value);
        let answer = client.tell("GET", K, "", "");
        assert_eq!(answer.header("content-type"), Some(*expected), "{given}, {value}");
        assert_eq!(answer.header("x-content-type-options"), Some("nosniff"));
        assert_eq!(answer.header("content-security-policy"), Some("sandbox"));
        assert_eq!(answer.text(), *value);
    }
    let mut client = Client::new();
    let bytes = [&request("PUT", K, "", "xx").into_bytes()[..], b""].concat();
    let bytes: Vec<u8> = bytes.iter().map(|byte| if *byte == b'x' { 0xff } else { *byte }).collect();
    client.ask(bytes);
    let answer = client.tell("GET", K, "", "");
    assert_eq!(answer.header("content-type"), Some("application/octet-stream"));

    let too_long = format!("Content-Type: a/{}\r\n", "b".repeat(255));
    for bad in [too_long.as_str(), "Content-Type: a/b\r\nContent-Type: a/b\r\n", "Content-Type: a/\u{fc}\r\n"]
    {
        assert_eq!(client.tell("PUT", K, bad, "x").status, 400, "{bad}");
    }
}

#[test]
fn conditions_of_writes() {
    let condition = |target: &str, headers: &str| match submitted("PUT", target, headers, "v").request {
        Request::Write(Write { command: Command::Put { condition, .. }, .. }) => condition,
        other => panic!("{other:?}"),
    };
    let rev = |if_match, if_none_match| Condition { if_match, if_none_match };
    let any = Some(Matcher::Any);
    let twice = format!("If-Match: {}\r\n", "\"5\",".repeat(17));
    let rows: &[(&str, &str, Condition)] = &[
        ("", "If-Match: \"5\"\r\n", rev(revisions(&[5]), None)),
        ("", "If-Match: *\r\n", rev(any.clone(), None)),
        ("", "If-None-Match: *\r\n", rev(None, any.clone())),
        ("?if_rev=5", "", rev(revisions(&[5]), None)),
        ("?if_absent", "", rev(None, any.clone())),
        ("?if_rev=5", "If-Match: \"5\"\r\n", rev(revisions(&[5]), None)),
        ("?if_absent", "If-None-Match: *\r\n", rev(None, any)),
        ("", "If-Match: \"5\" , \"6\",,\r\nIf-Match: \"7\"\r\n", rev(revisions(&[5, 6, 7]), None)),
        ("?if_rev=5", "If-Match: \"5\", \"5\"\r\n", rev(revisions(&[5]), None)),
        ("", &twice, rev(revisions(&[5]), None)),
        // A weak tag never equals anything where a strong comparison is asked for.
        ("", "If-Match: W/\"5\", \"6\"\r\n", rev(revisions(&[6]), None)),
        ("", "If-None-Match: W/\"5\", \"6\"\r\n", rev(None, revisions(&[5, 6]))),
        // Apache appends the name of its compression to the tag.
        ("", "If-Match: \"5-gzip\", \"6-br\", \"7-x\"\r\n", rev(revisions(&[5, 6]), None)),
        // A tag that is not a revision matches nothing. curl sends the empty tag if its file of tags is empty.
        ("", "If-None-Match: \"\"\r\n", rev(None, revisions(&[]))),
        (
            "",
            "If-Match: \"\", \"05\", \"abc\", \"a,b\", \"18446744073709551616\", \"0\"\r\n",
            rev(revisions(&[]), None),
        ),
    ];
    for (query, headers, expected) in rows {
        assert_eq!(condition(&format!("{K}{query}"), headers), *expected, "{query} {headers}");
    }

    let many: String = (1..=17).map(|revision| format!("\"{revision}\",")).collect();
    let many = format!("If-Match: {many}\r\n");
    let bad: &[(&str, &str, &str)] = &[
        ("", "If-Match: 5\r\n", "bad-condition"),
        ("", "If-Match: \r\n", "bad-condition"),
        ("", "If-None-Match: \r\n", "bad-condition"),
        ("", "If-None-Match: , ,\r\n", "bad-condition"),
        ("", "If-Match: \"5\r\n", "bad-condition"),
        ("", "If-Match: \"5\" \"6\"\r\n", "bad-condition"),
        ("", "If-Match: \"5\", *\r\n", "bad-condition"),
        ("", "If-Match: *\r\nIf-Match: \"5\"\r\n", "bad-condition"),
        ("", "If-Match: w/\"5\"\r\n", "bad-condition"),
        ("", "If-Match: W/\r\n", "bad-condition"),
        ("", "If-Match: \"a b\"\r\n", "bad-condition"),
        ("", &many, "bad-condition"),
        ("?if_rev=6", "If-Match: \"5\"\r\n", "contradicting-conditions"),
        ("?if_rev=6", "If-Match: *\r\n", "contradicting-conditions"),
        ("?if_absent", "If-None-Match: \"5\"\r\n", "contradicting-conditions"),
        ("?if_absent&if_rev=5", "", "contradicting-conditions"),
        ("?if_absent", "If-Match: \"2\"\r\n", "contradicting-conditions"),
        ("?if_rev=5", "If-None-Match: *\r\n", "contradicting-conditions"),
        ("", "If-Match: *\r\nIf-None-Match: *\r\n", "contradicting-conditions"),
        ("?if_rev=0", "", "bad-parameter"),
        ("?if_rev=05", "", "bad-parameter"),
        ("?if_rev=", "", "bad-parameter"),
        ("?if_rev=%225%22", "", "bad-parameter"),
        ("?if_absent=false", "", "bad-parameter"),
    ];
    for (query, headers, code) in bad {
        let answer = Client::refusal("PUT", &format!("{K}{query}"), headers, "v");
        assert_eq!((answer.status, answer.member("code").as_str()), (400, *code), "{query} {headers}");
    }
}

#[test]
fn precondition_failed_tells_the_revision() {
    let mut client = Client::new();
    let target = "/v1/storage/key/app/x";
    let absent = client.tell("PUT", &format!("{target}?if_rev=4"), "", "v");
    assert_eq!((absent.status, absent.header("etag")), (412, None));
    assert_eq!(absent.member("detail"), "key \"app/x\" does not exist, so it is not at revision 4");
    assert_eq!(client.tell("PUT", &format!("{target}?if_absent"), "", "v").header("etag"), Some("\"3\""));
    let stale = client.tell("PUT", target, "If-Match: \"2\"\r\n", "w");
    assert_eq!(
        (stale.status, stale.header("etag"), stale.header("keva-revision")),
        (412, Some("\"3\""), Some("4"))
    );
    assert_eq!(stale.member("detail"), "key \"app/x\" is at revision 3, not 2");
    assert_eq!(stale.member("error"), stale.member("detail"));
    assert_eq!((stale.member("code"), stale.member("applied")), ("precondition-failed".into(), "no".into()));
    let exists = client.tell("DELETE", target, "If-None-Match: *\r\n", "");
    assert_eq!(exists.member("detail"), "key \"app/x\" exists, at revision 3");
    assert_eq!(client.tell("DELETE", target, "If-Match: \"3\"\r\n", "").status, 200);
    let gone = client.tell("PUT", target, "If-Match: *\r\n", "w");
    assert_eq!(gone.member("detail"), "key \"app/x\" does not exist");
    client.tell("PUT", target, "", "v");
    for method in ["PUT", "GET"] {
        let weak = client.tell(method, target, "If-Match: W/\"8\"\r\n", "");
        assert_eq!((weak.status, weak.header("etag")), (412, Some("\"8\"")));
        assert!(weak.member("detail").contains("send the number in quotes without W/"), "{weak:?}");
    }
}

#[test]
fn conditions_of_reads() {
    let mut client = Client::new();
    client.tell("PUT", "/v1/storage/key/other", "", "1");
    client.tell("PUT", K, "", "value");
    let rows: &[(&str, &str, u16)] = &[
        ("", "If-None-Match: \"3\"\r\n", 304),
        ("", "If-None-Match: W/\"3\"\r\n", 304),
        ("", "If-None-Match: \"2\", \"3\"\r\n", 304),
        ("", "If-None-Match: *\r\n", 304),
        ("", "If-None-Match: \"2\"\r\n", 200),
        ("", "If-None-Match: \"\"\r\n", 200),
        ("", "If-Match: \"3\"\r\n", 200),
        ("", "If-Match: W/\"3\"\r\n", 412),
        ("", "If-Match: \"2\"\r\nIf-None-Match: \"3\"\r\n", 412),
        ("missing", "If-None-Match: *\r\n", 204),
        ("missing", "If-None-Match: \"3\"\r\n", 204),
        ("missing", "If-Match: *\r\n", 412),
        ("", "If-None-Match: 2\r\n", 400),
    ];
    for (suffix, headers, status) in rows {
        for method in ["GET", "HEAD"] {
            let answer = client.tell(method, &format!("{K}{suffix}"), headers, "");
            assert_eq!(answer.status, *status, "{method} {suffix} {headers}");
            let etag = (suffix.is_empty() && *status != 400).then_some("\"3\"");
            assert_eq!(answer.header("etag"), etag, "{method} {suffix} {headers}");
        }
    }
    let unchanged = client.tell("GET", K, "If-None-Match: \"3\"\r\n", "");
    assert_eq!((unchanged.header("content-type"), unchanged.header("keva-revision")), (None, Some("3")));
}

/// Caches remove If-None-Match from a request, so a waiting client can give the same condition in the query.
#[test]
fn waits_take_conditions_in_the_query() {
    for (path, twin, header) in [
        (K, "since=7", "If-None-Match: \"7\"\r\n"),
        (K, "since=0", ""),
        (K, "if_absent", "If-None-Match: *\r\n"),
        ("/v1/storage/keys", "since=7", "If-None-Match: \"7\"\r\n"),
        ("/v1/storage/keys", "since=0", ""),
    ] {
        let asked = |query: &str, header| {
            format!("{:?}", understood("GET", &format!("{path}?wait=5s{query}"), header, ""))
        };
        let with_header = asked("", header);
        assert_eq!(asked(&format!("&{twin}"), ""), with_header, "{path} {twin}");
        assert_eq!(asked(&format!("&{twin}"), header), with_header, "{path} {twin} and {header}");
    }
}

/// An unsupported request is refused, and the message lists what is supported.
#[test]
fn nothing_is_ignored() {
    let rows: &[(&str, &str, &str, u16, &str)] = &[
        ("DELETE", "/v1/storage/key/k?wait=60s", "", 400, "unknown-parameter"),
        ("PUT", "/v1/storage/key/k?wait=60s", "", 400, "bad-parameter"),
        ("DELETE", "/v1/storage/key/k?watch", "", 400, "unknown-parameter"),
        ("GET", "/v1/storage/key/k?if_rev=1", "", 400, "unknown-parameter"),
        ("PUT", "/v1/storage/key/k?if_abset", "", 400, "unknown-parameter"),
        ("PUT", "/v1/storage/key/k?delete", "", 400, "unknown-parameter"),
        ("PUT", "/v1/storage/key/k?consistency=stale", "", 400, "unknown-parameter"),
        ("POST", "/v1/storage/key/k?delete=yes", "", 400, "bad-parameter"),
        ("GET", "/v1/storage/key/k?consistency=strong", "", 400, "bad-parameter"),
        ("GET", "/v1/storage/key/k?missing=204", "", 400, "bad-parameter"),
        ("GET", "/v1/storage/key/k?timeout=5", "", 400, "bad-parameter"),
        ("GET", "/v1/storage/key/k?timeout=1s&timeout=1s", "", 400, "bad-parameter"),
        ("GET", "/v1/storage/key/k?a%zz", "", 400, "bad-percent-encoding"),
        ("GET", "/v1/storage/key/%zz", "", 400, "bad-percent-encoding"),
        ("GET", "/v1/storage/key/%ff", "", 400, "not-utf8"),
        ("GET", "/v1/storage/key/", "", 400, "bad-key"),
        ("PUT", K, "Idempotency-Key: \r\n", 400, "bad-idempotency-key"),
        ("PUT", K, "Idempotency-Key: a b\r\n", 400, "bad-idempotency-key"),
        ("DELETE", K, "Idempotency-Key: \u{fc}\r\n", 400, "bad-idempotency-key"),
        ("DELETE", K, "Idempotency-Key: a\r\nIdempotency-Key: a\r\n", 400, "malformed-request"),
        ("PUT", K, "Content-Range: bytes 0-1/2\r\n", 400, "partial-write-not-supported"),
        ("PUT", K, "Content-Encoding: gzip\r\n", 415, "content-encoding-not-supported"),
        ("GET", "/v1/snapshot?format=json", "", 400, "unknown-parameter"),
        ("PUT", "/v1/snapshot", "", 405, "method-not-allowed"),
        ("GET", "/v1/storage/key", "", 404, "no-such-path"),
        ("GET", "/v1/storage%2Fkey/k", "", 404, "no-such-path"),
        ("GET", "/livez/", "", 404, "no-such-path"),
        ("GET", "/livez?verbose", "", 400, "unknown-parameter"),
        ("GET", "/metrics?name=keva_term", "", 400, "unknown-parameter"),
        ("POST", "/metrics", "", 405, "method-not-allowed"),
        ("PATCH", K, "", 405, "method-not-allowed"),
        ("PUT", "/v1/cluster/leader?to=host2", "", 405, "method-not-allowed"),
        ("PUT", "/v1/storage/keys", "", 405, "method-not-allowed"),
        ("GET", "/v1/storage/txn", "", 405, "method-not-allowed"),
        ("POST", "/", "", 405, "method-not-allowed"),
        ("POST", "/livez", "", 405, "method-not-allowed"),
    ];
    for (method, target, headers, status, code) in rows {
        let answer = Client::refusal(method, target, headers, "body");
        assert_eq!(
            (answer.status, answer.member("code").as_str()),
            (*status, *code),
            "{method} {target} {headers}"
        );
        assert_eq!(answer.member("applied"), "no");
        let allow = match (*status, *target) {
            (405, K) => Some("GET, HEAD, POST, PUT, DELETE"),
            (405, "/v1/cluster/leader?to=host2") => Some("GET, HEAD, POST"),
            (405, "/v1/storage/keys") => Some("GET, HEAD, POST, DELETE"),
            (405, "/v1/storage/txn") => Some("POST"),
            (405, _) => Some("GET, HEAD"),
            _ => None,
        };
        assert_eq!(answer.header("allow"), allow);
    }
    let mut client = Client::new();
    let answer = client.tell("PUT", "/v1/storage/key/k?tll=30s", "", "body");
    let detail = "unknown query parameter \"tll\"; known for this request: if_absent, if_rev, slots, timeout, ttl, wait";
    assert_eq!(answer.member("detail"), detail);
    let identity = client.tell("PUT", K, "Content-Encoding: identity\r\n", "body");
    assert_eq!(identity.status, 200);
    let read = client.tell("GET", K, "Idempotency-Key: a\r\n", "");
    assert_eq!(read.status, 200, "a read may be repeated as often as one likes");
}

/// 503 and 507: certainly not applied. 504: unknown. The retries of clients depend on this.
#[test]
fn failures_of_the_node() {
    let read = Client::answer_to(Outcome::NotApplied(NotApplied::NoLeader), "GET", K, "");
    assert_eq!(read.status, 503, "not 204: the key may exist");
    let rows = [
        (Outcome::NotApplied(NotApplied::Overloaded), 503, "overloaded", "no"),
        (Outcome::NotApplied(NotApplied::NoLeader), 503, "no-leader", "no"),
        (Outcome::NotApplied(NotApplied::TooLate), 503, "superseded", "no"),
        (Outcome::NotApplied(NotApplied::Stopping), 503, "stopping", "no"),
        (Outcome::NotApplied(NotApplied::NotReady), 503, "not-ready", "no"),
        (Outcome::NotApplied(NotApplied::Behind), 503, "behind", "no"),
        (Outcome::NotApplied(NotApplied::DiskFull), 507, "disk-full", "no"),
        (Outcome::NotApplied(NotApplied::OutOfMemory), 507, "out-of-memory", "no"),
        (Outcome::OutcomeUnknown, 504, "outcome-unknown", "unknown"),
        (Outcome::AnswerGone, 504, "answer-gone", "unknown"),
    ];
    for (outcome, status, code, applied) in rows {
        let answer = Client::answer_to(outcome, "PUT", K, "v");
        assert_eq!(answer.problem(), (status, code.into()));
        assert_eq!(answer.member("applied"), applied);
        assert_eq!(answer.header("keva-revision"), None, "nothing is reflected by a failure");
    }
}

/// The message says what is wrong and what to do.
#[test]
fn a_full_disk_and_a_node_in_repair_say_what_to_do() {
    let detail = |reason| Client::answer_to(Outcome::NotApplied(reason), "PUT", K, "v").member("detail");
    let full = detail(NotApplied::DiskFull);
    for part in ["is full", "nothing was written", "make space", "delete keys"] {
        assert!(full.contains(part), "{full}");
    }
    let behind = detail(NotApplied::Behind);
    for part in ["is too full", "had no effect", "send it to host1 or another node", "make space", "stale"] {
        assert!(behind.contains(part), "{behind}");
    }
    let repair = detail(NotApplied::NotReady);
    for part in ["being restored", "another node", "/readyz?verbose"] {
        assert!(repair.contains(part), "{repair}");
    }
}

/// Every response names the node, even one that the connection generates itself.
#[test]
fn every_answer_names_its_node() {
    let mut client = Client::new();
    for (method, target, status) in [
        ("GET", "/", 200),
        ("GET", "/livez", 200),
        ("GET", "/v1/version", 200),
        ("GET", "/nowhere", 404),
        ("PATCH", K, 405),
        ("GET", "/v1/storage/key/k?bogus", 400),
    ] {
        let answer = client.tell(method, target, "", "");
        assert_eq!(answer.status, status, "{target}");
        let names = (answer.header("keva-node"), answer.header("keva-leader"));
        assert_eq!(names, (Some("host1"), Some("host1")), "{target}");
    }
    client.context.set_names("host1", None);
    let answer = client.tell("GET", "/livez", "", "");
    assert_eq!((answer.header("keva-node"), answer.header("keva-leader")), (Some("host1"), None));
    client.feed("nonsense\r\n\r\n");
    let last = client.responses().pop().expect("an answer");
    assert_eq!((last.status, last.header("keva-node")), (400, Some("host1")));
}

#[test]
fn a_watch_gets_heartbeats_only_if_it_asks() {
    for (header, bookmarks) in [("", 1..=1), ("Keva-Heartbeat: ?1\r\n", 7..=9)] {
        let mut client = Client::new();
        let headers = format!("Accept: application/x-ndjson\r\n{header}");
        let watch = client.open(&request("GET", "/v1/storage/key/k?watch", &headers, ""));
        client.pass(6_000);
        let output = watch.output();
        assert!(
            output.contains(header) && bookmarks.contains(&output.matches("bookmark").count()),
            "{output}"
        );
    }
}
