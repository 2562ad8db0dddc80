//! Linearizable reads: ReadIndex requests are batched, bounded and retried.

use std::cell::RefCell;
use std::rc::Rc;

use keva::common::limits::READ_CONTEXTS_ASKED_MAX;
use keva::node::raft::message::{Envelope, Message, ReadContext};
use keva::node::replica::cluster::bootstrap::PeerInfo;
use keva::node::replica::io::{Consistency, InFlight, NotApplied};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, not_applied, read_of, value_in};
use support::members::member;

fn is_read_index_response(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::ReadIndexResponse { .. })
}

/// Drops ReadIndex responses, and keeps a copy of each.
fn hold_back_answers(cluster: &mut Cluster) -> Rc<RefCell<Vec<Envelope>>> {
    let held = Rc::new(RefCell::new(Vec::new()));
    let copies = held.clone();
    cluster.lose(move |envelope| {
        let lost = is_read_index_response(envelope);
        if lost {
            copies.borrow_mut().push(envelope.clone());
        }
        lost
    });
    held
}

fn contexts_sent(cluster: &Cluster) -> Vec<ReadContext> {
    let context = |envelope: &Envelope| match envelope.message {
        Message::ReadIndex { context } => Some(context),
        _ => None,
    };
    cluster.sent.iter().filter_map(context).collect()
}

#[test]
fn reads_of_a_turn_share_one_read_index() {
    let (mut cluster, [_, reader, _]) = Cluster::of_three(2);
    let reads: Vec<_> = (0..100).map(|n| cluster.start_read(reader, &n.to_string())).collect();
    for read in reads {
        assert_eq!(value_in(&cluster.await_reply(read)), None);
    }
    assert_eq!(contexts_sent(&cluster).len(), 1);
}

/// A read that waits when the leader crashes is confirmed by the next leader.
#[test]
fn reads_outlive_the_leader() {
    // With this seed, the election has no split vote.
    let (mut cluster, [leader, writer, reader]) = Cluster::of_three(4);
    cluster.write(writer, "k", "v");
    cluster.lose(is_read_index_response);
    let reads = [cluster.start_read(reader, "k"), cluster.start_read(leader, "k")];
    cluster.run(1);
    assert_eq!(cluster.reply(reads[0]), None);
    cluster.crash(leader);
    cluster.heal();
    let before = cluster.now;
    assert_eq!(value_in(&cluster.await_reply(reads[0])), Some("v".into()));
    // The followers know that the leader has ended. The reader asks again as soon as there is a new one.
    assert!(cluster.now - before < ELECTION_TIMEOUT_MS * 9 / 10, "{} ms", cluster.now - before);
}

/// A restarted node never uses a read context of an earlier process.
#[test]
fn contexts_differ_between_incarnations() {
    let (mut cluster, [_, reader, _]) = Cluster::of_three(5);
    for _ in 0..3 {
        cluster.read(reader, "k");
    }
    cluster.crash(reader);
    cluster.start(reader);
    cluster.await_leader();
    for _ in 0..3 {
        cluster.read(reader, "k");
    }
    let mut contexts = contexts_sent(&cluster);
    let count = contexts.len();
    contexts.sort_unstable();
    contexts.dedup();
    assert_eq!((contexts.len(), count), (6, 6));
}

/// The reader cannot see that a response was lost. It asks again after a timeout, or as soon as the leader opens a new
/// link.
#[test]
fn a_lost_answer_does_not_hold_reads_up() {
    for (calls_again, pause_ms) in [(false, ELECTION_TIMEOUT_MS + 10), (true, 10)] {
        let (mut cluster, [leader, reader, _]) = Cluster::of_three(7);
        cluster.lose(is_read_index_response);
        let read = cluster.start_read(reader, "k");
        cluster.run(10);
        cluster.heal();
        let before = cluster.now;
        if calls_again {
            let member = member(leader, ELECTION_TIMEOUT_MS);
            let (now, membership) = (cluster.clock(reader), cluster.replica(leader).membership());
            let digest = 0;
            let call = PeerInfo {
                member,
                seen_at: String::new(),
                membership,
                digest,
                claim: None,
                has_lost_data: false,
            };
            cluster.replica_mut(reader).handle_peer_info(now, call).expect("memory works");
        }
        assert_eq!(value_in(&cluster.await_reply(read)), None);
        assert!(cluster.now - before <= pause_ms, "{calls_again}: {} ms", cluster.now - before);
    }
}

/// Reads over the bound wait, and then share one more request.
#[test]
fn open_read_index_requests_are_bounded() {
    let (mut cluster, [_, reader, _]) = Cluster::of_three(8);
    let held = hold_back_answers(&mut cluster);
    let mut reads = Vec::new();
    for _ in 0..50 {
        reads.push(cluster.start_read(reader, "k"));
        cluster.run(1);
    }
    assert_eq!(contexts_sent(&cluster).len(), READ_CONTEXTS_ASKED_MAX);
    // One response frees a slot for all waiting reads.
    let first = held.borrow()[0].clone();
    cluster.inject(first);
    cluster.run(3);
    assert_eq!(cluster.replies.len(), 1);
    assert_eq!(contexts_sent(&cluster).len(), READ_CONTEXTS_ASKED_MAX + 1);
    cluster.heal();
    for read in reads {
        assert_eq!(value_in(&cluster.await_reply(read)), None);
    }
    cluster.settle();
}

/// A request frees its slot when all its reads have timed out.
#[test]
fn read_index_requests_without_readers_are_forgotten() {
    let (mut cluster, [_, reader, _]) = Cluster::of_three(9);
    cluster.lose(is_read_index_response);
    for _ in 0..READ_CONTEXTS_ASKED_MAX {
        let read = cluster.submit(reader, read_of("k", Consistency::Linearizable), 3);
        cluster.run(3);
        assert_eq!(cluster.outcome(read), Some(not_applied(NotApplied::NoLeader)));
    }
    assert_eq!(cluster.replica(reader).in_flight(), InFlight::default());
    cluster.run(5);
    cluster.lose(|_| false);
    let before = cluster.now;
    assert_eq!(cluster.read(reader, "k"), None);
    assert!(cluster.now - before < 10);
}

#[test]
fn a_read_before_the_first_election_is_answered_after_it() {
    let mut cluster = Cluster::new(1, 12);
    let id = cluster.ids()[0];
    let read = cluster.start_read(id, "k");
    cluster.await_leader();
    cluster.run(1);
    assert!(cluster.reply(read).is_some());
}

#[test]
fn every_read_has_its_own_deadline() {
    let mut cluster = Cluster::new(3, 10);
    let id = cluster.ids()[0];
    for other in cluster.others(id) {
        cluster.end(other);
    }
    let read = || read_of("k", Consistency::Linearizable);
    let reads = [40, 10, 30, 20, 10].map(|timeout_ms| (timeout_ms, cluster.submit(id, read(), timeout_ms)));
    for elapsed_ms in 1..=40 {
        cluster.run(1);
        for (timeout_ms, read) in reads {
            let expected = (elapsed_ms >= timeout_ms).then_some(not_applied(NotApplied::NoLeader));
            assert_eq!(cluster.outcome(read), expected, "after {elapsed_ms} of {timeout_ms} ms");
        }
    }
}
