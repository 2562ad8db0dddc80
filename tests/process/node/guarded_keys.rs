//! Keys that needed a token are never served without one: not from a backup, and not after a forgotten secret.

use std::path::Path;

use crate::admin::access::{start, succeed};
use crate::program::{change_config, keva, outcome};
use crate::releases::stored_clusters::unpack_cluster;
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::{get, stop};

/// A key that the stored clusters have too.
const KEY: &str = "/v1/storage/key/app/name";

/// A stopped node with a secret, whose only token is root's. It has saved the backup `saved`.
fn stopped_node() -> Cluster {
    let mut cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add root");
    succeed(&cluster, "put app/name hunter2 --access-file root.access");
    succeed(&cluster, "backup saved --access-file root.access");
    stop(&mut cluster, 0);
    cluster
}

#[track_caller]
fn run(directory: &Path, words: &str) {
    let (code, _, errors) = outcome(keva(directory).args(words.split(' ')));
    assert_eq!(code, 0, "{words}: {errors}");
}

fn restore(cluster: &mut Cluster, file: &str) {
    run(
        cluster.directory(),
        &format!("restore {file} --node-identity host1 --working-directory {file}.data"),
    );
    let directory = cluster.directory().join(format!("{file}.data"));
    cluster.node(0).set_working_directory(&directory);
}

fn drop_secret(cluster: &mut Cluster) {
    change_config(cluster, 0, "secret_file = 'keva.secret'\n[anonymous]\n", "");
}

/// Asserts that the first node ends, and names the way out.
#[track_caller]
fn assert_refuses_to_run(cluster: &mut Cluster) {
    let offset = cluster.node(0).log_length();
    cluster.node(0).start();
    wait_until("the end of the node", || {
        let answer = cluster.client(0).request("GET", &format!("{KEY}?consistency=stale"), &[], b"");
        assert!(!answer.is_ok_and(|answer| answer.status == 200), "the node serves the key");
        !cluster.node(0).is_running()
    });
    let log = cluster.node(0).log_since(offset);
    assert!(log.contains("without one; give this node a secret"), "{log}");
}

#[test]
fn a_node_that_has_checked_tokens_does_not_start_without_its_secret() {
    let mut cluster = stopped_node();
    drop_secret(&mut cluster);
    assert_refuses_to_run(&mut cluster);
}

#[test]
fn a_restored_copy_needs_a_secret_even_if_root_was_the_only_token() {
    let mut cluster = stopped_node();
    let directory = cluster.node(0).working_directory().display().to_string();
    run(cluster.directory(), &format!("backup of-stopped --working-directory {directory}"));

    drop_secret(&mut cluster);
    for file in ["saved", "of-stopped"] {
        restore(&mut cluster, file);
        assert_refuses_to_run(&mut cluster);
    }
}

#[test]
fn a_new_secret_opens_a_restored_copy_to_its_own_root() {
    let mut cluster = stopped_node();
    restore(&mut cluster, "saved");
    run(cluster.directory(), "secret trial.secret");
    change_config(&mut cluster, 0, "keva.secret", "trial.secret");
    cluster.start_node(0);
    assert_eq!(get(&mut cluster.client(0), KEY).status, 401);

    succeed(&cluster, "access add root trial.access --replace --secret-file trial.secret");
    assert_eq!(succeed(&cluster, "get app/name --access-file trial.access"), "hunter2");
}

#[test]
fn an_anonymous_table_opens_the_keys_on_purpose() {
    let mut cluster = stopped_node();
    change_config(&mut cluster, 0, "[anonymous]\n", "[anonymous]\nread = ['']\n");
    cluster.start_node(0);
    assert_eq!(get(&mut cluster.client(0), KEY).text(), "hunter2");
}

/// The last release has left no mark in its directory.
#[test]
fn a_node_with_stored_tokens_does_not_start_without_a_secret() {
    assert_refuses_to_run(&mut unpack_cluster("93f56a7", ""));
}

#[test]
fn a_node_that_never_had_a_cluster_starts_without_its_secret() {
    let options = ClusterOptions::new(3).settings("secret_file = 'keva.secret'\n[anonymous]\n");
    let mut cluster = crate::node::secrets::create(&options);
    cluster.node(0).start();
    wait_until("the node", || cluster.client(0).request("GET", "/livez", &[], b"").is_ok());
    stop(&mut cluster, 0);

    drop_secret(&mut cluster);
    let open_file = cluster.directory().join("changed0.toml");
    (0..3).for_each(|node| cluster.node(node).set_config_file(&open_file));
    cluster.start_all();
    stop(&mut cluster, 0);
    cluster.start_node(0);
}
