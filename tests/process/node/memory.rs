//! A node frees the memory of deleted keys, and refuses writes before it runs out of memory.

use std::process::Command;

use crate::program::{change_config, read};
use support::cluster::{Cluster, ClusterOptions, LONG_WAIT_TIME, report, wait_until};
use support::disks::{get, put, stop};

static VALUE: [u8; 100_000] = [7; 100_000];

/// A line of `/proc/PID/status`, in MiB.
fn mebibytes(cluster: &mut Cluster, position: usize, name: &str) -> u64 {
    let status = read(format!("/proc/{}/status", cluster.node(position).pid()));
    let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("Linux says it");
    line.trim_end_matches("kB").trim().parse::<u64>().expect("a number") / 1024
}

#[test]
fn memory_comes_back() {
    let mut cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    for number in 0..1_000 {
        // The small values stay, and lie between the large ones in memory.
        assert_eq!(put(&mut client, &format!("small/{number}"), "v").status, 200);
        assert_eq!(client.ask("PUT", &format!("/v1/storage/key/large/{number}"), &[], &VALUE).status, 200);
    }
    assert!(mebibytes(&mut cluster, 0, "VmRSS:") > 95);
    assert_eq!(client.ask("DELETE", "/v1/storage/keys?prefix=large/", &[], b"").status, 200);
    wait_until("the memory to come back", || mebibytes(&mut cluster, 0, "VmRSS:") < 60);
}

/// The peak includes the mapped files. The program itself takes 8 MiB in a release.
#[test]
fn the_largest_value_is_held_at_most_four_times() {
    let options =
        ClusterOptions::new(3).wait_time(LONG_WAIT_TIME).settings("[limits]\nmax_value_size = '16MiB'\n");
    let mut cluster = Cluster::start_with(&options);
    let leader = cluster.leader();
    let before = [0, 1, 2].map(|node| mebibytes(&mut cluster, node, "VmRSS:"));

    let value = vec![7; 16 << 20];
    let path = "/v1/storage/key/large?timeout=1m";
    assert_eq!(cluster.client(leader).ask("PUT", path, &[], &value).status, 200);
    for (node, before) in before.into_iter().enumerate() {
        assert!(cluster.client(node).ask("GET", path, &[], b"").body == value);
        let grown = mebibytes(&mut cluster, node, "VmHWM:") - before;
        assert!(grown <= 72, "host{} has grown by {grown} MiB", node + 1);
    }
}

/// Only one follower has the limit, but all nodes refuse writes.
#[test]
fn no_voter_goes_past_its_limit() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let small = cluster.others(leader)[0];
    cluster.node(small).kill();
    change_config(&mut cluster, small, "[limits]\n", "[limits]\nmemory_max = '64MiB'\n");
    cluster.start_node(small);

    let mut clients = [0, 1, 2].map(|node| cluster.client(node));
    let mut put =
        |number: usize| clients[number % 3].ask("PUT", &format!("/v1/storage/key/k{number}"), &[], &VALUE);
    let taken = (0..700).take_while(|number| put(*number).status == 200).count();
    assert!((200..450).contains(&taken), "{taken} values were taken");
    for refusal in (1_000..1_100).map(&mut put) {
        assert!(refusal.status == 507 && refusal.text().contains("memory_max"), "{refusal:?}");
    }
    assert!((0..3).any(|node| cluster.node(node).log_since(0).contains("has reached its memory limit")));
    assert!(mebibytes(&mut cluster, small, "RssAnon:") < 64);
    assert_eq!(put(0).status, 200, "a value that does not grow");
    let problem = format!("host{} has reached its memory limit", small + 1);
    wait_until("all nodes to say so", || {
        let is_refused = put(fastrand::usize(2_000..)).status == 507;
        let pages = [0, 1, 2].map(|node| get(&mut cluster.client(node), "/v1/cluster"));
        is_refused && pages.iter().all(|page| page.text().contains(&problem))
    });
    assert_eq!(get(&mut clients[0], "/v1/storage/key/k1").body, VALUE);
    assert_eq!(clients[1].ask("DELETE", "/v1/storage/keys?all", &[], b"").status, 200);
    wait_until("free memory", || clients[2].ask("PUT", "/v1/storage/key/new", &[], &VALUE).status == 200);
}

/// Each transaction has an idempotency key, so the cluster keeps its outcome with the value that it has read.
#[test]
fn stored_outcomes_take_no_memory_from_the_keys() {
    let mut cluster = Cluster::start(1);
    cluster.node(0).kill();
    change_config(&mut cluster, 0, "[limits]\n", "[limits]\nmemory_max = '32MiB'\n");
    cluster.start_node(0);
    let mut client = cluster.client(0);
    assert_eq!(client.ask("PUT", "/v1/storage/key/document", &[], &[b'x'; 200_000]).status, 200);
    for number in 0..100 {
        let headers = [("Idempotency-Key", &*number.to_string())];
        let body = br#"{"then":[{"get":"document"},{"add":"n","by":1}]}"#;
        assert_eq!(client.ask("POST", "/v1/storage/txn", &headers, body).status, 200);
    }

    let is_taken =
        |number: &usize| client.ask("PUT", &format!("/v1/storage/key/k{number}"), &[], &VALUE).status == 200;
    assert_eq!((0..200).take_while(is_taken).count(), 165, "16 MiB, less the document");
    assert!(mebibytes(&mut cluster, 0, "RssAnon:") < 32);
}

/// As a service in a system container: no file shows a limit, and systemd says that this is a container.
#[test]
fn a_node_warns_if_its_container_may_hide_the_limit() {
    let unshare = ["unshare", "--map-root-user", "--mount"];
    if !Command::new(unshare[0]).args(&unshare[1..]).arg("true").status().is_ok_and(|status| status.success())
    {
        return report("\n!!!! SKIPPED a node in a container: it needs a mount namespace !!!!\n");
    }

    for (file, settings, warns) in [
        ("container", "", true),
        ("container", "[limits]\nmemory_max = '64MiB'\n", false),
        ("other", "", false),
    ] {
        let mut cluster = Cluster::create(&ClusterOptions::new(1).settings(settings));
        let script = format!(
            "mount -t tmpfs none /proc; mount -t tmpfs none /run; mkdir /run/systemd; \
             echo lxc > /run/systemd/{file}; exec \"$0\" \"$@\""
        );
        let launcher = unshare.into_iter().chain(["sh", "-ec", &script]);
        cluster.node(0).set_launcher(launcher.map(String::from).collect());
        cluster.start_node(0);
        assert_eq!(put(&mut cluster.client(0), "a", "1").status, 200);
        stop(&mut cluster, 0);

        let log = cluster.node(0).log_since(0);
        assert_eq!(log.contains("sees no memory limit"), warns, "{log}");
    }
}
