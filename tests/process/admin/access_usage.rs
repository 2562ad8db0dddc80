//! `keva access list`: the counts of all nodes, and the nodes that are missing.

use std::net::TcpListener;
use std::thread;

use serde_json::Value;

use crate::admin::access::{assert_refused, bearer, command, start, succeed, wait_accepted};
use crate::admin::access_nodes::hide_status;
use crate::program::outcome;
use support::cluster::{Cluster, ClusterOptions};
use support::disks::stop;

/// A cluster with the token `web`, which no client has used.
fn start_with_token(options: ClusterOptions) -> Cluster {
    let cluster = start(options);
    succeed(&cluster, "access add web --write app/");
    cluster
}

/// The words after `name` in the last row that begins with it.
#[track_caller]
fn row(output: &str, name: &str) -> String {
    let mut rows = output.lines().filter_map(|line| line.strip_prefix(&format!("{name}  ")));
    let row = rows.next_back().unwrap_or_else(|| panic!("no row {name} in {output}"));
    row.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn the_counts_of_all_nodes_are_added_up_even_if_only_one_is_named() {
    let cluster = start_with_token(ClusterOptions::new(3));
    let token = bearer(&cluster, "web.access");
    for node in 0..3 {
        wait_accepted(&cluster, node, &token);
        let answer = cluster.client(node).request("GET", "/v1/access", &[("Authorization", &token)], b"");
        assert_eq!(answer.expect("an answer").status, 403);
    }

    let output = succeed(&cluster, &format!("access list --endpoint {}", cluster.client_address(0)));
    assert_eq!(row(&output, "web").split(' ').nth(1), Some("3"), "{output}");
    for node in ["host1", "host2", "host3"] {
        assert!(row(&output, node).starts_with("since 2"), "{output}");
    }
}

#[test]
fn a_replaced_token_that_is_still_used_has_its_own_row() {
    let cluster = start_with_token(ClusterOptions::new(1));
    let old = bearer(&cluster, "web.access");
    succeed(&cluster, "access add web --replace");
    assert_refused(&cluster, 0, &old);

    let output = succeed(&cluster, "access list");
    assert_eq!(row(&output, "web"), "0 0 0 - -");
    let revoked = row(&output, "web (revoked)");
    assert!(revoked.split(' ').nth(1) == Some("2") && revoked.contains(" ago 127."), "{output}");
}

#[test]
fn while_a_node_is_down_no_token_looks_unused() {
    let mut cluster = start_with_token(ClusterOptions::new(3));
    stop(&mut cluster, 2);

    let output = succeed(&cluster, "access list");
    assert_eq!(row(&output, "web"), "0+ 0+ 0+ unknown -");
    assert!(row(&output, "host3").starts_with("missing: "), "{output}");
}

#[test]
fn a_node_that_hangs_is_missing() {
    let mut cluster = start_with_token(ClusterOptions::new(3));
    let leader = cluster.leader();
    let paused = cluster.others(leader)[0];
    cluster.node(paused).pause();
    cluster.node(paused).wait_paused();

    let words = format!("access list --timeout 20s --endpoint {}", cluster.client_address(leader));
    let (code, output, errors) = outcome(&mut command(&cluster, &words));
    assert_eq!(code, 0, "{errors}");
    assert!(row(&output, cluster.node(paused).identity()).starts_with("missing: "), "{output}");
}

#[test]
fn a_node_that_is_cut_off_from_the_others_still_reports() {
    let mut cluster = start_with_token(ClusterOptions::new(3).relayed());
    succeed(&cluster, "access add root --replace");
    for node in 0..3 {
        wait_accepted(&cluster, node, &bearer(&cluster, "root.access"));
    }
    cluster.relays().isolate(2);
    cluster.wait_leader(&[0, 1]);

    let output = succeed(&cluster, "access list --access-file root.access");
    assert!(row(&output, "host3").starts_with("since "), "{output}");
}

#[test]
fn behind_a_proxy_that_hides_the_members_the_other_nodes_are_missing() {
    let cluster = start_with_token(ClusterOptions::new(1));
    let node = cluster.client_address(0);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let proxy = listener.local_addr().expect("it listens");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || hide_status(client, node));
        }
    });

    let output = succeed(&cluster, &format!("access list --endpoint http://{proxy}"));
    assert_eq!(row(&output, "web"), "0+ 0+ 0+ unknown -");
    assert!(row(&output, "host1").starts_with("since "), "{output}");
    assert!(row(&output, "(others)").starts_with("missing: "), "{output}");
}

#[test]
fn json_keeps_the_tokens_and_adds_each_node() {
    let mut cluster = start_with_token(ClusterOptions::new(3));
    stop(&mut cluster, 2);
    let json = |words: &str| serde_json::from_str::<Value>(&succeed(&cluster, words)).expect("JSON");

    let list = json("access list --json");
    assert_eq!(list["tokens"], json("access list --json --no-usage")["tokens"]);
    let nodes = list["usage_by_node"].as_array().expect("a list");
    let states: Vec<_> = nodes.iter().map(|node| (node["node"].as_str(), node["state"].as_str())).collect();
    let expected = [("host1", "counting"), ("host2", "counting"), ("host3", "no-answer")];
    assert_eq!(states, expected.map(|(node, state)| (Some(node), Some(state))));
    assert_eq!(nodes[0]["usage"][0]["name"], "root");
}

#[test]
fn no_usage_prints_only_the_rights() {
    let cluster = start_with_token(ClusterOptions::new(1));
    let expected = "NAME  SOURCE   READ  WRITE\nroot  secret   -     (all keys)\nweb   cluster  -     app/\n";
    assert_eq!(succeed(&cluster, "access list --no-usage"), expected);
}
