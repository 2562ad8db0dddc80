//! `POST /v1/cluster/upgrade`, and clusters that begin at an old format level.

use keva::common::limits::levels::{LEVEL, LEVEL_FIRST};
use serde_json::{Value, json};

use support::http::{Client, context};

const UPGRADE: &str = "/v1/cluster/upgrade";

/// The level, whether it can be raised, and the bytes that the history may keep.
fn level_status(client: &mut Client) -> Value {
    let status = client.tell("GET", "/v1/cluster", "Accept: application/json\r\n", "").json();
    json!([status["level"], status["can_upgrade"], status["history"]["keep"]])
}

#[test]
fn an_old_cluster_has_renewals_and_queues_without_an_upgrade() {
    let mut client = Client::at_level(LEVEL_FIRST, context());
    assert_eq!(level_status(&mut client), json!([5, true, 0]));
    assert_eq!(client.metric("keva_format_level"), 5.0);

    client.tell("PUT", "/v1/storage/key/k?ttl=1m", "", "v");
    for (method, target) in [
        ("POST", "/v1/storage/key/k?renew&ttl=1m"),
        ("PUT", "/v1/storage/key/lock?if_absent&wait=1s"),
        ("PUT", "/v1/storage/key/reboot/a?slots=2"),
        ("GET", "/v1/storage/key/lock?waiters"),
    ] {
        assert_eq!(client.tell(method, target, "", "").status, 200, "{target}");
    }
}

#[test]
fn an_upgrade_after_the_raise_leaves_the_history_off() {
    let mut client = Client::at_level(LEVEL_FIRST, context());
    let answer = client.tell("POST", &format!("{UPGRADE}?timeout=1s"), "", "");
    assert_eq!((answer.status, answer.json()), (200, json!({"level": LEVEL})));
    assert_eq!(level_status(&mut client), json!([LEVEL, false, 0]));
}

#[test]
fn only_a_post_upgrades() {
    let mut client = Client::new();
    for method in ["GET", "PUT", "DELETE"] {
        assert_eq!(client.tell(method, UPGRADE, "", "").status, 405, "{method}");
    }
    assert_eq!(client.tell("POST", &format!("{UPGRADE}?level=2"), "", "").status, 400);
}

/// Requests that need format level 5, each with its body.
const OF_LEVEL_5: [(&str, &str); 6] = [
    ("/v1/storage/key/k?ttl=keep", "1"),
    ("/v1/storage/key/k?add=1&ttl=keep", ""),
    ("/v1/storage/key/k?append&ttl=keep", "1"),
    ("/v1/storage/txn", r#"{"then":[{"put":"k","value":"1","ttl":"keep"}]}"#),
    ("/v1/storage/txn", r#"{"if":[{"prefix":"a/","rev":0,"count":0}],"then":[]}"#),
    ("/v1/storage/txn", r#"{"then":[],"else":[{"delete_prefix":"a/"}]}"#),
];

#[test]
fn a_cluster_of_level_4_serves_requests_of_level_5_without_an_upgrade() {
    let mut client = Client::at_level(4, context());
    for (target, body) in OF_LEVEL_5 {
        assert_eq!(client.tell("POST", target, "", body).status, 200, "{target} {body}");
    }
}

#[test]
fn a_request_for_a_record_has_no_effect_before_the_upgrade() {
    let mut client = Client::at_level(5, context());
    let is_recorded = |client: &mut Client| {
        client.tell("PUT", "/v1/storage/key/k?ttl=1h", "", "v");
        assert_eq!(client.tell("DELETE", "/v1/storage/key/k", "Keva-Record: ?1\r\n", "").status, 200);
        client.store().versions().count() > 0
    };
    assert!(!is_recorded(&mut client));
    assert_eq!(client.tell("POST", UPGRADE, "", "").status, 200);
    assert!(is_recorded(&mut client));
}
