//! `POST /v1/cluster/upgrade`, and the requests that need it.

use keva::limits::levels::LEVEL_FIRST;
use keva::raft::members::Member;
use serde_json::{Value, json};

use support::http::{Client, context, node};
use support::members::peer_info;

const UPGRADE: &str = "/v1/cluster/upgrade";

/// The level, and whether it can be raised.
fn level_status(client: &mut Client) -> Value {
    let status = client.tell("GET", "/v1/cluster", "Accept: application/json\r\n", "").json();
    json!([status["level"], status["can_upgrade"]])
}

#[test]
fn renewals_and_lines_need_the_upgrade() {
    let requests = [
        ("POST", "/v1/storage/key/k?renew&ttl=1m"),
        ("POST", "/v1/storage/keys?prefix=k&renew&ttl=1m"),
        ("PUT", "/v1/storage/key/lock?if_absent&wait=1s"),
        ("PUT", "/v1/storage/key/reboot/a?slots=2"),
        ("GET", "/v1/storage/key/lock?waiters"),
    ];
    let mut client = Client::at_level(LEVEL_FIRST, context());
    client.tell("PUT", "/v1/storage/key/k?ttl=1m", "", "v");
    for (method, target) in requests {
        let answer = client.tell(method, target, "", "");
        assert_eq!(answer.problem(), (409, "upgrade-needed".into()), "{target}");
        assert!(answer.member("detail").contains("keva upgrade"), "{target}");
    }
    assert_eq!(client.revision(), 2, "nothing was logged");
    assert_eq!(level_status(&mut client), json!([1, true]));
    assert_eq!(client.metric("keva_format_level"), 1.0);

    for _ in 0..2 {
        let answer = client.tell("POST", &format!("{UPGRADE}?timeout=1s"), "", "");
        assert_eq!((answer.status, answer.json()), (200, json!({"level": 4})));
    }
    assert_eq!(level_status(&mut client), json!([4, false]));
    assert_eq!(client.metric("keva_format_level"), 4.0);
    for (method, target) in requests {
        assert_eq!(client.tell(method, target, "", "").status, 200, "{target}");
    }
}

#[test]
fn only_a_post_upgrades() {
    let mut client = Client::at_level(LEVEL_FIRST, context());
    for method in ["GET", "PUT", "DELETE"] {
        assert_eq!(client.tell(method, UPGRADE, "", "").status, 405, "{method}");
    }
    assert_eq!(client.tell("POST", &format!("{UPGRADE}?level=2"), "", "").status, 400);
    assert_eq!(level_status(&mut client), json!([1, true]));
}

#[test]
fn a_refused_upgrade_names_the_old_nodes() {
    let mut client = Client::at_level(LEVEL_FIRST, context());
    let old = Member { level_max: 2, votes: false, may_vote: false, ..node(2, "host2") };
    client.node.replica.handle_peer_info(client.now, peer_info(old)).unwrap();

    let answer = client.tell("POST", UPGRADE, "", "");
    assert_eq!(answer.problem(), (409, "nodes-too-old".into()));
    assert!(answer.member("detail").contains("host2"));
    assert_eq!(level_status(&mut client), json!([1, false]));
}

#[test]
fn an_upgrade_reaches_the_level_of_the_oldest_member() {
    let mut client = Client::at_level(LEVEL_FIRST, context());
    for level_max in [3, 4] {
        let other = Member { level_max, votes: false, may_vote: false, ..node(2, "host2") };
        client.node.replica.handle_peer_info(client.now, peer_info(other)).unwrap();
        assert_eq!(level_status(&mut client)[1], true);

        for _ in 0..2 {
            let answer = client.tell("POST", UPGRADE, "", "");
            assert_eq!((answer.status, answer.json()), (200, json!({"level": level_max})));
        }
        assert_eq!(level_status(&mut client), json!([level_max, false]));
    }
}
