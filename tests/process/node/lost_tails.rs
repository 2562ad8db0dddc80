//! Real nodes whose disks lose the last page of the log at a power cut. The tests follow the advice of the messages. The
//! simulator covers the orders of starts, and further power cuts.

use std::fs;
use std::path::{Path, PathBuf};

use crate::node::lost_disks::await_status;
use crate::program::{append_config, keva, outcome, read};
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::{check, empty_directory, file_names, get, put, wait_said, write_some};
use support::workload::{Acknowledged, assert_all_there};

const PAGE_BYTES: usize = 4096;
/// Where `keva.hints` has the index of the committed entry.
const HINTED_INDEX: std::ops::Range<usize> = 48..56;

/// A cluster that has lost its power, and its acknowledged writes. They fill several pages, and all nodes have hinted them.
fn after_a_power_cut(size: usize) -> (Cluster, Vec<Acknowledged>) {
    after_a_power_cut_with(size, "")
}

/// The same with further settings for the last node.
fn after_a_power_cut_with(size: usize, settings: &str) -> (Cluster, Vec<Acknowledged>) {
    // A second election would mark the whole log as durable in the hard state.
    let mut cluster = Cluster::create(&ClusterOptions::new(size).wait_time("10"));
    append_config(&cluster, settings);
    cluster.start_all();
    let mut written = Vec::new();
    write_some(&mut cluster.client(0), "key", 20, &mut written);
    let last = written.last().expect("there are writes").revision.to_le_bytes();
    for node in 0..size {
        let path = cluster.node(node).working_directory().join("keva.hints");
        wait_until("the hint", || fs::read(&path).is_ok_and(|hints| hints.get(HINTED_INDEX) == Some(&last)));
    }
    cluster.kill_at_once(&Vec::from_iter(0..size));
    (cluster, written)
}

fn segment(cluster: &mut Cluster, node: usize) -> PathBuf {
    let directory = cluster.node(node).working_directory();
    let newest = file_names(directory).into_iter().filter(|name| name.starts_with("seg-")).max();
    directory.join(newest.expect("a node has a log"))
}

fn lose_last_page(cluster: &mut Cluster, node: usize) {
    let path = segment(cluster, node);
    let mut bytes = fs::read(&path).expect("a readable file");
    let last = bytes.iter().rposition(|byte| *byte != 0).expect("the log has entries");
    bytes[last / PAGE_BYTES * PAGE_BYTES..].fill(0);
    fs::write(path, bytes).expect("a writable file");
}

/// The exit code and all output of a command for the working directory.
fn run_on(directory: &Path, arguments: &[&str]) -> (i32, String) {
    let parent = directory.parent().expect("the cluster's directory");
    let (code, output, errors) =
        outcome(keva(parent).args(arguments).arg("--working-directory").arg(directory));
    (code, output + &errors)
}

/// Checks that the node serves the writes before the lost page, but not the last one, and takes new ones.
fn assert_works_without_the_page(cluster: &Cluster, node: usize, written: &[Acknowledged]) {
    let mut client = cluster.client(node);
    assert_all_there(&mut client, &written[..10]);
    assert_eq!(get(&mut client, "/v1/storage/key/key/19").status, 204);
    assert_eq!(put(&mut client, "after", "v").status, 200);
    assert!(!get(&mut client, "/v1/cluster").text().contains("writes-lost"));
}

#[test]
fn a_node_and_a_check_name_damaged_hints() {
    let (mut cluster, _) = after_a_power_cut(1);
    lose_last_page(&mut cluster, 0);
    fs::write(cluster.node(0).working_directory().join("keva.hints"), [0xff; 120]).expect("a writable file");

    let (code, text) = check(cluster.node(0).working_directory());
    assert!(code == Some(1) && text.contains("keva.hints is damaged"), "{text}");
    cluster.node(0).start();
    wait_said(&mut cluster, 0, 0, &["WARN", "keva.hints is damaged"]);
}

#[test]
fn two_damaged_nodes_wait_for_the_third() {
    let (mut cluster, written) = after_a_power_cut(3);
    let missing = format!("writes up to entry {}", written[19].revision);
    for node in [0, 1] {
        lose_last_page(&mut cluster, node);
        let (code, text) = check(cluster.node(node).working_directory());
        assert!(code == Some(1) && text.contains(&missing) && text.contains("start all nodes"), "{text}");
        cluster.node(node).start();
        wait_said(&mut cluster, node, 0, &["ERROR", &missing, "start all other nodes"]);
    }
    await_status(
        &cluster,
        0,
        &format!("host2 has lost the end of its log, with the {missing}. Start host3,"),
    );
    await_status(&cluster, 0, "the nodes wait for a leader with the writes that host1, host2 lost");
    assert_eq!(get(&mut cluster.client(0), "/v1/storage/key/key/19?timeout=1s").status, 503);

    cluster.node(2).start();
    cluster.wait_all_ready();
    for node in 0..3 {
        assert_all_there(&mut cluster.client(node), &written);
        wait_until("no problem", || {
            get(&mut cluster.client(node), "/v1/cluster").text().contains("\"healthy: ")
        });
        assert!(!cluster.node(node).log_since(0).contains("set aside"), "host{} has started over", node + 1);
    }
}

#[test]
fn three_damaged_nodes_need_a_recovery() {
    let (mut cluster, written) = after_a_power_cut(3);
    for node in 0..3 {
        lose_last_page(&mut cluster, node);
        cluster.node(node).start();
    }
    await_status(&cluster, 0, "stop them all, and run keva recover on each");

    let directory = cluster.node(0).working_directory().to_owned();
    cluster.kill_at_once(&[0, 1]);
    let (code, text) = run_on(&directory, &["recover", "--yes"]);
    assert!(code == 2 && text.contains("host3 answers and may have those writes"), "{text}");
    cluster.node(2).kill();
    let (code, text) = run_on(&directory, &["recover", "--yes"]);
    assert_eq!(code, 0, "{text}");

    cluster.start_node(0);
    for node in [1, 2] {
        let (code, text) = run_on(cluster.node(node).working_directory(), &["backup", "--stale", "saved"]);
        assert_eq!(code, 0, "{text}");
        empty_directory(cluster.node(node).working_directory());
        cluster.node(node).start();
    }
    cluster.wait_all_ready();
    assert_works_without_the_page(&cluster, 2, &written);
}

#[test]
fn an_only_node_refuses_to_start_until_it_is_recovered() {
    let (mut cluster, written) = after_a_power_cut(1);
    lose_last_page(&mut cluster, 0);
    let damaged = fs::read(segment(&mut cluster, 0)).expect("a readable file");
    let directory = cluster.node(0).working_directory().to_owned();
    cluster.node(0).start();
    assert_eq!(cluster.node(0).wait_exit().code(), Some(2));
    wait_said(&mut cluster, 0, 0, &["does not start", "keva recover --working-directory"]);
    assert!(fs::read(segment(&mut cluster, 0)).is_ok_and(|bytes| bytes == damaged), "the log has changed");

    let (code, text) = run_on(&directory, &["backup", "saved"]);
    assert!(code == 1 && text.contains("--stale"), "{text}");
    let (code, text) = run_on(&directory, &["backup", "--stale", "saved"]);
    assert!(code == 0 && text.contains("newer writes are lost"), "{text}");
    let (code, text) = run_on(&directory, &["recover"]);
    assert!(code == 0 && text.starts_with("has everything up to entry "), "{text}");
    assert!(text.contains(&format!("writes up to entry {}", written[19].revision)), "{text}");

    assert_eq!(run_on(&directory, &["recover", "--yes"]).0, 0);
    cluster.start_node(0);
    assert_works_without_the_page(&cluster, 0, &written);
}

#[test]
fn a_node_without_a_vote_may_have_the_only_copy() {
    let (mut cluster, written) = after_a_power_cut_with(2, "votes = false\n");
    lose_last_page(&mut cluster, 0);
    cluster.node(0).start();
    await_status(&cluster, 0, "Start host2, which may have them");

    cluster.node(1).start();
    await_status(&cluster, 0, "run keva recover on each");
    cluster.node(0).kill();
    let (code, text) = run_on(cluster.node(0).working_directory(), &["recover", "--yes"]);
    assert!(code == 2 && text.contains("host2 answers and may have those writes"), "{text}");

    cluster.node(1).kill();
    let (code, text) = run_on(cluster.node(1).working_directory(), &["backup", "--stale", "saved"]);
    assert_eq!(code, 0, "{text}");
    let saved = read(cluster.node(1).working_directory().with_file_name("saved"));
    assert_eq!(saved.matches("\"put\":\"key/").count(), written.len(), "{saved}");
}
