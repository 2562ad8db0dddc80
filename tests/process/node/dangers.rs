//! Clusters that seem to work, but would lose data or stop at the next event. The status must say so.

use std::fs;

use crate::node::lost_disks::await_status;
use crate::program::{read, write};
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::{SMALL_FILES, copy_directory, get, put, stop};
use support::node_process::NodeProcess;

fn passes_strictly(cluster: &Cluster, node: usize) -> bool {
    get(&mut cluster.client(node), "/readyz?strict").status == 200
}

fn await_problem(cluster: &Cluster, part: &str) {
    for node in 0..cluster.len() {
        await_status(cluster, node, part);
        assert!(!passes_strictly(cluster, node));
    }
}

fn await_health(cluster: &Cluster) {
    wait_until("a healthy cluster", || (0..cluster.len()).all(|node| passes_strictly(cluster, node)));
}

/// Deletes the files of a node, and waits until all nodes know that.
fn delete_files(cluster: &mut Cluster, node: usize) {
    cluster.node(node).delete_files();
    await_problem(cluster, &format!("files of host{} were deleted", node + 1));
}

#[test]
fn a_clone_that_keeps_trying_is_named_by_every_node() {
    let mut cluster = Cluster::start(3);
    let image = cluster.directory().join("image");
    stop(&mut cluster, 1);
    copy_directory(cluster.node(1).working_directory(), &image);
    cluster.start_node(1);
    await_health(&cluster);

    let original = cluster.peer_address(1);
    let port = original.port() + 10;
    let mut settings = read(cluster.directory().join("keva.toml"));
    for taken in [original.port(), cluster.client_address(1).port()] {
        settings = settings.replace(&taken.to_string(), &(taken + 10).to_string());
    }
    let file = cluster.directory().join("clone.toml");
    write(&file, settings);
    let mut clone = NodeProcess::new("host2", &file, &image, &cluster.directory().join("clone.log"));
    clone.start();

    await_problem(&cluster, &format!(":{port} is refused, but replaces the one at {original}"));
    await_status(&cluster, 0, "degraded: reads and writes work, but a restart of host2");
    clone.assert_running();
    clone.kill();
    await_health(&cluster);
}

#[test]
fn a_replaced_directory_is_named_until_it_is_back() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let path = cluster.node(leader).working_directory().to_owned();
    let old = path.with_extension("old");
    fs::rename(&path, &old).expect("it can be renamed");
    fs::create_dir(&path).expect("the name is free");

    await_problem(&cluster, &format!("the working directory of host{} was replaced", leader + 1));
    assert_eq!(put(&mut cluster.client(leader), "colour", "blue").status, 200);

    fs::rename(&old, &path).expect("it replaces an empty directory");
    await_health(&cluster);
}

#[test]
fn a_relative_path_does_not_follow_its_renamed_parent() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    let home = cluster.directory().join("home");
    fs::create_dir(&home).expect("the name is free");
    cluster.node(0).set_launcher(vec!["env".into(), "--chdir=home".into()]);
    cluster.node(0).set_working_directory("data".as_ref());
    cluster.start_all();

    fs::rename(&home, home.with_extension("old")).expect("it can be renamed");
    fs::create_dir_all(home.join("data")).expect("the name is free");
    await_problem(&cluster, "directory-replaced");
}

#[test]
fn overwrites_leave_followers_without_files_the_space_for_their_repair() {
    let mut cluster = Cluster::start(3);
    let value = "x".repeat(500_000);
    assert_eq!(put(&mut cluster.client(0), "large", &value).status, 200);
    for node in [1, 2] {
        delete_files(&mut cluster, node);
    }
    await_status(&cluster, 0, "reads work, writes do not");

    let mut statuses = (0..100).map(|_| put(&mut cluster.client(0), "large", &value).status);
    assert_eq!(statuses.find(|status| *status != 200), Some(507));
    for node in [1, 2] {
        stop(&mut cluster, node);
        cluster.start_node(node);
    }
    await_health(&cluster);
    assert_eq!(get(&mut cluster.client(2), "/v1/storage/key/large").text(), value);
}

#[test]
fn a_leader_that_can_commit_nothing_does_not_claim_reads() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).settings(SMALL_FILES));
    let leader = cluster.leader();
    let [behind, successor] = cluster.others(leader)[..] else { unreachable!("there are two") };
    delete_files(&mut cluster, behind);
    wait_until("a node falls behind", || {
        assert_eq!(put(&mut cluster.client(leader), "large", &"x".repeat(500_000)).status, 200);
        get(&mut cluster.client(behind), "/readyz").status == 503
    });
    cluster.wait_ready(successor);

    cluster.node(leader).kill();
    await_status(&cluster, successor, "reads and writes do not work: no majority has stored an entry");
    await_status(&cluster, behind, "reads do not work at host");

    cluster.node(successor).delete_files();
    await_status(&cluster, successor, &format!("but repair host{} first", behind + 1));
}
