//! A large value does not go back to the follower that forwarded it, unless that follower no longer has it.

use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::storage::Storage;
use keva::node::raft::types::{Index, NodeId};
use keva::node::replica::io::Outcome;

use crate::cluster::{Cluster, WRITTEN, bulk, put, write_of};

const VALUE_BYTES: u64 = 50_000;

fn value(letter: &str) -> String {
    letter.repeat(VALUE_BYTES as usize)
}

fn is_abridged(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::AppendAbridged { .. })
}

/// How many whole values were sent to the node in entries.
fn values_sent_to(cluster: &Cluster, id: NodeId) -> u64 {
    let messages = cluster.sent.iter().filter(|envelope| envelope.to == id);
    messages.map(|envelope| bulk(&envelope.message)).sum::<u64>() / VALUE_BYTES
}

/// Runs until the leader has sent an abridged entry, and returns that message. It has not arrived yet.
fn await_abridged(cluster: &mut Cluster) -> Envelope {
    cluster.run_until("an abridged entry", |cluster| cluster.sent.iter().any(is_abridged));
    cluster.sent.iter().find(|envelope| is_abridged(envelope)).expect("it was waited for").clone()
}

fn assert_same_entries(cluster: &Cluster, leader: NodeId, follower: NodeId) {
    let [theirs, own] = [leader, follower].map(|id| cluster.replica(id).raft().storage());
    assert_eq!(own.last_index(), theirs.last_index());
    for index in (1..=own.last_index().0).map(Index) {
        assert!(own.entry(index).expect("memory works") == theirs.entry(index).expect("memory works"));
    }
}

#[test]
fn a_value_goes_only_to_the_nodes_that_lack_it() {
    let (mut cluster, [leader, origin, other]) = Cluster::settled(1, |_| {});
    cluster.write(origin, "alone", &value("a"));
    assert_eq!([values_sent_to(&cluster, origin), values_sent_to(&cluster, other)], [0, 1]);

    // One message has entries of all kinds.
    let writes = [(origin, value("b")), (origin, "c".into()), (other, value("d")), (origin, value("e"))];
    let tickets = writes.each_ref().map(|(id, value)| cluster.start_write(*id, &value[..1], value));
    for ticket in tickets {
        assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    }
    cluster.settle();
    assert_eq!([values_sent_to(&cluster, origin), values_sent_to(&cluster, other)], [1, 3]);
    for follower in [origin, other] {
        assert_same_entries(&cluster, leader, follower);
        assert_eq!(cluster.replica(follower).in_flight().write_bytes, 0);
    }
}

#[test]
fn an_origin_that_has_given_up_gets_the_value_without_delay() {
    let (mut cluster, [leader, origin, _]) = Cluster::settled(3, |_| {});
    let ticket = cluster.submit(origin, write_of(put("k", &value("a"))), 2);
    assert_eq!(cluster.await_reply(ticket).outcome, Outcome::OutcomeUnknown);
    await_abridged(&mut cluster);

    // Without heartbeats, only the origin's rejection can make the leader send the entry again.
    cluster.lose(|envelope| matches!(envelope.message, Message::Heartbeat { .. }));
    cluster.run(5);
    assert_same_entries(&cluster, leader, origin);
    assert_eq!(values_sent_to(&cluster, origin), 1);
}

#[test]
fn a_restarted_origin_gets_the_value() {
    let (mut cluster, [leader, origin, _]) = Cluster::settled(4, |_| {});
    cluster.start_write(origin, "k", &value("a"));
    let late = await_abridged(&mut cluster);
    cluster.crash(origin);
    cluster.start(origin);
    let ticket = cluster.start_write(origin, "k2", &value("b"));
    cluster.inject(late);

    assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    cluster.settle();
    assert_same_entries(&cluster, leader, origin);
    assert_eq!(cluster.read(origin, "k"), Some(value("a")));
}

/// After a disk was rolled back, two writes can have the same ID. Here the leader's entry differs in its checksum.
#[test]
fn other_bytes_than_the_leaders_never_reach_the_log() {
    let (mut cluster, [_, origin, _]) = Cluster::settled(5, |_| {});
    cluster.start_write(origin, "k", &value("a"));
    let mut envelope = await_abridged(&mut cluster);
    let Message::AppendAbridged { parts, .. } = &mut envelope.message else { unreachable!() };
    parts[0][0] ^= 1;

    let before = cluster.status(origin).last_index;
    let now = cluster.clock(origin);
    cluster.replica_mut(origin).handle_envelope(now, envelope).expect("memory works");
    assert_eq!(cluster.status(origin).last_index, before);
}

/// The origin's write shares its memory with an entry that is never committed.
#[test]
fn a_write_is_offered_to_the_next_leader_from_its_entry() {
    for is_at_leader in [false, true] {
        let (mut cluster, [leader, follower, other]) = Cluster::settled(6, |_| {});
        let origin = if is_at_leader { leader } else { follower };
        cluster.lose(move |envelope| {
            let is_response = matches!(envelope.message, Message::AppendEntriesResponse { .. });
            let is_entries = matches!(envelope.message, Message::AppendEntries { .. });
            (envelope.from == leader && is_entries) || (envelope.to == leader && is_response)
        });
        let before = cluster.status(origin).last_index;
        let ticket = cluster.start_write(origin, "k", &value("a"));
        cluster.run_until("the entry", |cluster| cluster.status(origin).last_index > before);

        cluster.isolate_as_lost(leader);
        cluster.run_until("a new leader", |cluster| cluster.leader().is_some_and(|new| new != leader));
        cluster.heal();
        assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
        assert_eq!(cluster.read(other, "k"), Some(value("a")));
    }
}
