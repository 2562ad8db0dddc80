//! A retry is answered or doubted, but never executed again, whichever limit has dropped its outcome.

use keva::common::limits::IDEMPOTENCY_RECORDS_MAX;
use keva::node::kv::command::{Command, Condition, Write};
use keva::node::kv::outcome::Applied;
use keva::node::raft::types::NodeId;
use keva::node::replica::io::{Outcome, Request};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITTEN, is_append_response, put, write_of};
use crate::snapshots::{LOG_BYTES, snapshot_index, write_many};
use support::commands::{acquire, add, delete, lock, op_get, when};

const FIRST_COUNT: Outcome = Outcome::Applied(Applied::Counted(1));

fn named(key: &str, command: Command) -> Request {
    Request::Write(Write::new(command, Some(key.into())))
}

fn count() -> Request {
    named("count", add("n", 1))
}

fn read(key: &str) -> Command {
    when(Vec::new(), vec![op_get(key)])
}

fn limit_outcomes(cluster: &mut Cluster, records_max: usize, memory_bytes_max: u64) {
    for id in cluster.ids() {
        cluster.replica_mut(id).limit_outcomes(records_max, memory_bytes_max);
    }
}

/// Three nodes that drop each outcome with the next entry.
fn forgetful() -> (Cluster, [NodeId; 3]) {
    let (mut cluster, ids) = Cluster::settled(1, |_| {});
    limit_outcomes(&mut cluster, IDEMPOTENCY_RECORDS_MAX, 0);
    (cluster, ids)
}

#[track_caller]
fn assert_doubted(cluster: &mut Cluster) {
    for id in cluster.up() {
        assert_eq!(cluster.ask(id, count()), Outcome::AnswerGone, "{id}");
        assert_eq!(cluster.read(id, "n"), Some("1".into()));
    }
}

#[test]
fn a_retry_is_doubted_while_its_outcome_expires_and_under_the_next_leader() {
    let (mut cluster, [leader, ..]) = forgetful();
    assert_eq!(cluster.ask(leader, count()), FIRST_COUNT);
    assert!(cluster.replica(leader).store().remembers("count"), "the expiry is only proposed");
    assert_eq!(cluster.ask(leader, count()), Outcome::AnswerGone);
    assert_doubted(&mut cluster);

    cluster.crash(leader);
    cluster.await_leader();
    assert_doubted(&mut cluster);
}

#[test]
fn a_retry_does_not_pass_the_writes_that_evict_its_outcome() {
    let (mut cluster, [leader, ..]) = Cluster::of_three(1);
    limit_outcomes(&mut cluster, 2, u64::MAX);
    let requests = [count(), named("a", put("a", "v")), named("b", put("b", "v")), count()];
    let tickets = requests.map(|request| cluster.submit(leader, request, TIMEOUT_MS));
    let outcomes = tickets.map(|ticket| cluster.await_reply(ticket).outcome);
    assert_eq!(outcomes, [FIRST_COUNT, WRITTEN, WRITTEN, Outcome::AnswerGone]);
    assert_doubted(&mut cluster);
}

#[test]
fn a_retry_does_not_pass_the_grant_that_evicts_its_outcome() {
    let (mut cluster, [leader, ..]) = Cluster::settled(1, |_| {});
    limit_outcomes(&mut cluster, 1, u64::MAX);
    cluster.write(leader, "lock", "holder");
    cluster.submit(leader, named("waiter", acquire(lock("lock", "next"))), TIMEOUT_MS);
    assert_eq!(cluster.ask(leader, count()), FIRST_COUNT);
    cluster.submit(leader, write_of(delete("lock")), TIMEOUT_MS);
    assert_eq!(cluster.ask(leader, count()), Outcome::AnswerGone);
}

/// Eight of these outcomes fit, so only the last one evicts.
#[test]
fn a_retry_does_not_pass_the_large_read_that_evicts_its_outcome() {
    let (mut cluster, leader) = Cluster::with_leader(1, 1);
    cluster.write(leader, "large", &"v".repeat(2_000_000));
    assert_eq!(cluster.ask(leader, count()), FIRST_COUNT);
    for number in 0..8 {
        cluster.ask(leader, named(&number.to_string(), read("large")));
    }
    assert_eq!(cluster.ask(leader, count()), FIRST_COUNT);
    cluster.submit(leader, named("last", read("large")), TIMEOUT_MS);
    assert_doubted(&mut cluster);
}

#[test]
fn retries_delay_no_other_write() {
    let (mut cluster, [leader, ..]) = Cluster::of_three(1);
    assert_eq!(cluster.ask(leader, count()), FIRST_COUNT);
    cluster.lose(is_append_response);
    let before = cluster.status(leader).last_index;
    for number in 0..20 {
        for request in [count(), named("read", read("n")), named(&number.to_string(), put("k", "v"))] {
            cluster.submit(leader, request, TIMEOUT_MS);
        }
    }
    cluster.run(2);
    assert_eq!(cluster.status(leader).last_index.0, before.0 + 60);
}

#[test]
fn reads_refusals_and_locks_are_executed_again() {
    let (mut cluster, [leader, ..]) = forgetful();
    let create = |ttl_ms: Option<u64>| {
        let value = b"v".as_slice().into();
        Command::Put {
            key: "k".into(),
            value,
            content_type: None,
            condition: Condition::if_absent(),
            ttl: ttl_ms.into(),
        }
    };
    let requests =
        [named("lock", create(Some(60_000))), named("refused", create(None)), named("read", read("k"))];
    for request in &requests {
        cluster.ask(leader, request.clone());
    }

    let [lock, refused, read] = requests;
    for request in [lock, refused] {
        cluster.ask(leader, write_of(delete("k")));
        assert_eq!(cluster.ask(leader, request), WRITTEN);
        assert_eq!(cluster.read(leader, "k"), Some("v".into()));
    }
    assert!(matches!(cluster.ask(leader, read), Outcome::Applied(Applied::Transaction(_))));
}

#[test]
fn a_node_without_a_leader_doubts_the_retry_too() {
    let (mut cluster, [leader, follower, _]) = forgetful();
    assert_eq!(cluster.ask(leader, count()), FIRST_COUNT);
    cluster.run(ELECTION_TIMEOUT_MS);
    cluster.isolate(follower);
    cluster.run(5 * ELECTION_TIMEOUT_MS);
    assert_eq!(cluster.ask(follower, count()), Outcome::OutcomeUnknown);
}

/// The node misses the entry that drops the outcome, and then installs a second snapshot.
#[test]
fn an_installed_snapshot_takes_no_key_away() {
    let (mut cluster, leader) = Cluster::with_snapshots(3, 4, LOG_BYTES, 500);
    let follower = cluster.others(leader)[0];
    limit_outcomes(&mut cluster, 1, u64::MAX);
    assert_eq!(cluster.ask(follower, count()), FIRST_COUNT);
    for key in ["a", "b"] {
        cluster.isolate(follower);
        assert_eq!(cluster.ask(leader, named(key, put(key, "v"))), WRITTEN);
        let missed = cluster.status(leader).last_index;
        cluster.run(5 * ELECTION_TIMEOUT_MS);
        write_many(&mut cluster, leader, 0..200);
        cluster.run_until("the log is compacted", |cluster| cluster.status(leader).log_start.index > missed);
        cluster.heal();
        cluster.settle();
        assert!(snapshot_index(&cluster, follower) > missed);
    }

    cluster.run(ELECTION_TIMEOUT_MS);
    let transfer = Request::TransferLeader { to: Some(follower) };
    assert_eq!(cluster.ask(follower, transfer), Outcome::Transferred(follower));
    assert_doubted(&mut cluster);
}
