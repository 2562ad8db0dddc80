//! Writes that keep a key's time to live.

use support::http::Client;

const TXN: &str = "/v1/storage/txn";

/// The seconds that `k` has left after this write, which comes 20 seconds into a TTL of a minute.
fn ttl_after(target: &str, body: &str) -> Option<String> {
    let mut client = Client::new();
    client.tell("PUT", "/v1/storage/key/k?ttl=1m", "", "1");
    client.pass(20_000);
    assert_eq!(client.tell("POST", target, "", body).status, 200, "{target} {body}");
    client.tell("GET", "/v1/storage/key/k", "", "").header("Keva-TTL").map(str::to_owned)
}

#[test]
fn an_add_and_an_append_keep_it_by_default() {
    for (target, body) in [
        ("/v1/storage/key/k?add=1", ""),
        ("/v1/storage/key/k?append", "2"),
        (TXN, r#"{"then":[{"add":"k","by":1}]}"#),
    ] {
        assert_eq!(ttl_after(target, body).as_deref(), Some("40"), "{target}");
    }
}

#[test]
fn an_add_that_names_one_sets_it() {
    assert_eq!(ttl_after("/v1/storage/key/k?add=1&ttl=5m", "").as_deref(), Some("300"));
}

#[test]
fn a_put_keeps_it_only_if_it_asks() {
    assert_eq!(ttl_after("/v1/storage/key/k", "2"), None);
    assert_eq!(ttl_after("/v1/storage/key/k?ttl=keep", "2").as_deref(), Some("40"));
    assert_eq!(ttl_after(TXN, r#"{"then":[{"put":"k","value":"2","ttl":"keep"}]}"#).as_deref(), Some("40"));
}

#[test]
fn a_key_that_the_transaction_has_deleted_has_none_to_keep() {
    assert_eq!(ttl_after(TXN, r#"{"then":[{"delete":"k"},{"put":"k","value":"2","ttl":"keep"}]}"#), None);
}

#[test]
fn renewals_queues_and_slots_need_a_time() {
    for target in ["k?renew&ttl=keep", "k?if_absent&wait=1s&ttl=keep", "a/k?slots=2&ttl=keep"] {
        let answer = Client::refusal("POST", &format!("/v1/storage/key/{target}"), "", "");
        assert_eq!(answer.status, 400, "{target}");
        assert!(answer.member("detail").contains("like ttl=30s"), "{answer:?}");
    }
}
