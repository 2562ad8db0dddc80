//! The writer and the time of a key's last change: where they appear, and which client may see them.

use serde_json::{Value, json};

use crate::callers::{
    ADMIN, ANONYMOUS, AUDITOR, Caller, DBA, EIGHT, EIGHT_S, NINE, NINE_S, OPS, READER, WEB, attribution,
    columns, event_columns, events, guarded, unguarded,
};
use crate::queues::answer_of;
use crate::rights::rights;
use support::http::Client;

#[test]
fn every_kind_of_write_names_its_writer() {
    for (line, body) in [
        ("PUT key/app/k", "2"),
        ("PUT key/app/k?ttl=1m", "2"),
        ("POST key/app/k?append", "2"),
        ("POST key/app/k?add=1", ""),
        ("PUT key/app/k?slots=1", "2"),
        ("POST txn", r#"{"then":[{"put":"app/k","value":"2"}]}"#),
        ("POST txn", r#"{"then":[{"add":"app/k","by":1}]}"#),
    ] {
        let mut client = guarded(None);
        OPS.write(&mut client, "PUT key/app/k", "1");
        assert_eq!(attribution(&WEB.get(&mut client, "key/app/k")), (Some("ops"), Some(EIGHT)));

        client.context.set_date(NINE_S);
        WEB.write(&mut client, line, body);
        assert_eq!(attribution(&OPS.get(&mut client, "key/app/k")), (Some("web"), Some(NINE)), "{line}");
    }
}

#[test]
fn a_client_without_a_token_is_named_by_its_address() {
    for mut client in [unguarded(), guarded(Some(rights(&[], &["k"])))] {
        ANONYMOUS.write(&mut client, "PUT key/k", "1");
        assert_eq!(attribution(&ANONYMOUS.get(&mut client, "key/k")), (Some("127.0.0.1"), Some(EIGHT)));
    }
}

#[test]
fn no_client_can_state_the_writer_or_the_time() {
    let forged = "Keva-Writer: forged\r\nKeva-Written: 2001-01-01T00:00:00Z\r\nFrom: forged\r\n\
                  Date: Mon, 01 Jan 2001 00:00:00 GMT\r\nX-Forwarded-For: 127.0.0.9\r\n\
                  Forwarded: for=127.0.0.9\r\nX-Real-IP: 127.0.0.9\r\n";
    for (mut client, caller, writer) in [(unguarded(), ANONYMOUS, "127.0.0.1"), (guarded(None), WEB, "web")] {
        assert_eq!(caller.ask(&mut client, "PUT key/app/k", forged, "1").status, 200);
        for (line, body) in [
            ("PUT key/app/k?writer=forged", "2"),
            ("POST txn", r#"{"then":[{"put":"app/k","value":"2","writer":"forged"}]}"#),
            ("POST txn", r#"{"writer":"forged","then":[{"put":"app/k","value":"2"}]}"#),
        ] {
            assert_eq!(caller.ask(&mut client, line, "", body).status, 400, "{line} {body}");
        }
        assert_eq!(attribution(&caller.get(&mut client, "key/app/k")), (Some(writer), Some(EIGHT)));
    }
}

#[test]
fn the_name_of_a_basic_login_is_not_the_writer() {
    use base64::Engine as _;
    let mut client = guarded(None);
    let login = base64::engine::general_purpose::STANDARD.encode("forged:token-of-web");
    let headers = format!("Authorization: Basic {login}\r\n");
    assert_eq!(ANONYMOUS.ask(&mut client, "PUT key/app/k", &headers, "1").status, 200);
    assert_eq!(WEB.get(&mut client, "key/app/k").header("keva-writer"), Some("web"));
}

#[test]
fn what_changes_nothing_leaves_the_writer() {
    let mut client = guarded(None);
    let once = "Idempotency-Key: once\r\n";
    assert_eq!(WEB.ask(&mut client, "PUT key/app/k?ttl=1m", once, "1").status, 200);

    client.context.set_date(NINE_S);
    assert_eq!(WEB.ask(&mut client, "PUT key/app/k?ttl=1m", once, "1").status, 200, "a retry");
    assert_eq!(OPS.ask(&mut client, "PUT key/app/k?if_absent", "", "2").status, 412);
    OPS.write(&mut client, "POST key/app/k?renew&ttl=1m", "");
    assert_eq!(attribution(&OPS.get(&mut client, "key/app/k")), (Some("web"), Some(EIGHT)));
}

#[test]
fn a_grant_names_the_waiter_and_the_end_of_its_wait() {
    let mut client = guarded(None);
    OPS.write(&mut client, "PUT key/app/lock", "holder");
    let waiter = WEB.open(&mut client, "PUT key/app/lock?if_absent&wait=1m", "", "next");
    client.pass(7_500);
    OPS.write(&mut client, "DELETE key/app/lock", "");
    assert_eq!(waiter.statuses(), [200]);

    let granted = Some("2026-12-26T08:00:07Z");
    assert_eq!(attribution(&OPS.get(&mut client, "key/app/lock")), (Some("web"), granted));
    let history = OPS.json(&mut client, "key/app/lock?history");
    let expected = json!([[4, "put", "web"], [2, "put", "ops"]]);
    assert_eq!(columns(&history["changes"], &["revision", "event", "writer"]), expected);
    assert_eq!(OPS.get(&mut client, "key/app/lock?rev=3").text(), "holder");
}

#[test]
fn a_key_from_below_level_3_has_no_writer() {
    let mut client = Client::new();
    client.context.set_date(EIGHT_S);
    client.put_without_writer("old", "1");
    let revision = ANONYMOUS.write(&mut client, "PUT key/new", "1");
    assert_eq!(attribution(&ANONYMOUS.get(&mut client, "key/old")), (None, None));
    let expected = json!([
        {"key": "new", "revision": revision, "size": 1, "writer": "127.0.0.1", "written": EIGHT},
        {"key": "old", "revision": 2, "size": 1},
    ]);
    assert_eq!(ANONYMOUS.json(&mut client, "keys")["keys"], expected);
}

#[test]
fn a_reader_gets_the_time_but_not_the_writer() {
    let mut client = guarded(Some(rights(&[""], &[])));
    OPS.write(&mut client, "PUT key/app/k", "1");
    OPS.write(&mut client, "PUT key/db/k", "1");
    WEB.write(&mut client, "POST /v1/terraform/app", "{}");
    for (line, headers, status, writer) in [
        ("GET key/app/k", "", 200, "ops"),
        ("HEAD key/app/k", "", 200, "ops"),
        ("GET key/app/k?consistency=stale", "", 200, "ops"),
        ("GET key/app/k?wait=1s", "", 200, "ops"),
        ("GET key/app/k", "If-None-Match: \"2\"\r\n", 304, "ops"),
        ("GET key/app/k?wait=1s", "If-None-Match: \"2\"\r\n", 304, "ops"),
        ("GET /v1/terraform/app", "", 200, "web"),
    ] {
        for (caller, writer) in [(WEB, Some(writer)), (READER, None), (ANONYMOUS, None), (DBA, None)] {
            let answer = caller.ask(&mut client, line, headers, "");
            let expected = (status, (writer, Some(EIGHT)));
            assert_eq!((answer.status, attribution(&answer)), expected, "{line} {headers} by {caller:?}");
        }
    }
    assert_eq!(attribution(&ADMIN.get(&mut client, "key/missing")), (None, None));
    assert_eq!(attribution(&ADMIN.get(&mut client, "/v2/keys/app/k")), (None, None));
}

#[test]
fn a_listing_names_the_writers_of_the_keys_that_the_client_may_write() {
    let mut client = guarded(None);
    OPS.write(&mut client, "PUT key/app/k", "1");
    OPS.write(&mut client, "PUT key/db/k", "1");
    for target in ["keys", "keys?values", "keys?wait=1s&since=1", "keys?consistency=stale"] {
        for (caller, writers) in
            [(ADMIN, [Some("ops"); 2]), (AUDITOR, [Some("ops"), None]), (READER, [None; 2])]
        {
            let listing = caller.json(&mut client, target);
            let expected = json!([[writers[0], EIGHT], [writers[1], EIGHT]]);
            assert_eq!(columns(&listing["keys"], &["writer", "written"]), expected, "{target} by {caller:?}");
        }
    }
    let hidden = json!({"key": "db/k", "revision": 3, "size": 1, "written": EIGHT});
    assert_eq!(READER.json(&mut client, "keys")["keys"][1], hidden, "the field is left out");
}

#[test]
fn waits_that_one_write_ends_follow_their_own_rights() {
    let mut client = guarded(None);
    let json = "Accept: application/json\r\n";
    let waits = [(WEB, Some("ops")), (READER, None), (AUDITOR, Some("ops"))].map(|(caller, writer)| {
        let for_key = caller.open(&mut client, "GET key/app/k?wait=1m", "", "");
        let for_prefix = caller.open(&mut client, "GET keys?prefix=app/&wait=1m&since=1", json, "");
        assert_eq!(for_key.output() + &for_prefix.output(), "");
        (for_key, for_prefix, writer)
    });

    OPS.write(&mut client, "PUT key/app/k", "1");
    for (for_key, for_prefix, writer) in waits {
        assert_eq!(attribution(&answer_of(&for_key)), (writer, Some(EIGHT)));
        let listing = answer_of(&for_prefix).json();
        assert_eq!(columns(&listing["keys"], &["writer", "written"]), json!([[writer, EIGHT]]));
    }
}

#[test]
fn events_have_the_writer_and_the_time_after_the_revision() {
    let mut client = guarded(None);
    let lines = WEB.watch(&mut client, "key/app/k?watch");
    let server_sent = WEB.open(&mut client, "GET key/app/k?watch", "", "");
    OPS.write(&mut client, "PUT key/app/k", "1");
    client.context.set_date(NINE_S);
    WEB.write(&mut client, "DELETE key/app/k", "");
    OPS.write(&mut client, "PUT key/app/k?ttl=1s", "2");
    client.pass(1_100);

    for (event, fields) in [
        ("put", r#""key":"app/k","revision":2,"writer":"ops","written":"2026-12-26T08:00:00Z","value":"1"}"#),
        ("delete", r#""key":"app/k","revision":3,"writer":"web","written":"2026-12-26T09:00:00Z"}"#),
        ("expire", r#""key":"app/k","revision":5}"#),
    ] {
        let line = format!("{{\"event\":\"{event}\",{fields}\n");
        assert!(lines.output().contains(&line), "{line} in {}", lines.output());
        let data = format!("event: {event}\ndata: {{{fields}\n\n");
        assert!(server_sent.output().contains(&data), "{data} in {}", server_sent.output());
    }
}

/// A node encodes an event once for many watchers: when it happens, and when they catch up.
#[test]
fn watchers_of_the_same_keys_follow_their_own_rights() {
    let callers = [(ADMIN, [Some("ops"); 2]), (READER, [None; 2]), (AUDITOR, [Some("ops"), None])];
    for first in 0..callers.len() {
        let mut callers = callers;
        callers.rotate_left(first);
        let mut client = guarded(None);
        let watch_all =
            |client: &mut Client, target: &str| callers.map(|(caller, _)| caller.watch(client, target));

        let live = watch_all(&mut client, "keys?watch");
        OPS.write(
            &mut client,
            "POST txn",
            r#"{"then":[{"put":"app/k","value":"1"},{"put":"db/k","value":"1"}]}"#,
        );
        let dumps = watch_all(&mut client, "keys?watch&since=0");
        OPS.write(&mut client, "POST txn", r#"{"then":[{"delete":"app/k"},{"delete":"db/k"}]}"#);
        let resumed = watch_all(&mut client, "keys?watch&since=1");

        for (position, (caller, [app, db])) in callers.into_iter().enumerate() {
            let expected = json!([
                ["put", app, EIGHT],
                ["put", db, EIGHT],
                ["delete", app, EIGHT],
                ["delete", db, EIGHT]
            ]);
            for watch in [&live[position], &dumps[position], &resumed[position]] {
                let changes: Value =
                    events(watch).into_iter().filter(|event| event.get("key").is_some()).collect();
                assert_eq!(columns(&changes, &["event", "writer", "written"]), expected, "{caller:?}");
            }
        }
    }
}

#[test]
fn a_token_that_loses_the_right_to_write_sees_no_further_writer() {
    let mut client = guarded(None);
    let job = Caller("job");
    let token = |write: &[&str]| json!({"sha256": job.hash().to_string(), "read": ["app/"], "write": write});
    ADMIN.write(&mut client, "PUT /v1/access/job", &token(&["app/"]).to_string());
    assert_eq!(job.get(&mut client, "key/app/k").status, 204);
    let watch = job.watch(&mut client, "keys?prefix=app/&watch");
    let seen = WEB.write(&mut client, "PUT key/app/k", "1");
    let wait = job.open(&mut client, "GET key/app/other?wait=1m", "", "");

    ADMIN.write(&mut client, "PUT /v1/access/job", &token(&[]).to_string());
    OPS.write(&mut client, "PUT key/app/other", "2");
    client.pass(10);
    assert_eq!(event_columns(&watch, &["value", "writer"]), json!([["1", "web"]]));
    assert_eq!(attribution(&answer_of(&wait)).0, None);

    assert_eq!(job.get(&mut client, "key/app/k?history").status, 403);
    let resumed = job.watch(&mut client, &format!("keys?prefix=app/&watch&since={seen}"));
    assert_eq!(event_columns(&resumed, &["value", "writer", "written"]), json!([["2", null, EIGHT]]));
}
