//! `keva rm --forget` reaches the files of all nodes.

use std::path::Path;

use crate::keys::commands::Shell;
use support::cluster::{Cluster, wait_until};
use support::disks::{empty_directory, file_names, stop, wait_said};

const SECRET: &str = "leaked-password";

fn has_secret(directory: &Path) -> bool {
    file_names(directory).iter().any(|name| {
        // A running node may have renamed the file meanwhile.
        let bytes = std::fs::read(directory.join(name)).unwrap_or_default();
        memchr::memmem::find(&bytes, SECRET.as_bytes()).is_some()
    })
}

/// Waits until a node has finished an erasure since `log_offset`, and checks its files.
fn assert_erased(cluster: &mut Cluster, node: usize, log_offset: u64) {
    wait_said(cluster, node, log_offset, &["erased deleted values"]);
    assert!(!has_secret(cluster.node(node).working_directory()), "host{}", node + 1);
}

#[test]
fn no_file_has_the_value_even_on_a_node_that_was_down_or_is_new() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let [follower, absent] = cluster.others(leader)[..] else { unreachable!("there are three nodes") };
    let shell = Shell::new(&[cluster.client_address(leader)]);
    shell.run(&["put", "app/db", SECRET]);
    wait_until("all nodes have it", || (0..3).all(|node| has_secret(cluster.node(node).working_directory())));

    stop(&mut cluster, absent);
    shell.run(&["rm", "app/db", "--forget"]);
    assert_erased(&mut cluster, leader, 0);
    assert_erased(&mut cluster, follower, 0);
    let log = cluster.node(leader).log_since(0);
    assert!(!log.contains("took a snapshot"), "an erasure logs one line: {log}");

    // It gets a snapshot, and never sees the deletion.
    let log_offset = cluster.node(absent).log_length();
    cluster.start_node(absent);
    wait_said(&mut cluster, absent, log_offset, &["installed the snapshot"]);
    assert_erased(&mut cluster, absent, log_offset);

    stop(&mut cluster, follower);
    empty_directory(cluster.node(follower).working_directory());
    cluster.start_node(follower);
    cluster.wait_ready(follower);
    assert!(!has_secret(cluster.node(follower).working_directory()));
}
