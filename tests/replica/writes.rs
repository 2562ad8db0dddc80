//! Writes: forwarding, deadlines and cancellation.

use std::cell::RefCell;
use std::rc::Rc;

use keva::common::limits::STANDSTILL_MS;
use keva::common::util::time::LogicalTime;
use keva::node::kv::command::{Command, Write};
use keva::node::kv::payload::{Payload, deadline_of, stamp_deadline};
use keva::node::kv::session::WriteId;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::types::{Incarnation, Index, NodeId};
use keva::node::replica::io::{InFlight, NotApplied, Outcome, Request};

use crate::cluster::{
    Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITTEN, is_append_response, is_forward, node, not_applied,
    put, write_of,
};

fn payload(id: WriteId, command: &Command) -> Vec<u8> {
    Payload { id, time: LogicalTime::default(), write: command.clone().into() }.encode()
}

/// A `Forward` message from `from` with one write that has this ID.
fn forward(from: NodeId, to: NodeId, id: WriteId, command: &Command) -> Envelope {
    let payloads = vec![payload(id, command)];
    Envelope { from, to, term: Default::default(), message: Message::Forward { payloads } }
}

/// A node answers a write when it has applied it itself, so its client's next read sees it, even a stale one.
#[test]
fn a_client_reads_its_own_write_on_every_node() {
    let (mut cluster, _) = Cluster::with_leader(3, 2);
    for id in cluster.ids() {
        for round in 0..3 {
            let value = format!("{id} {round}");
            let revision = cluster.write(id, "k", &value);
            assert_eq!(cluster.read_stale(id, "k"), Some(value.clone()));
            assert_eq!(cluster.read(id, "k"), Some(value));
            assert_eq!(cluster.replica(id).store().get("k").map(|item| item.revision), Some(revision));
        }
    }
    cluster.settle();
}

/// A forwarded write does not wait for the next heartbeat to learn that it is committed.
#[test]
fn a_write_takes_round_trips_not_heartbeats() {
    let (mut cluster, [leader, follower, _]) = Cluster::of_three(3);
    for (id, limit) in [(leader, 3), (follower, 6)] {
        let before = cluster.now;
        cluster.write(id, "k", "v");
        assert!(cluster.now - before <= limit, "{} ms on {id}", cluster.now - before);
    }
}

/// A leader that has a write in its log does not append it again when the writer's link is reset.
#[test]
fn a_leader_filters_what_it_has_proposed() {
    let (mut cluster, [leader, writer, _]) = Cluster::of_three(8);
    // Nothing can be committed, so the writes keep waiting.
    cluster.lose(is_append_response);
    let writes: Vec<_> = (0..3).map(|n| cluster.start_write(writer, &format!("k{n}"), "v")).collect();
    for _ in 0..5 {
        cluster.run(3);
        cluster.connect(writer, leader);
    }
    cluster.run(3);
    let forwards = cluster.sent.iter().filter(|envelope| is_forward(envelope)).count();
    assert!(forwards >= 5, "sent again after each reset, not {forwards} times");
    for n in 0..3 {
        assert_eq!(cluster.copies_in_log(leader, &format!("k{n}")), 1);
    }
    cluster.heal();
    cluster.connect(leader, writer);
    for write in writes {
        assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
    }
}

/// A write never runs after a later write of the same node has run, so its client gets a definite refusal.
#[test]
fn an_overtaken_write_is_surely_not_applied() {
    let (mut cluster, [leader, writer, _]) = Cluster::of_three(9);
    cluster.lose(is_forward);
    let lost = cluster.start_write(writer, "lost", "v");
    cluster.run(5);
    // The writer sees no new link, so it does not send the write again.
    cluster.lose(|_| false);
    let later = cluster.start_write(writer, "later", "v");
    assert_eq!(cluster.await_reply(later).outcome, WRITTEN);
    assert_eq!(cluster.await_reply(lost).outcome, not_applied(NotApplied::TooLate));
    // Even if the lost message turns up now.
    let id = WriteId { origin: writer, incarnation: cluster.incarnation(writer), seq: 1 };
    cluster.inject(forward(writer, leader, id, &put("lost", "v")));
    cluster.run(50);
    assert_eq!(cluster.read(writer, "lost"), None);
}

/// A delayed forward must not overwrite what other clients wrote after its own client gave up.
#[test]
fn a_forward_that_comes_too_late_is_dropped() {
    let (mut cluster, [leader, writer, _]) = Cluster::of_three(12);
    for (pause, value) in [(0, "late"), (TIMEOUT_MS + STANDSTILL_MS + 10, "new")] {
        let held_up = Rc::new(RefCell::new(None));
        let hold = Rc::clone(&held_up);
        cluster.lose(move |envelope| is_forward(envelope) && hold.replace(Some(envelope.clone())).is_none());
        cluster.start_write(writer, "k", "late");
        cluster.run(5);
        let forward = held_up.take().expect("it was sent");
        cluster.write(leader, "k", "new");
        cluster.run(pause);
        cluster.lose(|_| false);
        cluster.inject(forward);
        cluster.run(20);
        assert_eq!(cluster.read(leader, "k"), Some(value.into()), "after {pause} ms");
    }
}

/// The clock of a forward's origin lags. One message brings many deadlines, so that one of them is at the limit.
#[test]
fn a_forward_may_be_late_by_one_standstill() {
    let (mut cluster, [leader, origin, _]) = Cluster::of_three(12);
    cluster.run(2 * STANDSTILL_MS);
    cluster.write(leader, "k", "v");
    let last_time = |cluster: &Cluster| cluster.commands(leader).last().expect("a write").1.0;
    let earliest = last_time(&cluster) - STANDSTILL_MS;
    let mut payloads = Vec::new();
    for seq in 1..20 {
        let id = WriteId { origin, incarnation: cluster.incarnation(origin), seq };
        let deadline = earliest + 20 - seq;
        let mut bytes = payload(id, &put("k", &deadline.to_string()));
        stamp_deadline(&mut bytes, Some(LogicalTime(deadline)));
        payloads.push(bytes);
    }
    let message = Message::Forward { payloads };
    cluster.inject(Envelope { from: origin, to: leader, term: Default::default(), message });
    cluster.run(20);
    assert_eq!(cluster.read(leader, "k"), Some((last_time(&cluster) - STANDSTILL_MS).to_string()));
}

/// A node knows a leader before it knows that leader's time: after an election, and after its own restart.
#[test]
fn no_write_is_forwarded_without_a_deadline() {
    for restarts_leader in [true, false] {
        let (mut cluster, [leader, follower, _]) = Cluster::of_three(13);
        cluster.settle();
        cluster.lose(|envelope| matches!(envelope.message, Message::Heartbeat { time, .. } if time.0 > 0));
        let restarted = if restarts_leader { leader } else { follower };
        cluster.crash(restarted);
        cluster.start(restarted);
        let tickets: Vec<_> = cluster.ids().into_iter().map(|id| cluster.start_write(id, "k", "v")).collect();
        cluster.await_leader();
        cluster.run(5);

        cluster.heal();
        for ticket in tickets {
            assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
        }
        let mut deadlines = Vec::new();
        for envelope in &cluster.sent {
            if let Message::Forward { payloads } = &envelope.message {
                deadlines.extend(payloads.iter().map(|payload| deadline_of(payload)));
            }
        }
        assert!(deadlines.len() >= 2 && !deadlines.contains(&None), "{deadlines:?}");
    }
}

/// Otherwise the writes of its followers would wait for the next periodic heartbeat.
#[test]
fn a_new_leader_sends_its_time_at_once() {
    let (cluster, [_, first, second]) = Cluster::of_three(14);
    for follower in [first, second] {
        let mut sent = cluster.sent.iter().filter(|envelope| envelope.to == follower);
        assert!(
            sent.any(|envelope| matches!(envelope.message, Message::Heartbeat { time, .. } if time.0 > 0))
        );
    }
}

/// A leader appends only writes that it can decode and whose origin is the sender.
#[test]
fn a_leader_checks_forwarded_writes() {
    let (mut cluster, [leader, sender, other]) = Cluster::of_three(11);
    let last_index = cluster.status(leader).last_index;
    let id = |origin| WriteId { origin, incarnation: Incarnation(1), seq: 1 };
    cluster.inject(forward(sender, leader, id(other), &put("k", "v")));
    cluster.inject(forward(sender, leader, id(leader), &put("k", "v")));
    let garbage = vec![vec![], vec![7; 100], payload(id(sender), &put("k", "v"))[..30].to_vec()];
    let message = Message::Forward { payloads: garbage };
    cluster.inject(Envelope { from: sender, to: leader, term: Default::default(), message });
    let stranger = node(77);
    let message = forward(stranger, leader, id(stranger), &put("k", "v"));
    let now = cluster.clock(leader);
    cluster.replica_mut(leader).handle_envelope(now, message).expect("memory works");
    cluster.run(20);
    assert_eq!(cluster.status(leader).last_index, last_index);
    assert_eq!(cluster.read(sender, "k"), None);
}

/// A node that is not the leader does not pass a forwarded write on.
#[test]
fn a_follower_drops_forwards() {
    let (mut cluster, [_, sender, follower]) = Cluster::of_three(12);
    let id = WriteId { origin: sender, incarnation: Incarnation(1), seq: 1 };
    cluster.inject(forward(sender, follower, id, &put("k", "v")));
    cluster.run(30);
    assert!(!cluster.sent.iter().any(is_forward));
    assert_eq!(cluster.replica(follower).in_flight(), InFlight::default());
    assert_eq!(cluster.read(sender, "k"), None);
}

/// A write that may be in a log is completed even if its client has gone. A write that was never sent is dropped.
#[test]
fn a_cancelled_write_continues_only_if_it_was_sent() {
    let (mut cluster, [leader, writer, _]) = Cluster::of_three(14);
    let sent = cluster.start_write(writer, "sent", "v");
    // The first forward is lost, so the writer has to remember the write.
    cluster.lose(is_forward);
    cluster.run(1);
    cluster.cancel(writer, sent);
    cluster.heal();
    cluster.connect(writer, leader);
    cluster.run(20);
    assert_eq!(cluster.read(leader, "sent"), Some("v".into()));

    cluster.isolate(writer);
    cluster.run_until("the writer knows no leader", |cluster| cluster.status(writer).leader.is_none());
    let unsent = cluster.start_write(writer, "unsent", "v");
    cluster.run(1);
    cluster.cancel(writer, unsent);
    assert_eq!(cluster.replica(writer).in_flight(), InFlight::default());
    cluster.heal();
    cluster.await_leader();
    cluster.settle();
    assert_eq!(cluster.read(writer, "unsent"), None);
}

/// This holds even if the reply is ready when the client leaves.
#[test]
fn a_cancelled_request_is_never_answered() {
    let (mut cluster, leader) = Cluster::with_leader(3, 15);
    let write = cluster.start_write(leader, "k", "v");
    let read = cluster.start_read(leader, "k");
    let stopped = cluster.submit(leader, Request::Barrier, 0);
    for ticket in [write, read, stopped] {
        cluster.cancel(leader, ticket);
    }
    cluster.run(100);
    assert_eq!(cluster.replies.len(), 0);
    assert_eq!(cluster.replica(leader).in_flight(), InFlight::default());
}

/// A write that is applied in the turn of its deadline succeeds.
#[test]
fn an_answer_at_the_deadline_is_an_answer() {
    let (mut cluster, [_, follower, _]) = Cluster::of_three(17);
    let before = cluster.now;
    cluster.write(follower, "k", "1");
    let takes = cluster.now - before;
    for (timeout_ms, outcome) in [(takes, WRITTEN), (takes - 1, Outcome::OutcomeUnknown)] {
        let write = cluster.submit(follower, write_of(put("k", "2")), timeout_ms);
        assert_eq!(cluster.await_reply(write).outcome, outcome);
        cluster.settle();
    }
}

/// The node finds a leader in the turn of the deadline. It does not send the write, and reports it as not applied.
#[test]
fn a_write_is_not_sent_at_its_deadline() {
    let (mut cluster, [leader, writer, _]) = Cluster::of_three(18);
    cluster.isolate(writer);
    cluster.run_until("the writer knows no leader", |cluster| cluster.status(writer).leader.is_none());
    let write = cluster.submit(writer, write_of(put("k", "v")), 3);
    cluster.run(2);
    let leads = Message::Heartbeat {
        commit_index: Index(0),
        round: Default::default(),
        is_full: false,
        time: Default::default(),
        troubles: Vec::new(),
    };
    let status = cluster.status(leader);
    cluster.heal();
    cluster.lose(move |envelope| envelope.to == writer);
    cluster.inject(Envelope { from: leader, to: writer, term: status.term, message: leads });
    cluster.run(1);
    assert_eq!(cluster.status(writer).leader, Some(leader));
    assert_eq!(cluster.outcome(write), Some(not_applied(NotApplied::NoLeader)));
    assert!(!cluster.sent.iter().any(is_forward));
}

/// A new leader appends no writes until the entries of earlier terms are committed.
#[test]
fn a_new_leader_commits_what_it_inherited_first() {
    let (mut cluster, [leader, next, _]) = Cluster::of_three(19);
    cluster.crash(leader);
    let write = cluster.start_write(next, "k", "v");
    cluster.lose(is_append_response);
    cluster.run_until("there is a new leader", |cluster| {
        cluster.up().iter().any(|id| cluster.replica(*id).raft().is_leader())
    });
    cluster.run(20);
    for id in cluster.up() {
        assert_eq!(cluster.copies_in_log(id, "k"), 0);
    }
    cluster.heal();
    assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
}

/// A write from before its node's restart arrives after a newer one. The leader that proposed the newer write does not
/// append it, and neither does the next leader.
#[test]
fn a_late_forward_of_an_earlier_incarnation_is_dropped() {
    let (mut cluster, [leader, writer, _]) = Cluster::of_three(10);
    cluster.write(writer, "k", "old");
    let late = WriteId { origin: writer, incarnation: cluster.incarnation(writer), seq: 7 };
    cluster.crash(writer);
    cluster.run(5);
    cluster.start(writer);
    cluster.await_leader();
    cluster.write(writer, "k", "new");
    let assert_dropped = |cluster: &mut Cluster| {
        let leader = cluster.await_leader();
        // The restart and the election append entries of their own.
        cluster.run(ELECTION_TIMEOUT_MS);
        let last_index = cluster.status(leader).last_index;
        cluster.inject(forward(writer, leader, late, &put("k", "late")));
        cluster.run(20);
        assert_eq!(cluster.status(leader).last_index, last_index);
        assert_eq!(cluster.read(writer, "k"), Some("new".into()));
    };
    assert_dropped(&mut cluster);
    cluster.crash(leader);
    cluster.run(1);
    assert_dropped(&mut cluster);
}

/// The first write with the same idempotency key continues to wait.
#[test]
fn a_repeated_write_has_its_own_deadline() {
    let (mut cluster, [leader, writer, _]) = Cluster::of_three(2);
    let write = || Request::Write(Write::new(put("k", "v"), Some("a".into())));
    cluster.lose(is_forward);
    let [first, repeat] = [TIMEOUT_MS, 10].map(|timeout_ms| cluster.submit(writer, write(), timeout_ms));
    cluster.run(9);
    assert_eq!(cluster.outcome(repeat), None);
    cluster.run(1);
    assert_eq!((cluster.outcome(first), cluster.outcome(repeat)), (None, Some(Outcome::OutcomeUnknown)));
    cluster.heal();
    cluster.connect(writer, leader);
    assert_eq!(cluster.await_reply(first).outcome, WRITTEN);
}
