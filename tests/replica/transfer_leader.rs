//! Leadership is handed over because a client of some node asks for it: to whom, when not, and nobody's request fails
//! for it.

use keva::raft::message::{Envelope, Message, TransferError};
use keva::raft::types::NodeId;
use keva::replica::io::{NotApplied, Outcome, Request, Ticket};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, PATIENCE_MS, WRITTEN, node, not_applied};
use crate::snapshots::{LOG_BYTES, write_many};

fn ask(cluster: &mut Cluster, id: NodeId, to: Option<NodeId>) -> Ticket {
    cluster.submit(id, Request::TransferLeader { to }, PATIENCE_MS)
}

fn transfer_leader(cluster: &mut Cluster, id: NodeId, to: Option<NodeId>) -> Outcome {
    let ticket = ask(cluster, id, to);
    cluster.await_reply(ticket).outcome
}

/// Each node, asked by its client, has leadership moved to each node. No time is given it to hear of the change before.
#[test]
fn every_node_can_be_asked_for_every_node() {
    for seed in 0..10 {
        let (mut cluster, leader) = Cluster::with_leader(3, 200 + seed);
        cluster.write(leader, "before", "v");
        for asked in cluster.ids() {
            for to in cluster.ids() {
                let write = cluster.start_write(asked, "during", "v");
                let read = cluster.start_read(to, "before");
                let outcome = transfer_leader(&mut cluster, asked, Some(to));
                assert_eq!(outcome, Outcome::Transferred(to), "seed {seed}: {asked} is asked for {to}");
                assert_eq!(cluster.replica(asked).status().leader, Some(to));
                assert_eq!(cluster.await_reply(write).outcome, WRITTEN, "seed {seed}");
                assert!(matches!(cluster.await_reply(read).outcome, Outcome::Value(Some(_))), "seed {seed}");
            }
        }
    }
}

#[test]
fn without_a_name_another_node_takes_over() {
    let (mut cluster, _) = Cluster::with_leader(3, 1);
    for asked in cluster.ids() {
        let leader = cluster.await_leader();
        let term = cluster.replica(leader).raft().term();
        let Outcome::Transferred(next) = transfer_leader(&mut cluster, asked, None) else {
            panic!("two are there")
        };
        assert_ne!(next, leader, "{asked} is asked");
        cluster.run(2 * ELECTION_TIMEOUT_MS);
        assert_eq!(cluster.leader(), Some(next));
        assert_eq!(cluster.replica(next).raft().term().0, term.0 + 1, "it moves once");
    }
}

/// A message that comes twice moves leadership once; one that comes late deposes nobody.
#[test]
fn only_the_leader_of_its_term_heeds_a_message() {
    let (mut cluster, leader) = Cluster::with_leader(3, 2);
    let [asked, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    assert!(matches!(transfer_leader(&mut cluster, asked, None), Outcome::Transferred(_)));
    let is_wish = |envelope: &&Envelope| matches!(envelope.message, Message::TransferLeader { .. });
    let wishes: Vec<Envelope> = cluster.sent.iter().filter(is_wish).cloned().collect();
    let [wish] = &wishes[..] else { panic!("it was sent once: {wishes:?}") };
    // The office comes back to the node that the message was for.
    assert_eq!(transfer_leader(&mut cluster, other, Some(leader)), Outcome::Transferred(leader));
    let leader = cluster.await_leader();
    let repeat = |cluster: &mut Cluster, wish: &Envelope| {
        let now = cluster.clock(wish.to);
        cluster.replica_mut(wish.to).handle_envelope(now, wish.clone()).expect("memory works");
    };
    let term = cluster.replica(leader).raft().term();
    repeat(&mut cluster, wish);
    cluster.run(2 * ELECTION_TIMEOUT_MS);
    assert_eq!((cluster.leader(), cluster.replica(leader).raft().term()), (Some(leader), term), "late");
    let wish = Envelope { term, ..wish.clone() };
    repeat(&mut cluster, &wish);
    repeat(&mut cluster, &wish);
    cluster.run(2 * ELECTION_TIMEOUT_MS);
    let next = cluster.leader().expect("all agree");
    assert_ne!(next, leader, "heeded in its own term");
    assert_eq!(cluster.replica(next).raft().term().0, term.0 + 1, "twice");
}

/// The leader's refusal is everybody's, at once.
#[test]
fn what_cannot_be_handed_over() {
    let (mut cluster, leader) = Cluster::with_leader(3, 3);
    let others = cluster.others(leader);
    for asked in cluster.ids() {
        let nobody = transfer_leader(&mut cluster, asked, Some(node(9)));
        assert_eq!(nobody, Outcome::NotTransferred(Some(node(9)), TransferError::NoSuccessor), "{asked}");
    }
    cluster.lose(|envelope| matches!(envelope.message, Message::TimeoutNow));
    let first = ask(&mut cluster, others[0], Some(others[0]));
    cluster.run_until("it is begun", |cluster| cluster.replica(leader).raft().is_transferring());
    for asked in cluster.ids() {
        let busy = transfer_leader(&mut cluster, asked, Some(others[1]));
        assert_eq!(busy, Outcome::NotTransferred(Some(others[1]), TransferError::Busy), "{asked}");
    }
    let same = [ask(&mut cluster, leader, Some(others[0])), ask(&mut cluster, others[0], None)];
    assert_eq!(cluster.reply(first), None);
    let given_up = |to| Outcome::NotTransferred(to, TransferError::GivenUp);
    assert_eq!(cluster.await_reply(first).outcome, given_up(Some(others[0])));
    assert_eq!(cluster.await_reply(same[0]).outcome, given_up(Some(others[0])));
    assert_eq!(cluster.await_reply(same[1]).outcome, given_up(None));
    assert_eq!(cluster.leader(), Some(leader));
}

/// Who has given up cannot say that nothing will come of it: the other node hears of its luck when it wakes up.
#[test]
fn what_was_given_up_may_still_happen() {
    let (mut cluster, leader) = Cluster::with_leader(3, 9);
    cluster.write(leader, "k", "v");
    let [next, asked] = cluster.others(leader)[..] else { panic!("three nodes") };
    cluster.pause(next);
    let outcome = transfer_leader(&mut cluster, asked, Some(next));
    assert_eq!(outcome, Outcome::NotTransferred(Some(next), TransferError::GivenUp));
    cluster.unpause();
    cluster.run_until("it leads", |cluster| cluster.leader() == Some(next));
}

/// A new leader is asked for a node that it has not heard from yet: it waits for it.
#[test]
fn a_slow_node_takes_over_from_a_new_leader() {
    let (mut cluster, leader) = Cluster::with_leader(3, 8);
    let [next, slow] = cluster.others(leader)[..] else { panic!("three nodes") };
    cluster.pause(slow);
    assert_eq!(transfer_leader(&mut cluster, leader, Some(next)), Outcome::Transferred(next));
    let waits = ask(&mut cluster, leader, Some(slow));
    cluster.run(20);
    assert_eq!(cluster.reply(waits), None);
    cluster.heal();
    assert_eq!(cluster.await_reply(waits).outcome, Outcome::Transferred(slow));
}

/// A node that is not there is not waited for, and one that goes away in the middle only for a while.
#[test]
fn a_node_that_is_gone_does_not_take_over() {
    let (mut cluster, leader) = Cluster::with_leader(3, 4);
    cluster.write(leader, "k", "v");
    let [gone, asked] = cluster.others(leader)[..] else { panic!("three nodes") };
    cluster.isolate(gone);
    cluster.write(leader, "k", "w");
    let just_seen = ask(&mut cluster, asked, Some(gone));
    let write = cluster.start_write(leader, "k", "x");
    let outcome = cluster.await_reply(just_seen).outcome;
    assert_eq!(outcome, Outcome::NotTransferred(Some(gone), TransferError::GivenUp));
    assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
    cluster.run(ELECTION_TIMEOUT_MS);
    let late = transfer_leader(&mut cluster, asked, Some(gone));
    assert_eq!(late, Outcome::NotTransferred(Some(gone), TransferError::NoSuccessor));
    assert_eq!(cluster.leader(), Some(leader));
    // Nor can the lonely node say who leads.
    assert_eq!(transfer_leader(&mut cluster, gone, None), not_applied(NotApplied::NoLeader));
}

/// Writes do not wait for a node that has to get a snapshot before it can take over.
#[test]
fn a_node_far_behind_does_not_take_over() {
    let (mut cluster, leader) = Cluster::with_snapshots(3, 10, LOG_BYTES, 200);
    let [late, asked] = cluster.others(leader)[..] else { panic!("three nodes") };
    write_many(&mut cluster, leader, 0..10);
    cluster.isolate(late);
    let before = cluster.replica(late).status().last_index;
    while cluster.replica(leader).status().log_start.index <= before {
        write_many(&mut cluster, leader, 0..10);
    }
    cluster.heal();
    cluster.narrow(leader, late, 10);
    let is_install = |envelope: &Envelope| matches!(envelope.message, Message::InstallSnapshot { .. });
    cluster.run_until("it is sent a snapshot", |cluster| cluster.sent.iter().any(is_install));
    let outcome = transfer_leader(&mut cluster, asked, Some(late));
    assert_eq!(outcome, Outcome::NotTransferred(Some(late), TransferError::NoSuccessor));
    assert_eq!(transfer_leader(&mut cluster, asked, None), Outcome::Transferred(asked));
}

#[test]
fn a_lone_node_keeps_its_office() {
    let (mut cluster, leader) = Cluster::with_leader(1, 5);
    assert_eq!(
        transfer_leader(&mut cluster, leader, Some(leader)),
        Outcome::Transferred(leader),
        "it leads already"
    );
    let alone = transfer_leader(&mut cluster, leader, None);
    assert_eq!(alone, Outcome::NotTransferred(None, TransferError::NoSuccessor));
}

/// What is asked for before anybody leads is done when somebody does.
#[test]
fn a_request_waits_for_a_leader() {
    let mut cluster = Cluster::new(3, 6);
    for to in cluster.ids() {
        let early = ask(&mut cluster, node(1), Some(to));
        assert_eq!(cluster.await_reply(early).outcome, Outcome::Transferred(to));
    }
}

/// The link breaks with the message in it: the new one takes it again. With no way at all, the client is told that
/// nobody knows.
#[test]
fn a_lost_message() {
    let (mut cluster, leader) = Cluster::with_leader(3, 7);
    let asked = cluster.others(leader)[0];
    cluster.lose(|envelope| matches!(envelope.message, Message::TransferLeader { .. }));
    let lost = cluster.submit(asked, Request::TransferLeader { to: Some(asked) }, 50);
    assert_eq!(cluster.await_reply(lost).outcome, Outcome::OutcomeUnknown);
    let saved = ask(&mut cluster, asked, Some(asked));
    let gone = ask(&mut cluster, asked, None);
    cluster.run(50);
    cluster.cancel(asked, gone);
    cluster.lose(|_| false);
    assert_eq!((cluster.reply(saved), cluster.leader()), (None, Some(leader)));
    cluster.connect(asked, leader);
    assert_eq!(cluster.await_reply(saved).outcome, Outcome::Transferred(asked));
}
