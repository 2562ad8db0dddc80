//! Snapshots in whole replicas: when they are taken, how much is written per turn, and nodes that get the leader's.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use keva::common::limits::{SNAPSHOT_BYTES_PER_LOG_BYTE, SNAPSHOT_SLICE_BYTES};
use keva::common::util::time::Millis;
use keva::node::kv::store::Store;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::storage::{NodeStorage, Storage};
use keva::node::raft::types::{EntryId, HardState, Index, NodeId, Term};
use keva::node::replica::io::{Consistency, Outcome};
use keva::node::replica::replica::Replica;

use crate::cluster::{Cluster, TIMEOUT_MS, WRITTEN, config, node, read_of};
use support::memory_storage::MemoryStorage;

pub(crate) const LOG_BYTES: u64 = 4_000;

/// One node that takes a snapshot after `log_bytes` of log, but writes it only when the test calls `prepare`.
pub(crate) fn single_node(log_bytes: u64) -> Cluster {
    let (mut cluster, _) = Cluster::with_snapshots(1, 5, log_bytes, 1);
    cluster.maintenance_budget = None;
    cluster
}

/// Writes keys of about 100 bytes each.
pub(crate) fn write_many(cluster: &mut Cluster, id: NodeId, numbers: std::ops::Range<u64>) {
    let value = "v".repeat(80);
    let writes: Vec<_> =
        numbers.map(|n| cluster.start_write(id, &format!("k{}", n % 40), &format!("{n} {value}"))).collect();
    for write in writes {
        assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
    }
}

pub(crate) fn snapshot_index(cluster: &Cluster, id: NodeId) -> Index {
    cluster.status(id).snapshot.map_or(Index(0), |snapshot| snapshot.last.index)
}

fn log_bytes(cluster: &Cluster, id: NodeId) -> u64 {
    cluster.replica(id).raft().storage().log_bytes()
}

fn is_install(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::InstallSnapshot { .. })
}

/// A node that installs the leader's snapshot cannot learn the outcomes of its writes in that snapshot, and reports
/// that at once. Its other writes and its reads keep waiting.
#[test]
fn writes_under_an_installed_snapshot_are_unknown() {
    let (mut cluster, leader) = Cluster::with_snapshots(3, 4, LOG_BYTES, 500);
    let writer = cluster.others(leader)[0];
    cluster.settle();
    // The writer can send, but receives nothing.
    cluster.lose(move |envelope| envelope.to == writer);
    let covered = cluster.start_write(writer, "covered", "v");
    cluster.run_until("it is committed", |cluster| cluster.replica(leader).store().get("covered").is_some());
    cluster.run_until("the writer misses its leader", |cluster| cluster.status(writer).leader.is_none());
    let later = cluster.start_write(writer, "later", "v");
    let read = cluster.start_read(writer, "covered");
    let before = cluster.status(writer).last_index;
    let mut n = 0;
    while cluster.status(leader).log_start.index <= before {
        write_many(&mut cluster, leader, n..n + 10);
        n += 10;
    }
    assert_eq!(cluster.reply(covered), None);
    let asked_at = cluster.now;
    cluster.heal();
    cluster.connect(leader, writer);
    assert_eq!(cluster.await_reply(covered).outcome, Outcome::OutcomeUnknown);
    assert!(cluster.now - asked_at < TIMEOUT_MS / 10, "the outcome is reported at once");
    assert!(cluster.sent.iter().any(is_install), "the test is about an installed snapshot");
    assert_eq!(cluster.await_reply(later).outcome, WRITTEN);
    assert!(matches!(cluster.await_reply(read).outcome, Outcome::Value(Some(_))));
    let revision = cluster.replica(writer).store().get("covered").map(|item| item.revision);
    assert_eq!(revision, cluster.replica(leader).store().get("covered").map(|item| item.revision));
    cluster.settle();
}

/// Lets a follower catch up from a snapshot, with memory for this many times its keys. It gets a stale read in
/// each turn. Returns how many of them had to wait.
fn catch_up_with_memory_for(states: f64) -> usize {
    let (mut cluster, leader) = Cluster::with_snapshots(3, 4, LOG_BYTES, 500);
    let behind = cluster.others(leader)[0];
    write_many(&mut cluster, leader, 0..40);
    cluster.settle();
    cluster.isolate(behind);
    let before = cluster.status(behind).last_index;
    while cluster.status(leader).log_start.index <= before {
        write_many(&mut cluster, leader, 0..40);
    }

    let state_bytes = cluster.replica(behind).store().total_memory_bytes();
    cluster.limit_memory(behind, (state_bytes as f64 * states) as u64);
    cluster.heal();
    let mut reads = Vec::new();
    let mut waited = 0;
    while cluster.replica(behind).store().applied_index() <= before {
        cluster.pause(behind);
        cluster.run(1);
        cluster.unpause();
        let read = cluster.submit(behind, read_of("k0", Consistency::Stale), TIMEOUT_MS);
        assert!(cluster.turn_if_due(behind));
        if cluster.reply(read).is_none() {
            waited += 1;
        }
        reads.push(read);
    }

    for read in reads {
        assert!(matches!(cluster.await_reply(read).outcome, Outcome::Value(Some(_))));
    }
    cluster.settle();
    assert_eq!(cluster.replica(behind).store(), cluster.replica(leader).store());
    waited
}

/// The old keys are freed in time, and a read never finds them missing.
#[test]
fn stale_reads_wait_for_a_snapshot_only_if_two_states_do_not_fit() {
    assert_eq!(catch_up_with_memory_for(2.5), 0);
    assert!(catch_up_with_memory_for(1.2) > 0);
}

/// A follower catches up over a link that is only a little faster than the writes: the leader takes no newer snapshot
/// until it has sent this one and the entries after it. A link that is too slow does not delay the leader's snapshots
/// for long.
#[test]
fn a_slow_link_is_fast_enough() {
    const RATE: u64 = 20_000;
    for (writes_per_ms, gets_there) in [(RATE * 4 / 7, true), (RATE, false)] {
        let (mut cluster, leader) = Cluster::with_snapshots(3, 11, 200_000, 1 << 20);
        let late = cluster.others(leader)[0];
        cluster.isolate(late);
        let value = "v".repeat(100_000);
        let (mut written, mut number, mut log_max, mut newest) = (0, 0, 0, BTreeSet::new());
        let mut load = |cluster: &mut Cluster, millis: u64, log_max: &mut u64| {
            for _ in 0..millis {
                written += writes_per_ms;
                while written >= 100_000 {
                    written -= 100_000;
                    number += 1;
                    let key = format!("k{}", number % 40);
                    cluster.start_write(leader, &key, &value);
                }
                cluster.run(1);
                *log_max = log_bytes(cluster, leader).max(*log_max);
            }
        };
        let before = cluster.status(late).last_index;
        let is_full_size = |cluster: &Cluster| {
            let status = cluster.status(leader);
            status.log_start.index > before && status.snapshot.is_some_and(|it| it.bytes > 4_000_000)
        };
        while !is_full_size(&cluster) {
            load(&mut cluster, 1, &mut 0);
        }
        cluster.heal();
        cluster.narrow(leader, late, RATE);
        let mut is_up_to_date = false;
        for _ in 0..100 {
            load(&mut cluster, 10, &mut log_max);
            newest.insert(snapshot_index(&cluster, late));
            let applied = |id| cluster.replica(id).store().applied_index().0;
            is_up_to_date = applied(late) + 3 >= applied(leader);
            if is_up_to_date {
                break;
            }
        }
        let data = cluster.replica(leader).store().snapshot_bytes();
        assert_eq!(is_up_to_date, gets_there, "{writes_per_ms} a millisecond, got {newest:?}");
        assert!(log_max <= data / 8 * 7, "{log_max} bytes of log for {data} bytes of data");
        assert_eq!(cluster.await_leader(), leader, "the test is about one leadership");
    }
}

/// A part exceeds its budget by one item at most.
#[test]
fn a_part_is_bounded() {
    let mut cluster = single_node(3_000);
    write_many(&mut cluster, node(1), 0..40);
    let item = 16 + 3 + 83;
    let mut written = 0;
    loop {
        cluster.replica_mut(node(1)).prepare(500).expect("memory works");
        let Some(draft) = cluster.status(node(1)).snapshot_draft else { break };
        assert!(draft.written <= written + 500 + item + 8, "{} after {written}", draft.written);
        written = draft.written;
    }
    assert!(written > 4_000);
    assert!(!cluster.replica(node(1)).has_snapshot_to_write());
}

#[test]
fn a_large_item_is_written_in_parts() {
    let mut cluster = single_node(3_000);
    let value = "v".repeat(5 * SNAPSHOT_SLICE_BYTES);
    cluster.write(node(1), "large", &value);
    let mut written = Vec::new();
    loop {
        cluster.replica_mut(node(1)).prepare(SNAPSHOT_SLICE_BYTES).expect("memory works");
        let Some(draft) = cluster.status(node(1)).snapshot_draft else { break };
        written.push(draft.written);
    }
    let longest = written.windows(2).map(|pair| pair[1] - pair[0]).max();
    assert!(written.len() >= 5 && longest <= Some(SNAPSHOT_SLICE_BYTES as u64), "{written:?}");
    assert_eq!(snapshot_index(&cluster, node(1)), Index(2));
}

/// The faster the log grows, the more of the draft is written per turn.
#[test]
fn the_snapshot_keeps_pace_with_the_log() {
    let mut cluster = single_node(3_000);
    write_many(&mut cluster, node(1), 0..30);
    let written = |cluster: &mut Cluster| {
        cluster.replica_mut(node(1)).prepare(100).expect("memory works");
        cluster.status(node(1)).snapshot_draft.expect("a draft exists").written
    };
    assert_eq!((written(&mut cluster), written(&mut cluster) <= 300), (0, true));
    let (log, before) = (log_bytes(&cluster, node(1)), written(&mut cluster));
    write_many(&mut cluster, node(1), 30..32);
    let grown = log_bytes(&cluster, node(1)) - log;
    let part = written(&mut cluster) - before;
    assert!(part + 8 >= SNAPSHOT_BYTES_PER_LOG_BYTE as u64 * grown, "{part} bytes for {grown} of the log");
}

/// Truncations can leave segments with a single entry. Their size counts towards the next snapshot.
#[test]
fn nearly_empty_segments_are_removed() {
    let (mut cluster, _) = Cluster::with_snapshots(1, 8, 10 * LOG_BYTES, 1_000);
    let waste = cluster.faults(node(1)).waste;
    waste.store(10 * LOG_BYTES, Ordering::SeqCst);
    for _ in 0..10 {
        cluster.write(node(1), "k", "v");
        cluster.run(100);
        assert!(log_bytes(&cluster, node(1)) < 50 * LOG_BYTES);
    }
}

/// The disk must not keep a large snapshot of data that is gone.
#[test]
fn a_shrunk_state_gets_a_new_snapshot() {
    let (mut cluster, _) = Cluster::with_snapshots(1, 7, 1_000, 1_000);
    let large = "v".repeat(20_000);
    for n in 0..3 {
        cluster.write(node(1), &format!("large{n}"), &large);
    }
    cluster.run(300);
    assert!(cluster.status(node(1)).snapshot.is_some_and(|snapshot| snapshot.bytes > 60_000));
    for n in 0..3 {
        cluster.write(node(1), &format!("large{n}"), "");
    }
    cluster.run(300);
    assert!(cluster.status(node(1)).snapshot.is_some_and(|snapshot| snapshot.bytes < 1_000));
}

/// The node stops, and the error says what to do.
#[test]
fn a_snapshot_that_cannot_be_read_is_refused() {
    let last = EntryId::new(Term(1), Index(5));
    let refused = |content: &[u8]| {
        let mut storage = MemoryStorage::with_snapshot(last, content);
        let hard_state = HardState { term: Term(1), vote: None, commit_index: Index(5) };
        storage.set_hard_state(hard_state).expect("memory works");
        Replica::new(config(node(1), 1), storage, Millis(0)).err().expect("refused").to_string()
    };
    let garbage = refused(b"what is this");
    assert!(garbage.contains("5@1") && garbage.contains("empty working directory"), "{garbage}");
    let mut store = Store::default();
    store.apply_empty(Index(1));
    store.begin_snapshot();
    let mut bytes = Vec::new();
    assert!(store.write_snapshot(&mut bytes, usize::MAX));
    let other_index = refused(&bytes);
    assert!(other_index.contains("contradict"), "{other_index}");
    bytes[8] = 9;
    let newer = refused(&bytes);
    assert!(newer.contains("version 9") && newer.contains("Upgrade this node"), "{newer}");
}

/// After a restart, the history has each change after the snapshot once, and does not claim to have earlier ones.
#[test]
fn a_restart_restores_the_history_after_the_snapshot() {
    let (mut cluster, id) = Cluster::with_snapshots(1, 5, 2_000, 1_000);
    let mut writes: Vec<_> =
        (0..50).map(|n| (cluster.write(id, &n.to_string(), &"v".repeat(60)), n.to_string())).collect();
    cluster.end(id);
    cluster.start(id);
    cluster.await_leader();
    cluster.settle();
    let snapshot = cluster.status(id).snapshot.expect("it has one").last.index;
    writes.retain(|(revision, _)| *revision > snapshot);
    assert!(!writes.is_empty(), "some writes are only in the log");
    writes.push((cluster.write(id, "newest", "v"), "newest".into()));
    let history = cluster.replica(id).recent_changes();
    let first = history.number_after(snapshot).expect("the history starts at the snapshot");
    assert_eq!((first, history.number_after(Index(1))), (history.first_number(), None));
    let changes = (first..history.next_number()).map(|number| history.get(number).expect("it is kept"));
    assert_eq!(changes.map(|change| (change.revision, change.key.to_string())).collect::<Vec<_>>(), writes);
}
