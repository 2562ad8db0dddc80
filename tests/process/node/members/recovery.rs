//! `keva recover` makes a new cluster after the loss of a majority.

use super::{assert_recovers, page, recover, run, wait_members};
use crate::failover::slow_disks::prepare_slow_disk;
use crate::program::change_config;
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::{empty_directory, flip_bit, get, put, stop, wait_said, write_some};
use support::synced::wait_all_synced;
use support::workload::assert_all_there;

// Two of three hosts are lost. `keva recover` reports what the third has, and makes a new cluster of it.
#[test]
fn a_lost_majority() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5"));
    let mut kept = Vec::new();
    write_some(&mut cluster.client(0), "before", 50, &mut kept);
    assert_all_there(&mut cluster.client(2), &kept);
    wait_all_synced(&cluster);
    let running = recover(cluster.node(2).working_directory(), &[]);
    assert!(running.0 == Some(2) && running.1.contains("in use by process"), "{}", running.1);
    cluster.node(2).kill();
    let needless = recover(cluster.node(2).working_directory(), &["--yes"]);
    assert!(needless.0 == Some(2) && needless.1.contains("start this node as usual"), "{}", needless.1);
    for node in [0, 1] {
        cluster.node(node).kill();
        empty_directory(cluster.node(node).working_directory());
    }
    let directory = cluster.node(2).working_directory().to_owned();
    for _ in 0..2 {
        let (code, text) = recover(&directory, &[]);
        let has_all = text.starts_with("has everything up to entry ") && text.contains("host1, host2, host3");
        assert!(code == Some(0) && has_all, "it only says so: {text}");
    }
    let (code, text) = recover(&directory, &["--yes"]);
    assert!(code == Some(0) && text.starts_with("done: revisions continue after "), "{text}");
    let again = recover(&directory, &["--yes"]);
    assert!(again.0 == Some(2) && again.1.contains("this node is the only voter"), "{}", again.1);
    cluster.start_node(2);
    assert_all_there(&mut cluster.client(2), &kept);
    let revision = put(&mut cluster.client(2), "after", "v").revision().expect("a revision");
    assert!(revision > 1_000_000_000_000, "{revision}");
}

// The recovered cluster is lost too, and another node of the first cluster is recovered.
#[test]
fn a_second_recovery_repeats_no_revision() {
    let mut cluster = Cluster::start(3);
    assert_eq!(put(&mut cluster.client(0), "config", "base").status, 200);
    wait_all_synced(&cluster);
    cluster.kill_at_once(&[0, 1, 2]);

    let revisions = [0, 1].map(|node| {
        assert_recovers(&mut cluster, node);
        cluster.start_node(node);
        let revision = put(&mut cluster.client(node), "config", "new").revision().expect("a revision");
        stop(&mut cluster, node);
        revision
    });
    assert!(revisions[1] > revisions[0], "{revisions:?}");
}

// The survivor was down during the last writes, so a backup may be newer than its data.
#[test]
fn a_survivor_says_when_its_last_write_was() {
    let mut cluster = Cluster::start(3);
    assert_eq!(put(&mut cluster.client(2), "k", "old").status, 200);
    wait_all_synced(&cluster);
    let answer = get(&mut cluster.client(2), "/v1/storage/key/k");
    let written = answer.header("Keva-Written").expect("a time").to_owned();
    cluster.kill_at_once(&[0, 1, 2]);

    let (code, text) = recover(cluster.node(2).working_directory(), &[]);
    assert!(code == Some(0) && text.contains(&format!("\nthe last write here is from {written};")), "{text}");
}

// The node has set its damaged log aside, and has no other data.
#[test]
fn a_survivor_names_the_files_that_it_has_set_aside() {
    let mut cluster = Cluster::start(3);
    assert_eq!(put(&mut cluster.client(2), "k", "a-needle-in-the-log").status, 200);
    (0..3).rev().for_each(|node| stop(&mut cluster, node));
    let directory = cluster.node(2).working_directory().to_owned();
    let (file, _) = flip_bit(&directory, "a-needle-in-the-log");
    cluster.node(2).start();
    wait_said(&mut cluster, 2, 0, &["set aside"]);
    cluster.node(2).kill();

    let (code, text) = recover(&directory, &[]);
    assert!(
        code == Some(2) && text.contains(&format!("were set aside: damaged-2-{file}. Use another node")),
        "{text}"
    );
}

// The node was still catching up after it had set its log aside, so those files may have more than its new log.
#[test]
fn a_recovery_waits_until_the_files_that_were_set_aside_are_moved() {
    let mut cluster = Cluster::start(3);
    assert_eq!(put(&mut cluster.client(2), "k", "v").status, 200);
    cluster.kill_at_once(&[0, 1, 2]);
    let directory = cluster.node(2).working_directory().to_owned();
    let set_aside = directory.join("damaged-1-seg-0000000001.log");
    std::fs::write(&set_aside, "newer writes").expect("there is space");
    let hard_state = || std::fs::read(directory.join("hard-state")).expect("it exists");
    let before = hard_state();

    let (code, text) = recover(&directory, &["--yes"]);
    assert!(code == Some(2) && text.contains("first move them to another directory"), "{text}");
    assert!(hard_state() == before, "a refusal writes nothing");

    std::fs::rename(set_aside, cluster.directory().join("saved.log")).expect("it is still there");
    assert_recovers(&mut cluster, 2);
}

// The survivor answers a read before its own disk has the value.
#[test]
fn a_survivor_with_a_slow_disk_has_what_it_has_synced() {
    let mut cluster = Cluster::create(&ClusterOptions::new(3).wait_time("0.5"));
    let switches = [1, 2].map(|node| (node, prepare_slow_disk(&mut cluster, node)));
    cluster.start_all();
    let leader = cluster.leader();
    let (survivor, switch) = switches.into_iter().find(|(node, _)| *node != leader).expect("a follower");
    std::fs::write(&switch, "").expect("it can be written");
    let mut kept = Vec::new();
    write_some(&mut cluster.client(leader), "before", 5, &mut kept);
    assert_all_there(&mut cluster.client(survivor), &kept);

    wait_all_synced(&cluster);
    cluster.kill_at_once(&[0, 1, 2]);
    std::fs::remove_file(switch).expect("it exists");
    assert_recovers(&mut cluster, survivor);
    cluster.start_node(survivor);
    assert_all_there(&mut cluster.client(survivor), &kept);
}

// A script recovers both survivors. Both clusters work, and both report the problem. The test follows their advice.
#[test]
fn two_survivors_are_recovered() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(5).wait_time("0.5"));
    write_some(&mut cluster.client(0), "before", 5, &mut Vec::new());
    (0..5).for_each(|node| cluster.node(node).kill());
    for node in [0, 1] {
        assert_recovers(&mut cluster, node);
        cluster.start_node(node);
    }
    for (node, other) in [(0, "host2"), (1, "host1")] {
        assert_eq!(put(&mut cluster.client(node), "k", other).status, 200);
        let problem = format!("two clusters of one: this one, and that of {other}");
        wait_problem(&cluster, node, &problem);
        wait_said(&mut cluster, node, 0, &["WARN", &problem]);
        let (code, text) = strict_status(&cluster, node);
        assert!(code == Some(1) && text.contains("keva backup --working-directory"), "{text}");
    }
    join_again(&mut cluster, &[1]);
    wait_members(&cluster, 0, &[("host1", true), ("host2", false)]);
    let value = || get(&mut cluster.client(1), "/v1/storage/key/k").text();
    wait_until("its keys", || value() == "host2");
    wait_until("no other cluster", || !problems(&cluster, 0).contains("two clusters"));
}

// A majority comes back after the last node was recovered without it. The test follows both ways that the nodes advise.
#[test]
fn a_majority_returns_after_a_recovery() {
    for is_kept in [false, true] {
        let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5"));
        assert_eq!(put(&mut cluster.client(0), "k", "before").status, 200);
        (0..3).for_each(|node| cluster.node(node).kill());
        assert_recovers(&mut cluster, 2);
        cluster.start_node(2);
        assert_eq!(put(&mut cluster.client(2), "k", "after").status, 200);
        [0, 1].iter().for_each(|node| cluster.node(*node).start());
        cluster.wait_leader(&[0, 1]);
        [0, 1].iter().for_each(|node| wait_problem(&cluster, *node, "a new cluster from the data of host3"));
        wait_problem(&cluster, 2, "that of host1, host2");
        let refused = put(&mut cluster.client(0), "k", "old");
        assert!(refused.status == 503 && refused.text().contains("given-up"), "{}", refused.text());
        let detail = refused.json();
        let command =
            detail["detail"].as_str().and_then(|it| it.split("run: keva ").nth(1)).expect("a command");
        assert_eq!(get(&mut cluster.client(1), "/v1/storage/key/k").status, 503);
        let stale = || get(&mut cluster.client(1), "/v1/storage/key/k?consistency=stale").text();
        wait_until("its log to be applied", || stale() == "before");
        if is_kept {
            let (code, text) = run(&command.split(' ').collect::<Vec<&str>>());
            assert_eq!(code, Some(0), "{text}");
            [0, 1].iter().for_each(|node| wait_members(&cluster, *node, &[("host1", true), ("host2", true)]));
            assert_eq!(put(&mut cluster.client(1), "k", "on").status, 200);
            wait_problem(&cluster, 0, "that of host3");
            join_again(&mut cluster, &[2]);
        } else {
            join_again(&mut cluster, &[0, 1]);
        }
        cluster.wait_all_ready();
        let expected = if is_kept { "on" } else { "after" };
        (0..3).for_each(|node| {
            assert_eq!(get(&mut cluster.client(node), "/v1/storage/key/k").text(), expected);
        });
    }
}

// By mistake, a copy of a member's directory is recovered and runs elsewhere while that member is down. The cluster reports
// this and keeps working.
#[test]
fn a_recovered_disk_copy_does_not_stop_the_cluster() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5"));
    cluster.node(2).kill();
    let (code, text) = recover(cluster.node(2).working_directory(), &["--yes"]);
    assert!(code == Some(2) && text.contains("something answers"), "{text}");
    // The other nodes are not reachable from where the copy is recovered.
    [0, 1].iter().for_each(|node| cluster.node(*node).kill());
    assert_recovers(&mut cluster, 2);
    let port = cluster.peer_address(2).port();
    change_config(&mut cluster, 2, &format!("'{port}'"), &format!("'{}'", port + 100));
    (0..3).for_each(|node| cluster.node(node).start());
    cluster.wait_leader(&[0, 1]);
    [0, 1].iter().for_each(|node| wait_problem(&cluster, *node, "that of host3"));
    assert_eq!(put(&mut cluster.client(0), "k", "v").status, 200);
}

/// Follows the advice for nodes of a second cluster with the same data: back them up, empty them, and let them join.
fn join_again(cluster: &mut Cluster, nodes: &[usize]) {
    nodes.iter().for_each(|node| stop(cluster, *node));
    for node in nodes {
        let directory = cluster.node(*node).working_directory().to_owned();
        let saved = cluster.directory().join("saved");
        let [from, to] = [&directory, &saved].map(|path| path.to_str().expect("text"));
        let (code, text) = run(&["backup", "--working-directory", from, to]);
        assert_eq!(code, Some(0), "{text}");
        empty_directory(&directory);
    }
    nodes.iter().for_each(|node| cluster.node(*node).start());
}

fn problems(cluster: &Cluster, by: usize) -> String {
    page(cluster, by)["problems"].to_string()
}

fn wait_problem(cluster: &Cluster, by: usize, text: &str) {
    wait_until(text, || problems(cluster, by).contains(text));
}

fn strict_status(cluster: &Cluster, by: usize) -> (Option<i32>, String) {
    run(&["status", "--strict", "--endpoint", &cluster.client_address(by).to_string()])
}
