//! Real nodes join, move and leave. Clients see no error, and no data is lost.

mod recovery;

use std::net::SocketAddr;
use std::path::Path;

use serde_json::json;

use crate::manual::readme::block_with;
use crate::program::{append_config, change_config, read, save_directory, write};
use support::cluster::{Cluster, ClusterOptions, node_table, wait_for, wait_until};
use support::disks::{empty_directory, file_names, flip_bit, get, put, stop, write_some};
use support::http_client::HttpClient;
use support::launch;
use support::loopback::LoopbackAddress;
use support::network;
use support::node_process::NodeProcess;
use support::synced::wait_all_synced;
use support::workload::{Writer, assert_all_there};

/// `/v1/cluster` of the node `by`.
fn page(cluster: &Cluster, by: usize) -> serde_json::Value {
    get(&mut cluster.client(by), "/v1/cluster").json()
}

/// The members as the node `by` knows them: the name, and whether the member votes.
fn members(cluster: &Cluster, by: usize) -> Vec<(String, bool)> {
    let page = page(cluster, by);
    let members = page["members"].as_array().expect("members").iter();
    members.map(|it| (it["identity"].as_str().expect("a name").into(), it["votes"] == true)).collect()
}

fn wait_members(cluster: &Cluster, by: usize, expected: &[(&str, bool)]) {
    let expected: Vec<(String, bool)> =
        expected.iter().map(|(name, votes)| ((*name).into(), *votes)).collect();
    wait_until(&format!("{expected:?}"), || members(cluster, by) == expected);
}

/// The files of three nodes. The first one runs, with a keva.toml that names no other node.
fn first_node_alone() -> Cluster {
    let mut cluster = Cluster::create(&ClusterOptions::new(3).wait_time("0.5"));
    let text = read(cluster.directory().join("keva.toml"));
    let second = text.match_indices("[[node]]").nth(1).expect("there are three").0;
    change_config(&mut cluster, 0, &text[second..], "");
    cluster.start_node(0);
    cluster
}

/// What `keva remove` prints, or its error.
fn remove(endpoint: SocketAddr, name: &str) -> (Option<i32>, String) {
    run(&["remove", name, "--endpoint", &endpoint.to_string()])
}

fn run(arguments: &[&str]) -> (Option<i32>, String) {
    let output = launch::keva().args(arguments).output().expect("the program starts");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    (output.status.code(), text)
}

/// Checks that a removed node exits with a message when it is started with its old directory.
fn assert_stays_out(cluster: &mut Cluster, node: usize) {
    let offset = cluster.node(node).log_length();
    cluster.node(node).start();
    assert_ends(cluster, node, offset, 3, "was removed from its cluster");
}

fn assert_ends(cluster: &mut Cluster, node: usize, offset: u64, code: i32, why: &str) {
    let status = cluster.node(node).wait_exit();
    let said = cluster.node(node).log_since(offset);
    assert!(status.code() == Some(code) && said.contains(why), "{status}: {said}");
}

fn stop_writers(cluster: &Cluster, writers: Vec<Writer>, what: &str) {
    for writer in writers {
        let seen = writer.stop();
        assert!(seen.failed_writes.is_empty(), "{what}: {}", seen.failed_writes[0]);
        assert_all_there(&mut cluster.client(0), &seen.acknowledged);
    }
}

// The line of the help, as it is written. Only the addresses and the pause come from a file, because all share one host.
#[test]
fn new_hosts_create_a_cluster_as_the_help_says() {
    let line = block_with("sh", "keva --join host1,host2,host3").concat();
    let mut cluster =
        Cluster::create(&ClusterOptions::new(3).wait_time("0.5").settings("[anonymous]\nwrite = ['']\n"));
    let secret = cluster.directory().join("keva.secret");
    assert_eq!(run(&["secret", secret.to_str().expect("text")]).0, Some(0));
    for node in (0..3).rev() {
        let at_address = |line: String, node: usize| {
            line.replace(&format!("host{}", node + 1), &cluster.peer_address(node).to_string())
        };
        let line = (0..3).fold(line.replacen("keva", "exec \"$0\"", 1), at_address);
        cluster.node(node).set_launcher(vec!["sh".into(), "-c".into(), format!("{line} \"$@\"")]);
        cluster.node(node).start();
    }
    cluster.wait_all_ready();
    wait_members(&cluster, 0, &[("host1", true), ("host2", true), ("host3", true)]);
    assert_eq!(put(&mut cluster.client(0), "k", "v").status, 200);
    assert_eq!(get(&mut cluster.client(2), "/v1/storage/key/k").text(), "v");
}

// The same `--join` on every host turns a single node into a cluster of three. The second node gets no vote until the third
// has joined.
#[test]
fn one_node_becomes_three() {
    let mut cluster = first_node_alone();
    stop(&mut cluster, 0);
    let roll_back = save_directory(&mut cluster, 0);
    let contacts = (0..3).map(|node| cluster.peer_address(node).to_string()).collect::<Vec<_>>().join(",");
    for node in 0..3 {
        cluster.node(node).set_launcher(vec!["env".into(), format!("KEVA_JOIN={contacts}")]);
    }
    cluster.start_node(0);
    let writers = vec![Writer::start(cluster.client_address(0), "grows".into())];
    cluster.node(1).start();
    wait_members(&cluster, 0, &[("host1", true), ("host2", false)]);
    cluster.node(1).kill();
    assert_eq!(put(&mut cluster.client(0), "k", "v").status, 200, "it does not depend on the second");
    cluster.node(1).start();
    cluster.node(2).start();
    let all = [("host1", true), ("host2", true), ("host3", true)];
    (0..3).for_each(|node| wait_members(&cluster, node, &all));
    cluster.wait_all_ready();
    stop_writers(&cluster, writers, "one to three");
    // The last node had little time to store anything, but still knows that it was a member.
    cluster.node(2).kill();
    let (code, text) = remove(cluster.client_address(0), "host3");
    assert_eq!(code, Some(0), "{text}");
    assert_stays_out(&mut cluster, 2);
    empty_directory(cluster.node(2).working_directory());
    cluster.start_node(2);
    wait_members(&cluster, 2, &all);
    // From now on, any one node can fail, even the first.
    cluster.node(0).kill();
    cluster.wait_leader(&[1, 2]);
    assert_eq!(get(&mut cluster.client(2), "/v1/storage/key/k").text(), "v");
    // A disk copy from the time as a single node serves until it meets the others. Then it exits, keeps its data, and does
    // not disturb them.
    [1, 2].iter().for_each(|node| cluster.node(*node).kill());
    roll_back();
    let offset = cluster.node(0).log_length();
    cluster.start_node(0);
    write_some(&mut cluster.client(0), "copy", 50, &mut Vec::new());
    stop(&mut cluster, 0);
    cluster.start_node(0);
    [1, 2].iter().for_each(|node| cluster.node(*node).start());
    assert_ends(&mut cluster, 0, offset, 2, "the node was the only voter");
    assert_stays_out(&mut cluster, 0);
    let (code, text) = recover(cluster.node(0).working_directory(), &[]);
    assert!(code == Some(0) && text.contains("the members were host1"), "what it has can be had: {text}");
    cluster.wait_leader(&[1, 2]);
    assert_eq!(get(&mut cluster.client(2), "/v1/storage/key/k").text(), "v");
}

// A single node has a default name. With its first keva.toml it takes the name from there, and keeps its data.
#[test]
fn a_single_node_is_renamed() {
    let mut cluster = Cluster::start(1);
    assert_eq!(put(&mut cluster.client(0), "k", "v").status, 200);
    stop(&mut cluster, 0);
    let text = read(cluster.directory().join("keva.toml"));
    let (file, log) = (cluster.directory().join("pi.toml"), cluster.directory().join("pi.log"));
    write(&file, text.replace("host1", "pi2"));
    for _ in 0..2 {
        let mut node = NodeProcess::new("pi2", &file, cluster.node(0).working_directory(), &log);
        node.start();
        let value = || cluster.client(0).request("GET", "/v1/storage/key/k", &[], b"").ok();
        wait_for("its data", || value().filter(|answer| answer.status == 200 && answer.text() == "v"));
        wait_members(&cluster, 0, &[("pi2", true)]);
        node.kill();
    }
    let offset = cluster.node(0).log_length();
    cluster.node(0).start();
    assert_ends(&mut cluster, 0, offset, 2, "belongs to the node \"pi2\"");
}

// A node that waits for the hosts of its list takes another name. A member does not.
#[test]
fn a_new_node_is_renamed() {
    let mut cluster = Cluster::create(&ClusterOptions::new(2).wait_time("0.5"));
    let join = format!("KEVA_JOIN={},{}", cluster.peer_address(0), cluster.peer_address(1));
    let (file, log) = (cluster.directory().join("pi.toml"), cluster.directory().join("pi.log"));
    write(&file, read(cluster.directory().join("keva.toml")).replace("host1", "pi"));
    let mut pi = NodeProcess::new("pi", &file, cluster.node(0).working_directory(), &log);
    pi.set_launcher(vec!["env".into(), join.clone()]);
    pi.start();
    wait_until("its first start", || pi.log_since(0).contains("waiting for"));
    pi.kill();
    (0..2).for_each(|node| cluster.node(node).set_launcher(vec!["env".into(), join.clone()]));
    cluster.start_all();
    wait_members(&cluster, 0, &[("host1", true), ("host2", false)]);
    cluster.node(0).kill();
    pi.start();
    assert!(pi.wait_exit().code() == Some(2) && pi.log_since(0).contains("belongs to the node \"host1\""));
}

// The disk copy was made during the process in which the other nodes joined, so they cannot tell it by its process ID. It
// does not know them, and must not make them exit for that reason.
#[test]
fn an_old_disk_of_the_first_node_evicts_no_member() {
    let mut cluster = first_node_alone();
    let roll_back = save_directory(&mut cluster, 0);
    let join = format!("KEVA_JOIN={}", cluster.peer_address(0));
    [1, 2].iter().for_each(|node| cluster.node(*node).set_launcher(vec!["env".into(), join.clone()]));
    [1, 2].iter().for_each(|node| cluster.node(*node).start());
    cluster.wait_all_ready();
    wait_members(&cluster, 2, &[("host1", true), ("host2", true), ("host3", true)]);
    wait_all_synced(&cluster);
    (0..3).for_each(|node| cluster.node(node).kill());
    roll_back();
    // Each start writes a new configuration entry.
    for start in 0..3 {
        cluster.start_node(0);
        write_some(&mut cluster.client(0), &format!("copy{start}"), 10, &mut Vec::new());
        stop(&mut cluster, 0);
    }
    let offset = cluster.node(0).log_length();
    (0..3).for_each(|node| cluster.node(node).start());
    assert_ends(&mut cluster, 0, offset, 2, "was the only voter");
    cluster.wait_leader(&[1, 2]);
    write_some(&mut cluster.client(1), "on", 50, &mut Vec::new());
    write_some(&mut cluster.client(2), "on", 50, &mut Vec::new());
}

// No node can tell the only voter that it was rolled back to a time after its last start. The learner, which has more
// entries, keeps them.
#[test]
fn the_only_voter_is_rolled_back() {
    let mut cluster = Cluster::create(&ClusterOptions::new(2).wait_time("0.5"));
    append_config(&cluster, "votes = false\n");
    cluster.start_all();
    let roll_back = save_directory(&mut cluster, 0);
    let mut kept = Vec::new();
    write_some(&mut cluster.client(0), "kept", 20, &mut kept);
    wait_all_synced(&cluster);
    assert_all_there(&mut cluster.client(1), &kept);
    cluster.node(0).kill();
    roll_back();
    let offset = cluster.node(1).log_length();
    cluster.start_node(0);
    assert_ends(&mut cluster, 1, offset, 2, "This node keeps its data");
    cluster.node(0).kill();
    assert_recovers(&mut cluster, 1);
    cluster.start_node(1);
    assert_all_there(&mut cluster.client(1), &kept);
}

// The same keva.toml and empty directories create a cluster with a new ID.
#[test]
fn every_cluster_has_its_own_id() {
    let mut cluster = Cluster::start(1);
    let id = |cluster: &Cluster| page(cluster, 0)["cluster"].as_str().expect("an ID").to_owned();
    let first = id(&cluster);
    cluster.node(0).kill();
    empty_directory(cluster.node(0).working_directory());
    cluster.start_node(0);
    assert_ne!(first, id(&cluster));
}

// First one host moves, then two hosts swap addresses, and then all move at once.
#[test]
fn hosts_get_new_addresses() {
    if !network::avoid_default_node() {
        return;
    }
    let addresses: Vec<LoopbackAddress> = (0..6).map(|_| LoopbackAddress::take()).collect();
    let ip = |slot: usize| addresses[slot].ip().to_string();
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let start = |slots: [usize; 3], host: usize, is_told_all: bool| {
        let (name, path) = (format!("host{host}"), scratch.path());
        let table = |host: usize| {
            node_table(&format!("host{host}"), addresses[slots[host]].ip(), 8370, 8380) + "wait_time = 0.5\n"
        };
        let hosts = if is_told_all { 0..3 } else { host..host + 1 };
        let file = path.join(format!("{name}.toml"));
        write(&file, hosts.map(table).collect::<String>());
        let mut node = NodeProcess::new(&name, &file, &path.join(&name), &path.join(format!("{name}.log")));
        if !is_told_all {
            let join = format!("KEVA_JOIN={}", slots.map(ip).join(","));
            node.set_launcher(vec!["env".into(), join]);
        }
        node.start();
        node
    };
    let wait = |slots: [usize; 3]| {
        for slot in slots {
            let mut client = HttpClient::new(format!("{}:8380", ip(slot)).parse().expect("an address"));
            wait_for("a node at its address", || {
                let answer = client.request("GET", "/readyz", &[], b"").ok()?;
                (answer.status == 200).then_some(())
            });
        }
    };
    let (first, second, swapped, third) = ([0, 1, 2], [0, 1, 3], [1, 0, 3], [4, 5, 2]);
    let mut nodes = [0, 1, 2].map(|host| start(first, host, true));
    wait(first);
    // Only the file of the host that has moved is changed.
    nodes[2].kill();
    nodes[2] = start(second, 2, true);
    wait(second);
    nodes[..2].iter_mut().for_each(NodeProcess::kill);
    (nodes[0], nodes[1]) = (start(swapped, 0, true), start(swapped, 1, true));
    wait(swapped);
    nodes.iter_mut().for_each(NodeProcess::kill);
    nodes = [0, 1, 2].map(|host| start(third, host, false));
    wait(third);
    drop(nodes);
}

// Clients of the other nodes see no error while a host is replaced by one with an empty disk.
#[test]
fn a_host_is_replaced() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5"));
    let node = cluster.leader();
    let others = cluster.others(node);
    let start = |other: &usize| Writer::start(cluster.client_address(*other), format!("{node}-{other}"));
    let writers = others.iter().map(start).collect();
    cluster.node(node).kill();
    empty_directory(cluster.node(node).working_directory());
    cluster.start_node(node);
    wait_members(&cluster, others[0], &[("host1", true), ("host2", true), ("host3", true)]);
    stop_writers(&cluster, writers, "a host is replaced");
}

// A read-only node has all data and serves reads. Writes do not wait for it.
#[test]
fn a_read_only_node() {
    let mut cluster = Cluster::create(&ClusterOptions::new(4).wait_time("0.5"));
    append_config(&cluster, "votes = false\n");
    cluster.start_all();
    let all = [("host1", true), ("host2", true), ("host3", true), ("host4", false)];
    wait_members(&cluster, 3, &all);
    cluster.node(2).kill();
    cluster.node(3).pause();
    assert_eq!(put(&mut cluster.client(0), "k", "a-needle").status, 200, "two of three are enough");
    cluster.node(3).resume();
    assert_eq!(get(&mut cluster.client(3), "/v1/storage/key/k").text(), "a-needle");
    assert_eq!(members(&cluster, 0), all.map(|(name, votes)| (name.to_owned(), votes)));
    // If its disk is damaged, it gets all data again and then deletes the damaged files.
    stop(&mut cluster, 3);
    let directory = cluster.node(3).working_directory().to_owned();
    flip_bit(&directory, "a-needle");
    cluster.start_node(3);
    assert_eq!(get(&mut cluster.client(3), "/v1/storage/key/k").text(), "a-needle");
    wait_until("the damaged files to go", || {
        let is_damaged = |name: &String| name.starts_with("damaged-");
        !file_names(&directory).iter().any(is_damaged)
    });
}

// The output and the effect of `keva remove`.
#[test]
fn a_node_is_removed() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5"));
    let endpoint = cluster.client_address(0);
    let (code, text) = remove(endpoint, "host9");
    assert!(code == Some(1) && text.contains("the nodes are host1, host2, host3"), "{text}");
    stop(&mut cluster, 2);
    // While one of three nodes is down, neither of the others can be removed.
    let (code, text) = remove(endpoint, "host2");
    assert!(code == Some(1) && text.contains("host2 is needed as long as host3 does not answer"), "{text}");
    let (code, text) = remove(endpoint, "host3");
    assert_eq!(
        (code, text.as_str()),
        (Some(0), "removed host3; 2 nodes vote, and both have to run: start another one\n")
    );
    assert_eq!(members(&cluster, 0), [("host1".into(), true), ("host2".into(), true)]);

    // The removed node does not rejoin, however often it is started.
    for _ in 0..2 {
        assert_stays_out(&mut cluster, 2);
    }
    assert_eq!(put(&mut cluster.client(1), "k", "v").status, 200, "the cluster still works");
    // It is still in the keva.toml of the others, which has no effect.
    stop(&mut cluster, 1);
    cluster.start_node(1);
    assert_eq!(members(&cluster, 1).len(), 2);
    assert_eq!(
        page(&cluster, 1)["notes"],
        json!([
            "keva.toml of host2 still names host3, which is not a member; this is harmless",
            "only two nodes vote, so the loss of either stops reads and writes: add a third node; see keva help cluster"
        ])
    );
    let directory = cluster.node(2).working_directory().to_str().expect("text").to_owned();
    let (code, text) = run(&["check", "--working-directory", &directory]);
    assert!(code == Some(0) && text.contains("SOUND: no node starts on it"), "its data is there: {text}");
    // With an empty directory it is a new node.
    empty_directory(cluster.node(2).working_directory());
    cluster.start_node(2);
    wait_members(&cluster, 0, &[("host1", true), ("host2", true), ("host3", true)]);

    // The leader can be removed, too. It transfers leadership first.
    let leader = cluster.leader();
    let other = cluster.others(leader)[0];
    let (code, text) = remove(cluster.client_address(other), &format!("host{}", leader + 1));
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(members(&cluster, other).len(), 2);
    assert_eq!(cluster.node(leader).wait_exit().code(), Some(3), "it ends by itself");
    // So can the node that gets the request.
    let itself = format!("host{}", other + 1);
    assert_eq!(remove(cluster.client_address(other), &itself), (Some(0), format!("removed {itself}\n")));
}

/// What `keva recover` prints, or its error.
fn recover(directory: &Path, more: &[&str]) -> (Option<i32>, String) {
    run(&[&["recover", "--working-directory", directory.to_str().expect("text")], more].concat())
}

fn assert_recovers(cluster: &mut Cluster, node: usize) {
    let (code, text) = recover(cluster.node(node).working_directory(), &["--yes"]);
    assert_eq!(code, Some(0), "{text}");
}
