//! Connections made by mistake: to another cluster, or to the wrong port. No data changes, and the message says what to do.

use std::io::Read;

use crate::program::change_config;
use support::cluster::{Cluster, ClusterOptions};
use support::disks::{get, stop, wait_said};
use support::http_client::Connection;

// If two nodes have each created a cluster, the log says that one of them needs an empty directory.
#[test]
fn two_single_nodes_do_not_merge() {
    let (ours, mut theirs) = (Cluster::start(1), Cluster::start(1));
    stop(&mut theirs, 0);
    let join = format!("KEVA_JOIN={}", ours.peer_address(0));
    theirs.node(0).set_launcher(vec!["env".into(), join]);
    let offset = theirs.node(0).log_length();
    theirs.start_node(0);
    wait_said(&mut theirs, 0, offset, &["WARN", "different clusters", "needs an empty directory"]);
    let status = get(&mut theirs.client(0), "/v1/cluster").text();
    assert!(status.contains("is not connected: refused by the other side: the working"), "{status}");
}

// A node's own keva.toml decides its port, even if the files of the others differ.
#[test]
fn different_ports_in_two_files_do_no_harm() {
    let mut cluster = Cluster::create(&ClusterOptions::new(3).wait_time("0.3"));
    let port = cluster.peer_address(2).port();
    change_config(&mut cluster, 2, &format!("'{port}'"), &format!("'{}'", port + 100));
    cluster.start_all();
}

// An HTTP client at the peer port is told the right port. Log lines call nodes by their names, not by their IDs.
#[test]
fn http_at_the_port_for_nodes_is_sent_to_the_other_one() {
    let mut cluster = Cluster::start(3);
    let request = "GET /v1/storage/key/x HTTP/1.1\r\nHost: x\r\n\r\n";
    let mut answer = String::new();
    Connection::raw(cluster.peer_address(0), request).stream.read_to_string(&mut answer).expect("an end");
    let port = format!("user_port {}", cluster.client_address(0).port());
    assert!(answer.starts_with("HTTP/1.1 400 ") && answer.contains(&port), "{answer}");
    for node in 0..3 {
        let log = cluster.node(node).log_since(0);
        let numbers = log.match_indices(" n").filter(|(at, _)| {
            let word = log[at + 2..].split(|char: char| !char.is_ascii_alphanumeric()).next();
            word.is_some_and(|word| word.len() == 16 && word.chars().all(|char| char.is_ascii_hexdigit()))
        });
        assert_eq!(numbers.count(), 0, "a line names a node by its number: {log}");
    }
}
