//! Today's nodes and those of the last release compute the same state from one log.

use serde_json::json;

use super::{SETTINGS, start_older_nodes, switch};
use support::cluster::{Cluster, wait_until};
use support::disks::{SMALL_FILES, get};
use support::failover::make_leader;
use support::http_client::{HttpClient, Request};
use support::launch;
use support::states::{state_hashes, take_snapshots};

/// Sends a request for a path below `/v1/storage/`, and returns the revision of its answer.
#[track_caller]
fn ask(client: &mut HttpClient, method: &str, target: &str, body: &str, status: u16) -> u64 {
    let answer = client.ask(method, &format!("/v1/storage/{target}"), &[], body.as_bytes());
    assert_eq!(answer.status, status, "{method} {target}: {answer:?}");
    answer.revision().expect("each answer has one")
}

/// The level that each node has after a linearizable read.
fn levels(cluster: &Cluster) -> [u64; 3] {
    [0, 1, 2].map(|node| {
        let mut client = cluster.client(node);
        ask(&mut client, "GET", "key/none", "", 204);
        get(&mut client, "/v1/cluster").json()["level"].as_u64().expect("a number")
    })
}

/// Leaves keys, versions, forgotten values and leases below `prefix`.
fn write_and_forget(client: &mut HttpClient, prefix: &str) {
    for folder in ["kept", "deleted", "forgotten"].repeat(2) {
        let put = |number| json!({"put": format!("{prefix}{folder}/{number}"), "value": folder});
        let puts: Vec<_> = (0..300).map(put).collect();
        ask(client, "POST", "txn", &json!({"then": puts}).to_string(), 200);
    }
    for (method, target, body) in [
        ("PUT", "key/$kept/lease?ttl=1h", "v"),
        ("PUT", "key/$forgotten/lease?ttl=1h", "v"),
        ("POST", "keys?prefix=$&renew&ttl=2h", ""),
        ("PUT", "key/$brief?ttl=1ms", "v"),
        ("POST", "key/$count?add=2", ""),
        ("DELETE", "key/$kept/1?forget", ""),
        ("DELETE", "key/$forgotten/1", ""),
        ("DELETE", "keys?prefix=$deleted/", ""),
        ("DELETE", "keys?prefix=$deleted/1&forget", ""),
        ("DELETE", "keys?prefix=$forgotten/&forget", ""),
        ("DELETE", "keys?prefix=$empty/&forget", ""),
    ] {
        ask(client, method, &target.replace('$', prefix), body, 200);
    }
}

/// Hands a lock on by each kind of deletion. Returns the connection of a client that still waits.
fn pass_lock(cluster: &Cluster, node: usize, lock: &str) -> HttpClient {
    let mut client = cluster.client(node);
    ask(&mut client, "PUT", &format!("key/{lock}?if_absent&ttl=1h"), "holder", 200);
    let wait = Request::new("PUT", &format!("/v1/storage/key/{lock}?if_absent&ttl=1h&wait=5m"), &[], b"next");
    let mut waiters = Vec::new();
    for at in [2, 1, 0, node] {
        let mut waiter = cluster.client(at);
        waiter.start(&wait).expect("the node runs");
        waiters.push(waiter);
        wait_until("the waiter in line", || {
            let target = format!("/v1/storage/key/{lock}?waiters");
            let line = client.ask("GET", &target, &[("Accept", "application/json")], b"").json();
            line["waiters"].as_array().map(Vec::len) == Some(waiters.len())
        });
    }

    for release in [format!("key/{lock}"), format!("key/{lock}?forget"), format!("keys?prefix={lock}&forget")]
    {
        ask(&mut client, "POST", &format!("key/{lock}?renew&ttl=1h"), "", 200);
        ask(&mut client, "DELETE", &release, "", 200);
        assert_eq!(waiters.remove(0).finish(&wait).expect("the node runs").status, 200, "{release}");
    }
    waiters.remove(0)
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn both_programs_compute_the_same_state() {
    let mut cluster = start_older_nodes(&format!("{SETTINGS}{SMALL_FILES}"));
    let first_levels = levels(&cluster);
    switch(&mut cluster, &[1], &launch::program());
    let mut waiters = Vec::new();
    for (leader, node) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        make_leader(&cluster, leader);
        write_and_forget(&mut cluster.client(node), &format!("{leader}/{node}/"));
        waiters.push(pass_lock(&cluster, node, &format!("lock/{leader}/{node}")));
    }
    take_snapshots(&mut cluster);
    assert_eq!(levels(&cluster), first_levels);
    cluster.kill_at_once(&[0, 1, 2]);

    let hashes = state_hashes(&mut cluster);
    assert_eq!(hashes, [hashes[0]; 3]);
}
