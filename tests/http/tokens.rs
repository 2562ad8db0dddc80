//! `/v1/access`, and what clients may do with the tokens that the cluster stores.

use std::rc::Rc;

use keva::common::config::{ROOT, Rights};
use keva::common::limits::levels::LEVEL;
use keva::common::secrets::TokenHash;
use keva::node::api::auth::access::Access;
use keva::node::api::request::hosts::HostNames;
use keva::node::server::client::ClientContext;
use serde_json::{Value, json};

use support::http::{self, Answer, Client};

fn hash(token: &str) -> TokenHash {
    TokenHash::of(token.as_bytes())
}

/// A node with the tokens `derived` (root), `secret`, and `file` from keva.toml, which may write all keys.
fn client() -> Client {
    let tokens =
        [("derived", ROOT), ("file", "file")].map(|(token, name)| (hash(token), name.into(), Rights::all()));
    let access = Access::guarded(tokens, None, None).with_secrets([hash("secret")]);
    let context = ClientContext { access, hosts: HostNames::new(&["h"], &[]), ..ClientContext::default() };
    Client::at_level(LEVEL, Rc::new(context))
}

/// Sends `request`, a method and a target, with a token.
fn ask(client: &mut Client, token: &str, request: &str, body: &str) -> Answer {
    let (method, target) = request.split_once(' ').unwrap();
    client.tell(method, target, &format!("Authorization: Bearer {token}\r\n"), body)
}

fn body(token: &str, write: &[&str]) -> String {
    json!({"sha256": hash(token).to_string(), "write": write}).to_string()
}

#[test]
fn tokens_are_added_changed_and_removed() {
    let (mut client, none) = (client(), String::new);
    for (token, request, body, expected) in [
        ("one", "PUT /v1/storage/key/a", none(), "token-unknown"),
        ("derived", "PUT /v1/access/web", body("one", &["a"]), ""),
        ("one", "PUT /v1/storage/key/a", none(), ""),
        ("one", "PUT /v1/storage/key/b", none(), "not-allowed"),
        ("derived", "PUT /v1/access/web", body("one", &[""]), ""),
        ("one", "PUT /v1/storage/key/b", none(), ""),
        // The right to write all keys does not make an administrator.
        ("one", "PUT /v1/access/more", body("two", &[]), "not-allowed"),
        ("file", "GET /v1/access", none(), "not-allowed"),
        ("derived", "PUT /v1/access/web", body("two", &["a"]), "token-exists"),
        ("derived", "PUT /v1/access/other?replace", body("one", &[]), "token-exists"),
        ("derived", "PUT /v1/access/web?replace", body("two", &["a"]), ""),
        ("one", "PUT /v1/storage/key/a", none(), "token-unknown"),
        ("derived", "PUT /v1/access/root", body("new", &[]), "token-exists"),
        ("derived", "PUT /v1/access/root?replace", body("new", &["a"]), "bad-token"),
        ("derived", "PUT /v1/access/root?replace", body("new", &[]), ""),
        ("derived", "GET /v1/cluster", none(), "token-unknown"),
        ("new", "PUT /v1/storage/key/b", none(), ""),
        ("new", "DELETE /v1/access/root", none(), "token-not-removable"),
        ("secret", "DELETE /v1/access/web", none(), ""),
        ("new", "DELETE /v1/access/web", none(), "no-such-token"),
        ("two", "PUT /v1/storage/key/a", none(), "token-unknown"),
        ("new", "PUT /v1/access/a%20b", body("three", &[]), "bad-token"),
        ("new", "PUT /v1/access/web", r#"{"sha256":"07"}"#.into(), "bad-token"),
        ("new", "PUT /v1/access/web", body("three", &[]).replace("write", "writes"), "bad-token"),
    ] {
        let answer = ask(&mut client, token, request, &body);
        let code = if answer.status == 200 { none() } else { answer.member("code") };
        assert_eq!(code, expected, "{request} {body} by {token}");
    }
    assert_eq!(Client::refusal("GET", "/v1/access", "", "").problem(), (409, "authentication-off".into()));
}

#[test]
fn the_tokens_of_the_node_are_listed_and_cannot_be_changed() {
    let mut client = client();
    let sources = |client: &mut Client| {
        let list = ask(client, "secret", "GET /v1/access", "").json();
        let line = |it: &Value| json!([it["name"], it["source"], it["write"]]);
        Value::from_iter(list["tokens"].as_array().unwrap().iter().map(line))
    };
    assert_eq!(sources(&mut client), json!([["file", "keva.toml", [""]], ["root", "secret", [""]]]));
    ask(&mut client, "secret", "PUT /v1/access/app", &body("one", &["a"]));
    ask(&mut client, "secret", "PUT /v1/access/root?replace", &body("new", &[]));
    let expected = json!([["app", "cluster", ["a"]], ["file", "keva.toml", [""]], ["root", "cluster", [""]]]);
    assert_eq!(sources(&mut client), expected);
    for (request, body, expected) in [
        ("PUT /v1/access/file?replace", body("two", &[]), "token-exists"),
        ("PUT /v1/access/web?replace", body("file", &[]), "token-exists"),
        ("PUT /v1/access/web?replace", body("secret", &[]), "token-exists"),
        ("PUT /v1/access/root?replace", body("derived", &[]), "token-exists"),
        ("DELETE /v1/access/file", String::new(), "token-not-removable"),
    ] {
        assert_eq!(ask(&mut client, "secret", request, &body).problem(), (409, expected.into()), "{request}");
    }
    assert_eq!(ask(&mut client, "secret", "PUT /v1/access/root?replace", &body("two", &[])).status, 200);
}

#[test]
fn idempotency_keys_outlive_a_replacement_but_not_a_removal() {
    let mut client = client();
    for (is_removed, token, sum) in [(false, "one", "1"), (false, "two", "1"), (true, "three", "2")] {
        if is_removed {
            ask(&mut client, "secret", "DELETE /v1/access/web", "");
        }
        ask(&mut client, "secret", "PUT /v1/access/web?replace", &body(token, &["n"]));
        let headers = format!("Authorization: Bearer {token}\r\nIdempotency-Key: nightly\r\n");
        assert_eq!(client.tell("POST", "/v1/storage/key/n?add=1", &headers, "").text(), sum, "{token}");
    }
}

#[test]
fn a_waiter_is_withdrawn_when_its_token_or_its_right_ends() {
    for (change, new_token, status) in [
        ("DELETE /v1/access/web", String::new(), 401),
        ("PUT /v1/access/web?replace", body("two", &["lock"]), 401),
        ("PUT /v1/access/web", body("one", &["other"]), 403),
    ] {
        let mut client = client();
        ask(&mut client, "secret", "PUT /v1/access/web", &body("one", &["lock"]));
        ask(&mut client, "secret", "PUT /v1/storage/key/lock", "holder");
        let target = "/v1/storage/key/lock?if_absent&wait=1m";
        let waiter = client.open(&http::request("PUT", target, "Authorization: Bearer one\r\n", "web"));
        assert_eq!(client.store().waiters("lock").len(), 1);

        assert_eq!(ask(&mut client, "secret", change, &new_token).status, 200);
        client.pass(10);
        assert_eq!(waiter.statuses(), [status], "{change}");
        ask(&mut client, "secret", "DELETE /v1/storage/key/lock", "");
        assert_eq!(client.store().get("lock"), None, "{change}");
    }
}

#[test]
fn only_root_upgrades() {
    let mut client = client();
    ask(&mut client, "secret", "PUT /v1/access/web", &body("one", &[""]));
    for (token, status) in [("one", 403), ("file", 403), ("derived", 200)] {
        assert_eq!(ask(&mut client, token, "POST /v1/cluster/upgrade", "").status, status, "{token}");
    }
}

#[test]
fn a_change_of_rights_brings_no_removed_token_back() {
    const RIGHTS: &str = r#"{"write":["b"]}"#;
    let mut client = client();
    assert_eq!(ask(&mut client, "derived", "PUT /v1/access/web", &body("one", &["a"])).status, 200);
    assert_eq!(ask(&mut client, "derived", "PUT /v1/access/web?rights", RIGHTS).status, 200);
    assert_eq!(ask(&mut client, "one", "PUT /v1/storage/key/b", "v").status, 200);
    assert_eq!(ask(&mut client, "one", "PUT /v1/storage/key/a", "v").status, 403);
    for request in ["PUT /v1/access/web", "PUT /v1/access/root?rights"] {
        assert_eq!(ask(&mut client, "derived", request, RIGHTS).problem(), (400, "bad-token".into()));
    }

    assert_eq!(ask(&mut client, "derived", "DELETE /v1/access/web", "").status, 200);
    let refused = ask(&mut client, "derived", "PUT /v1/access/web?rights", RIGHTS);
    assert_eq!(refused.problem(), (404, "no-such-token".into()));
    assert_eq!(ask(&mut client, "one", "PUT /v1/storage/key/b", "v").status, 401);
}

#[test]
fn the_names_of_unhealthy_nodes_need_a_token() {
    assert_eq!(client().tell("GET", "/readyz?strict&verbose", "", "").status, 401);
}

const SET_RIGHTS: &str = "PUT /v1/access/web?rights";
const FROM_A_TO_B: &str = r#"{"write":["b"],"if_read":[],"if_write":["a"]}"#;

/// Stores the token `web`, which is `one`, and may write `a`.
fn add_web(client: &mut Client) {
    assert_eq!(ask(client, "derived", "PUT /v1/access/web", &body("one", &["a"])).status, 200);
}

#[test]
fn rights_that_are_as_expected_are_replaced() {
    let mut client = client();
    add_web(&mut client);
    assert_eq!(ask(&mut client, "derived", SET_RIGHTS, FROM_A_TO_B).status, 200);
    assert_eq!(ask(&mut client, "one", "PUT /v1/storage/key/b", "v").status, 200);
    assert_eq!(ask(&mut client, "one", "PUT /v1/storage/key/a", "v").status, 403);
}

#[test]
fn rights_that_have_changed_in_the_meantime_stay() {
    for other_change in [r#"{"write":[]}"#, r#"{"read":["c"],"write":["a"]}"#] {
        let mut client = client();
        add_web(&mut client);
        ask(&mut client, "derived", SET_RIGHTS, other_change);
        let before = ask(&mut client, "derived", "GET /v1/access", "").json();

        let refused = ask(&mut client, "derived", SET_RIGHTS, FROM_A_TO_B);
        assert_eq!(refused.problem(), (412, "precondition-failed".into()), "{other_change}");
        assert_eq!(ask(&mut client, "derived", "GET /v1/access", "").json(), before);
    }
}

#[test]
fn a_condition_on_rights_is_never_ignored() {
    let mut client = client();
    add_web(&mut client);
    let with_hash = json!({"sha256": hash("one").to_string(), "if_read": [], "if_write": []}).to_string();
    for (request, body) in [
        (SET_RIGHTS, r#"{"if_read":[]}"#),
        (SET_RIGHTS, r#"{"if_write":["a"]}"#),
        ("PUT /v1/access/web", &with_hash),
    ] {
        assert_eq!(ask(&mut client, "derived", request, body).problem(), (400, "bad-token".into()), "{body}");
    }
}

/// Without the key, the second swap would fail with 412, and the second removal with 404.
#[test]
fn a_retry_of_a_change_of_a_token_gets_the_first_answer() {
    let mut client = client();
    for (key, method, target, body) in [
        ("add", "PUT", "/v1/access/web", body("one", &["a"]).as_str()),
        ("swap", "PUT", "/v1/access/web?rights", FROM_A_TO_B),
        ("remove", "DELETE", "/v1/access/web", ""),
    ] {
        let headers = format!("Authorization: Bearer derived\r\nIdempotency-Key: {key}\r\n");
        let first = client.tell(method, target, &headers, body);
        let retry = client.tell(method, target, &headers, body);
        assert_eq!((first.status, retry.status), (200, 200), "{key}");
        assert_eq!(retry.text(), first.text(), "{key}");
    }
}

#[test]
fn the_refusal_of_a_name_with_a_space_names_the_space() {
    let refused = ask(&mut client(), "derived", "PUT /v1/access/my%20app", &body("one", &[]));
    assert!(refused.member("detail").contains("'my app' contains ' '"), "{refused:?}");
}
