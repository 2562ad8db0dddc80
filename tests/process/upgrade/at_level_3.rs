//! Today's nodes beside those of a release of format level 3, and the way from there to level 4.

use serde_json::json;

use super::{SETTINGS, older_program, start, start_older_nodes, switch};
use crate::stored::unpack_sample;
use support::caller::Caller;
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::{SMALL_FILES, get, stop, wait_said};
use support::failover::make_leader;
use support::http_client::{HttpClient, Request};
use support::node_process::NodeProcess;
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
    switch(&mut cluster, &[1], &NodeProcess::program());
    let mut waiters = Vec::new();
    for (leader, node) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        make_leader(&cluster, leader);
        write_and_forget(&mut cluster.client(node), &format!("{leader}/{node}/"));
        waiters.push(pass_lock(&cluster, node, &format!("lock/{leader}/{node}")));
    }
    take_snapshots(&mut cluster);
    assert_eq!(levels(&cluster), [3; 3]);
    cluster.kill_at_once(&[0, 1, 2]);

    let hashes = state_hashes(&mut cluster);
    assert_eq!(hashes, [hashes[0]; 3]);
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn all_nodes_can_go_back_until_the_upgrade() {
    let older = older_program();
    let today = NodeProcess::program();
    let mut cluster = start_older_nodes(&format!("{SETTINGS}{SMALL_FILES}"));
    start(&cluster, &today, "token", 0, "keva token --secret-file ../keva.secret root root.access")
        .finish(&cluster);
    let caller = Caller::new(&cluster, "operator");
    let upgrade = ["upgrade", "--access-file", "../token/root.access", "--timeout", "4m"];

    switch(&mut cluster, &[0, 1], &today);
    make_leader(&cluster, 0);
    let (code, _, errors) = caller.start(&upgrade).end();
    assert!(code == Some(0) && errors.contains("run keva upgrade again"), "{errors}");

    switch(&mut cluster, &[2], &today);
    write_and_forget(&mut cluster.client(0), "snapshot/");
    let _first_waiter = pass_lock(&cluster, 0, "first");
    take_snapshots(&mut cluster);
    write_and_forget(&mut cluster.client(1), "log/");
    let _second_waiter = pass_lock(&cluster, 1, "second");
    switch(&mut cluster, &[0, 1, 2], &older);
    assert_eq!(levels(&cluster), [3; 3]);
    for node in 0..3 {
        for key in ["snapshot/count", "log/count"] {
            assert_eq!(get(&mut cluster.client(node), &format!("/v1/storage/key/{key}")).text(), "2");
        }
    }

    switch(&mut cluster, &[0, 1, 2], &today);
    wait_until("the note", || caller.start(&["status"]).end().1.contains("keva upgrade"));
    let (code, _, errors) = caller.start(&upgrade).end();
    assert!(code == Some(0) && !errors.contains("run keva upgrade again"), "{errors}");
    assert_eq!(levels(&cluster), [4; 3]);

    stop(&mut cluster, 0);
    let offset = cluster.node(0).log_length();
    cluster.node(0).set_program(&older);
    cluster.node(0).start();
    assert_eq!(cluster.node(0).wait_exit().code(), Some(2));
    wait_said(&mut cluster, 0, offset, &["format 4", "Upgrade this node"]);
    cluster.node(0).set_program(&today);
    cluster.start_node(0);
}

/// Either program leads, and the other one receives the request.
#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn a_mixed_cluster_of_level_2_reaches_level_3() {
    for older_node in [0, 1] {
        let mut cluster = crate::secrets::create(&ClusterOptions::new(3).settings(SETTINGS));
        let directory = cluster.directory().join("old");
        unpack_sample("ecee644", &directory);
        cluster.node(0).set_working_directory(&directory);
        cluster.node(older_node).set_program(&older_program());
        (0..3).for_each(|node| cluster.start_node(node));
        assert_eq!(levels(&cluster), [2; 3]);

        let root = [("Authorization", "Bearer keva_root")];
        let answer = cluster.client(1).ask("POST", "/v1/cluster/upgrade", &root, b"");
        assert_eq!(answer.json(), json!({"level": 3}));
        assert_eq!(levels(&cluster), [3; 3]);
    }
}
