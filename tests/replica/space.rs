//! Full disks and full memory: what still works, and what is refused with a definite outcome.

use std::sync::atomic::Ordering;

use keva::common::limits::SNAPSHOT_CHUNK_BYTES;
use keva::node::kv::command::{Acquisition, Command, Operation, Requirement, Transaction, Ttl, Write};
use keva::node::raft::backoff::{REFUSAL_PAUSE_MS_MAX, REFUSED_BYTES_PER_SECOND};
use keva::node::raft::message::Message;
use keva::node::raft::types::NodeId;
use keva::node::replica::io::{Consistency, NotApplied, Outcome, Request};

use crate::cluster::{
    Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITTEN, bulk, is_forward, not_applied, put, read_of, write_of,
};
use support::commands;

fn set_full(cluster: &Cluster, ids: &[NodeId], full: bool) {
    for id in ids {
        cluster.faults(*id).full.store(full, Ordering::SeqCst);
    }
}

fn delete(key: &str) -> Request {
    write_of(commands::delete(key))
}

fn put_typed(key: &str, value: &str, content_type: &str) -> Request {
    write_of(commands::typed(key, value.as_bytes(), Some(content_type)))
}

/// Every node at once refuses writes that need more space. Reads, deletes and writes that do not lengthen a value still
/// work. All writes work again when there is space.
#[test]
fn full_disks_refuse_growth_and_nothing_else() {
    let (mut cluster, leader) = Cluster::with_leader(3, 1);
    let ids = cluster.ids();
    let append = || {
        let command = commands::append("log", b"x", 9);
        Request::Write(Write::new(command, Some("once".into())))
    };
    let first = cluster.submit(leader, append(), TIMEOUT_MS);
    let appended = cluster.await_reply(first).outcome;
    for id in &ids {
        cluster.write(*id, &format!("{id}"), "12345");
        cluster.write(*id, &format!("gone {id}"), "12345");
    }
    cluster.settle();
    // The leader's disk fills last, so that it finds no node to transfer leadership to.
    set_full(&cluster, &cluster.others(leader), true);
    cluster.run(30);
    set_full(&cluster, &[leader], true);
    cluster.run_until("all nodes know that the leader is full", |cluster| {
        cluster.leader().is_some() && cluster.ids().iter().all(|id| cluster.status(*id).leader_is_full)
    });
    for id in ids.clone() {
        assert!(cluster.status(id).is_full);
        let key = format!("{id}");
        for write in [write_of(put("new", "v")), write_of(put(&key, "123456")), put_typed(&key, "12345", "t")]
        {
            let asked_at = cluster.now;
            assert_eq!(cluster.ask(id, write), not_applied(NotApplied::DiskFull));
            assert!(cluster.now - asked_at <= 1, "the write is refused at once");
        }
        for write in [
            write_of(put(&key, "54321")),
            put_typed(&key, "5432", "t"),
            write_of(put(&key, "")),
            delete(&format!("gone {id}")),
            delete("absent"),
        ] {
            assert_eq!(cluster.ask(id, write), WRITTEN);
        }
        // A repeated write gets its first outcome.
        assert_eq!(cluster.ask(id, append()), appended);
        assert_eq!(cluster.read(id, &key), Some(String::new()));
        assert_eq!(cluster.read_stale(id, &format!("gone {id}")), None);
    }
    set_full(&cluster, &ids, false);
    cluster.run(30);
    for id in ids {
        cluster.write(id, "new", "v");
    }
    cluster.settle();
}

/// Small locks may add 1 MiB to the log during each shortage. An entry counts with at most 2 KiB.
#[test]
fn each_shortage_gives_locks_a_whole_budget() {
    let (mut cluster, leader) = Cluster::with_leader(1, 1);
    let lock = |key: &str| {
        write_of(commands::acquire(Acquisition { ttl_ms: Some(60_000), ..commands::lock(key, "holder") }))
    };
    let overwrite = |cluster: &mut Cluster, count: usize| {
        for _ in 0..count {
            cluster.write(leader, "k", &"v".repeat(4_000));
        }
    };
    for key in ["first", "second"] {
        overwrite(&mut cluster, 520);
        set_full(&cluster, &[leader], true);
        overwrite(&mut cluster, 500);
        assert_eq!(cluster.ask(leader, lock(key)), WRITTEN);
        overwrite(&mut cluster, 20);
        assert_eq!(cluster.ask(leader, lock("late")), not_applied(NotApplied::DiskFull));
        set_full(&cluster, &[leader], false);
    }
}

/// Otherwise a group with an unfenced mount could not start anywhere.
#[test]
fn the_holder_of_a_lock_can_write_its_mount_key_on_a_full_disk() {
    let (mut cluster, leader) = Cluster::with_leader(1, 1);
    cluster.write(leader, "lock", "holder");
    set_full(&cluster, &[leader], true);
    for (key, value, is_admitted) in
        [("lock.mounted/a", "holder", true), ("lock.other", "holder", false), ("other", "holder", false)]
    {
        let put =
            Operation::Put { key: key.into(), value: value.into(), content_type: None, ttl: Ttl::Unset };
        let conditions = vec![(String::from("lock"), Requirement::Value("holder".into()))];
        let command = Command::Transaction(Transaction { conditions, then: vec![put], otherwise: None });
        let outcome = cluster.ask(leader, write_of(command));
        assert_eq!(outcome != not_applied(NotApplied::DiskFull), is_admitted, "{key}: {outcome:?}");
    }
}

/// The write that discovers the leader's full disk is definitely refused, even if it came through a follower and was
/// sent to an earlier leader before.
#[test]
fn the_first_write_on_a_full_disk_is_refused() {
    for has_earlier_leader in [false, true] {
        let (mut cluster, [leader, origin, _]) = Cluster::of_three(1);
        cluster.write(origin, "k", "v");
        if has_earlier_leader {
            cluster.lose(move |envelope| envelope.to == leader && is_forward(envelope));
        }
        let asked_at = cluster.now;
        let refused = cluster.start_write(origin, "new", "v");
        cluster.run(1);
        set_full(&cluster, &cluster.ids(), true);
        if has_earlier_leader {
            cluster.crash(leader);
        }
        assert_eq!(cluster.await_reply(refused).outcome, not_applied(NotApplied::DiskFull));
        assert!(cluster.now - asked_at < 4 * ELECTION_TIMEOUT_MS, "it takes {}", cluster.now - asked_at);
    }
}

/// A follower with a full disk could not learn the outcome of the write.
#[test]
fn a_full_follower_refuses_growth() {
    let (mut cluster, [leader, follower, _]) = Cluster::of_three(2);
    set_full(&cluster, &[follower], true);
    let refused = cluster.start_write(follower, "k", "v");
    assert_eq!(cluster.await_reply(refused).outcome, not_applied(NotApplied::DiskFull));
    cluster.write(leader, "k", "v");
}

/// A node that refuses entries or snapshots is sent very little, even after a leader change. It catches up soon after
/// it has space again.
#[test]
fn the_leader_backs_off_from_a_node_that_refuses() {
    let large = "v".repeat(SNAPSHOT_CHUNK_BYTES);
    for (needs_snapshot, is_rotten) in [(false, false), (true, false), (true, true)] {
        let (mut cluster, leader) = Cluster::with_snapshots(3, 7, 1 << 20, 1 << 20);
        let [node, other] = cluster.others(leader)[..] else { panic!("three nodes") };
        let faults = cluster.faults(node);
        let fault = if is_rotten { faults.rotten_drafts } else { faults.no_space };
        fault.store(true, Ordering::SeqCst);
        if is_rotten {
            cluster.isolate(node);
        }
        for number in 0..if needs_snapshot { 12 } else { 2 } {
            cluster.write(leader, &format!("k{}", number % 4), &large);
        }
        cluster.run(100);
        cluster.heal();
        let has_snapshot = cluster.status(leader).log_start.index.0 > 0;
        assert_eq!(has_snapshot, needs_snapshot);
        for next in [None, Some(other)] {
            if let Some(next) = next {
                assert_eq!(
                    cluster.ask(node, Request::TransferLeader { to: Some(next) }),
                    Outcome::Transferred(next)
                );
            }
            let (mut bytes, mut messages) = (0, 0);
            for _ in 0..300 {
                cluster.run(10);
                let sent = std::mem::take(&mut cluster.sent);
                let to_node = sent.iter().filter(|envelope| envelope.to == node);
                bytes += to_node.clone().map(|envelope| bulk(&envelope.message)).sum::<u64>();
                messages += to_node.count();
                assert!(bytes <= 3 * REFUSED_BYTES_PER_SECOND + (2 << 20), "{bytes} bytes were wasted");
            }
            assert!(messages < 400, "{messages} messages, and no more than 300 are heartbeats");
        }
        fault.store(false, Ordering::SeqCst);
        if !is_rotten {
            let since = cluster.now;
            cluster.settle();
            assert!(cluster.now - since <= REFUSAL_PAUSE_MS_MAX + ELECTION_TIMEOUT_MS);
        }
    }
}

/// A full leader drops forwarded writes, and transfers leadership to a node with space. No write is lost, and the delay
/// is only what the followers need to get the entries in flight.
#[test]
fn a_full_leader_is_replaced() {
    let (mut cluster, leader) = Cluster::with_leader(3, 3);
    cluster.run(2 * ELECTION_TIMEOUT_MS);
    cluster.lose(|envelope| bulk(&envelope.message) > 0);
    let last = cluster.start_write(leader, "last", "v");
    cluster.run(1);
    set_full(&cluster, &[leader], true);
    cluster.run(ELECTION_TIMEOUT_MS / 2);
    cluster.lose(|_| false);
    cluster.run(2 * ELECTION_TIMEOUT_MS);
    assert_eq!(cluster.await_reply(last).outcome, WRITTEN);
    assert!(!cluster.replica(leader).raft().is_leader());
    set_full(&cluster, &[leader], false);
    cluster.settle();
    let leader = cluster.leader().expect("one leads");
    let writer = cluster.others(leader)[0];
    set_full(&cluster, &[leader], true);
    let write = cluster.start_write(writer, "k", "v");
    assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
    assert_ne!(cluster.status(writer).leader, Some(leader));
}

/// A leader with a full disk refuses its waiting writes, even one that an earlier leader may have in its log.
#[test]
fn waiting_writes_are_definitely_refused() {
    let (mut cluster, [leader, writer, other]) = Cluster::of_three(4);
    cluster.settle();
    cluster.lose(move |envelope| {
        is_forward(envelope)
            || (envelope.to == other && matches!(envelope.message, Message::PreVoteResponse { .. }))
    });
    let seen = cluster.submit(writer, write_of(put("seen", "v")), 1_000);
    cluster.run(1);
    cluster.crash(leader);
    let unseen = cluster.start_write(writer, "unseen", "v");
    set_full(&cluster, &[writer, other], true);
    assert_eq!(cluster.await_reply(unseen).outcome, not_applied(NotApplied::DiskFull));
    assert!(cluster.replica(writer).raft().is_leader());
    assert_eq!(cluster.await_reply(seen).outcome, not_applied(NotApplied::DiskFull));
    set_full(&cluster, &[writer, other], false);
    cluster.run_until("the leader knows of the space", |cluster| {
        cluster.replica(writer).raft().peers().all(|(_, peer)| peer.is_full() != Some(true))
    });
    cluster.write(writer, "next", "v");
    assert_eq!(cluster.read(other, "seen").or(cluster.read(other, "unseen")), None);
}

/// A follower with no space at all cannot append. It refuses writes at once, and also linearizable reads after it has
/// missed a write. It catches up when there is space again.
#[test]
fn a_node_that_cannot_follow_says_so_at_once() {
    let (mut cluster, [_, node, _]) = Cluster::of_three(6);
    let set_no_space = |cluster: &Cluster, on| cluster.faults(node).no_space.store(on, Ordering::SeqCst);
    let assert_behind = |cluster: &mut Cluster, request| {
        let ticket = cluster.submit(node, request, TIMEOUT_MS);
        cluster.run(10);
        assert_eq!(cluster.outcome(ticket), Some(not_applied(NotApplied::Behind)));
    };
    cluster.write(node, "k", "old");
    cluster.settle();
    // A leader that learns of the full disk limits the history, with an entry that the node would miss.
    cluster.lose(move |envelope| {
        envelope.from == node && matches!(envelope.message, Message::HeartbeatResponse { .. })
    });
    set_no_space(&cluster, true);
    assert_behind(&mut cluster, delete("k"));
    assert_eq!(cluster.read(node, "k"), Some("old".into()), "it has missed no write yet");
    cluster.heal();

    set_no_space(&cluster, false);
    let write = cluster.start_write(node, "k", "new");
    cluster.run(1);
    set_no_space(&cluster, true);
    cluster.run(10);
    assert_eq!(cluster.outcome(write), Some(Outcome::OutcomeUnknown), "it was already forwarded");
    for request in [write_of(put("k", "v")), read_of("k", Consistency::Linearizable), Request::Barrier] {
        assert_behind(&mut cluster, request);
    }
    assert_eq!(cluster.read_stale(node, "k"), Some("old".into()));
    assert!(cluster.status(node).falls_behind);

    set_no_space(&cluster, false);
    cluster.run(ELECTION_TIMEOUT_MS);
    assert_eq!(cluster.read(node, "k"), Some("new".into()));
    assert_eq!(cluster.ask(node, delete("k")), WRITTEN);
}
