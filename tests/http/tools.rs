//! The requests of Terraform and Patroni, as tables of requests and responses.

use keva::common::config::Rights;
use keva::common::secrets::Token;
use keva::node::api::action::Action;
use keva::node::replica::io::{NotApplied, Outcome, Request};
use serde_json::json;

use crate::rights;
use support::http::{Answer, Client, VALUE_BYTES_MAX, request};
use support::http_connection::understood;

/// The method and target, the body, the expected status, and a part of the expected response body.
type Row<'a> = (&'a str, &'a str, u16, &'a str);

fn play(client: &mut Client, base: &str, rows: &[Row<'_>]) {
    for (position, (line, body, status, part)) in rows.iter().enumerate() {
        let (method, target) = line.split_once(' ').unwrap();
        let answer = client.tell(method, &format!("{base}{target}"), "", body);
        let is_expected = answer.status == *status && answer.text().contains(part);
        assert!(is_expected, "row {position}, {line} {body}: {} {}", answer.status, answer.text());
        if client.is_closing() {
            client.reconnect();
        }
    }
}

const ANN: &str = r#"{"ID":"a","Who":"ann@pc"}"#;
const GO: &str = "User-Agent: Go-http-client/1.1\r\n";
const BOB: &str = r#"{"ID":"b","Who":"bob@pc"}"#;

/// `terraform_model.rs` has the rules of the lock.
#[test]
fn each_refusal_of_terraform_says_why() {
    let rows = [
        ("LOCK home", ANN, 200, ""),
        ("LOCK home", BOB, 423, ANN),
        ("POST home?ID=b", "[2]", 409, "ann@pc"),
        ("POST home", "[2]", 409, "ann@pc"),
        ("DELETE home", "", 409, "ann@pc"),
        // Names that resemble the keys of another name.
        ("LOCK home/lock-id", BOB, 200, ""),
        ("POST home/state", "[9]", 200, ""),
        ("UNLOCK home", ANN, 200, ""),
        ("POST home?ID=a", "[3]", 409, "released"),
        ("LOCK home", BOB, 200, ""),
        ("POST home?ID=a", "[3]", 409, "bob@pc"),
        ("GET home", "", 204, ""),
        ("LOCK home", "", 400, "bad-lock"),
        ("UNLOCK home", r#"{"ID":""}"#, 400, "bad-lock"),
        ("POST home", "", 400, "empty"),
        ("GET home/", "", 400, "bad-key"),
        ("GET ", "", 400, "bad-key"),
    ];
    let mut client = Client::new();
    play(&mut client, "/v1/terraform/", &rows);
    assert_eq!(client.tell("GET", "/v1/storage/key/terraform/home/state/state", "", "").text(), "[9]");
    let foreign = client.tell("UNLOCK", "/v1/terraform/home/lock", "Origin: http://other.example\r\n", "");
    assert_eq!(foreign.problem(), (403, "cross-site".into()));
}

/// The methods and addresses that GitLab and other servers use.
#[test]
fn no_way_of_locking_touches_the_state() {
    let locks = ["LOCK home", "POST home", "PUT home", "LOCK home/lock", "POST home/lock", "PUT home/lock"];
    let unlocks = ["UNLOCK home", "DELETE home", "UNLOCK home/lock", "DELETE home/lock", "POST home/unlock"];
    let mut client = Client::new();
    client.tell("PUT", "/v1/terraform/home", "", "[0]");
    for lock in locks {
        for unlock in unlocks {
            let rows = [
                (lock, ANN, 200, ""),
                (lock, BOB, 423, ANN),
                ("PUT home?ID=a", "[1]", 200, ""),
                (unlock, ANN, 200, ""),
                (lock, BOB, 200, ""),
                (unlock, r#"{"ID":"a","Who":""}"#, 409, BOB),
                (unlock, r#"{"ID":""}"#, 400, "bad-lock"),
                (unlock, r#"{"ID":1}"#, 400, "bad-lock"),
                (lock, r#"{"ID":"c","Who":null}"#, 400, "bad-lock"),
            ];
            play(&mut client, "/v1/terraform/", &rows);
            // `force-unlock` without an ID: of OpenTofu 1.9, and of Terraform when no lock is held.
            let (method, name) = unlock.split_once(' ').unwrap();
            for header in [GO, "Content-MD5: 1B2M2Y8AsgTpgAmY7PhCfg==\r\n"] {
                assert_eq!(client.tell(method, &format!("/v1/terraform/{name}"), header, "").status, 200);
            }
            let keys = client.tell("GET", "/v1/storage/keys", "", "");
            assert_eq!(keys.text(), "terraform/home/state\n", "{lock}, {unlock}");
            assert_eq!(client.tell("GET", "/v1/terraform/home", "", "").text(), "[1]");
        }
    }
}

#[test]
fn a_go_program_is_told_how_to_delete_a_state() {
    let mut client = Client::new();
    client.tell("PUT", "/v1/terraform/home", "", "[0]");
    assert_eq!(client.tell("DELETE", "/v1/terraform/home", GO, "").problem(), (409, "lock-not-held".into()));
    assert_eq!(client.tell("GET", "/v1/terraform/home", "", "").status, 200);
    assert_eq!(client.tell("DELETE", "/v1/terraform/home?ID=", GO, "").status, 200);
    assert_eq!(client.tell("GET", "/v1/terraform/home", "", "").status, 204);
}

#[test]
fn what_was_left_at_the_address_of_a_lock_does_no_harm() {
    let rows = [
        // An earlier release stored the lock of an interrupted run as a state.
        ("PUT /v1/storage/key/terraform/home/lock/state", BOB, 200, ""),
        ("POST /v1/terraform/home/lock", ANN, 200, ""),
        ("POST /v1/terraform/home?ID=a", "[1]", 200, ""),
        // A save without a lock makes the address a state, but the holder can still release its lock.
        ("POST /v1/terraform/home/lock", "[2]", 200, ""),
        ("DELETE /v1/terraform/home/lock", ANN, 200, ""),
        ("LOCK /v1/terraform/home", BOB, 200, ""),
    ];
    play(&mut Client::new(), "", &rows);
}

#[test]
fn a_state_may_still_be_called_lock() {
    let rows = [
        // Until the first save, the address stands for the lock of `home`.
        ("LOCK home/lock", ANN, 200, ""),
        ("POST home/lock?ID=b", "[0]", 409, ""),
        ("POST home/lock?ID=a", "[1]", 200, ""),
        ("LOCK home/lock", BOB, 423, ANN),
        ("LOCK home", BOB, 200, ""),
        ("POST home/lock?ID=a", "[2]", 200, ""),
        ("UNLOCK home/lock", ANN, 200, ""),
        ("GET home/lock", "", 200, "[2]"),
        ("DELETE home/lock", "", 200, ""),
        ("GET home/lock", "", 204, ""),
        ("LOCK home", ANN, 423, BOB),
        ("DELETE home/lock", "", 200, ""),
        ("LOCK home", ANN, 200, ""),
        ("LOCK lock", BOB, 200, ""),
    ];
    play(&mut Client::new(), "/v1/terraform/", &rows);

    let token = Token::random();
    let narrow = Rights { read: Vec::new(), write: vec!["terraform/home/lock/".into()] };
    let mut client = rights::client(&[(&token, narrow)], None);
    assert_eq!(client.tell("LOCK", "/v1/terraform/home/lock", &rights::bearer(&token), ANN).status, 200);
    assert!(client.store().get("terraform/home/lock/lock").is_some());
}

#[test]
fn one_holders_save_is_no_repetition_of_anothers() {
    let mut client = Client::new();
    for (lock, id, state) in [(ANN, "a", "1"), (BOB, "b", "2"), (r#"{"ID":"c"}"#, "c", "1")] {
        client.tell("LOCK", "/v1/terraform/home", "", lock);
        let checksum = format!("Content-MD5: sum{state}\r\n");
        assert_eq!(client.tell("POST", &format!("/v1/terraform/home?ID={id}"), &checksum, state).status, 200);
        client.tell("UNLOCK", "/v1/terraform/home", "", lock);
        assert_eq!(client.tell("GET", "/v1/terraform/home", "", "").text(), state);
    }
}

#[test]
fn a_late_attempt_does_not_overwrite_the_holders_newer_state() {
    let mut client = Client::new();
    client.tell("LOCK", "/v1/terraform/home", "", ANN);
    for state in ["1", "2", "1"] {
        let checksum = format!("Content-MD5: sum{state}\r\n");
        assert_eq!(client.tell("POST", "/v1/terraform/home?ID=a", &checksum, state).status, 200);
    }
    assert_eq!(client.tell("GET", "/v1/terraform/home", "", "").text(), "2");
}

#[test]
fn what_is_too_large_names_the_setting() {
    let most = "x".repeat(VALUE_BYTES_MAX);
    let (over, form) = (format!("{most}x"), format!("value={most}x"));
    let rows = [
        ("POST /v1/terraform/home", &*most, 200, ""),
        ("PUT /v2/keys/k", &form, 413, "max_value_size"),
        ("DELETE /v2/keys/k", &over, 404, r#""errorCode":100"#),
        ("POST /v1/terraform/home", &over, 413, "max_value_size"),
    ];
    play(&mut Client::new(), "", &rows);
}

#[test]
fn patroni_elects_a_leader() {
    let rows = [
        ("GET s/pg/?recursive=true&quorum=false", "", 404, r#""errorCode":100"#),
        ("PUT s/pg/leader", "value=a&ttl=30&prevValue=a", 404, r#""errorCode":100"#),
        ("PUT s/pg/leader", "value=a&ttl=30&prevExist=false", 200, r#""modifiedIndex":2"#),
        ("PUT s/pg/leader", "value=b&ttl=30&prevExist=false", 412, r#""errorCode":105"#),
        ("PUT s/pg/leader", "value=b&ttl=30&prevValue=b", 412, r#""errorCode":101"#),
        ("PUT s/pg/leader", "value=a&ttl=30&prevValue=a", 200, r#""modifiedIndex":2"#),
        ("GET s/pg/leader", "", 200, r#""ttl":30"#),
        ("GET s/pg/leader?wait=true&waitIndex=2", "", 200, r#""action":"set""#),
        ("DELETE s/pg/leader?prevValue=b", "", 412, r#""errorCode":101"#),
        ("DELETE s/pg/leader?prevValue=a", "", 200, r#""action":"delete""#),
        ("DELETE s/pg/leader", "", 404, r#""errorCode":100"#),
        ("GET s/pg/leader?wait=true&waitIndex=3", "", 200, r#""action":"delete""#),
    ];
    play(&mut Client::new(), "/v2/keys/", &rows);
}

#[test]
fn patroni_writes_lists_and_deletes_its_directory() {
    let mut client = Client::new();
    let rows = [
        ("PUT s/pg/sync", "value=&prevExist=true", 404, r#""errorCode":100"#),
        ("PUT s/pg/sync", "value=&prevIndex=0", 200, r#""action":"set""#),
    ];
    play(&mut client, "/v2/keys/", &rows);

    let created = client.revision();
    let outdated = format!("value=x&prevIndex={}", created - 1);
    let current = format!("value=x+%2B%26&prevIndex={created}");
    let rows = [
        ("PUT s/pg/sync", outdated.as_str(), 412, r#""errorCode":101"#),
        ("PUT s/pg/sync", current.as_str(), 200, r#""value":"x +&""#),
        ("PUT s/pg2/sync", "value=other", 200, ""),
    ];
    play(&mut client, "/v2/keys/", &rows);

    let newest = client.revision();
    let listed = client.tell("GET", "/v2/keys/s/pg?recursive=true", "", "");
    let nodes = json!([{"key": "/s/pg/sync", "value": "x +&", "modifiedIndex": newest - 1}]);
    assert_eq!(listed.json()["node"], json!({"key": "/s/pg", "dir": true, "nodes": nodes}));
    assert_eq!(listed.header("x-etcd-index"), Some(newest.to_string().as_str()));

    let large = format!("value={}", "x".repeat(170_000));
    let rows = [
        ("DELETE /v2/keys/s/pg?recursive=true", "", 200, ""),
        ("DELETE /v2/keys/s/pg/?recursive=true", "", 404, r#""errorCode":100"#),
        ("GET /v1/storage/key/s/pg2/sync", "", 200, "other"),
        ("PUT /v2/keys/s/pg2/history", &large, 200, ""),
        ("GET /v2/keys/s/pg2/?recursive=true", "", 200, r#""key":"/s/pg2/sync""#),
        ("GET /version", "{}", 404, "write etcd: instead of etcd3:"),
    ];
    play(&mut client, "", &rows);
}

/// Control characters take six times their size in JSON.
#[test]
fn patronis_directory_is_bounded_by_the_size_of_the_response() {
    let mut client = Client::new();
    for number in 0..15 {
        client.tell("PUT", &format!("/v1/storage/key/d/{number}"), "", &"\0".repeat(VALUE_BYTES_MAX));
    }
    assert_eq!(client.tell("GET", "/v2/keys/d/?recursive=true", "", "").status, 413);
}

#[test]
fn patronis_wait_ends_with_a_change_from_its_index_on() {
    let mut client = Client::new();
    client.tell("PUT", "/v2/keys/k", "", "value=a");
    for (change, expected) in [("PUT", r#""action":"set""#), ("DELETE", r#""action":"delete""#)] {
        let target = format!("/v2/keys/k?wait=true&waitIndex={}", client.revision() + 1);
        let Action::Submit(wait) = understood("GET", &target, "", "") else { panic!("{target}") };
        assert!(matches!(wait.request, Request::Read { .. }) && !wait.request.is_stale());
        let waiting = client.pipe.clone();
        client.feed(request("GET", &target, "", ""));
        let head = String::from_utf8(std::mem::take(&mut client.sent)).unwrap();
        assert!(
            head.starts_with("HTTP/1.1 200 ") && head.ends_with("\r\n\r\n"),
            "the head comes at once: {head}"
        );

        client.reconnect();
        client.tell("PUT", "/v2/keys/other", "", "value=b");
        assert_eq!(waiting.output(), "");
        client.tell(change, "/v2/keys/k", "", "value=b");
        let body = waiting.output();
        assert!(body.contains(expected) && body.ends_with("\r\n0\r\n\r\n"), "{body}");
    }
}

/// After its head, a wait has no way to report an error. It must not look complete.
#[test]
fn patronis_wait_that_times_out_is_aborted() {
    let mut client = Client::new();
    client.tell("PUT", "/v2/keys/k", "", "value=a");
    client.feed(request("GET", "/v2/keys/k?wait=true&waitIndex=9", "", "")).sent.clear();
    client.await_output();
    assert!(client.sent.is_empty() && !client.pipe.is_open());
}

#[test]
fn the_rest_of_that_api_is_refused() {
    let rows = [
        ("GET members", ""),
        ("GET keys/?recursive=true", ""),
        ("GET keys/a/", ""),
        ("GET keys/a?wait=true", ""),
        ("GET keys/a?wait=true&waitIndex=1&recursive=true", ""),
        ("POST keys/a", "value=1"),
        ("PUT keys/a", "dir=true"),
        ("PUT keys/a", "ttl=5"),
        ("PUT keys/a?prevExist=false", "value=1"),
        ("DELETE keys/?recursive=true", ""),
        ("DELETE keys/a?recursive=true&prevIndex=1", ""),
    ];
    let mut client = Client::new();
    play(&mut client, "/v2/", &rows.map(|(line, body)| (line, body, 400, "only the requests of Patroni")));
    let forms =
        ["value=1&ttl=0", "value=1&ttl=99999999999999999", "value=1&prevExist=no", "value=1&prevIndex=x"];
    play(&mut client, "/v2/", &forms.map(|form| ("PUT keys/a", form, 400, r#""errorCode":209"#)));
    assert!(client.calls.is_empty());
}

/// A failure is never a fact about a key, and a node that cannot serve sends Patroni on.
#[test]
fn patroni_tries_again_after_a_failure() {
    let failures = [
        (Outcome::NotApplied(NotApplied::NoLeader), 307, Some("#again")),
        (Outcome::NotApplied(NotApplied::Behind), 307, Some("#again")),
        (Outcome::NotApplied(NotApplied::DiskFull), 307, Some("#again")),
        (Outcome::NotApplied(NotApplied::OutOfMemory), 507, None),
        (Outcome::OutcomeUnknown, 504, None),
    ];
    for (outcome, status, location) in failures {
        let answer = Client::answer_to(outcome, "PUT", "/v2/keys/k", "value=a&prevValue=a");
        assert_eq!((answer.status, answer.header("location")), (status, location));
        assert_eq!(answer.json()["errorCode"], 300);
    }
}

#[test]
fn patroni_gets_only_addresses_that_take_its_token() {
    let machines = |client: &mut Client, headers: &str| client.tell("GET", "/v2/machines", headers, "");
    let text = |answer: Answer| answer.text().to_owned();
    assert_eq!(text(machines(&mut Client::new(), "")), "http://h, http://10.0.0.1:8000");
    let token = Token::random();
    let (mut client, bearer) = (rights::client(&[(&token, Rights::all())], None), rights::bearer(&token));
    assert_eq!(text(machines(&mut client, &bearer)), "http://h");
    client.pipe.state().is_tls = true;
    assert_eq!(text(machines(&mut client, &bearer)), "https://h, https://10.0.0.1:8000");
    let stranger = machines(&mut client, "");
    assert_eq!((stranger.status, &stranger.json()["errorCode"]), (401, &json!(110)));
}
