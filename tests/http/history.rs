//! `?history`, `?rev` and `POST /v1/cluster/history`: what they answer. `history_rights` has who may see it.

use keva::common::limits::{
    KEY_VERSIONS_MAX, VERSION_OVERHEAD_BYTES, VERSIONS_BYTES_DEFAULT, VERSIONS_BYTES_MAX,
};
use keva::common::util::percent::percent_encoded;
use serde_json::{Value, json};

use crate::callers::{
    ADMIN, ANONYMOUS, EIGHT, EIGHT_S, NINE, NINE_S, OPS, WEB, attribution, columns, guarded, unguarded,
};
use support::http::Client;

/// | revision | writer | change |
/// |---|---|---|
/// | 2 | web, at eight | `app/a` = `first`, as `text/csv` |
/// | 3 | ops, at eight | `app/b` = `b` |
/// | 4 | ops, at nine | `app/a` = `second` |
/// | 5 | ops, at nine | `db/c` = `c` |
/// | 6 | web, at nine | deletes `app/` |
fn story() -> Client {
    let mut client = guarded(None);
    assert_eq!(WEB.ask(&mut client, "PUT key/app/a", "Content-Type: text/csv\r\n", "first").etag(), Some(2));
    OPS.write(&mut client, "PUT key/app/b", "b");
    client.context.set_date(NINE_S);
    OPS.write(&mut client, "PUT key/app/a", "second");
    OPS.write(&mut client, "PUT key/db/c", "c");
    WEB.write(&mut client, "DELETE keys?prefix=app/", "");
    client
}

/// The revision and the key of each change.
fn listed(client: &mut Client, target: &str) -> Value {
    columns(&ADMIN.json(client, target)["changes"], &["revision", "key"])
}

/// All changes, and the number of pages that they took.
fn all_pages(client: &mut Client, target: &str) -> (Vec<Value>, usize) {
    let mut changes = Vec::new();
    let mut after = String::new();
    for count in 1..100 {
        let page = ADMIN.json(client, &format!("{target}{after}"));
        changes.extend(page["changes"].as_array().unwrap().iter().cloned());
        let Some(next) = page["next"].as_str() else { return (changes, count) };
        after = format!("&after={next}");
    }
    panic!("the pages of {target} do not end");
}

#[test]
fn text_is_a_change_per_line() {
    let mut client = story();
    let answer = WEB.get(&mut client, "key/app/a?history");
    let expected =
        format!("6 {NINE} web delete - app/a\n4 {NINE} ops put 6 app/a\n2 {EIGHT} web put 5 app/a\n");
    assert_eq!((answer.status, answer.text()), (200, expected.as_str()));
    assert_eq!(answer.header("content-type"), Some("text/plain; charset=utf-8"));
    assert_eq!((answer.header("keva-revision"), answer.header("keva-next")), (Some("6"), None));
    assert_eq!(answer.header("vary"), Some("Accept"));
    assert_eq!(WEB.ask(&mut client, "HEAD key/app/a?history", "", "").headers, answer.headers);

    let expected = format!(
        "6 {NINE} web delete - app/b\n6 {NINE} web delete - app/a\n4 {NINE} ops put 6 app/a\n\
         3 {EIGHT} ops put 1 app/b\n2 {EIGHT} web put 5 app/a\n"
    );
    assert_eq!(WEB.get(&mut client, "keys?history&prefix=app/").text(), expected);
    for target in ["key/app/never?history", "key/app/?history", "keys?history&prefix=app/never"] {
        let answer = WEB.get(&mut client, target);
        assert_eq!((answer.status, answer.text()), (200, ""), "{target}");
    }
}

#[test]
fn json_has_all_fields() {
    let mut client = story();
    // The versions of the other writer cost 1,001 bytes.
    let room = (8 << 20) - 1_001;
    let mut expected = json!({"revision": 6, "next": null, "lost": {"deletion": 0, "counted_since": 1}, "room": room, "changes": [
        {"key": "app/a", "revision": 6, "event": "delete", "writer": "web", "written": NINE, "latest": true,
         "previous": {"revision": 4, "kept": true, "size": 6}},
        {"key": "app/a", "revision": 4, "event": "put", "writer": "ops", "written": NINE, "size": 6,
         "kept": true, "latest": false,
         "previous": {"revision": 2, "kept": true, "size": 5, "content_type": "text/csv"}},
        {"key": "app/a", "revision": 2, "event": "put", "writer": "web", "written": EIGHT, "size": 5,
         "kept": true, "latest": false, "previous": null},
    ]});
    for target in
        ["key/app/a?history", "keys?history&prefix=app/a", "key/app/a?history&consistency=stale&timeout=1s"]
    {
        assert_eq!(WEB.json(&mut client, target), expected, "{target}");
    }

    expected["changes"][0]["previous"]["value"] = json!("second");
    expected["changes"][1]["previous"]["value"] = json!("first");
    for target in ["key/app/a?history&values", "keys?history&prefix=app/a&values"] {
        assert_eq!(WEB.json(&mut client, target), expected, "{target}");
    }
}

#[test]
fn a_binary_value_is_base64() {
    let mut client = unguarded();
    client.ask(b"PUT /v1/storage/key/k HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\n\xff\xfe\0");
    ANONYMOUS.write(&mut client, "PUT key/k", "");
    let history = ANONYMOUS.json(&mut client, "key/k?history&values");
    let expected = json!({"revision": 2, "kept": true, "size": 3, "value_base64": "//4A"});
    assert_eq!((&history["changes"][0]["size"], &history["changes"][0]["previous"]), (&json!(0), &expected));
    assert_eq!(ANONYMOUS.get(&mut client, "key/k?rev=2").body, b"\xff\xfe\0");
}

#[test]
fn keys_may_have_any_characters() {
    let mut client = unguarded();
    for key in ["a b", "a+%", "line\nbreak", "\"\\", "\u{fc}\u{10ffff}", "..", "a//b", "-", "?history&"] {
        let encoded = percent_encoded(key);
        let written = ANONYMOUS.write(&mut client, &format!("PUT key/{encoded}"), "old");
        let deleted = ANONYMOUS.write(&mut client, &format!("DELETE key/{encoded}"), "");
        let expected = format!(
            "{deleted} {EIGHT} 127.0.0.1 delete - {encoded}\n{written} {EIGHT} 127.0.0.1 put 3 {encoded}\n"
        );
        for target in [format!("key/{encoded}?history"), format!("keys?history&prefix={encoded}")] {
            assert_eq!(ANONYMOUS.get(&mut client, &target).text(), expected);
            assert_eq!(ANONYMOUS.json(&mut client, &target)["changes"][0]["key"], key);
        }
        assert_eq!(ANONYMOUS.get(&mut client, &format!("key/{encoded}?rev={written}")).text(), "old");
    }
}

#[test]
fn a_put_without_a_version_is_listed_for_its_key() {
    let mut client = Client::new();
    client.context.set_date(EIGHT_S);
    client.put_without_writer("k", "old");
    let mut old = json!({"key": "k", "revision": 2, "event": "put", "size": 3, "kept": true, "latest": true});
    assert_eq!(ANONYMOUS.json(&mut client, "key/k?history")["changes"], json!([old]));
    assert_eq!(ANONYMOUS.get(&mut client, "keys?history").text(), "");

    let revision = ANONYMOUS.write(&mut client, "PUT key/k", "newer");
    old["latest"] = json!(false);
    assert_eq!(ANONYMOUS.json(&mut client, "key/k?history")["changes"][1], old);
    let expected = format!("{revision} {EIGHT} 127.0.0.1 put 5 k\n2 - - put 3 k\n");
    assert_eq!(ANONYMOUS.get(&mut client, "key/k?history").text(), expected);
    let read = ANONYMOUS.get(&mut client, "key/k?rev=2");
    assert_eq!((read.text(), attribution(&read)), ("old", (None, None)));
}

#[test]
fn a_value_with_a_ttl_is_not_kept() {
    let mut client = guarded(None);
    for line in ["PUT key/app/k?ttl=1m", "PUT key/app/k?ttl=1m", "DELETE key/app/k", "PUT key/app/k?ttl=1m"] {
        WEB.write(&mut client, line, "");
    }
    assert_eq!(listed(&mut client, "keys?history"), json!([]));

    WEB.write(&mut client, "PUT key/app/k", "permanent");
    WEB.write(&mut client, "PUT key/app/k?ttl=1s", "short");
    client.pass(1_100);
    let history = WEB.json(&mut client, "keys?history");
    let expected = json!([
        [7, false, false, {"revision": 6, "kept": true, "size": 9}],
        [6, true, false, {"revision": 5, "kept": false}],
    ]);
    assert_eq!(columns(&history["changes"], &["revision", "kept", "latest", "previous"]), expected);
}

#[test]
fn a_revision_selects_the_changes_of_one_write() {
    let mut client = story();
    OPS.write(&mut client, "PUT key/app/b", "again");
    let page = ADMIN.json(&mut client, "keys?history&rev=6");
    assert_eq!(columns(&page["changes"], &["key", "latest"]), json!([["app/b", false], ["app/a", true]]));
    assert_eq!(page["dropped"], 0);

    for (target, expected) in [
        ("keys?history&rev=6&prefix=app/b", json!([[6, "app/b"]])),
        ("key/app/a?history&rev=6", json!([[6, "app/a"]])),
        ("key/app/a?history&rev=4", json!([[4, "app/a"]])),
        ("key/app/a?history&rev=5", json!([])),
        ("keys?history&rev=1", json!([])),
        ("keys?history&rev=99", json!([])),
    ] {
        assert_eq!(listed(&mut client, target), expected, "{target}");
    }
}

#[test]
fn a_write_that_has_lost_versions_says_how_many() {
    let mut client = guarded(None);
    for number in 0..10 {
        WEB.write(&mut client, &format!("PUT key/app/{number}"), "v");
    }
    let revision = WEB.write(&mut client, "DELETE keys?prefix=app/", "");
    let three_versions = 3 * (VERSION_OVERHEAD_BYTES + (2 * "app/0".len() + "v".len()) as u64);
    ADMIN.write(&mut client, &format!("POST /v1/cluster/history?keep={three_versions}B"), "");

    let page = ADMIN.json(&mut client, &format!("keys?history&rev={revision}"));
    assert_eq!(columns(&page["changes"], &["key"]), json!([["app/9"], ["app/8"], ["app/7"]]));
    assert_eq!(page["dropped"], 7);
    let empty = ADMIN.json(&mut client, &format!("keys?history&prefix=db/&rev={revision}"));
    assert_eq!((&empty["changes"], &empty["dropped"]), (&json!([]), &json!(0)));
}

#[test]
fn pages_of_any_length_add_up_to_the_whole() {
    let mut client = story();
    for target in
        ["keys?history", "keys?history&prefix=app/", "keys?history&rev=6", "key/app/a?history&values"]
    {
        let (whole, count) = all_pages(&mut client, target);
        assert!(count == 1 && whole.len() > 1, "{target}");
        for limit in 1..=whole.len() {
            let (changes, count) = all_pages(&mut client, &format!("{target}&limit={limit}"));
            assert_eq!(changes, whole, "{target} by {limit}");
            assert!(count >= whole.len().div_ceil(limit), "{target} by {limit}");
        }
    }

    let first = ADMIN.get(&mut client, "keys?history&limit=1");
    assert_eq!(first.header("keva-next"), Some("6.1"));
    ADMIN.write(&mut client, "PUT key/later", "");
    let second = ADMIN.get(&mut client, "keys?history&limit=1&after=6.1");
    assert_eq!(second.text(), format!("6 {NINE} web delete - app/a\n"), "a write does not shift the pages");
}

#[test]
fn pages_are_bounded_by_their_bytes() {
    let mut client = guarded(None);
    for digit in 0..6 {
        WEB.write(&mut client, "PUT key/app/k", &digit.to_string().repeat(70_000));
    }
    for target in ["key/app/k?history", "keys?history"] {
        let (changes, count) = all_pages(&mut client, target);
        assert_eq!((changes.len(), count), (6, 1), "{target}");
        let (changes, count) = all_pages(&mut client, &format!("{target}&values"));
        assert_eq!((changes.len(), count), (6, 3), "{target}");
    }
}

#[test]
fn a_read_at_a_revision_gives_the_value_of_that_time_or_none() {
    let mut client = story();
    assert_eq!(WEB.write(&mut client, "PUT key/app/a", "third"), 7);
    for (revisions, value, written_at, content_type, writer, time) in [
        (&[2, 3][..], "first", 2, "text/csv", "web", EIGHT),
        (&[4, 5], "second", 4, "text/plain; charset=utf-8", "ops", NINE),
        (&[7], "third", 7, "text/plain; charset=utf-8", "web", NINE),
    ] {
        for revision in revisions {
            let answer = WEB.get(&mut client, &format!("key/app/a?rev={revision}&timeout=1s"));
            assert_eq!((answer.status, answer.text(), answer.etag()), (200, value, Some(written_at)));
            assert_eq!(answer.header("content-type"), Some(content_type));
            assert_eq!(attribution(&answer), (Some(writer), Some(time)));
        }
    }
    assert_eq!(WEB.get(&mut client, "key/app/a?rev=3&consistency=stale").text(), "first");

    // Before the key, while it was deleted, in the future, and a key that never existed.
    for target in ["key/app/a?rev=1", "key/app/a?rev=6", "key/app/a?rev=8", "key/app/never?rev=3"] {
        assert_eq!(WEB.get(&mut client, target).problem(), (410, "version-gone".into()), "{target}");
    }
}

#[test]
fn a_key_keeps_a_bounded_number_of_versions() {
    let mut client = unguarded();
    let last = 5 + KEY_VERSIONS_MAX;
    for revision in 2..=last {
        ANONYMOUS.write(&mut client, "PUT key/k", &revision.to_string());
    }
    let changes = ANONYMOUS.json(&mut client, "key/k?history")["changes"].as_array().unwrap().clone();
    assert_eq!(changes.len(), KEY_VERSIONS_MAX + 1, "the oldest version also tells of the put before it");
    let oldest = changes.last().unwrap();
    assert_eq!((&oldest["revision"], oldest.get("previous")), (&json!(5), None));
    assert_eq!(ANONYMOUS.get(&mut client, "key/k?rev=5").text(), "5");
    assert_eq!(ANONYMOUS.get(&mut client, "key/k?rev=4").status, 410);
}

#[test]
fn status_and_metrics_show_how_far_the_history_reaches() {
    let mut client = unguarded();
    let status = |client: &mut Client| ANONYMOUS.json(client, "/v1/cluster")["history"].clone();
    let empty = |keep: u64| json!({"versions": 0, "bytes": 0, "keep": keep, "budget": keep, "oldest_revision": null, "oldest_written": null});
    assert_eq!(status(&mut client), empty(VERSIONS_BYTES_DEFAULT));

    ANONYMOUS.write(&mut client, "PUT key/k", "old");
    client.context.set_date(NINE_S);
    ANONYMOUS.write(&mut client, "PUT key/k", "newer");
    let answer = ANONYMOUS.ask(&mut client, "POST /v1/cluster/history?keep=1MiB", "", "");
    assert_eq!((answer.status, answer.json()), (200, json!({"keep": 1 << 20})));
    let bytes = 2 * (VERSION_OVERHEAD_BYTES + 2 * "k".len() as u64) + "old".len() as u64;
    let expected = json!({
        "versions": 2, "bytes": bytes, "keep": 1 << 20, "budget": 1 << 20, "oldest_revision": 2, "oldest_written": EIGHT,
    });
    assert_eq!(status(&mut client), expected);
    let gauges =
        ["versions", "bytes", "budget_bytes"].map(|name| client.metric(&format!("keva_history_{name}")));
    assert_eq!(gauges, [2.0, bytes as f64, 1_048_576.0]);

    ANONYMOUS.write(&mut client, "POST /v1/cluster/history?keep=0", "");
    assert_eq!(status(&mut client), empty(0));
    let revision = ANONYMOUS.write(&mut client, "PUT key/k", "last");
    assert_eq!(status(&mut client), empty(0));
    let expected = format!("{revision} {NINE} 127.0.0.1 put 4 k\n");
    assert_eq!(ANONYMOUS.get(&mut client, "key/k?history").text(), expected, "the key knows its writer");

    let most = ANONYMOUS.ask(&mut client, "POST /v1/cluster/history?keep=256MiB&timeout=1s", "", "");
    assert_eq!(most.json(), json!({"keep": VERSIONS_BYTES_MAX}));
}

#[test]
fn bad_requests_do_not_reach_the_replica() {
    for (line, headers, status) in [
        ("GET key/k?history&values=0", "", 400),
        ("GET keys?history&values=0", "", 400),
        ("GET key/k?history&watch", "", 400),
        ("GET key/k?history&wait=1s", "", 400),
        ("GET key/k?history&waiters", "", 400),
        ("GET keys?history&watch", "", 400),
        ("GET keys?history&wait=1s", "", 400),
        ("GET keys?history&count", "", 400),
        ("GET keys?history&start=a", "", 400),
        ("GET keys?history&end=a", "", 400),
        ("GET keys?history&limit=0", "", 400),
        ("GET keys?history&limit=10001", "", 400),
        ("GET keys?history&after=k", "", 400),
        ("GET keys?history&after=1.", "", 400),
        ("GET keys?history&after=1.2.3", "", 400),
        ("GET keys?history&after=1.4294967296", "", 400),
        ("GET keys?history&rev=x", "", 400),
        ("GET keys?rev=2", "", 400),
        ("GET key/k?limit=1", "", 400),
        ("GET key/k?after=1.0", "", 400),
        ("GET key/k?values", "Accept: application/json\r\n", 400),
        ("GET key/k?rev", "", 400),
        ("GET key/k?rev=-1", "", 400),
        ("GET key/k?rev=18446744073709551616", "", 400),
        ("GET key/k?rev=2&wait=1s", "", 400),
        ("GET key/k?rev=2&watch", "", 400),
        ("GET key/k?rev=2&since=1", "", 400),
        ("GET key/k?rev=2&limit=1", "", 400),
        ("GET key/k?rev=2", "If-None-Match: \"2\"\r\n", 400),
        ("GET key/k?rev=2", "If-Match: \"2\"\r\n", 400),
        ("GET key/k?forget", "", 400),
        ("PUT key/k?forget", "", 400),
        ("POST key/k?forget", "", 400),
        ("POST key/k?add=1&forget", "", 400),
        ("POST key/k?renew&ttl=1m&forget", "", 400),
        ("POST key/k?if_absent&wait=1s&forget", "", 400),
        ("DELETE keys?forget", "", 400),
        ("POST /v1/cluster/history", "", 400),
        ("POST /v1/cluster/history?keep=much", "", 400),
        ("POST /v1/cluster/history?keep=-1MiB", "", 400),
        ("POST /v1/cluster/history?keep=257MiB", "", 400),
        ("POST /v1/cluster/history?keep=20", "", 400),
        ("GET /v1/cluster/history?keep=0", "", 405),
        ("DELETE /v1/cluster/history", "", 405),
    ] {
        let mut client = Client::new();
        let answer = ANONYMOUS.ask(&mut client, line, headers, "");
        assert_eq!((answer.problem().0, client.calls.len()), (status, 0), "{line} {headers}");
    }
}
