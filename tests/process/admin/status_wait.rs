//! `keva status --wait`.

use std::net::TcpListener;

use crate::keys::commands::Shell;
use crate::used::{Age, test_on_both_ages};
use support::cluster::{Cluster, ClusterOptions};

#[test]
fn the_wait_outlasts_a_node_that_does_not_answer() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    let shell = Shell::new(&[cluster.client_address(0)]);
    assert_eq!(shell.fail(&["status", "--wait", "1ms"], 1, "no node completed the request"), "");

    // The node starts only after the command has failed several times.
    let listener = TcpListener::bind(cluster.client_address(0)).expect("the port is free");
    let waiting = shell.spawn(&["status", "--strict", "--wait", "5m", "--timeout", "500ms"]);
    for _ in 0..10 {
        listener.accept().expect("the command connects");
    }
    drop(listener);
    cluster.start_all();

    let output = waiting.wait_with_output().expect("it ends");
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout).matches("seen by: ").count(), 1);
}

fn a_strict_wait_ends_when_the_last_node_is_back(age: Age) {
    let mut cluster = age.start(3);
    let shell = Shell::new(&[0, 1, 2].map(|node| cluster.client_address(node)));
    for node in 0..3 {
        cluster.node(node).kill();
        shell.run(&["status", "--wait", "5m"]);
        let status = shell.fail(&["status", "--strict", "--wait", "500ms"], 1, "");
        assert!(status.matches("seen by: ").count() <= 1, "{status}");

        let waiting = shell.spawn(&["status", "--strict", "--wait", "5m"]);
        cluster.node(node).start();
        let output = waiting.wait_with_output().expect("it ends");
        assert!(output.status.success() && output.stdout.starts_with(b"healthy: "), "{output:?}");
    }
}

/// The links of a frozen node stay up, as after a power cut.
#[test]
fn a_node_that_has_just_stopped_does_not_pass_as_healthy() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("'10s'"));
    let leader = cluster.leader();
    let follower = cluster.others(leader)[0];
    let shell = Shell::new(&[cluster.client_address(leader)]);
    shell.run(&["status", "--strict", "--wait", "5m"]);

    cluster.node(follower).pause();
    cluster.node(follower).wait_paused();
    // After this read, the leader has taken all that the follower had sent.
    shell.run(&["status", "--wait", "5m"]);
    shell.fail(&["status", "--strict", "--wait", "1s"], 1, "");

    cluster.node(follower).resume();
    shell.run(&["status", "--strict", "--wait", "5m"]);
}

#[cfg(feature = "tls")]
#[test]
fn a_refused_token_ends_the_wait() {
    use crate::admin::access::{assert_fails, start, succeed};

    let cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add root");
    succeed(&cluster, "access add gone --read app/");
    succeed(&cluster, "access remove gone");
    assert_fails(&cluster, "status --wait 1d --access-file gone.access", 1, "token");
}

test_on_both_ages!(a_strict_wait_ends_when_the_last_node_is_back,);
