//! A write that may take effect is never reported as not applied, as far as the node has any sign of it.

use std::sync::atomic::Ordering;

use keva::node::kv::command::Write;
use keva::node::raft::message::Message;
use keva::node::raft::types::NodeId;
use keva::node::replica::io::{NotApplied, Outcome, Request};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITTEN, not_applied, put};

fn named(key: &str) -> Request {
    Request::Write(Write::new(put("k", "v"), Some(key.into())))
}

/// The node has no leader. It tells a retry of `first` from a new write.
#[track_caller]
fn assert_recognizes_retry(cluster: &mut Cluster, id: NodeId) {
    cluster.run(5 * ELECTION_TIMEOUT_MS);
    assert_eq!(cluster.ask(id, named("first")), Outcome::OutcomeUnknown);
    assert_eq!(cluster.ask(id, named("other")), not_applied(NotApplied::NoLeader));
}

#[test]
fn an_attempt_that_was_forwarded_is_a_sign() {
    let (mut cluster, [_, follower, _]) = Cluster::of_three(1);
    cluster.settle();
    cluster.isolate(follower);
    assert_eq!(cluster.ask(follower, named("first")), Outcome::OutcomeUnknown);
    assert_recognizes_retry(&mut cluster, follower);
}

#[test]
fn an_attempt_in_the_log_is_a_sign_even_after_a_restart() {
    let (mut cluster, [leader, ..]) = Cluster::of_three(2);
    cluster.isolate(leader);
    assert_eq!(cluster.ask(leader, named("first")), Outcome::OutcomeUnknown);
    cluster.crash(leader);
    cluster.start(leader);
    assert_recognizes_retry(&mut cluster, leader);
}

#[test]
fn an_attempt_that_was_applied_is_a_sign() {
    let (mut cluster, [leader, follower, _]) = Cluster::of_three(3);
    assert_eq!(cluster.ask(leader, named("first")), WRITTEN);
    cluster.settle();
    cluster.isolate(follower);
    assert_recognizes_retry(&mut cluster, follower);
}

#[test]
fn a_node_that_is_behind_sends_a_retry_on() {
    let (mut cluster, [leader, follower, _]) = Cluster::of_three(4);
    cluster.faults(follower).no_space.store(true, Ordering::SeqCst);
    assert_eq!(cluster.ask(leader, named("first")), WRITTEN);
    cluster.run(10);
    assert_eq!(cluster.ask(follower, named("first")), not_applied(NotApplied::Behind));
}

/// The write must be offered again after the link broke, but by then the node has no space for it.
#[test]
fn a_forwarded_write_is_not_refused_for_lack_of_space() {
    let (mut cluster, [leader, follower, _]) = Cluster::of_three(5);
    cluster.settle();
    cluster.lose(move |envelope| {
        envelope.to == follower && matches!(envelope.message, Message::AppendEntries { .. })
    });
    let ticket = cluster.submit(follower, Request::Write(put("k", "v").into()), TIMEOUT_MS);
    cluster.run(10);
    cluster.faults(follower).no_space.store(true, Ordering::SeqCst);
    cluster.connect(follower, leader);
    assert_eq!(cluster.await_reply(ticket).outcome, Outcome::OutcomeUnknown);
    assert_eq!(cluster.read(leader, "k"), Some("v".into()));
}

#[test]
fn a_refusal_needs_no_memory_for_the_other_writes() {
    let (mut cluster, [_, follower, _]) = Cluster::of_three(1);
    cluster.settle();
    cluster.isolate(follower);
    for number in 0..2_000 {
        cluster.submit(follower, named(&number.to_string()), TIMEOUT_MS);
    }
    cluster.run(2);
    let heap = allocation_counter::measure(|| {
        let ticket = cluster.submit(follower, named("late"), 0);
        assert_eq!(cluster.await_reply(ticket).outcome, not_applied(NotApplied::NoLeader));
    });
    assert!(heap.bytes_max < 20_000, "{heap:?}");
}
