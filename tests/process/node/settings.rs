//! Settings that adapt a node to the place where it runs: `leads`, and `--host-names`.

use std::net::TcpListener;

use crate::program::{change_config, keva, outcome};
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::disks::file_names;
use support::failover::make_leader;
use support::http_client::Connection;

/// Only the file of host3 has the setting.
#[test]
fn a_tiebreaker_gives_up_leadership() {
    let mut cluster = Cluster::create(&ClusterOptions::new(3).wait_time("1"));
    change_config(&mut cluster, 2, "identity = 'host3'\n", "identity = 'host3'\nleads = false\n");
    cluster.start_all();
    make_leader(&cluster, 0);

    // host3 gets the newest log, so only it can win the next election.
    cluster.node(1).kill();
    assert_eq!(cluster.client(0).ask("PUT", "/v1/storage/key/k", &[], b"v").status, 200);
    cluster.node(0).kill();
    let offset = cluster.node(2).log_length();
    cluster.start_node(1);
    wait_until("host2 to lead", || cluster.leader_by(2).as_deref() == Some("host2"));
    wait_until("the reason in the log", || cluster.node(2).log_since(offset).contains("has leads = false"));
    assert_eq!(cluster.client(1).ask("GET", "/v1/storage/key/k", &[], b"").text(), "v");

    let status = cluster.client(1).ask("GET", "/v1/cluster", &[], b"").text();
    assert_eq!(status.matches("\"leads\": false").count(), 1, "{status}");
}

#[cfg(feature = "tls")]
#[test]
fn the_file_for_a_tiebreaker_in_the_help_is_valid() {
    use crate::manual::readme::blocks;
    use crate::program::write;

    let scratch = tempfile::tempdir().expect("a scratch directory");
    write(scratch.path().join("keva.toml"), blocks("toml tiebreaker").concat().join("\n"));
    assert_eq!(outcome(keva(scratch.path()).args(["secret", "keva.secret"])).0, 0);

    let words = "check-config --config-file keva.toml --node-identity router --join host1,host2,router";
    let (code, output, errors) = outcome(keva(scratch.path()).args(words.split(' ')));
    assert!(code == 0 && output.starts_with("node router, clients on 192.0.2.1:8380"), "{output}{errors}");
}

#[test]
fn host_names_come_from_the_file_and_from_the_flag_or_the_variable() {
    let variable = ["env", "KEVA_HOST_NAMES=keva.lan, db.lan.,"];
    let flag = ["sh", "-c", "exec \"$0\" --host-names keva.lan --host-names db.lan \"$@\""];
    for launcher in [&variable[..], &flag[..]] {
        let mut cluster = Cluster::create(&ClusterOptions::new(1));
        cluster.node(0).set_launcher(launcher.iter().map(ToString::to_string).collect());
        cluster.start_all();

        for (host, status) in [("keva.lan", 204), ("db.lan", 204), ("h", 204), ("other.lan", 421)] {
            let request = format!("GET /v1/storage/key/k HTTP/1.1\r\nHost: {host}\r\n\r\n");
            let answer = Connection::raw(cluster.client_address(0), request).answer();
            assert_eq!(answer.status, status, "{host} with {launcher:?}");
        }
    }
}

#[test]
fn a_host_name_with_a_port_is_refused() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let (code, _, errors) = outcome(keva(scratch.path()).args(["check-config", "--host-names", "a,b:8380"]));
    assert_eq!(code, 2);
    assert!(errors.contains("'b:8380' in --host-names (or KEVA_HOST_NAMES) is not a host name"), "{errors}");
}

#[test]
fn a_node_whose_port_is_taken_creates_no_log() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    let _other_program = TcpListener::bind(cluster.client_address(0)).expect("the port is free");
    cluster.node(0).start();
    assert_eq!(cluster.node(0).wait_exit().code(), Some(2));
    let files = file_names(cluster.node(0).working_directory());
    assert_eq!(files.len(), 1, "only the lock of the directory: {files:?}");
}
