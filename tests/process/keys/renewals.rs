//! `keva renew`, `keva upgrade`, and the renewals and health checks of `keva hold`.

use std::fs;

use rustix::process::Signal;

use crate::failover::queues::revision;
use crate::program::write;
use support::caller::{Caller, check_end, runs};
use support::cluster::{Cluster, wait_until};
use support::http_client::HttpClient;
use support::metrics::Metrics;

fn start() -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "client");
    (cluster, caller)
}

/// How many renewals the clients of one node have got.
pub(crate) fn renewals(node: &mut HttpClient) -> f64 {
    let page = Metrics::parse(&node.ask("GET", "/metrics", &[], b"").text());
    page.value("keva_renewals_total{way=\"memory\"}") + page.value("keva_renewals_total{way=\"log\"}")
}

/// The revision of a key, if it exists.
pub(crate) fn key_revision(caller: &Caller, key: &str) -> Option<u64> {
    HttpClient::new(caller.node).ask("GET", &format!("/v1/storage/key/{key}"), &[], b"").etag()
}

#[test]
fn renew_changes_only_the_time_to_live() {
    let (cluster, caller) = start();
    let seconds_left = |key: &str| {
        let answer = cluster.client(0).ask("GET", &format!("/v1/storage/key/{key}"), &[], b"");
        answer.header("keva-ttl").expect("it expires").parse::<u64>().expect("a number")
    };
    caller.check(&["put", "reg/a", "1", "--ttl", "10m"], 0, "", "");
    caller.check(&["put", "reg/b", "2", "--ttl", "10m"], 0, "", "");
    caller.check(&["put", "reg/plain", "3"], 0, "", "");
    let written = key_revision(&caller, "reg/a").expect("it was written");

    caller.check(&["renew", "reg/a", "--ttl", "1h", "--if-rev", &written.to_string()], 0, "", "");
    assert!(seconds_left("reg/a") > 600 && seconds_left("reg/b") <= 600);
    caller.check(&["renew", "--prefix", "reg/", "--ttl", "2h"], 0, "2\n", "");
    assert!(seconds_left("reg/a") > 3600 && seconds_left("reg/b") > 3600);
    assert_eq!(key_revision(&caller, "reg/a"), Some(written));

    let before = revision(&caller);
    caller.check(&["renew", "--prefix", "reg/", "--ttl", "2h"], 0, "2\n", "");
    assert_eq!(revision(&caller), before, "it needs no log entry");

    caller.check(&["renew", "reg/a", "--ttl", "1h", "--if-rev", "99"], 1, "", "reg/a");
    caller.check(&["renew", "gone", "--ttl", "1h"], 1, "", "gone");
    caller.check(&["renew", "reg/plain", "--ttl", "1h"], 1, "", "never expires");
    caller.check(&["renew", "--prefix", "reg/p", "--ttl", "1h"], 1, "", "no key that begins with \"reg/p\"");
    caller.check(&["renew", "--prefix", "", "--ttl", "1h"], 2, "", "prefix");
    caller.check(&["renew", "reg/a"], 2, "", "--ttl");
}

#[test]
fn a_watcher_sees_no_renewal_of_a_held_key() {
    let (cluster, caller) = start();
    let hold = caller.start(&["hold", "web/a", "here", "--ttl", "15s", "--", "sleep", "600"]);
    wait_until("the key", || key_revision(&caller, "web/a").is_some());
    let _watch = caller.start(&["watch", "--prefix", "web/", "--", "sh", "-c", "echo $KEVA_EVENT >> events"]);
    let has_seen = |event| caller.file("events").is_some_and(|events| events.contains(event));
    wait_until("the watch", || has_seen("put"));

    let mut node = cluster.client(0);
    let before = renewals(&mut node);
    wait_until("a renewal", || renewals(&mut node) > before);
    hold.send(Signal::TERM);
    hold.end();
    wait_until("the deletion", || has_seen("delete"));
    assert_eq!(caller.wait_file("events").matches("put").count(), 1);
}

/// The TTL is so long that the test would time out if the key had to expire.
#[test]
fn a_held_key_exists_only_while_its_check_succeeds() {
    let (_cluster, caller) = start();
    let check = "echo x >> checks; echo discarded; test -e healthy";
    let script = "echo x > begun; until test -e go; do sleep 0.01; done; exit 3";
    let options = ["--ttl", "1h", "--check", check, "--check-interval", "10ms"];
    let hold = caller.start(&[&["hold", "web/a", "old"], &options[..], &["--", "sh", "-c", script]].concat());
    let healthy = caller.directory.join("healthy");
    let value = || caller.ask("GET", "/v1/storage/key/web/a", "").1;
    let checks = || fs::read(caller.directory.join("checks")).unwrap_or_default().len() / 2;
    let wait_checks = || {
        let before = checks();
        wait_until("some checks", || checks() > before + 5);
    };

    caller.wait_file("begun");
    wait_checks();
    assert_eq!(value(), "");
    for _ in 0..2 {
        write(&healthy, "");
        wait_until("the key", || value() == "old");
        fs::remove_file(&healthy).expect("it is there");
        wait_until("the deletion", || value().is_empty());
    }

    // The holder that became healthy last wins, but only once.
    caller.check(&["put", "web/a", "other"], 0, "", "");
    write(&healthy, "");
    wait_until("the key", || value() == "old");
    caller.check(&["put", "web/a", "new"], 0, "", "");
    wait_checks();
    write(caller.directory.join("go"), "");
    let (code, output, errors) = hold.end();
    assert_eq!(value(), "new");

    let said = "keva: the check failed with exit code 1; the key is not held until it succeeds\n\
                keva: the check succeeds now\n";
    assert_eq!((code, output.as_str(), errors), (Some(3), "", said.repeat(2)));
}

/// While the hanging check runs, the key is still renewed. So it goes only if `keva hold` deletes it.
#[test]
fn a_check_that_hangs_is_killed_with_its_children() {
    let (_cluster, caller) = start();
    let check = "test -e hang || exit 0; setsid sleep 600 & echo $! >> children; wait";
    let options = ["--ttl", "3s", "--check", check, "--check-interval", "10ms"];
    let hold = caller.start(&[&["hold", "web/a", "x"], &options[..], &["--", "sleep", "600"]].concat());
    wait_until("the key", || key_revision(&caller, "web/a").is_some());

    write(caller.directory.join("hang"), "");
    wait_until("a second hanging check", || caller.wait_file("children").lines().count() > 1);
    wait_until("the deletion", || key_revision(&caller, "web/a").is_none());
    let children = caller.wait_file("children");
    wait_until("the end of the first child", || !runs(children.lines().next().expect("two lines")));

    hold.send(Signal::TERM);
    let (_, _, errors) = hold.end();
    assert!(errors.contains("keva: the check did not end within 1.0s (--check-timeout)"), "{errors}");
    wait_until("the end of all children", || !caller.wait_file("children").lines().any(runs));
}

/// The command ends only after the check that was running at the signal, or a later one, has succeeded.
#[test]
fn a_signal_for_the_command_does_not_reach_the_check() {
    let (_cluster, caller) = start();
    let check = "test -e passed || exec touch passed; echo x > checking; \
                 until test -e go; do sleep 0.01; done; touch checked";
    // Without `exit`, the status would be that of the last `sleep`, which the signal may have killed.
    let script = "exec 2> /dev/null; trap 'touch go' TERM; echo x > begun; \
                  until test -e checked; do sleep 0.01; done; exit 0";
    let options = ["--ttl", "1h", "--check", check, "--check-interval", "10ms"];
    let hold = caller.start(&[&["hold", "web/a", "x"], &options[..], &["--", "sh", "-c", script]].concat());
    caller.wait_file("begun");
    caller.wait_file("checking");

    hold.send(Signal::TERM);
    check_end(hold, 0, "", "");
}

#[test]
fn hold_does_not_start_its_command_with_a_useless_check() {
    let (_cluster, caller) = start();
    let hold =
        |options: &[&str]| caller.start(&[&["hold", "k", "x"], options, &["--", "echo", "never"]].concat());
    check_end(hold(&["--check", " "]), 125, "", "must not be empty");
    check_end(hold(&["--check-interval", "1s"]), 125, "", "--check");
    check_end(hold(&["--check", "true", "--check-failures", "0"]), 125, "", "--check-failures");
}

/// `upgrade.rs` has clusters that are below level 3.
#[test]
fn a_new_cluster_needs_no_upgrade() {
    let (_cluster, caller) = start();
    let (code, output, errors) = caller.start(&["upgrade"]).end();
    assert_eq!((code, errors.as_str()), (Some(0), ""));
    assert!(output.starts_with("the cluster has format level 6: its nodes cannot go back"), "{output}");

    let (code, status, _) = caller.start(&["status", "--strict"]).end();
    assert!(code == Some(0) && !status.contains("upgrade"), "{status}");
}

#[test]
fn a_put_can_keep_the_time_to_live() {
    let (cluster, caller) = start();
    caller.check(&["put", "k", "1", "--ttl", "1h"], 0, "", "");
    caller.check(&["put", "k", "2", "--keep-ttl"], 0, "", "");
    let answer = cluster.client(0).ask("GET", "/v1/storage/key/k", &[], b"");
    assert!(answer.text() == "2" && answer.header("Keva-TTL").is_some(), "{answer:?}");
}
