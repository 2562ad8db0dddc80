//! `keva lock` and `keva put` wait in line: order, slots, fencing numbers, failing nodes and signals.

use std::net::TcpListener;

use rustix::process::Signal;

use crate::program::{change_config, write};
use support::caller::{Caller, Running, check_end};
use support::cluster::{Cluster, ClusterOptions, LONG_WAIT_TIME, wait_for, wait_until};
use support::disks::put;
use support::http_client::HttpClient;
use support::relay::Relays;

/// Nodes that neither elect a leader nor drop a waiter when the machine stalls.
fn start(nodes: usize) -> (Cluster, Caller) {
    let cluster = Cluster::start_with(&ClusterOptions::new(nodes).wait_time(LONG_WAIT_TIME));
    let caller = Caller::new(&cluster, "client");
    (cluster, caller)
}

/// The node of each waiter, in the order of the line.
pub(crate) fn waiters(caller: &Caller, line: &str) -> Vec<String> {
    let target = format!("/v1/storage/key/{line}?waiters");
    let answer = HttpClient::new(caller.node).ask("GET", &target, &[("Accept", "application/json")], b"");
    let json = answer.json();
    let waiters = json["waiters"].as_array().unwrap_or_else(|| panic!("{answer:?}"));
    waiters.iter().map(|waiter| waiter["node"].as_str().expect("a member").to_owned()).collect()
}

/// The revision of the cluster. Each log entry raises it by one.
pub(crate) fn revision(caller: &Caller) -> u64 {
    let answer = HttpClient::new(caller.node).ask("GET", "/v1/storage/key/none", &[], b"");
    answer.revision().expect("each answer has one")
}

/// Starts a command, and waits until it has joined the line.
fn join(caller: &Caller, line: &str, words: &[&str]) -> Running {
    let before = waiters(caller, line).len();
    let child = caller.start(&[&words[..1], &["--timeout", "4m"], &words[1..]].concat());
    wait_until("another waiter", || waiters(caller, line).len() > before);
    child
}

fn occupy(caller: &Caller, key: &str) {
    assert_eq!(caller.ask("PUT", &format!("/v1/storage/key/{key}"), "me").0, 200);
}

fn free(caller: &Caller, key: &str) {
    assert_eq!(caller.ask("DELETE", &format!("/v1/storage/key/{key}"), "").0, 200);
}

fn endpoints(cluster: &Cluster, nodes: &[usize]) -> String {
    let addresses: Vec<String> = nodes.iter().map(|node| cluster.client_address(*node).to_string()).collect();
    addresses.join(",")
}

/// Each holder's fencing number is the revision of the entry that has freed the lock for it.
#[test]
fn the_lock_passes_in_order_with_one_entry_for_each_release() {
    let (cluster, caller) = start(3);
    occupy(&caller, "turn");
    let mut children = Vec::new();
    for number in 0..5 {
        let script = format!("echo {number} $KEVA_LOCK_REVISION >> order");
        let endpoint = endpoints(&cluster, &[number % 3]);
        let words = ["lock", "turn", "--ttl", "1h", "--endpoint", &endpoint, "--", "sh", "-c", &script];
        children.push(join(&caller, "turn", &words));
    }

    let before = revision(&caller);
    free(&caller, "turn");
    for child in children {
        check_end(child, 0, "", "");
    }

    let expected: String = (0..5).map(|number| format!("{number} {}\n", before + 1 + number)).collect();
    assert_eq!(caller.file("order"), Some(expected));
    assert_eq!(revision(&caller), before + 6);
}

#[test]
fn slots_admit_as_many_commands_as_they_say() {
    let (_cluster, caller) = start(1);
    let script = "echo $KEVA_LOCK_KEY $KEVA_LOCK_VALUE > $0; until test -e $0-go; do sleep 0.01; done";
    let lock = |name, file| ["lock", name, "--slots", "2", "--ttl", "1h", "--", "sh", "-c", script, file];
    let first = caller.start(&lock("pool", "first"));
    let second = caller.start(&lock("pool/", "second"));
    for file in ["first", "second"] {
        let line = caller.wait_file(file);
        let (key, value) = line.trim().split_once(' ').expect("two words");
        assert_eq!(key, format!("pool/{value}"));
    }

    caller.check(
        &["lock", "pool", "--slots", "2", "--wait", "0s", "--", "true"],
        124,
        "",
        "all slots of \"pool/\" are taken, by \"",
    );
    let third = join(&caller, "pool/", &lock("pool", "third"));
    caller.check(&["lock", "pool", "--slots", "3", "--", "true"], 125, "", "slots");
    assert_eq!(caller.file("third"), None);

    write(caller.directory.join("second-go"), "");
    caller.wait_file("third");
    for (child, file) in [(first, "first-go"), (second, "second-go"), (third, "third-go")] {
        write(caller.directory.join(file), "");
        check_end(child, 0, "", "");
    }
    caller.check(&["keys", "pool"], 0, "", "");
    caller.check(&["lock", "", "--slots", "2", "--", "true"], 125, "", "the key is empty");
    caller.check(&["lock", "pool", "--slots", "0", "--", "true"], 125, "", "--slots");
}

#[test]
fn a_waiter_keeps_its_place_when_its_node_is_killed_or_stopped() {
    let (mut cluster, mut caller) = start(3);
    let leader = cluster.leader();
    caller.node = cluster.client_address(leader);
    let at_leader = vec![format!("host{}", leader + 1); 2];

    for (victim, signal) in cluster.others(leader).into_iter().zip([Signal::KILL, Signal::TERM]) {
        occupy(&caller, "kept");
        let lock = |nodes: &[usize], script: &str| {
            let endpoint = endpoints(&cluster, nodes);
            join(
                &caller,
                "kept",
                &["lock", "kept", "--ttl", "1h", "--endpoint", &endpoint, "--", "sh", "-c", script],
            )
        };
        let first = lock(&[victim, leader], "mkdir first");
        let second = lock(&[leader], "rmdir first");

        if signal == Signal::KILL {
            cluster.node(victim).kill();
        } else {
            cluster.node(victim).terminate();
            assert!(cluster.node(victim).wait_exit().success());
        }
        wait_until("the waiter at the next node", || waiters(&caller, "kept") == at_leader);
        free(&caller, "kept");
        check_end(first, 0, "", "");
        check_end(second, 0, "", "");
        cluster.start_node(victim);
    }
}

/// The first connection stays open, but nothing passes any more. The grant is on its way there.
#[test]
fn a_waiter_leaves_a_silent_node_and_fetches_its_grant() {
    let (cluster, caller) = start(1);
    let front = TcpListener::bind((cluster.ip(), 0)).and_then(|port| port.local_addr()).expect("a port");
    let mut relays = Relays::default();
    relays.add(1, 0, front, caller.node);
    occupy(&caller, "silent");
    let endpoint = format!("{front},{}", caller.node);
    let script = "echo $KEVA_LOCK_REVISION";
    let words = ["lock", "silent", "--ttl", "1h", "--endpoint", &endpoint, "--", "sh", "-c", script];
    let waiter = join(&caller, "silent", &words);

    relays.hold_one_way(&[0], &[1]);
    let grant = revision(&caller) + 1;
    free(&caller, "silent");
    check_end(waiter, 0, &format!("{grant}\n"), "");
}

#[test]
fn a_signal_or_the_end_of_the_wait_gives_the_place_up() {
    let (_cluster, caller) = start(1);
    occupy(&caller, "left");
    let leaver = join(&caller, "left", &["lock", "left", "--ttl", "1h", "--", "echo", "never"]);
    let next = join(&caller, "left", &["lock", "left", "--ttl", "1h", "--", "echo", "next"]);

    leaver.send(Signal::TERM);
    assert_eq!(leaver.end(), (None, String::new(), "keva: ended by SIGTERM\n".into()));
    caller.check(&["lock", "left", "--wait", "50ms", "--", "echo", "never"], 124, "", "\"me\" has the lock");
    assert_eq!(waiters(&caller, "left").len(), 1);
    free(&caller, "left");
    check_end(next, 0, "next\n", "");

    // The grant and the signal both arrive while the command is suspended.
    occupy(&caller, "left");
    let late = join(&caller, "left", &["lock", "left", "--ttl", "1h", "--", "sleep", "600"]);
    late.send(Signal::STOP);
    free(&caller, "left");
    assert_eq!(caller.ask("GET", "/v1/storage/key/left", "").0, 200);
    late.send(Signal::TERM);
    late.send(Signal::CONT);
    assert_eq!(late.end().0, None);
    assert_eq!(caller.ask("GET", "/v1/storage/key/left", "").0, 204);
}

/// The TTL begins at the grant. A waiter that has slept through it must not start its command.
#[test]
fn a_grant_that_has_expired_is_not_used() {
    let (_cluster, caller) = start(1);
    occupy(&caller, "slept");
    let sleeper = join(&caller, "slept", &["lock", "slept", "--ttl", "1s", "--", "echo", "never"]);
    let next = join(&caller, "slept", &["put", "slept", "next", "--if-absent", "--wait", "1h"]);

    sleeper.send(Signal::STOP);
    free(&caller, "slept");
    check_end(next, 0, "", "");
    sleeper.send(Signal::CONT);
    wait_until("the waiter in line again", || waiters(&caller, "slept").len() == 1);
    sleeper.send(Signal::TERM);
    assert_eq!(sleeper.end(), (None, String::new(), "keva: ended by SIGTERM\n".into()));
}

#[test]
fn put_joins_again_if_its_grant_has_expired() {
    let (_cluster, caller) = start(1);
    occupy(&caller, "slept");
    let put = |value| ["put", "slept", value, "--if-absent", "--wait", "1h"];
    let mut sleeper = join(&caller, "slept", &[&put("mine")[..], &["--ttl", "300ms"]].concat());
    let next = join(&caller, "slept", &put("next"));

    sleeper.send(Signal::STOP);
    free(&caller, "slept");
    check_end(next, 0, "", "");
    sleeper.send(Signal::CONT);
    wait_until("the waiter in line again", || !sleeper.is_running() || waiters(&caller, "slept").len() == 1);
    assert!(sleeper.is_running(), "another client has the key");

    free(&caller, "slept");
    check_end(sleeper, 0, "", "");
}

/// Joining a line counts as growth, so it is refused.
#[test]
fn a_lock_waits_without_a_queue_at_the_memory_limit() {
    let (mut cluster, caller) = start(1);
    cluster.node(0).kill();
    change_config(&mut cluster, 0, "[limits]\n", "[limits]\nmemory_max = '32MiB'\n");
    cluster.start_node(0);
    let mut client = cluster.client(0);
    assert_eq!(put(&mut client, "full", &"x".repeat(1_000)).status, 200);
    occupy(&caller, "short");
    let mut number = 0;
    for size in [500_000, 20_000, 1_000, 1] {
        let refusal = wait_for("the limit", || {
            number += 1;
            Some(put(&mut client, &format!("k{number}"), &"x".repeat(size)))
                .filter(|answer| answer.status != 200)
        });
        assert_eq!(refusal.status, 507);
    }

    caller.check(&["put", "full", "x", "--if-absent", "--wait", "1h"], 1, "", "memory");
    // The value of a lock is longer than that of the second key.
    for (key, wait) in [("full", "100ms"), ("short", "100ms"), ("short", "0s")] {
        caller.check(&["lock", key, "--wait", wait, "--", "true"], 124, "", "has the lock");
    }
    let waiter = caller.start(&["lock", "full", "--ttl", "1h", "--timeout", "4m", "--", "echo", "mine"]);
    free(&caller, "full");
    check_end(waiter, 0, "mine\n", "");
}

#[test]
fn put_waits_for_a_key_or_a_slot() {
    let (_cluster, caller) = start(1);
    let owner = |name, wait| ["put", "owner", name, "--if-absent", "--wait", wait];
    caller.check(&owner("anna", "1h"), 0, "", "");
    caller.check(&owner("bert", "0s"), 1, "", "owner");
    caller.check(&owner("bert", "50ms"), 1, "", "owner");
    let carl = join(&caller, "owner", &owner("carl", "1h"));
    free(&caller, "owner");
    check_end(carl, 0, "", "");
    caller.check(&["get", "owner"], 0, "carl", "");

    caller.check(&["put", "reboot/a", "", "--slots", "1"], 0, "", "");
    caller.check(&["put", "reboot/a", "again", "--slots", "1"], 0, "", "");
    caller.check(&["put", "reboot/b", "", "--slots", "1"], 1, "", "slot");
    let second = join(&caller, "reboot/", &["put", "reboot/b", "", "--slots", "1", "--wait", "1h"]);
    free(&caller, "reboot/a");
    check_end(second, 0, "", "");
    caller.check(&["keys", "reboot/"], 0, "reboot/b\n", "");

    caller.check(&["put", "owner", "x", "--wait", "1s"], 2, "", "--if-absent");
    caller.check(&["put", "flat", "x", "--slots", "1"], 2, "", "slash");
}
