//! `?renew` of a key and of a prefix, and Patroni's renewals.

use keva::common::limits::LEASE_HORIZON_MS;
use serde_json::{Value, json};

use support::http::{Answer, Client, get, request};

const K: &str = "/v1/storage/key/k";

/// A client whose key `k` has revision 2, and a TTL of 30 seconds.
fn holder() -> Client {
    let mut client = Client::new();
    let written = client.tell("PUT", &format!("{K}?ttl=30s"), "Content-Type: text/csv\r\n", "v");
    assert_eq!(written.etag(), Some(2));
    client
}

fn renew(client: &mut Client, query: &str) -> Answer {
    client.tell("POST", &format!("{K}?renew&{query}"), "", "")
}

fn renew_prefix(client: &mut Client, prefix: &str) -> Answer {
    client.tell("POST", &format!("/v1/storage/keys?prefix={prefix}&renew&ttl=5s"), "", "")
}

/// The key is there for this long from now, and then expires.
#[track_caller]
fn assert_expires_after(client: &mut Client, key: &str, ttl_ms: u64) {
    client.pass(ttl_ms);
    assert!(client.store().get(key).is_some(), "{key} expires early");
    client.pass(2);
    assert!(client.store().get(key).is_none(), "{key} expires late");
}

#[test]
fn a_renewal_changes_only_the_time_to_live() {
    let mut client = holder();
    let watch = client.open(&get("k?watch"));
    let events = watch.output();
    let wait = client.open(&request("GET", &format!("{K}?wait=1m"), "If-None-Match: \"2\"\r\n", ""));
    for _ in 0..3 {
        client.pass(1_000);
        let answer = client.tell("POST", &format!("{K}?renew&ttl=2s"), "", "the body means nothing");
        assert_eq!((answer.status, answer.text(), answer.etag()), (200, "{\"done\":\"true\"}", Some(2)));
    }
    let read = client.tell("GET", K, "", "");
    assert_eq!((read.text(), read.header("content-type"), read.etag()), ("v", Some("text/csv"), Some(2)));
    assert_eq!(client.revision(), 3, "only the first renewal is an entry");
    assert_eq!(watch.output().matches("put").count(), events.matches("put").count());
    assert_eq!(wait.output(), "");

    assert_expires_after(&mut client, "k", 2_000);
    assert_eq!(watch.output().matches("expire").count(), 1, "{}", watch.output());
    assert_eq!(wait.statuses(), [204]);
}

/// Nor does a renewed key need the tick that other keys with a TTL get each minute.
#[test]
fn a_held_key_costs_one_entry_in_ten_minutes() {
    let mut client = holder();
    let mut logged_at_s = Vec::new();
    for second in (0..1_300).step_by(23) {
        let before = client.revision();
        assert_eq!(renew(&mut client, "ttl=30s").etag(), Some(2));
        client.pass(23_000);
        logged_at_s.extend((before..client.revision()).map(|_| second));
    }
    assert_eq!(logged_at_s, [0, 621, 1_242]);
}

#[test]
fn another_ttl_replaces_the_deadline() {
    for (ttl, ttl_ms) in [("ttl=1s", 1_000), ("ttl=9s", 9_000)] {
        let mut client = holder();
        renew(&mut client, "ttl=5s");
        renew(&mut client, ttl);
        assert_eq!(client.revision(), 4, "both are entries");
        assert_expires_after(&mut client, "k", ttl_ms);
    }
}

#[test]
fn a_write_ends_the_lease() {
    let mut client = holder();
    renew(&mut client, "ttl=1s");
    client.tell("PUT", &format!("{K}?ttl=3s"), "", "v");
    assert_expires_after(&mut client, "k", 3_000);

    let mut client = holder();
    renew(&mut client, "ttl=1s");
    client.tell("PUT", K, "", "permanent");
    client.pass(2_000);
    assert_eq!(client.tell("GET", K, "", "").text(), "permanent");
}

#[test]
fn a_renewal_that_fails_extends_nothing() {
    let mut client = holder();
    assert_eq!(renew(&mut client, "ttl=2s&if_rev=2&timeout=1s").status, 200);
    client.pass(500);
    assert_eq!(client.tell("POST", &format!("{K}?renew&ttl=2s"), "If-Match: \"2\"\r\n", "").status, 200);
    client.pass(500);

    // 3 is the index of the first renewal.
    let by_query = renew(&mut client, "ttl=2s&if_rev=3");
    let by_header = client.tell("POST", &format!("{K}?renew&ttl=2s"), "If-Match: \"3\"\r\n", "");
    for failed in [by_query, by_header] {
        assert_eq!((failed.problem(), failed.etag()), ((412, "precondition-failed".into()), Some(2)));
    }
    assert_expires_after(&mut client, "k", 1_500);

    let before = client.revision();
    assert_eq!(renew(&mut client, "ttl=2s").problem(), (412, "precondition-failed".into()));
    assert_eq!(client.revision(), before, "a failure is not logged");

    client.tell("PUT", K, "", "permanent");
    assert_eq!(renew(&mut client, "ttl=2s").problem(), (409, "no-ttl".into()));
    assert_eq!(client.tell("GET", K, "", "").header("keva-ttl"), None);
}

/// A stored outcome would tell the client that the key is renewed, although it is not.
#[test]
fn a_repeated_idempotency_key_renews_again() {
    let mut client = holder();
    for _ in 0..2 {
        client.pass(1_000);
        let answer = client.tell("POST", &format!("{K}?renew&ttl=2s"), "Idempotency-Key: same\r\n", "");
        assert_eq!(answer.status, 200);
    }
    assert!(!client.store().remembers("same"));
    assert_expires_after(&mut client, "k", 2_000);
}

#[test]
fn wrong_parameters_of_renewals() {
    for (method, target, code) in [
        ("POST", "key/a/k?renew", "bad-parameter"),
        ("POST", "key/a/k?renew&ttl=0s", "bad-parameter"),
        ("POST", "key/a/k?renew=yes&ttl=1s", "bad-parameter"),
        ("POST", "key/a/k?renew&ttl=1s&if_absent", "bad-parameter"),
        ("POST", "key/a/k?renew&ttl=1s&add=1", "bad-parameter"),
        ("POST", "key/a/k?renew&ttl=1s&append", "bad-parameter"),
        ("POST", "key/a/k?renew&ttl=1s&delete", "bad-parameter"),
        ("POST", "key/a/k?renew&ttl=1s&wait=1s", "bad-parameter"),
        ("POST", "key/a/k?renew&ttl=1s&slots=2", "bad-parameter"),
        ("PUT", "key/a/k?renew&ttl=1s", "unknown-parameter"),
        ("GET", "key/a/k?renew", "unknown-parameter"),
        ("POST", "keys?prefix=a/&renew", "bad-parameter"),
        ("POST", "keys?prefix=a/&ttl=1s", "bad-parameter"),
        ("POST", "keys?prefix=&renew&ttl=1s", "bad-parameter"),
        ("POST", "keys?renew&ttl=1s", "bad-parameter"),
        ("POST", "keys?prefix=a/&renew&ttl=1s&if_rev=2", "unknown-parameter"),
    ] {
        let answer = Client::refusal(method, &format!("/v1/storage/{target}"), "", "");
        assert_eq!(answer.problem(), (400, code.into()), "{method} {target}");
    }
}

/// The log has a horizon that is ten minutes later. Clients must not see it.
#[test]
fn the_reported_time_to_live_is_at_most_that_of_the_renewal() {
    let mut client = holder();
    renew(&mut client, "ttl=20s");
    client.pass(5_000);
    assert_eq!(client.tell("GET", K, "", "").header("keva-ttl"), Some("20"));
    let listing = client.tell("GET", "/v1/storage/keys", "Accept: application/json\r\n", "").json();
    let expected = json!([
        {"key": "k", "revision": 2, "size": 1, "ttl": 20, "writer": "127.0.0.1", "written": "1970-01-01T00:00:00Z"},
    ]);
    assert_eq!(listing["keys"], expected);
    assert_eq!(client.tell("GET", "/v2/keys/k", "", "").json()["node"]["ttl"], 20);
    let backup = client.open(&request("GET", "/v1/snapshot", "", "")).output();
    assert!(backup.contains(r#""ttl":"20000ms""#), "{backup}");
}

#[test]
fn a_prefix_is_renewed_without_its_permanent_keys() {
    let mut client = Client::new();
    assert_eq!(renew_prefix(&mut client, "p/").json(), json!({"renewed": 0}));
    for target in ["p/a?ttl=2s", "p/b?ttl=1m", "p/permanent", "p0?ttl=2s"] {
        client.tell("PUT", &format!("/v1/storage/key/{target}"), "", "v");
    }
    let before = client.revision();
    for _ in 0..2 {
        client.pass(500);
        assert_eq!(renew_prefix(&mut client, "p/").json(), json!({"renewed": 2}));
    }
    assert_eq!(client.revision(), before + 1);

    client.tell("PUT", "/v1/storage/key/p/c?ttl=2s", "", "v");
    assert_eq!(renew_prefix(&mut client, "p/").json(), json!({"renewed": 3}));
    assert_eq!(client.revision(), before + 3, "the new key needs an entry");

    assert_expires_after(&mut client, "p/a", 5_000);
    assert_eq!(client.tell("GET", "/v1/storage/keys", "", "").text(), "p/permanent\n");
    assert_eq!(client.revision(), before + 5, "one expiry of p0, and one of the prefix");
}

#[test]
fn a_prefix_has_at_most_256_keys_to_renew() {
    let mut client = Client::new();
    let put = |number: u32| json!({"put": format!("p/{number}"), "value": "", "ttl": "1m"});
    let puts: Value = (0..256).map(put).collect();
    client.tell("POST", "/v1/storage/txn", "", &json!({"then": puts}).to_string());
    assert_eq!(renew_prefix(&mut client, "p/").json(), json!({"renewed": 256}));

    client.tell("PUT", "/v1/storage/key/p/more?ttl=1m", "", "");
    assert_eq!(renew_prefix(&mut client, "p/").problem(), (409, "too-many-keys".into()));
    assert_eq!(client.tell("GET", "/v1/storage/key/p/more", "", "").header("keva-ttl"), Some("60"));
}

/// A renewal in memory must neither overtake the write before it, nor be overtaken by the write after it.
#[test]
fn pipelined_renewals_keep_their_order() {
    let mut client = Client::new();
    let write = request("PUT", &format!("{K}?ttl=30s"), "", "v");
    let renewal = request("POST", &format!("{K}?renew&ttl=30s"), "", "");
    let deletion = request("DELETE", K, "", "");
    client.feed([&write, &renewal, &renewal, &deletion, &renewal].map(String::as_str).concat());
    assert_eq!(client.statuses(), [200, 200, 200, 200, 412]);
}

#[test]
fn renewals_are_counted() {
    let mut client = holder();
    assert_eq!(client.metric("keva_leases"), 0.0);
    for _ in 0..3 {
        renew(&mut client, "ttl=30s");
    }
    let names = ["keva_leases", "keva_renewals_total{way=\"log\"}", "keva_renewals_total{way=\"memory\"}"];
    assert_eq!(names.map(|name| client.metric(name)), [1.0, 1.0, 2.0]);

    client.tell("DELETE", K, "", "");
    renew(&mut client, "ttl=30s");
    assert_eq!(names.map(|name| client.metric(name)), [0.0, 1.0, 2.0]);
}

#[test]
fn patronis_put_is_a_renewal_only_with_the_same_value_and_a_ttl() {
    let mut client = Client::new();
    // The form, the status, and whether the key gets a new index.
    let rows = [
        ("value=a&ttl=30&prevValue=a", 404, false),
        ("value=a&ttl=30&prevExist=false", 200, true),
        ("value=a&ttl=30&prevValue=a", 200, false),
        ("value=a&ttl=30", 200, false),
        ("value=a&ttl=20", 200, false),
        ("value=a&ttl=20&prevExist=false", 412, false),
        ("value=a&ttl=20&prevValue=b", 412, false),
        ("value=a&ttl=20&prevIndex=1", 412, false),
        ("value=b&ttl=20&prevValue=a", 200, true),
        ("value=b", 200, true),
        ("value=b", 200, false),
        ("value=b&prevValue=b", 200, true),
        ("value=b&ttl=20", 200, true),
    ];
    let revision = |client: &Client| client.store().get("leader").map(|item| item.revision.0);
    for (form, status, is_written) in rows {
        let before = revision(&client);
        let answer = client.tell("PUT", "/v2/keys/leader", "", form);
        assert_eq!((answer.status, revision(&client) != before), (status, is_written), "{form}");
        if status == 200 {
            assert_eq!(answer.json()["node"]["modifiedIndex"].as_u64(), revision(&client), "{form}");
        }
    }
}

/// Without that, the wait of each standby times out, and Patroni changes its node.
#[test]
fn patronis_renewal_ends_only_patronis_waits() {
    let mut client = Client::new();
    client.tell("PUT", "/v2/keys/leader", "", "value=a&ttl=30");
    let own_wait =
        client.open(&request("GET", "/v1/storage/key/leader?wait=1m", "If-None-Match: \"2\"\r\n", ""));
    for way in ["in the log", "in memory"] {
        let standby = client.open(&request("GET", "/v2/keys/leader?wait=true&waitIndex=3", "", ""));
        assert!(!standby.output().contains("action"), "{way}");
        client.tell("PUT", "/v2/keys/leader", "", "value=a&ttl=30&prevValue=a");
        let body = standby.output();
        assert!(body.contains(r#""action":"set""#) && body.ends_with("\r\n0\r\n\r\n"), "{way}: {body}");
        assert!(body.contains(r#""modifiedIndex":2"#), "{way}: {body}");
    }
    assert_eq!((client.revision(), own_wait.output()), (3, String::new()));
}

/// Without such an entry, each full stop would give a dead holder's key its whole TTL again.
#[test]
fn the_time_is_logged_when_a_lease_is_no_longer_renewed() {
    let mut client = Client::new();
    client.tell("PUT", "/v1/storage/key/k?ttl=2d", "", "v");
    client.tell("POST", "/v1/storage/key/k?renew&ttl=2d", "", "");
    let renewed_at = client.store().logical_time();

    client.pass(LEASE_HORIZON_MS);
    assert_eq!(client.store().logical_time(), renewed_at);
    client.pass(LEASE_HORIZON_MS / 5);
    assert!(client.store().logical_time() - renewed_at > LEASE_HORIZON_MS);
}
