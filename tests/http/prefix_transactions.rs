//! Transactions that test or delete a prefix.

use keva::common::limits::{TRANSACTION_OPERATIONS_MAX, TRANSACTION_PREFIX_KEYS_MAX};
use serde_json::{Value, json};

use crate::callers::{ADMIN, AUDITOR, WEB, columns, events, guarded};
use support::http::{Answer, Client, request};

const TXN: &str = "/v1/storage/txn";

fn run(client: &mut Client, transaction: &Value) -> Answer {
    client.tell("POST", TXN, "", &transaction.to_string())
}

fn put(client: &mut Client, key: &str) {
    assert_eq!(client.tell("PUT", &format!("/v1/storage/key/{key}"), "", "v").status, 200);
}

/// Two keys in `a/`, one outside, and a transaction that needs `a/` as it is now.
fn with_folder() -> (Client, Value) {
    let mut client = Client::new();
    for key in ["a/1", "a/2", "a0"] {
        put(&mut client, key);
    }
    let condition = json!({"prefix": "a/", "rev": client.revision(), "count": 2});
    (client, json!({"if": [condition], "then": [{"delete_prefix": "a/"}]}))
}

#[test]
fn a_change_outside_the_prefix_is_no_conflict() {
    let (mut client, transaction) = with_folder();
    put(&mut client, "a0");
    let results = &run(&mut client, &transaction).json()["results"];
    assert_eq!(*results, json!([{"delete_prefix": "a/", "deleted": 2}]));
    assert_eq!(client.store().key_count(), 1);
}

#[test]
fn each_kind_of_change_below_the_prefix_is_a_conflict() {
    for change in [
        json!([{"put": "a/1", "value": "v"}]),
        json!([{"put": "a/3", "value": "v"}]),
        json!([{"delete": "a/2"}]),
        json!([{"delete": "a/2"}, {"put": "a/3", "value": "v"}]),
    ] {
        let (mut client, transaction) = with_folder();
        run(&mut client, &json!({"then": change}));
        let answer = run(&mut client, &transaction);
        assert_eq!(answer.problem(), (412, "precondition-failed".into()), "{change}");
        assert!(answer.member("detail").contains(r#"prefix "a/" has a key that is newer"#), "{answer:?}");
    }
}

#[test]
fn a_deletion_sees_the_earlier_operations() {
    let (mut client, _) = with_folder();
    let put = |key| json!({"put": key, "value": "new"});
    let operations = json!([put("a/3"), {"delete": "a/1"}, {"delete_prefix": "a/"}, put("a/2")]);
    assert_eq!(run(&mut client, &json!({"then": operations})).json()["results"][2]["deleted"], 2);
    assert_eq!(client.tell("GET", "/v1/storage/keys", "", "").text(), "a/2\na0\n");
}

#[test]
fn malformed_prefixes_are_refused() {
    let too_many = TRANSACTION_PREFIX_KEYS_MAX + 1;
    for (transaction, advice) in [
        (json!({"if": [{"prefix": "a/", "rev": 1}], "then": []}), r#"only "rev" and "count""#),
        (json!({"if": [{"prefix": "a/", "absent": true}], "then": []}), r#"only "rev" and "count""#),
        (
            json!({"if": [{"key": "a", "rev": 1, "count": 1}], "then": []}),
            r#"belongs to a condition on a "prefix""#,
        ),
        (json!({"if": [{"key": "a", "prefix": "a", "rev": 1}], "then": []}), r#"one of "key" and "prefix""#),
        (json!({"if": [{"prefix": "a/", "rev": 1, "count": too_many}], "then": []}), "at most 10000 keys"),
        (json!({"then": [{"delete_prefix": ""}]}), "the prefix is empty"),
        (json!({"then": [{"delete_prefix": "a/", "ttl": "1s"}]}), r#"takes no "ttl""#),
    ] {
        let answer = Client::refusal("POST", TXN, "", &transaction.to_string());
        assert_eq!(answer.problem(), (400, "bad-transaction".into()), "{transaction}");
        assert!(answer.member("detail").contains(advice), "{answer:?}");
    }
}

#[test]
fn a_deletion_of_too_many_keys_changes_nothing() {
    let mut client = Client::new();
    let keys: Vec<usize> = (0..TRANSACTION_PREFIX_KEYS_MAX).collect();
    for chunk in keys.chunks(TRANSACTION_OPERATIONS_MAX) {
        let puts: Vec<Value> =
            chunk.iter().map(|key| json!({"put": format!("a/{key}"), "value": ""})).collect();
        run(&mut client, &json!({"then": puts}));
    }
    put(&mut client, "b/1");

    let both = json!({"then": [{"delete_prefix": "b/"}, {"delete_prefix": "a/"}]});
    assert_eq!(run(&mut client, &both).problem(), (409, "too-many-keys".into()));
    assert_eq!(client.store().key_count(), TRANSACTION_PREFIX_KEYS_MAX as u64 + 1);
    let most = run(&mut client, &json!({"then": [{"delete_prefix": "a/"}]}));
    assert_eq!(most.json()["results"][0]["deleted"], TRANSACTION_PREFIX_KEYS_MAX);
}

#[test]
fn a_prefix_needs_the_rights_for_all_its_keys() {
    let mut client = guarded(None);
    let test = |prefix| json!({"if": [{"prefix": prefix, "rev": 0, "count": 0}], "then": []});
    let delete = |prefix| json!({"then": [], "else": [{"delete_prefix": prefix}]});
    for (caller, transaction, status) in [
        (WEB, test("app/"), 200),
        (WEB, test("app"), 403),
        (WEB, test(""), 403),
        (WEB, delete("app/"), 200),
        (WEB, delete("app"), 403),
        (AUDITOR, test("db/"), 200),
        (AUDITOR, delete("db/"), 403),
    ] {
        let answer = caller.ask(&mut client, "POST txn", "", &transaction.to_string());
        assert_eq!(answer.status, status, "{transaction} by {caller:?}");
    }
}

#[test]
fn watches_and_the_history_show_each_deleted_key() {
    let mut client = guarded(None);
    for key in ["app/1", "app/2"] {
        ADMIN.write(&mut client, &format!("PUT key/{key}"), "old");
    }
    let since = client.revision();
    let watch = ADMIN.watch(&mut client, &format!("keys?prefix=app/&watch&since={since}"));
    let transaction = json!({"then": [{"delete_prefix": "app/"}, {"put": "app/2", "value": "new"}]});
    let revision = ADMIN.write(&mut client, "POST txn", &transaction.to_string());

    let seen = columns(&Value::Array(events(&watch)), &["event", "key"]);
    assert_eq!(seen, json!([["delete", "app/1"], ["put", "app/2"]]));
    let history = ADMIN.json(&mut client, &format!("keys?history&rev={revision}"));
    assert_eq!(columns(&history["changes"], &["key"]), json!([["app/2"], ["app/1"]]));
    assert_eq!(ADMIN.get(&mut client, &format!("key/app/1?rev={since}")).text(), "old");
}

#[test]
fn a_deleted_lock_goes_to_its_waiter() {
    let (mut client, transaction) = with_folder();
    let waiter = client.open(&request("PUT", "/v1/storage/key/a/1?if_absent&wait=1m", "", "next"));
    assert!(waiter.statuses().is_empty());
    assert_eq!(run(&mut client, &transaction).status, 200);
    assert_eq!(waiter.statuses(), [200]);
    assert_eq!(client.tell("GET", "/v1/storage/key/a/1", "", "").text(), "next");
}
