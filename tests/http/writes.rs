//! Writes of one key beyond the plain ones: append, add, TTLs, idempotency keys.

use keva::common::util::time::LogicalTime;
use keva::node::api::action::Submission;
use keva::node::kv::command::Write;
use keva::node::raft::types::Index;
use keva::node::replica::io::{Applied, Item, Outcome, Refusal, Request};

use support::http::{Client, VALUE_BYTES_MAX};
use support::http_connection::submitted;

const K: &str = "/v1/storage/key/k";

fn at(query: &str) -> String {
    format!("{K}?{query}")
}

fn write(method: &str, target: &str, headers: &str, body: &str) -> Write {
    match submitted(method, target, headers, body) {
        Submission { request: Request::Write(write), .. } => write,
        other => panic!("{other:?}"),
    }
}

#[test]
fn append_adds_bytes_to_the_value() {
    let mut client = Client::new();
    let first = client.tell("POST", &at("append"), "Content-Type: text/csv\r\n", "a,b\n");
    assert_eq!((first.status, first.text()), (200, "{\"done\":\"true\"}"));
    assert_eq!((first.header("etag"), first.header("keva-revision")), (Some("\"2\""), Some("2")));
    assert_eq!(client.tell("POST", &at("append"), "", "c,d\n").status, 200);
    assert_eq!(client.tell("POST", &at("append"), "", "").status, 200, "an empty body is valid");
    let read = client.tell("GET", K, "", "");
    assert_eq!((read.text(), read.header("content-type")), ("a,b\nc,d\n", Some("text/csv")));
    assert_eq!(read.header("etag"), Some("\"4\""));
    let failed = client.tell("POST", &at("append&if_rev=1"), "", "x");
    assert_eq!(
        (failed.problem(), failed.header("etag")),
        ((412, "precondition-failed".into()), Some("\"4\""))
    );
    assert_eq!(failed.member("detail"), "key \"k\" is at revision 4, not 1");
}

#[test]
fn an_appended_value_has_the_bound_of_a_written_one() {
    let mut client = Client::new();
    let most = "x".repeat(VALUE_BYTES_MAX);
    assert_eq!(client.tell("PUT", K, "", &most).status, 200);
    let over = client.tell("POST", &at("append"), "", "y");
    assert_eq!(over.problem(), (413, "value-too-large".into()));
    let detail = over.member("detail");
    assert!(detail.contains(&format!("would have {} bytes", VALUE_BYTES_MAX + 1)), "{detail}");
    assert!(detail.contains(&format!("at most {VALUE_BYTES_MAX} are allowed")), "{detail}");
    assert!(!client.is_closing());
    assert_eq!(client.tell("GET", K, "", "").body.len(), VALUE_BYTES_MAX, "nothing was changed");
}

/// A body that is too long is refused before it is read, as for a plain write.
#[test]
fn a_body_has_a_bound() {
    for query in ["append", "ttl=1s"] {
        let mut client = Client::new();
        let length = VALUE_BYTES_MAX + 1;
        client.feed(format!("POST {} HTTP/1.1\r\nHost: h\r\nContent-Length: {length}\r\n\r\n", at(query)));
        assert_eq!(client.responses()[0].problem(), (413, "value-too-large".into()));
        let mut client = Client::new();
        client.feed(format!("POST {} HTTP/1.1\r\nHost: h\r\n\r\n", at(query)));
        assert_eq!(client.responses()[0].problem(), (411, "length-required".into()));
    }
}

#[test]
fn add_counts() {
    let mut client = Client::new();
    for (by, value) in [("1", "1"), ("41", "42"), ("-50", "-8"), ("+3", "-5"), ("0", "-5")] {
        let answer = client.tell("POST", &at(&format!("add={by}")), "", "the body means nothing");
        assert_eq!((answer.status, answer.text()), (200, value), "{by}");
        assert_eq!(answer.header("content-type"), Some("text/plain; charset=utf-8"));
        let revision = client.revision();
        assert_eq!(answer.header("etag"), Some(format!("\"{revision}\"").as_str()));
    }
    assert_eq!(client.tell("GET", K, "", "").text(), "-5");
    // Without a body and without its length, as `curl -X POST` sends it.
    let answer = client.ask(format!("POST {} HTTP/1.1\r\nHost: h\r\n\r\n", at("add=1")));
    assert_eq!((answer.status, answer.text()), (200, "-4"));
    client.tell("PUT", K, "", "7\n");
    assert_eq!(client.tell("POST", &at("add=1"), "", "").text(), "8", "what echo wrote is a number");
    let failed = client.tell("POST", &at("add=1&if_absent"), "", "");
    assert_eq!(failed.member("detail"), "key \"k\" exists, at revision 9");
}

#[test]
fn adding_to_text_and_overflow_are_conflicts() {
    let mut client = Client::new();
    for value in ["hello", "", "1.5", "1e3", "9223372036854775808", "0x1"] {
        client.tell("PUT", K, "", value);
        let answer = client.tell("POST", &at("add=1"), "", "");
        assert_eq!(answer.problem(), (409, "not-a-number".into()), "{value}");
        assert!(answer.member("detail").contains("key \"k\""), "{value}");
        assert_eq!(client.tell("GET", K, "", "").text(), value, "nothing was changed");
    }
    for (value, by) in [(i64::MAX, "1"), (i64::MIN, "-1"), (1, "9223372036854775807")] {
        client.tell("PUT", K, "", &value.to_string());
        let answer = client.tell("POST", &at(&format!("add={by}")), "", "");
        assert_eq!(answer.problem(), (409, "overflow".into()), "{value} {by}");
        assert_eq!(answer.member("applied"), "no");
    }
}

#[test]
fn wrong_parameters_of_writes() {
    let rows: &[(&str, &str, &str)] = &[
        ("POST", "add", "add must be a whole number"),
        ("POST", "add=", "add must be a whole number"),
        ("POST", "add=1.5", "add must be a whole number"),
        ("POST", "add=9223372036854775808", "not \"9223372036854775808\""),
        ("POST", "add=one", "not \"one\""),
        ("POST", "append=0", "append is a flag"),
        ("POST", "append&add=1", "cannot be combined"),
        ("POST", "append&delete", "cannot be combined"),
        ("POST", "add=1&delete", "cannot be combined"),
        ("POST", "add=1&add=2", "more than once"),
        ("POST", "delete&ttl=5s", "leave ttl out"),
        ("PUT", "append", "unknown query parameter"),
        ("PUT", "add=1", "unknown query parameter"),
        ("DELETE", "ttl=5s", "unknown query parameter"),
        ("GET", "ttl=5s", "unknown query parameter"),
        ("PUT", "ttl", "like 500ms, 30s, 5m, 12h or 7d"),
        ("PUT", "ttl=0s", "from 1ms to 3650d"),
        ("PUT", "ttl=-1s", "not \"-1s\""),
        ("PUT", "ttl=30", "omit it for a permanent key"),
        ("POST", "ttl=3651d", "from 1ms to 3650d"),
        ("POST", "append&ttl=99999999999999999999d", "from 1ms to 3650d"),
        ("POST", "add=1&ttl=18446744073709551615ms", "from 1ms to 3650d"),
        ("PUT", "ttl=1s&ttl=2s", "more than once"),
    ];
    for (method, query, part) in rows {
        let answer = Client::refusal(method, &at(query), "", "1");
        assert_eq!(answer.status, 400, "{method} {query}");
        assert!(answer.member("detail").contains(part), "{query}: {}", answer.member("detail"));
    }
}

/// `Keva-TTL` is the remaining time, rounded up to seconds, so it is never 0 before the key is due.
#[test]
fn the_remaining_ttl_is_reported() {
    let mut client = Client::new();
    client.tell("PUT", &at("ttl=30s"), "", "v");
    let written_at = client.now;
    for (passed, left) in [(0, "30"), (1, "30"), (999, "30"), (1_000, "29"), (29_001, "1")] {
        client.pass(written_at.after(passed) - client.now);
        for method in ["GET", "HEAD"] {
            let answer = client.tell(method, K, "", "");
            assert_eq!((answer.status, answer.header("keva-ttl")), (200, Some(left)), "after {passed} ms");
        }
        let unchanged = client.tell("GET", K, "If-None-Match: \"2\"\r\n", "");
        assert_eq!((unchanged.status, unchanged.header("keva-ttl")), (304, Some(left)));
    }
    client.tell("PUT", K, "", "w");
    assert_eq!(client.tell("GET", K, "", "").header("keva-ttl"), None, "a write without a TTL clears it");
    assert_eq!(client.tell("GET", "/v1/storage/key/missing", "", "").header("keva-ttl"), None);

    // A key that is due but not deleted yet, and a node whose clock is far behind: no underflow, no wrong sign.
    let now = Client::new().node.replica.logical_now(Client::new().now).0;
    for (expires_at, left) in [(0, 0), (now, 0), (u64::MAX, (u64::MAX - now).div_ceil(1000))] {
        let expires_at = Some(LogicalTime(expires_at));
        let item = Item {
            value: b"v"[..].into(),
            content_type: None,
            revision: Index(1),
            expires_at,
            lease: None,
            attribution: None,
        };
        let answer = Client::answer_to(Outcome::Value(Some(item)), "GET", K, "");
        assert_eq!(answer.header("keva-ttl"), Some(left.to_string().as_str()), "{expires_at:?}");
    }
}

#[test]
fn idempotency_keys_reach_the_node() {
    let longest = "k".repeat(64);
    for (method, target, body) in [
        ("PUT", K.to_owned(), "v"),
        ("POST", K.to_owned(), "v"),
        ("POST", at("append"), "v"),
        ("POST", at("add=1"), ""),
        ("POST", at("delete"), ""),
        ("DELETE", K.to_owned(), ""),
        ("DELETE", "/v1/storage/keys?prefix=a".to_owned(), ""),
        ("POST", "/v1/storage/txn".to_owned(), "{\"then\":[]}"),
    ] {
        for key in ["!~\"8e03978e-40d5-43dd-bc93-6894a57f9324\"", "x", longest.as_str()] {
            let header = format!("Idempotency-Key:  {key} \r\n");
            assert_eq!(write(method, &target, &header, body).idempotency_key.as_deref(), Some(key));
        }
        assert_eq!(write(method, &target, "", body).idempotency_key, None);
        let mut client = Client::new();
        let too_long = format!("Idempotency-Key: {longest}k\r\n");
        for bad in [too_long.as_str(), "Idempotency-Key: a\tb\r\n", "Idempotency-Key:\r\n"] {
            let answer = client.tell(method, &target, bad, body);
            assert_eq!(answer.problem(), (400, "bad-idempotency-key".into()), "{method} {target} {bad}");
        }
        assert!(client.calls.is_empty());
    }
}

/// Every stored outcome can be rendered, even if it belongs to another kind of write.
#[test]
fn every_outcome_has_an_answer() {
    let key = || String::from("a\"b");
    let rows = [
        (Applied::Written, 200),
        (Applied::Counted(i64::MIN), 200),
        (Applied::Deleted(u64::MAX), 200),
        (Applied::ConditionFailed { current: None }, 412),
        (Applied::ConditionFailed { current: Some(Index(3)) }, 412),
        (Applied::RequirementFailed { position: u32::MAX, current: None }, 412),
        (Applied::Refused(Refusal::NotANumber { key: key() }), 409),
        (Applied::Refused(Refusal::Overflow { key: key() }), 409),
        (Applied::Refused(Refusal::ValueTooLong { bytes: 2, bytes_max: 1 }), 413),
        (Applied::Refused(Refusal::ResultTooLong), 413),
        (Applied::KeyReused, 422),
        (Applied::Renewed(Index(1)), 200),
        (Applied::RenewedPrefix(3), 200),
        (Applied::NoFreeSlot, 412),
        (Applied::Refused(Refusal::NoTtl { key: key() }), 409),
        (Applied::Refused(Refusal::TooManyToRenew), 409),
        (Applied::Refused(Refusal::OtherSlots { slots: 2 }), 409),
        (Applied::Refused(Refusal::QueueFull), 409),
        (Applied::Refused(Refusal::TakenOver), 409),
    ];
    for (outcome, status) in rows {
        for method in ["PUT", "DELETE"] {
            let answer = Client::answer_to(Outcome::Applied(outcome.clone()), method, K, "");
            assert_eq!((answer.status, answer.header("keva-revision")), (status, Some("2")), "{outcome:?}");
            if status != 200 {
                assert_eq!(answer.member("applied"), "no", "{outcome:?}");
            }
        }
    }
}

#[test]
fn a_flag_also_takes_true_and_1() {
    for value in ["", "=", "=true", "=1"] {
        let mut client = Client::new();
        for (flag, body, status) in
            [("if_absent", "a", 200), ("if_absent", "b", 412), ("append", "c", 200), ("renew", "", 200)]
        {
            let target = format!("/v1/storage/key/k?ttl=1h&{flag}{value}");
            assert_eq!(client.tell("POST", &target, "", body).status, status, "{target}");
        }
        assert_eq!(client.tell("GET", "/v1/storage/key/k", "", "").text(), "ac");
    }
}

#[test]
fn durations_can_be_as_go_prints_them() {
    let mut client = Client::new();
    let target = "/v1/storage/key/k?if_absent&ttl=1h0m30s&wait=1m0s&timeout=4.999871208s";
    assert_eq!(client.tell("PUT", target, "Keva-Waiter: a 1m0s\r\n", "v").status, 200);
    assert_eq!(client.tell("GET", "/v1/storage/key/k", "", "").header("keva-ttl"), Some("3630"));
    let transaction = r#"{"then":[{"put":"k","value":"v","ttl":"1m0s"}]}"#;
    assert_eq!(client.tell("POST", "/v1/storage/txn", "", transaction).status, 200);
}
