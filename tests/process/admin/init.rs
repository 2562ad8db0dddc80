//! `keva init`: a cluster of one host. `tests/system/hosts/first_hour.sh` has the cases with several hosts.

use crate::program::{change_config, keva, outcome};
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::{empty_directory, file_names, get, put, stop, wait_said};

/// One node whose `--join` names only itself.
fn lone_node() -> Cluster {
    let mut cluster = Cluster::create(&ClusterOptions::new(1).wait_time("0.1"));
    let line = format!("exec \"$0\" --join {} \"$@\"", cluster.peer_address(0));
    cluster.node(0).set_launcher(vec!["sh".into(), "-c".into(), line]);
    cluster
}

fn init(cluster: &mut Cluster) -> (i32, String, String) {
    let mut command = keva(cluster.directory());
    command.args(["init", "--node-identity", "host1", "--working-directory"]);
    outcome(command.arg(cluster.node(0).working_directory()))
}

fn start_without_a_cluster(cluster: &mut Cluster) {
    let offset = cluster.node(0).log_length();
    cluster.node(0).start();
    wait_said(cluster, 0, offset, &["names only this host", "run keva init --node-identity host1 once"]);
    wait_until("the refusal of a write", || {
        let answer = cluster.client(0).request("PUT", "/v1/storage/key/k?timeout=10ms", &[], b"v");
        answer.is_ok_and(|answer| answer.status == 503)
    });
}

#[test]
fn only_keva_init_creates_the_cluster_of_a_lone_host() {
    check_lone_host(lone_node());
}

/// The node listens only on loopback, but its address is one that other hosts could reach.
#[test]
fn only_keva_init_creates_the_cluster_of_a_keva_toml_with_one_host() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1).settings("cluster = 'home'\n"));
    let address = format!("address = '{}'", cluster.ip());
    change_config(&mut cluster, 0, &address, &format!("address = '192.0.2.11'\nbind_{address}"));
    check_lone_host(cluster);
}

fn check_lone_host(mut cluster: Cluster) {
    start_without_a_cluster(&mut cluster);
    let (code, _, errors) = init(&mut cluster);
    assert!(code == 2 && errors.contains("stop it first"), "{errors}");

    stop(&mut cluster, 0);
    let (code, output, errors) = init(&mut cluster);
    assert!(code == 0 && output.starts_with("created a cluster with the node host1"), "{errors}");
    cluster.start_node(0);
    let written = put(&mut cluster.client(0), "k", "v");
    assert!(written.revision().is_some_and(|revision| revision < 10), "{written:?}");

    cluster.node(0).kill();
    let files = file_names(cluster.node(0).working_directory());
    let (code, _, errors) = init(&mut cluster);
    assert!(code == 2 && errors.contains("already has the data of a node"), "{errors}");
    assert!(!errors.contains("empty the directory"), "it has the only copy: {errors}");
    assert_eq!(file_names(cluster.node(0).working_directory()), files);
    cluster.start_node(0);
    assert_eq!(get(&mut cluster.client(0), "/v1/storage/key/k").text(), "v");

    stop(&mut cluster, 0);
    empty_directory(cluster.node(0).working_directory());
    start_without_a_cluster(&mut cluster);
}
