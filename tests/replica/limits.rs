//! Bounds on requests in flight and on memory. A request over a bound is refused at once and is not applied.

use keva::common::limits::{
    APPLY_BYTES_PER_TURN_MAX, FORWARD_BYTES_MAX, WRITES_IN_FLIGHT_BYTES_MAX, WRITES_IN_FLIGHT_MAX,
};
use keva::common::util::time::{LogicalTime, Millis};
use keva::node::kv::command::Write;
use keva::node::kv::payload::Payload;
use keva::node::raft::entry::{Entry, EntryKind, encode_entry};
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::storage::{Storage, StorageError};
use keva::node::raft::types::{EntryId, HardState, Incarnation, Index, Term};
use keva::node::replica::io::{Consistency, InFlight, NotApplied, Outcome, Request};
use keva::node::replica::leader::appending::UNCOMMITTED_BYTES_MAX;
use keva::node::replica::reads::READS_IN_FLIGHT_MAX;
use keva::node::replica::replica::Replica;

use crate::cluster::{
    Cluster, WRITTEN, config, is_append_response, node, not_applied, put, read_of, write_of,
};
use support::memory_storage::MemoryStorage;

/// A cluster, and an isolated follower that knows no leader.
fn cut_off(seed: u64) -> (Cluster, keva::node::raft::types::NodeId) {
    let (mut cluster, [_, id, _]) = Cluster::of_three(seed);
    cluster.isolate(id);
    cluster.run_until("it knows no leader", |cluster| cluster.status(id).leader.is_none());
    (cluster, id)
}

/// The accepted writes succeed when the leader is back, and nothing stays in flight.
#[test]
fn too_many_writes_are_refused() {
    let (mut cluster, id) = cut_off(1);
    let taken: Vec<_> = (0..WRITES_IN_FLIGHT_MAX).map(|_| cluster.start_write(id, "k", "v")).collect();
    let refused = cluster.start_write(id, "refused", "v");
    cluster.run(1);
    assert_eq!(cluster.outcome(refused), Some(not_applied(NotApplied::Overloaded)));
    assert_eq!(cluster.replies.len(), 1);
    cluster.heal();
    for ticket in taken {
        assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    }
    assert_eq!(cluster.read(id, "refused"), None);
    cluster.settle();
}

/// A write gives its bytes back however it ends.
#[test]
fn too_many_bytes_are_refused() {
    let (mut cluster, id) = cut_off(2);
    let value = "v".repeat(WRITES_IN_FLIGHT_BYTES_MAX / 4);
    let large = || write_of(put("large", &value));
    let taken = [5, 5, 10_000].map(|timeout_ms| cluster.submit(id, large(), timeout_ms));
    let refused = cluster.submit(id, large(), 5);
    let small = cluster.submit(id, write_of(put("small", "v")), 5);
    assert_eq!(cluster.replica(id).in_flight().writes, 4);
    // The value alone would just fit.
    let rest = WRITES_IN_FLIGHT_BYTES_MAX - cluster.replica(id).in_flight().write_bytes;
    let tight = cluster.submit(id, write_of(put("tight", &value[..rest])), 5);
    cluster.run(1);
    assert_eq!(cluster.outcome(tight), Some(not_applied(NotApplied::Overloaded)));
    assert_eq!(cluster.outcome(refused), Some(not_applied(NotApplied::Overloaded)));
    assert_eq!(cluster.reply(small), None, "a small write still fits");
    cluster.run(5);
    assert_eq!(cluster.replica(id).in_flight().writes, 1);
    let last = cluster.submit(id, large(), 10_000);
    cluster.cancel(id, taken[2]);
    cluster.heal();
    assert_eq!(cluster.await_reply(last).outcome, WRITTEN);
    cluster.settle();
    assert_eq!(cluster.replica(id).in_flight(), InFlight::default());
}

#[test]
fn too_many_reads_are_refused() {
    let (mut cluster, id) = cut_off(3);
    let taken: Vec<_> = (0..READS_IN_FLIGHT_MAX)
        .map(|n| match n % 2 {
            0 => cluster.start_read(id, "k"),
            _ => cluster.submit(id, Request::Barrier, 5_000),
        })
        .collect();
    let refused = [cluster.start_read(id, "k"), cluster.submit(id, Request::Barrier, 5_000)];
    let own = cluster.submit(id, Request::OwnBarrier, 5_000);
    let stale = cluster.submit(id, read_of("k", Consistency::Stale), 0);
    cluster.run(1);
    for ticket in refused {
        assert_eq!(cluster.outcome(ticket), Some(not_applied(NotApplied::Overloaded)));
    }
    assert_eq!(cluster.outcome(stale), Some(Outcome::Value(None)));
    cluster.heal();
    for ticket in taken.into_iter().chain([own]) {
        assert!(matches!(cluster.await_reply(ticket).outcome, Outcome::Value(None) | Outcome::Reached));
    }
    cluster.settle();
}

/// The bound covers the leader's own writes and forwarded ones. Writes over the bound wait.
#[test]
fn uncommitted_bytes_are_bounded() {
    let (mut cluster, leader) = Cluster::with_leader(3, 5);
    cluster.lose(is_append_response);
    let value = "v".repeat(WRITES_IN_FLIGHT_BYTES_MAX / 2 - 1_000);
    for id in cluster.ids() {
        for n in 0..2 {
            cluster.start_write(id, &format!("{n} {id}"), &value);
        }
    }
    cluster.run(10);
    let in_flight = cluster.replica(leader).in_flight();
    assert!(in_flight.uncommitted_bytes <= UNCOMMITTED_BYTES_MAX, "{in_flight:?}");
    assert!(in_flight.uncommitted_bytes + value.len() > UNCOMMITTED_BYTES_MAX, "{in_flight:?}");
    assert!(in_flight.forwarded_bytes > 0, "{in_flight:?}");
}

/// Each message carries at least one write, however large that is.
#[test]
fn forwards_are_bounded() {
    let (mut cluster, [_, writer, _]) = Cluster::of_three(6);
    let sizes =
        [FORWARD_BYTES_MAX / 3, FORWARD_BYTES_MAX / 3, 10, FORWARD_BYTES_MAX / 2, 2 * FORWARD_BYTES_MAX, 10];
    let values = sizes.map(|size| "v".repeat(size));
    let writes: Vec<_> = values.iter().map(|value| cluster.start_write(writer, "k", value)).collect();
    for write in writes {
        assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
    }
    let payloads = |envelope: &Envelope| match &envelope.message {
        Message::Forward { payloads } => Some(payloads.len()),
        _ => None,
    };
    let counts: Vec<usize> = cluster.sent.iter().filter_map(payloads).collect();
    assert_eq!(counts, [3, 1, 1, 1]);
}

/// A replica whose log holds these payloads, all known to be committed.
pub(crate) fn restarted_on(payloads: &[Vec<u8>]) -> Replica<MemoryStorage> {
    let mut storage = MemoryStorage::default();
    for (payload, index) in payloads.iter().zip(1..) {
        let mut bytes = Vec::new();
        encode_entry(EntryId::new(Term(1), Index(index)), EntryKind::Command, payload, &mut bytes);
        storage.append(Entry::decode(&bytes).expect("just encoded")).expect("memory works");
    }
    let commit_index = Index(payloads.len() as u64);
    storage.set_hard_state(HardState { term: Term(1), vote: None, commit_index }).expect("memory works");
    storage.sync().expect("memory works");
    Replica::new(config(node(1), 2), storage, Millis(0)).expect("a good disk")
}

pub(crate) fn payload_of(seq: u64, write: Write) -> Vec<u8> {
    let id = keva::node::kv::session::WriteId { origin: node(1), incarnation: Incarnation(1), seq };
    Payload { id, time: LogicalTime(seq), write }.encode()
}

fn payload(seq: u64, key: &str, value: &str) -> Vec<u8> {
    payload_of(seq, put(key, value).into())
}

/// Each turn applies one portion without waiting for anything. Bytes and the number of entries both limit a portion,
/// and it has at least one entry.
#[test]
fn a_long_log_is_applied_in_portions() {
    for (entries, value_bytes, expected) in [
        (10, APPLY_BYTES_PER_TURN_MAX / 4 + 1, &[4, 8, 10][..]),
        (3_000, 1, &[1_024, 2_048, 3_000]),
        (2, 2 * APPLY_BYTES_PER_TURN_MAX, &[1, 2]),
    ] {
        let value = "v".repeat(value_bytes);
        let payloads: Vec<_> = (1..=entries).map(|seq| payload(seq, &format!("k{seq}"), &value)).collect();
        let mut replica = restarted_on(&payloads);
        let mut applied = Vec::new();
        while replica.next_deadline() == Millis(0) {
            assert!(replica.sync(Millis(0)).expect("memory works").replies.is_empty());
            applied.push(replica.status().applied_index.0);
        }
        assert_eq!((&applied[..], replica.status().keys), (expected, entries));
    }
}

#[test]
fn the_history_of_changes_is_bounded() {
    let mut cluster = Cluster::of(vec![MemoryStorage::default()], 7);
    cluster.recent_changes_bytes = 10_000;
    cluster.start_all();
    let only = cluster.await_leader();
    for n in 0..100 {
        cluster.write(only, &format!("{n}"), &"v".repeat(1_000));
    }
    let history = cluster.replica(only).recent_changes();
    assert!((5..10).contains(&(history.next_number() - history.first_number())));
    assert_eq!(&*history.get(history.next_number() - 1).expect("the newest change is kept").key, "99");
    assert!(history.floor() > Index(50));
}

/// Skipping an entry that this version cannot decode would make the node's state differ from the others.
#[test]
fn an_unknown_committed_command_stops_the_node() {
    let mut newer = payload(2, "k", "v");
    newer[32] = 9;
    let mut replica = restarted_on(&[payload(1, "k", "v"), newer]);
    let error = replica.sync(Millis(0)).expect_err("it cannot go on");
    assert!(matches!(error, StorageError::Refused(_)));
    let text = error.to_string();
    assert!(
        text.contains("2@1") && text.contains("version 9") && text.contains("Upgrade this node"),
        "{text}"
    );
}
