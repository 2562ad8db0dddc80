//! Waiters when their nodes fail, lag or run out of space, and when leaving and granting cross.

use std::sync::atomic::Ordering;

use keva::common::limits::levels::LEVEL;
use keva::node::kv::command::{Acquisition, Command, Condition, Matcher, Write};
use keva::node::raft::message::Message;
use keva::node::raft::types::{Index, NodeId};
use keva::node::replica::io::{Applied, NotApplied, Outcome, Refusal, Request, Ticket};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITTEN, attributed, not_applied, write_of};
use crate::levels::greet;
use crate::snapshots::{LOG_BYTES, write_many};
use crate::whole_nodes::{Setup, World, is_entries};
use support::commands::{acquire, delete, lock};

/// Three nodes whose key `lock` is held.
fn with_holder(seed: u64) -> (Cluster, [NodeId; 3]) {
    let (mut cluster, ids) = Cluster::settled(seed, |_| {});
    cluster.write(ids[0], "lock", "holder");
    (cluster, ids)
}

/// The values of the waiters for `lock`, in order.
fn line(cluster: &Cluster, id: NodeId) -> Vec<String> {
    let waiters = cluster.replica(id).store().waiters("lock");
    waiters.iter().map(|waiter| String::from_utf8_lossy(&waiter.value).into_owned()).collect()
}

fn join_with(cluster: &mut Cluster, id: NodeId, write: Write) -> Ticket {
    let ticket = cluster.submit(id, Request::Write(write), TIMEOUT_MS);
    cluster.run(20);
    assert_eq!(cluster.outcome(ticket), None);
    ticket
}

fn join(cluster: &mut Cluster, id: NodeId, value: &str) -> Ticket {
    join_with(cluster, id, acquire(lock("lock", value)).into())
}

/// Deletes `lock`, and returns the revision of that.
fn release(cluster: &mut Cluster, id: NodeId) -> Index {
    let ticket = cluster.submit(id, write_of(delete("lock")), TIMEOUT_MS);
    let reply = cluster.await_reply(ticket);
    assert_eq!(reply.outcome, WRITTEN);
    reply.revision
}

#[track_caller]
fn await_grant(cluster: &mut Cluster, waiter: Ticket) -> Index {
    let reply = cluster.await_reply(waiter);
    assert_eq!(reply.outcome, WRITTEN);
    reply.revision
}

fn has_leave(cluster: &Cluster, id: NodeId) -> bool {
    cluster.commands(id).iter().any(|(_, _, command)| matches!(command, Command::Leave { .. }))
}

#[test]
fn the_queue_survives_its_leader() {
    let (mut cluster, [leader, one, other]) = with_holder(1);
    let waiters = [(one, "a"), (other, "b"), (one, "c")].map(|(id, value)| join(&mut cluster, id, value));
    cluster.crash(leader);
    cluster.await_leader();
    cluster.run(3 * ELECTION_TIMEOUT_MS);
    for waiter in waiters {
        assert_eq!(cluster.outcome(waiter), None);
        let freed_at = release(&mut cluster, other);
        assert_eq!(await_grant(&mut cluster, waiter), freed_at);
    }
}

#[test]
fn a_place_is_taken_over_at_another_node() {
    for does_first_node_fail in [false, true] {
        let (mut cluster, [leader, first_node, second_node]) = with_holder(2);
        let named = || Write::new(acquire(lock("lock", "a")), Some("once".into()));
        let first = join_with(&mut cluster, first_node, named());
        join(&mut cluster, leader, "b");
        if does_first_node_fail {
            cluster.end(first_node);
        }
        let second = join_with(&mut cluster, second_node, named());
        if !does_first_node_fail {
            assert_eq!(cluster.outcome(first), Some(Outcome::Applied(Applied::Refused(Refusal::TakenOver))));
        }

        cluster.run(3 * ELECTION_TIMEOUT_MS);
        assert_eq!(line(&cluster, leader), ["a", "b"]);
        let freed_at = release(&mut cluster, leader);
        assert_eq!(await_grant(&mut cluster, second), freed_at);
    }
}

/// The waiter's node does not know of the grant when the time is up.
#[test]
fn a_leave_that_finds_the_grant_reports_it() {
    let (mut cluster, [leader, follower, _]) = with_holder(3);
    let brief = Acquisition { wait_ms: Some(50), ..lock("lock", "a") };
    let waiter = join_with(&mut cluster, follower, acquire(brief).into());
    cluster.lose(move |envelope| envelope.to == follower && is_entries(envelope));
    let freed_at = release(&mut cluster, leader);
    cluster.run_until("the leave is in the log", |cluster| has_leave(cluster, leader));
    cluster.heal();

    assert_eq!(await_grant(&mut cluster, waiter), freed_at);
    cluster.settle();
    assert_eq!(cluster.read(leader, "lock").as_deref(), Some("a"));
}

#[test]
fn a_leave_frees_the_grant_of_a_client_that_is_gone() {
    let (mut cluster, [leader, follower, _]) = with_holder(4);
    let gone = join(&mut cluster, follower, "gone");
    let next = join(&mut cluster, leader, "next");
    cluster.lose(move |envelope| envelope.to == follower && is_entries(envelope));
    let freed_at = release(&mut cluster, leader);
    assert_eq!(cluster.read(leader, "lock").as_deref(), Some("gone"));

    cluster.cancel(follower, gone);
    cluster.heal();
    assert!(await_grant(&mut cluster, next) > freed_at);
}

#[test]
fn waiters_leave_with_their_node() {
    type Fault = fn(&mut Cluster, NodeId);
    let restart: Fault = |cluster, id| {
        cluster.end(id);
        cluster.start(id);
        for other in cluster.others(id) {
            greet(cluster, other, id, LEVEL);
        }
    };
    let remove: Fault = |cluster, id| {
        let asked = cluster.others(id)[0];
        assert_eq!(cluster.ask(asked, Request::Remove { name: id.to_string() }), Outcome::Removed);
    };
    // Only silence takes an election timeout to notice.
    let rows: [(&str, Fault, u64); 3] = [
        ("silent", Cluster::end, 2 * ELECTION_TIMEOUT_MS),
        ("restarted", restart, ELECTION_TIMEOUT_MS / 2),
        ("removed", remove, ELECTION_TIMEOUT_MS / 2),
    ];
    for (name, fault, noticed_ms) in rows {
        let (mut cluster, [leader, failing, healthy]) = with_holder(5);
        join(&mut cluster, failing, "a");
        let survivor = join(&mut cluster, healthy, "b");
        join(&mut cluster, failing, "c");
        fault(&mut cluster, failing);
        cluster.run(noticed_ms);
        assert_eq!(line(&cluster, leader), ["b"], "{name}");

        let freed_at = release(&mut cluster, leader);
        assert_eq!(await_grant(&mut cluster, survivor), freed_at, "{name}");
    }
}

#[test]
fn a_node_that_lags_loses_its_places() {
    let (mut cluster, [leader, follower, _]) = with_holder(6);
    let waiter = join(&mut cluster, follower, "a");
    cluster.lose(move |envelope| envelope.to == follower && is_entries(envelope));
    cluster.write(leader, "missed", "v");
    cluster.run_until("the waiter is dropped", |cluster| line(cluster, leader).is_empty());
    cluster.heal();
    assert_eq!(cluster.await_reply(waiter).outcome, not_applied(NotApplied::LostPlace));

    join(&mut cluster, follower, "again");
    cluster.run(3 * ELECTION_TIMEOUT_MS);
    assert_eq!(line(&cluster, leader), ["again"]);
}

/// Its node cannot know whether the lock was granted. Here it was.
#[test]
fn a_waiter_without_a_majority_gets_no_verdict_and_keeps_no_lock() {
    let (mut cluster, [leader, follower, _]) = with_holder(7);
    let waiter = join(&mut cluster, follower, "a");
    cluster.isolate(follower);
    let isolated_at = cluster.now;
    release(&mut cluster, leader);
    assert_eq!(cluster.await_reply(waiter).outcome, Outcome::OutcomeUnknown);
    assert!(cluster.now - isolated_at < 6 * ELECTION_TIMEOUT_MS);
    assert_eq!(cluster.read(leader, "lock").as_deref(), Some("a"));

    cluster.heal();
    cluster.run_until("the lock is free", |cluster| cluster.replica(leader).store().get("lock").is_none());
}

#[test]
fn only_joining_needs_space_and_memory() {
    type Shortage = fn(&mut Cluster, NodeId);
    let rows: [(Shortage, NotApplied); 2] = [
        (|cluster, id| cluster.limit_memory(id, 1), NotApplied::OutOfMemory),
        (|cluster, id| cluster.faults(id).full.store(true, Ordering::SeqCst), NotApplied::DiskFull),
    ];
    for (shortage, reason) in rows {
        let (mut cluster, ids) = with_holder(8);
        let [leader, follower, _] = ids;
        let gone = join(&mut cluster, follower, "gone");
        let waiter = join(&mut cluster, follower, "longer than the value of the holder");
        for id in ids {
            shortage(&mut cluster, id);
        }
        cluster.run(ELECTION_TIMEOUT_MS);
        for id in ids {
            assert_eq!(cluster.ask(id, write_of(acquire(lock("lock", "new")))), not_applied(reason), "{id}");
        }

        cluster.cancel(follower, gone);
        cluster.run(20);
        let freed_at = release(&mut cluster, leader);
        assert_eq!(await_grant(&mut cluster, waiter), freed_at, "{reason:?}");
    }
}

fn with_short_log(seed: u64) -> (Cluster, [NodeId; 3]) {
    Cluster::settled(seed, |cluster| {
        cluster.snapshot_log_bytes = LOG_BYTES;
        cluster.maintenance_budget = Some(500);
    })
}

/// Writes until the leader's log has none of its present entries.
fn compact_log(cluster: &mut Cluster, leader: NodeId) {
    let last = cluster.status(leader).last_index;
    while cluster.status(leader).log_start.index <= last {
        assert!(cluster.status(leader).last_index.0 < 10_000, "the log is not compacted");
        write_many(cluster, leader, 0..10);
    }
}

/// The entry that ended the wait is in the snapshot, so the waiter's node never applies it.
#[test]
fn a_waiter_is_answered_after_its_node_installs_a_snapshot() {
    for is_granted in [false, true] {
        let (mut cluster, [leader, follower, _]) = with_short_log(9);
        cluster.write(leader, "lock", "holder");
        let waiter = join(&mut cluster, follower, "a");
        cluster.lose(move |envelope| {
            envelope.to == follower && !matches!(envelope.message, Message::Heartbeat { .. })
        });
        if is_granted {
            release(&mut cluster, leader);
        }
        cluster.write(leader, "missed", "v");
        cluster.run_until("the line is empty", |cluster| line(cluster, leader).is_empty());
        compact_log(&mut cluster, leader);
        assert_eq!(cluster.outcome(waiter), None);

        cluster.heal();
        cluster.connect(leader, follower);
        let outcome = cluster.await_reply(waiter).outcome;
        cluster.settle();
        let holder = cluster.read(leader, "lock");
        let expected =
            if is_granted { (WRITTEN, Some("a")) } else { (Outcome::OutcomeUnknown, Some("holder")) };
        assert_eq!((outcome, holder.as_deref()), expected);
    }
}

/// The host falls silent, and no connection is closed. With the default election timeout, a short TTL ends before the
/// new leader has itself missed the dead node for that long.
#[test]
fn a_power_cut_delays_the_next_live_waiter_by_one_ttl_and_the_election() {
    for ttl_ms in [1_000, 10_000] {
        let mut world = World::new(Setup { election_timeout_ms: 3_000, ..Setup::default() });
        let dying = world.leader();
        let wait = format!("PUT /v1/storage/key/lock?if_absent&ttl={ttl_ms}ms&wait=5m");
        let renewal = format!("POST /v1/storage/key/lock?renew&ttl={ttl_ms}ms");
        world.administer(&wait, "holder");
        world.administer(&renewal, "");
        let _dying_waiters = [(); 5].map(|()| world.connect_as_root(dying, &wait, "dead"));
        let live = [world.connect_as_root(world.troubled, &wait, "live")];
        assert_eq!(world.nodes[dying].replica.store().waiters("lock").len(), 6);
        let renewed_at = world.now;
        world.administer(&renewal, "");

        let cut_at = world.now;
        world.troubled = dying;
        world.lose = Box::new(|_| true);
        while !(0..3).any(|node| node != dying && world.nodes[node].replica.raft().is_leader()) {
            assert!(world.now - cut_at < 30_000, "no leader is elected");
            world.run(5);
        }

        world.await_answers(&live, ttl_ms + 1_000);
        assert_eq!(live[0].statuses(), [200], "with a TTL of {ttl_ms} ms");
        assert!(world.now - renewed_at > ttl_ms, "the holder's key ended early");
    }
}

/// The release has waited for the election, so it is the first write that the new leader gets.
#[test]
fn a_new_leader_grants_nothing_to_a_waiter_of_the_dead_one() {
    let (mut cluster, [leader, one, other]) = with_holder(10);
    join(&mut cluster, leader, "dead");
    let live = join(&mut cluster, one, "live");
    cluster.isolate(leader);
    for id in [one, other] {
        let command = Command::Delete { key: "lock".into(), condition: if_revision(&cluster, id) };
        cluster.submit(id, write_of(command), TIMEOUT_MS);
    }

    await_grant(&mut cluster, live);
    assert_eq!(cluster.read(one, "lock").as_deref(), Some("live"));
}

/// The condition that `lock` is still as this node knows it.
fn if_revision(cluster: &Cluster, id: NodeId) -> Condition {
    let revision = cluster.replica(id).store().get("lock").expect("it is held").revision;
    Condition { if_match: Some(Matcher::Revisions(vec![revision])), if_none_match: None }
}

/// Its clients may hold the same lock in the recovered cluster.
#[test]
fn a_cluster_that_was_given_up_ends_its_waits() {
    let (mut cluster, [_, follower, lost]) = with_holder(11);
    let waiter = join(&mut cluster, follower, "a");
    cluster.isolate(lost);
    let now = cluster.clock(follower);
    cluster.replica_mut(follower).handle_separation(now, lost).expect("memory works");
    cluster.run(20);
    assert_eq!(cluster.outcome(waiter), Some(Outcome::OutcomeUnknown));
}

/// The write and its grant are both in the snapshot, so its client learns of neither.
#[test]
fn a_grant_that_its_node_never_saw_is_undone() {
    let (mut cluster, [leader, follower, _]) = with_short_log(12);
    cluster.lose(move |envelope| {
        envelope.to == follower && !matches!(envelope.message, Message::Heartbeat { .. })
    });
    let waiter = join(&mut cluster, follower, "a");
    assert_eq!(cluster.read(leader, "lock").as_deref(), Some("a"));
    compact_log(&mut cluster, leader);

    cluster.heal();
    cluster.connect(leader, follower);
    assert_eq!(cluster.await_reply(waiter).outcome, Outcome::OutcomeUnknown);
    cluster.run_until("the lock is free", |cluster| cluster.replica(leader).store().get("lock").is_none());
}

/// The lines have 4 MiB. Of the last 512 KiB, a client must leave as much as its own waiters take.
#[test]
fn the_last_room_in_the_queues_is_for_small_waiters_and_retries() {
    let (mut cluster, [leader, ..]) = with_holder(1);
    let wait = |kib: usize| acquire(lock("lock", &"v".repeat(kib << 10)));
    let named = |name: &str| Write::new(wait(890), Some(name.into()));
    for name in ["a", "b", "c", "d", "d"] {
        join_with(&mut cluster, leader, named(name));
    }
    let line_full = Outcome::Applied(Applied::Refused(Refusal::QueueFull));
    assert_eq!(cluster.ask(leader, write_of(wait(100))), line_full);
    assert_eq!(cluster.ask(leader, Request::Write(attributed(wait(300)))), line_full);
    join_with(&mut cluster, leader, attributed(wait(200)));
    assert_eq!(line(&cluster, leader).len(), 5);
}
