//! Keys with a TTL: how late they expire, and how the logical time survives restarts and leader changes.

use std::sync::atomic::Ordering;

use keva::common::limits::EXPIRIES_MAX;
use keva::common::util::time::{LogicalTime, Millis};
use keva::node::kv::command::Command;
use keva::node::kv::payload::Payload;
use keva::node::kv::session::WriteId;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::types::{Index, NodeId};
use keva::node::replica::io::Ticket;
use keva::node::replica::leader::expiry::{EXPIRIES_IN_FLIGHT_MAX, TIME_CHECKPOINT_MS};
use keva::node::replica::submission::Caller;

use crate::cluster::{
    Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITTEN, is_append_response, put_with_ttl, write_of,
};
use support::commands::add;
use support::memory_storage::{MemoryStorage, Space};

/// From the end of a TTL until every node has applied the expiry: two messages each way, plus rounding.
pub(crate) const LATE_MS: u64 = 10;

/// Writes a key with a TTL, and returns when the client sent the request.
pub(crate) fn write_with_ttl(cluster: &mut Cluster, id: NodeId, key: &str, ttl_ms: u64) -> Millis {
    let asked_at = cluster.now;
    assert_eq!(cluster.ask(id, write_of(put_with_ttl(key, "v", ttl_ms))), WRITTEN);
    asked_at
}

fn exists(cluster: &Cluster, id: NodeId, key: &str) -> bool {
    cluster.replica(id).store().get(key).is_some()
}

/// Waits until no running node has the key, and returns the milliseconds since `asked_at`.
#[track_caller]
pub(crate) fn ttl_of(cluster: &mut Cluster, key: &str, asked_at: Millis) -> u64 {
    for _ in 0..400_000 {
        if cluster.up().into_iter().all(|id| !exists(cluster, id, key)) {
            return cluster.now - asked_at;
        }
        cluster.run(1);
    }
    panic!("{key} does not expire");
}

fn expiries(cluster: &Cluster, id: NodeId) -> Vec<Vec<(String, Index)>> {
    let keys = |(_, _, command)| match command {
        Command::Expire { keys, .. } => Some(keys),
        _ => None,
    };
    cluster.commands(id).into_iter().filter_map(keys).collect()
}

fn ticks(cluster: &Cluster, id: NodeId) -> Vec<LogicalTime> {
    let is_tick = |(_, time, command)| matches!(command, Command::Tick).then_some(time);
    cluster.commands(id).into_iter().filter_map(is_tick).collect()
}

/// Expiries go into entries of bounded size, several at a time, so that slow commits do not let due keys pile up.
#[test]
fn many_keys_expire_in_few_rounds() {
    let (mut cluster, leader) = Cluster::with_leader(3, 21);
    let count = EXPIRIES_MAX * EXPIRIES_IN_FLIGHT_MAX + 1;
    let writes: Vec<_> = (0..count)
        .map(|n| cluster.submit(leader, write_of(put_with_ttl(&format!("k{n}"), "v", 400)), TIMEOUT_MS))
        .collect();
    for write in writes {
        assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
    }
    cluster.run_until("the first keys have expired", |cluster| {
        cluster.replica(leader).store().key_count() < count as u64
    });
    // Time for two more commits.
    cluster.run(2 * 4);
    let sizes: Vec<usize> = expiries(&cluster, leader).iter().map(Vec::len).collect();
    let full = [EXPIRIES_MAX; EXPIRIES_IN_FLIGHT_MAX];
    assert_eq!(sizes, [&full[..], &[1]].concat(), "no key expires twice");
    assert_eq!(cluster.replica(leader).store().key_count(), 0);
}

/// Only the leader itself expires keys and advances the time.
#[test]
fn forwarded_expiries_and_ticks_are_dropped() {
    let (mut cluster, [leader, sender, _]) = Cluster::of_three(7);
    write_with_ttl(&mut cluster, leader, "k", 60_000);
    let revision = cluster.replica(leader).store().get("k").expect("just written").revision;
    cluster.settle();
    let last_index = cluster.status(leader).last_index;
    for (origin, command) in [
        (sender, Command::Expire { keys: vec![("k".into(), revision)], due_by: None }),
        (sender, Command::Tick),
        (leader, Command::Tick),
    ] {
        let id = WriteId { origin, incarnation: cluster.incarnation(origin), seq: 0 };
        let payload = Payload { id, time: LogicalTime(1 << 40), write: command.into() }.encode();
        let message = Message::Forward { payloads: vec![payload] };
        cluster.inject(Envelope { from: sender, to: leader, term: Default::default(), message });
        cluster.run(20);
        assert_eq!(cluster.status(leader).last_index, last_index);
    }
}

/// Each new leader continues the logical time. Leader changes lengthen a TTL by the message delays at most, and never
/// shorten it, whether the old leader crashes, is isolated or is paused.
#[test]
fn a_ttl_is_kept_over_ten_leader_changes() {
    for seed in 0..4 {
        let (mut cluster, leader) = Cluster::with_leader(3, seed);
        let asked_at = write_with_ttl(&mut cluster, leader, "k", 6_000);
        for change in 0..10 {
            cluster.run(300);
            let old = cluster.await_leader();
            match change % 3 {
                0 => cluster.crash(old),
                1 => cluster.isolate(old),
                _ => cluster.pause(old),
            }
            cluster.run_until("another one leads", |cluster| {
                let mut others = cluster.others(old).into_iter();
                others.any(|id| {
                    let replica = cluster.replica(id);
                    replica.raft().is_leader()
                        && replica.status().applied_index == replica.status().last_index
                })
            });
            if change % 3 == 0 {
                cluster.start(old);
            }
            cluster.heal();
        }
        let ttl = ttl_of(&mut cluster, "k", asked_at);
        assert!((6_001..6_000 + 10 * LATE_MS).contains(&ttl), "{ttl} ms with seed {seed}");
    }
}

#[test]
fn a_leader_announces_no_time_before_its_first_commit() {
    let (mut cluster, first) = Cluster::with_leader(3, 9);
    cluster.run(500);
    cluster.crash(first);
    cluster.lose(is_append_response);
    let others = cluster.others(first);
    let leads = |cluster: &Cluster| others.iter().copied().find(|id| cluster.replica(*id).raft().is_leader());
    cluster.run_until("one of the others leads", |cluster| leads(cluster).is_some());
    cluster.sent.clear();
    cluster.run(5 * ELECTION_TIMEOUT_MS);
    let time_of = |envelope: &Envelope| match envelope.message {
        Message::Heartbeat { time, .. } => Some(time),
        _ => None,
    };
    let times: Vec<_> = cluster.sent.iter().filter_map(time_of).collect();
    assert!(times.len() > 20 && times.iter().all(|time| time.0 == 0), "{times:?}");
    cluster.heal();
    cluster.await_leader();
    cluster.sent.clear();
    cluster.run(50);
    assert!(cluster.sent.iter().filter_map(time_of).all(|time| time.0 > 0));
}

/// The logical time stops while all nodes are down. The restart lengthens a TTL by at most the interval between two
/// ticks in the log.
#[test]
fn a_full_stop_costs_at_most_a_checkpoint() {
    let ttl_ms = 3 * TIME_CHECKPOINT_MS;
    let before = 2 * TIME_CHECKPOINT_MS + 30_000;
    let (mut cluster, leader) = Cluster::with_leader(3, 10);
    write_with_ttl(&mut cluster, leader, "k", ttl_ms);
    cluster.run(before);
    assert_eq!(ticks(&cluster, leader).len(), 2);
    for id in cluster.ids() {
        cluster.crash(id);
    }
    cluster.now = cluster.now.after(1_000_000);
    let started_at = cluster.now;
    cluster.start_all();
    cluster.await_leader();
    let rest = ttl_of(&mut cluster, "k", started_at);
    assert!(before + rest > ttl_ms, "{rest} ms are too few");
    assert!(before + rest < ttl_ms + TIME_CHECKPOINT_MS + 1_000, "{rest} ms are too many");
}

/// An idle cluster writes ticks only while a key has a TTL.
#[test]
fn an_idle_cluster_writes_nothing() {
    let (mut cluster, leader) = Cluster::with_leader(3, 12);
    cluster.write(leader, "k", "for ever");
    cluster.settle();
    let last_index = cluster.status(leader).last_index;
    cluster.run(2 * TIME_CHECKPOINT_MS + 10);
    assert_eq!(cluster.status(leader).last_index, last_index);
    write_with_ttl(&mut cluster, leader, "k", 10 * TIME_CHECKPOINT_MS);
    cluster.run(3 * TIME_CHECKPOINT_MS + 10);
    let times = ticks(&cluster, leader);
    assert_eq!(times.len(), 3);
    assert!(times.windows(2).all(|pair| pair[1] - pair[0] == TIME_CHECKPOINT_MS));
    cluster.write(leader, "k", "for ever");
    cluster.run(2 * TIME_CHECKPOINT_MS);
    assert_eq!(ticks(&cluster, leader).len(), 3, "no key has a TTL any more");
}

/// Expiry frees space, so a full disk must not block it.
#[test]
fn keys_expire_on_full_disks() {
    let (mut cluster, leader) = Cluster::with_leader(3, 14);
    let asked_at = write_with_ttl(&mut cluster, leader, "k", 300);
    for id in cluster.ids() {
        cluster.faults(id).full.store(true, Ordering::SeqCst);
    }
    let ttl = ttl_of(&mut cluster, "k", asked_at);
    assert!((301..300 + LATE_MS).contains(&ttl), "{ttl} ms");
}

/// The key stays. `Cluster::run` fails if the node retries in every turn.
#[test]
fn expiry_backs_off_on_a_disk_without_any_space() {
    let run = |space: Option<Space>| {
        let mut disk = MemoryStorage::default();
        disk.space = space;
        let mut cluster = Cluster::of(vec![disk], 14);
        cluster.start_all();
        let only = cluster.await_leader();
        write_with_ttl(&mut cluster, only, "k", 300);
        let used = cluster.replica(only).raft().storage().used();
        cluster.run(1_000);
        (used, exists(&cluster, only, "k"))
    };
    let (bytes, exists) = run(None);
    assert!(!exists);
    assert_eq!(run(Some(Space { bytes, reserve: 0 })), (bytes, true));
}

/// The process is paused between reading its clock and proposing the write. The pause does not count against the TTL.
#[test]
fn a_ttl_starts_when_the_write_is_proposed() {
    let (mut cluster, only) = Cluster::with_leader(1, 15);
    let (before, after) = (cluster.clock(only), cluster.clock(only).after(10_000));
    let request = write_of(put_with_ttl("k", "v", 500));
    let replica = cluster.replica_mut(only);
    replica.submit(Caller::default(), before, Ticket(1 << 40), request, after.after(1_000));
    replica.handle_deadline(before).expect("memory works");
    replica.drain_immediate(after, &mut Vec::new()).expect("memory works");
    let output = replica.sync(after).expect("memory works");
    assert_eq!(output.replies.len(), 1);
    let expires_at = replica.store().get("k").and_then(|item| item.expires_at).expect("it has an end");
    assert_eq!(expires_at - replica.logical_now(after), 500);
    // The clock shows `after` for a whole millisecond, so the key expires one millisecond later.
    for (millis, is_there) in [(500, true), (501, false)] {
        let now = after.after(millis);
        assert!(replica.next_deadline() <= after.after(501));
        replica.drain_immediate(now, &mut Vec::new()).expect("memory works");
        let _ = replica.sync(now).expect("memory works");
        assert_eq!(replica.store().get("k").is_some(), is_there, "after {millis} ms");
    }
}

/// Each write changes the revision between the leader's decision and its entry.
#[test]
fn a_series_of_adds_does_not_keep_a_key() {
    let (mut cluster, [leader, ..]) = Cluster::of_three(1);
    assert_eq!(cluster.ask(leader, write_of(put_with_ttl("n", "0", 100))), WRITTEN);
    for _ in 0..100 + LATE_MS {
        cluster.submit(leader, write_of(add("n", 1)), TIMEOUT_MS);
        cluster.run(1);
    }
    let counter = cluster.replica(leader).store().get("n");
    assert!(counter.as_ref().is_none_or(|counter| counter.expires_at.is_none()), "{counter:?}");
}
