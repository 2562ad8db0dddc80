//! Another cluster with the same secret answers at the address of a client's cluster.

use std::fs;
use std::process::{Command, Stdio};

use crate::admin::access::{start, succeed};
use crate::program::{keva, outcome, read};
use support::caller::Running;
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::stop;
use support::network;

/// `keva` on a host that has only root's access file, and its own cache.
fn client(cluster: &Cluster, words: &str) -> Command {
    let mut command = keva(cluster.directory());
    command.args(words.split(' ')).env_remove("KEVA_ENDPOINT").env("KEVA_ACCESS_FILE", "root.access");
    command.env("XDG_CACHE_HOME", cluster.directory().join("cache"));
    command
}

#[track_caller]
fn output_of(cluster: &Cluster, words: &str) -> String {
    let (code, output, errors) = outcome(client(cluster, words).args(["--timeout", "4m"]));
    assert_eq!(code, 0, "{words}: {errors}");
    output
}

/// Repeats a command with a short timeout until the other cluster has refused it. It must never succeed.
#[track_caller]
fn assert_refused(cluster: &Cluster, words: &str) {
    wait_until(words, || {
        let (code, output, errors) = outcome(&mut client(cluster, words));
        assert!(code != 0 && output.is_empty(), "{words}: {output}");
        errors.contains("neither restored nor recovered") && errors.contains("delete the client's folder")
    });
}

/// Restarts the only node on this directory.
fn run_on(cluster: &mut Cluster, name: &str) {
    stop(cluster, 0);
    let directory = cluster.directory().join(name);
    cluster.node(0).set_working_directory(&directory);
    cluster.start_node(0);
}

/// A cluster that the client knows. The directory `restored` has a copy, with an older value.
fn known_cluster() -> Cluster {
    let cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add root");
    output_of(&cluster, "put app/db older");
    output_of(&cluster, "backup saved");
    output_of(&cluster, "put app/db precious");
    let restore = ["restore", "saved", "--node-identity", "host1", "--working-directory", "restored"];
    assert_eq!(outcome(keva(cluster.directory()).args(restore)).0, 0);
    cluster
}

#[test]
fn a_client_takes_no_empty_cluster_until_its_cache_is_deleted() {
    if !network::avoid_default_node() {
        return;
    }
    let mut cluster = known_cluster();
    run_on(&mut cluster, "empty");
    assert_refused(&cluster, "get app/db --default none --timeout 1s");
    assert_refused(&cluster, "lock app/lock --timeout 1s -- echo holding");

    // A monitor's check must not move the other commands of its host.
    for words in ["status", "access list", "restore --merge saved"] {
        let (code, _, errors) = outcome(client(&cluster, words).args(["--timeout", "4m"]));
        assert!(code == 0 && errors.contains("other commands refuse it"), "{words}: {errors}");
    }
    assert_refused(&cluster, "get app/db --timeout 1s");

    fs::remove_dir_all(cluster.directory().join("cache/keva")).expect("the client has a cache");
    assert_eq!(output_of(&cluster, "get app/db"), "older");
}

#[test]
fn a_client_takes_a_restored_cluster_and_returns_to_its_first() {
    if !network::avoid_default_node() {
        return;
    }
    let mut cluster = known_cluster();
    let first = cluster.node(0).working_directory().display().to_string();
    run_on(&mut cluster, "restored");
    assert_eq!(output_of(&cluster, "get app/db"), "older");

    run_on(&mut cluster, "empty");
    assert_refused(&cluster, "get app/db --default none --timeout 1s");
    run_on(&mut cluster, &first);
    assert_eq!(output_of(&cluster, "get app/db"), "precious");
}

#[test]
fn a_running_command_waits_out_an_empty_cluster() {
    if !network::avoid_default_node() {
        return;
    }
    let mut cluster = known_cluster();
    let path = cluster.directory().join("states");
    let mut command = client(&cluster, "watch --prefix app/ --all");
    command.stdout(fs::File::create(&path).expect("there is space")).stderr(Stdio::null());
    let _watch = Running(command.spawn().expect("it starts"));
    wait_until("the first state", || read(&path).contains("precious"));

    run_on(&mut cluster, "empty");
    assert_refused(&cluster, "get app/db --timeout 2s");
    run_on(&mut cluster, "restored");
    wait_until("the restored state", || read(&path).contains("older"));
    assert_eq!(read(&path).lines().count(), 2, "{}", read(&path));
}
