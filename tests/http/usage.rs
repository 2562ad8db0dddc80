//! The counts of requests, refusals and connections by token: in the metrics, and at `/v1/access?usage`.

use std::rc::Rc;
use std::time::Duration;

use keva::common::config::{ROOT, Rights};
use keva::common::secrets::TokenHash;
use keva::node::api::auth::access::Access;
use keva::node::api::auth::usage::REVOKED_TOKENS_MAX;
use keva::node::api::request::hosts::HostNames;
use keva::node::server::client::ClientContext;
use keva::node::server::node::Step;
use serde_json::{Value, json};

use crate::rights::rights;
use support::http::{Answer, Client, request};
use support::metrics::Metrics;

pub(crate) const ALLOWED: &str = "/v1/storage/key/app/a";
pub(crate) const FORBIDDEN: &str = "/v1/storage/key/shop/db";

/// A node with the token `root`, and the stored token `web` that may write `app/`. The secret of each is its name.
pub(crate) fn client(anonymous: Option<Rights>) -> Client {
    let root = (TokenHash::of(b"root"), ROOT.to_owned(), Rights::all());
    let access =
        Access::guarded([root], anonymous, Some("h:1".into())).with_secrets([TokenHash::of(b"secret")]);
    let context = ClientContext { access, hosts: HostNames::new(&["h"], &[]), ..ClientContext::default() };
    let mut client = Client::with(Rc::new(context));
    store_token(&mut client, "web", "web");
    client
}

pub(crate) fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

pub(crate) fn get(client: &mut Client, token: &str, target: &str) -> Answer {
    client.tell("GET", target, &bearer(token), "")
}

/// Adds or replaces the token `name`, which may write `app/`.
pub(crate) fn store_token(client: &mut Client, name: &str, secret: &str) {
    let body = json!({"sha256": TokenHash::of(secret.as_bytes()).to_string(), "write": ["app/"]});
    change(client, "PUT", &format!("{name}?replace"), &body.to_string());
}

fn change(client: &mut Client, method: &str, target: &str, body: &str) {
    let answer = client.tell(method, &format!("/v1/access/{target}"), &bearer("secret"), body);
    assert_eq!(answer.status, 200, "{}", answer.text());
}

/// The requests, refusals and connections of a token, from the metrics.
fn counts(client: &mut Client, name: &str, kind: &str) -> [f64; 3] {
    let page = Metrics::parse(get(client, "secret", "/metrics").text());
    let metrics = ["requests_total", "refusals_total", "connections"];
    metrics.map(|metric| page.value(&format!("keva_token_{metric}{{token=\"{name}\",kind=\"{kind}\"}}")))
}

fn report(client: &mut Client) -> Value {
    get(client, "secret", "/v1/access?usage").json()
}

#[test]
fn requests_and_refusals_count_for_their_token() {
    let mut client = client(None);
    assert_eq!(get(&mut client, "web", ALLOWED).status, 204);
    assert_eq!(get(&mut client, "web", "/no-such-path").status, 404);
    assert_eq!(get(&mut client, "web", FORBIDDEN).status, 403);
    assert_eq!(counts(&mut client, "web", "valid"), [3.0, 1.0, 0.0]);
}

#[test]
fn a_refusal_because_of_the_body_counts() {
    let mut client = client(None);
    let answer = client.tell("POST", "/v1/storage/txn", &bearer("web"), r#"{"then":[{"get":"shop/db"}]}"#);
    assert_eq!(answer.status, 403);
    assert_eq!(counts(&mut client, "web", "valid"), [1.0, 1.0, 0.0]);
}

#[test]
fn a_watch_counts_as_a_connection_until_it_ends() {
    let mut client = client(None);
    let watch = client.open(&request("GET", &format!("{ALLOWED}?watch"), &bearer("web"), ""));
    assert_eq!(counts(&mut client, "web", "valid"), [1.0, 0.0, 1.0]);
    client.hang_up(&watch);
    assert_eq!(counts(&mut client, "web", "valid"), [1.0, 0.0, 0.0]);
}

#[test]
fn pipelined_requests_of_a_proxy_count_for_their_own_tokens() {
    let mut client = client(None);
    store_token(&mut client, "shop", "shop");
    let requests =
        request("GET", FORBIDDEN, &bearer("web"), "") + &request("GET", ALLOWED, &bearer("shop"), "");
    assert_eq!(client.open(&requests).statuses(), [403, 204]);
    assert_eq!(counts(&mut client, "web", "valid"), [1.0, 1.0, 0.0]);
    assert_eq!(counts(&mut client, "shop", "valid"), [1.0, 0.0, 1.0]);
}

#[test]
fn a_replaced_token_counts_apart_from_the_new_one() {
    let mut client = client(None);
    get(&mut client, "web", ALLOWED);
    store_token(&mut client, "web", "new");
    assert_eq!(counts(&mut client, "web", "revoked"), [0.0, 0.0, 0.0]);

    assert_eq!(get(&mut client, "web", ALLOWED).status, 401);
    assert_eq!(get(&mut client, "web", ALLOWED).status, 401);
    assert_eq!(get(&mut client, "new", ALLOWED).status, 204);
    assert_eq!(counts(&mut client, "web", "revoked"), [2.0, 2.0, 0.0]);
    assert_eq!(counts(&mut client, "web", "valid"), [1.0, 0.0, 0.0]);
}

#[test]
fn the_replaced_root_token_of_the_secret_counts_as_revoked() {
    let mut client = client(None);
    change(
        &mut client,
        "PUT",
        "root?replace",
        &json!({"sha256": TokenHash::of(b"new").to_string()}).to_string(),
    );
    assert_eq!(get(&mut client, "root", ALLOWED).status, 401);
    assert_eq!(counts(&mut client, "root", "revoked"), [1.0, 1.0, 0.0]);
}

#[test]
fn a_change_of_rights_keeps_the_counts() {
    let mut client = client(None);
    get(&mut client, "web", ALLOWED);
    change(&mut client, "PUT", "web?rights", r#"{"read":["shop/"]}"#);
    assert_eq!(get(&mut client, "web", FORBIDDEN).status, 204);
    assert_eq!(counts(&mut client, "web", "valid"), [2.0, 0.0, 0.0]);
}

#[test]
fn a_token_that_is_added_again_is_no_longer_revoked() {
    let mut client = client(None);
    change(&mut client, "DELETE", "web", "");
    assert!(get(&mut client, "root", "/metrics").text().contains("kind=\"revoked\""));
    store_token(&mut client, "web", "web");
    assert!(!get(&mut client, "root", "/metrics").text().contains("kind=\"revoked\""));
}

#[test]
fn all_unknown_tokens_share_one_row() {
    let mut client = client(None);
    get(&mut client, "one", ALLOWED);
    get(&mut client, "two", ALLOWED);
    client.tell("GET", ALLOWED, "Authorization: malformed\r\n", "");
    assert_eq!(counts(&mut client, "", "unknown"), [3.0, 3.0, 0.0]);
}

#[test]
fn clients_without_a_token_share_one_row() {
    let mut client = client(None);
    assert_eq!(client.tell("GET", "/livez", "", "").status, 200);
    client.pipe.state().is_plaintext = true;
    assert_eq!(client.tell("GET", ALLOWED, "", "").status, 403);
    client.reconnect();
    assert_eq!(counts(&mut client, "", "anonymous"), [2.0, 1.0, 1.0]);
}

#[test]
fn a_token_in_plaintext_counts_under_its_name() {
    let mut client = client(None);
    client.pipe.state().is_plaintext = true;
    assert_eq!(get(&mut client, "web", ALLOWED).problem(), (403, "https-needed".into()));
    client.reconnect();
    assert_eq!(counts(&mut client, "web", "valid"), [1.0, 1.0, 1.0]);
}

#[test]
fn above_the_limit_an_unused_revoked_token_is_forgotten_and_a_used_one_stays() {
    let mut client = client(None);
    change(&mut client, "DELETE", "web", "");
    get(&mut client, "web", ALLOWED);
    for number in 0..REVOKED_TOKENS_MAX {
        let name = format!("job{number}");
        store_token(&mut client, &name, &name);
        change(&mut client, "DELETE", &name, "");
    }

    let report = report(&mut client);
    let revoked = report["usage"].as_array().unwrap().iter().filter(|row| row["kind"] == "revoked");
    assert_eq!(revoked.count(), REVOKED_TOKENS_MAX);
    get(&mut client, "job0", ALLOWED);
    assert_eq!(counts(&mut client, "", "unknown"), [1.0, 1.0, 0.0]);
    assert_eq!(counts(&mut client, "web", "revoked"), [1.0, 1.0, 0.0]);
}

#[test]
fn the_metrics_name_tokens_only_to_a_token_that_reads_all_keys() {
    let mut client = client(None);
    assert!(!get(&mut client, "web", "/metrics").text().contains("keva_token_"));
    change(&mut client, "PUT", "web?rights", r#"{"read":[""]}"#);
    assert!(get(&mut client, "web", "/metrics").text().contains("keva_token_requests_total{token=\"root\""));
}

#[test]
fn a_client_without_a_token_sees_no_names_even_if_it_reads_all_keys() {
    let answer = client(Some(rights(&[""], &[]))).tell("GET", "/metrics", "", "");
    assert_eq!(answer.status, 200);
    assert!(!answer.text().contains("keva_token_"));
}

#[test]
fn a_node_that_checks_no_tokens_counts_all_clients_as_anonymous() {
    let mut client = Client::new();
    get(&mut client, "web", ALLOWED);
    assert_eq!(client.metric("keva_token_requests_total{token=\"\",kind=\"anonymous\"}"), 2.0);
}

#[test]
fn the_report_says_since_when_the_node_counts_and_when_a_token_was_last_used() {
    let mut client = client(None);
    client.context.responses.time.set(Duration::from_secs(20));
    get(&mut client, "web", FORBIDDEN);
    client.context.responses.time.set(Duration::from_secs(90));
    client.context.set_date(3_690);

    let report = report(&mut client);
    assert_eq!(report["node"], "host1");
    assert_eq!(report["since"], "1970-01-01T01:00:00Z");
    assert_eq!(report["counted_seconds"], 90);
    let web = json!({
        "name": "web", "kind": "valid", "requests": 1, "refusals": 1, "connections": 0,
        "idle_seconds": 70, "last_address": "127.0.0.1",
        "addresses": [{"address": "127.0.0.1", "requests": 1, "refusals": 1, "age_seconds": 70, "idle_seconds": 70}],
    });
    assert_eq!(report["usage"][1], web);
}

#[test]
fn usage_and_file_cannot_be_combined() {
    assert_eq!(get(&mut client(None), "root", "/v1/access?usage&file").status, 400);
}

#[test]
fn a_turn_writes_fewer_pages_of_metrics_if_there_are_many_tokens() {
    let mut client = client(None);
    for number in 0..64 {
        let name = format!("job{number}");
        store_token(&mut client, &name, &name);
    }

    let now = client.now;
    let requests = request("GET", "/metrics", &bearer("secret"), "").repeat(64);
    client.pipe.send(&mut client.node, now, requests.as_bytes());
    client.node.do_step(&|| now).unwrap();
    while client.node.step() != Step::Read {
        client.node.do_step(&|| now).unwrap();
    }
    assert_eq!(client.pipe.statuses().len(), 32);
}
