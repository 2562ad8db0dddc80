//! Full disks: what still works, what is refused, and for certain.

use std::sync::atomic::Ordering;

use keva::kv::command::{Command, Condition, Write};
use keva::limits::{REFUSAL_PAUSE_MS_MAX, REFUSED_BYTES_PER_SECOND, SNAPSHOT_CHUNK_BYTES};
use keva::raft::message::Message;
use keva::raft::types::NodeId;
use keva::replica::io::{Consistency, KeyRange, Listing, NotApplied, Outcome, Request};

use crate::cluster::{
    Cluster, ELECTION_TIMEOUT_MS, PATIENCE_MS, WRITTEN, bulk, is_forward, not_applied, put, read_of, write_of,
};

fn set_full(cluster: &Cluster, ids: &[NodeId], full: bool) {
    for id in ids {
        cluster.replica(*id).raft().storage().faults.full.store(full, Ordering::SeqCst);
    }
}

fn delete(key: &str) -> Request {
    write_of(Command::Delete { key: key.into(), condition: Condition::default() })
}

fn put_typed(key: &str, value: &str, content_type: &str) -> Request {
    write_of(Command::Put {
        key: key.into(),
        value: value.into(),
        content_type: Some(content_type.into()),
        condition: Condition::default(),
        ttl_ms: None,
    })
}

/// With full disks every node refuses what needs more space, at once and for certain; it reads, deletes and
/// replaces values by shorter ones. When space is back, all goes on.
#[test]
fn full_disks_refuse_growth_and_nothing_else() {
    let (mut cluster, leader) = Cluster::with_leader(3, 1);
    let ids = cluster.ids();
    let append = || {
        let (key, value, condition) = ("log".into(), b"x".to_vec(), Condition::default());
        let command =
            Command::Append { key, value, content_type: None, condition, ttl_ms: None, bytes_max: 9 };
        Request::Write(Write { command, idempotency_key: Some("once".into()) })
    };
    let first = cluster.submit(leader, append(), PATIENCE_MS);
    let appended = cluster.await_reply(first).outcome;
    for id in &ids {
        cluster.write(*id, &format!("{id}"), "12345");
        cluster.write(*id, &format!("gone {id}"), "12345");
    }
    cluster.settle();
    // The leader last, so that it has nobody to hand over to.
    set_full(&cluster, &cluster.others(leader), true);
    cluster.run(30);
    set_full(&cluster, &[leader], true);
    cluster.run_until("everybody has heard of it", |cluster| {
        cluster.leader().is_some()
            && cluster.ids().iter().all(|id| cluster.replica(*id).status().leader_is_full)
    });
    for id in ids.clone() {
        assert!(cluster.replica(id).status().is_full);
        let key = format!("{id}");
        for write in [write_of(put("new", "v")), write_of(put(&key, "123456")), put_typed(&key, "12345", "t")]
        {
            let asked_at = cluster.now;
            let refused = cluster.submit(id, write, PATIENCE_MS);
            assert_eq!(cluster.await_reply(refused).outcome, not_applied(NotApplied::DiskFull));
            assert!(cluster.now - asked_at <= 1, "it is said at once");
        }
        for write in [
            write_of(put(&key, "54321")),
            put_typed(&key, "5432", "t"),
            write_of(put(&key, "")),
            delete(&format!("gone {id}")),
            delete("absent"),
        ] {
            let ticket = cluster.submit(id, write, PATIENCE_MS);
            assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
        }
        // Who repeats a write is told what became of it.
        let repeat = cluster.submit(id, append(), PATIENCE_MS);
        assert_eq!(cluster.await_reply(repeat).outcome, appended);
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

/// The write that finds out that the leader's disk is full is refused for certain, whichever node has taken it, and whether
/// or not an earlier leader was given it.
#[test]
fn the_first_write_on_a_full_disk_is_refused() {
    for has_earlier_leader in [false, true] {
        let (mut cluster, leader) = Cluster::with_leader(3, 1);
        let origin = cluster.others(leader)[0];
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

/// A follower whose own disk is full could not tell what became of a write, so it takes none that needs space.
#[test]
fn a_full_follower_refuses_growth() {
    let (mut cluster, leader) = Cluster::with_leader(3, 2);
    let follower = cluster.others(leader)[0];
    set_full(&cluster, &[follower], true);
    let refused = cluster.start_write(follower, "k", "v");
    assert_eq!(cluster.await_reply(refused).outcome, not_applied(NotApplied::DiskFull));
    cluster.write(leader, "k", "v");
}

fn set_stuffed(cluster: &Cluster, id: NodeId, stuffed: bool) {
    cluster.replica(id).raft().storage().faults.stuffed.store(stuffed, Ordering::SeqCst);
}

/// A node without any space does what it can, and says at once what it cannot do any more: whatever needs to know
/// what the others have written since. When there is space again it catches up, and all works.
#[test]
fn a_node_that_cannot_follow_says_so_at_once() {
    let (mut cluster, leader) = Cluster::with_leader(3, 6);
    let [node, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    cluster.write(node, "k", "12345");
    cluster.settle();
    let requests = || {
        let (range, consistency) = (KeyRange::default(), Consistency::Linearizable);
        let writes = [delete("k"), write_of(put("k", "54321"))];
        let count = Request::List { range, listing: Listing::Count, consistency };
        let reads = [read_of("k", consistency), count, Request::Barrier];
        (writes, reads)
    };
    let ask = |cluster: &mut Cluster, request: Request| {
        let (asked_at, what) = (cluster.now, format!("{request:?}"));
        let ticket = cluster.submit(node, request, PATIENCE_MS);
        let outcome = cluster.await_reply(ticket).outcome;
        assert!(cluster.now - asked_at <= 10, "{what} takes {} ms", cluster.now - asked_at);
        outcome
    };
    let behind = not_applied(NotApplied::Behind);

    set_stuffed(&cluster, node, true);
    let (writes, reads) = requests();
    writes.into_iter().for_each(|write| assert_eq!(ask(&mut cluster, write), behind));
    reads
        .into_iter()
        .for_each(|read| assert_ne!(ask(&mut cluster, read), behind, "nobody has written since"));

    set_stuffed(&cluster, node, false);
    let write = cluster.start_write(node, "k", "1234");
    cluster.run(1);
    set_stuffed(&cluster, node, true);
    cluster.run(10);
    let outcome = cluster.reply(write).map(|reply| &reply.outcome);
    assert_eq!(
        outcome,
        Some(&Outcome::OutcomeUnknown),
        "the leader has it, and this node will not hear of it"
    );
    for _ in 0..2 {
        let (writes, reads) = requests();
        writes.into_iter().chain(reads).for_each(|request| assert_eq!(ask(&mut cluster, request), behind));
        assert_eq!(cluster.read_stale(node, "k"), Some("12345".into()));
        assert!(cluster.replica(node).status().falls_behind);
        // So it is after a new start, too.
        cluster.crash(node);
        cluster.start(node);
        cluster.run_until("it follows", |cluster| cluster.replica(node).status().leader.is_some());
    }
    let handed_over = ask(&mut cluster, Request::TransferLeader { to: Some(other) });
    assert_eq!(handed_over, Outcome::Transferred(other), "that needs no space here");

    set_stuffed(&cluster, node, false);
    cluster.run(ELECTION_TIMEOUT_MS);
    assert_eq!(cluster.read(node, "k"), Some("1234".into()));
    assert_eq!(ask(&mut cluster, delete("k")), WRITTEN);
}

/// Whatever a node refuses, and as long as it does, it is sent next to nothing, also when its leader changes.
/// When it can take it, it has it soon.
#[test]
fn who_refuses_is_left_alone() {
    let large = "v".repeat(SNAPSHOT_CHUNK_BYTES);
    for (needs_snapshot, is_rotten) in [(false, false), (true, false), (true, true)] {
        let (mut cluster, leader) = Cluster::with_snapshots(3, 7, 1 << 20, 1 << 20);
        let [node, other] = cluster.others(leader)[..] else { panic!("three nodes") };
        let faults = &cluster.replica(node).raft().storage().faults;
        let fault = if is_rotten { &faults.rotten_drafts } else { &faults.stuffed }.clone();
        fault.store(true, Ordering::SeqCst);
        if is_rotten {
            cluster.isolate(node);
        }
        for number in 0..if needs_snapshot { 12 } else { 2 } {
            cluster.write(leader, &format!("k{}", number % 4), &large);
        }
        cluster.run(100);
        cluster.heal();
        let has_snapshot = cluster.replica(leader).status().log_start.index.0 > 0;
        assert_eq!(has_snapshot, needs_snapshot);
        for next in [None, Some(other)] {
            if let Some(next) = next {
                let ticket = cluster.submit(node, Request::TransferLeader { to: Some(next) }, PATIENCE_MS);
                assert_eq!(cluster.await_reply(ticket).outcome, Outcome::Transferred(next));
            }
            let (mut bytes, mut messages) = (0, 0);
            for _ in 0..300 {
                cluster.run(10);
                let sent = std::mem::take(&mut cluster.sent);
                let to_node = sent.iter().filter(|envelope| envelope.to == node);
                bytes += to_node.clone().map(|envelope| bulk(&envelope.message)).sum::<u64>();
                messages += to_node.count();
                assert!(bytes <= 3 * REFUSED_BYTES_PER_SECOND + (2 << 20), "{bytes} bytes in vain");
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

/// A full leader drops what it gets from others, and hands over to a node with space: nothing is lost but time, and of that
/// no more than the others need to get what was on its way.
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
    assert_ne!(cluster.replica(writer).status().leader, Some(leader));
}

/// Writes that wait at a leader with a full disk are refused for certain, also one that another leader may have in its log.
#[test]
fn waiting_writes_are_refused_for_certain() {
    let (mut cluster, leader) = Cluster::with_leader(3, 4);
    let [writer, other] = cluster.others(leader)[..] else { panic!("three nodes") };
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
    cluster.write(writer, "next", "v");
    assert_eq!(cluster.read(other, "seen").or(cluster.read(other, "unseen")), None);
}

/// Disks of the same size fill up together: then nobody hands over to anybody, and what needs no space goes on.
#[test]
fn disks_that_fill_up_together_leave_a_leader() {
    let (mut cluster, leader) = Cluster::with_leader(3, 5);
    cluster.write(leader, "k", "v");
    set_full(&cluster, &cluster.ids(), true);
    cluster.run(500);
    let term = cluster.replica(leader).status().term;
    cluster.run(2_000);
    assert_eq!(cluster.replica(leader).status().term, term);
    for id in cluster.ids() {
        let ticket = cluster.submit(id, delete("k"), PATIENCE_MS);
        assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    }
}

/// A follower has memory for one such value. The repeat of that write comes before it is applied.
#[test]
fn the_voter_with_the_least_memory_decides() {
    let (mut cluster, leader) = Cluster::with_leader(3, 1);
    cluster.settle();
    let (ids, small, value) = (cluster.ids(), cluster.others(leader)[0], "v".repeat(1_000_000));
    cluster.replica_mut(small).set_memory_use(500_000, 2_000_000);
    cluster.run(ELECTION_TIMEOUT_MS);
    let named = || Request::Write(Write { command: put("k", &value), idempotency_key: Some("once".into()) });
    for ticket in [named(), named()].map(|request| cluster.submit(leader, request, PATIENCE_MS)) {
        assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    }
    cluster.settle();
    for id in ids {
        let ticket = cluster.start_write(id, "other", "v");
        assert_eq!(cluster.await_reply(ticket).outcome, not_applied(NotApplied::OutOfMemory), "{id}");
        assert_eq!(cluster.read(id, "other"), None);
        cluster.write(id, "k", &value);
    }
    let ticket = cluster.submit(small, delete("k"), PATIENCE_MS);
    assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    cluster.write(small, "other", "v");
}
