//! Leadership transfers that a client requests: which node takes over, and when a transfer is refused.

use keva::node::raft::message::{Envelope, Message, TransferError};
use keva::node::raft::types::NodeId;
use keva::node::replica::io::{NotApplied, Outcome, Request, Ticket};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITTEN, node, not_applied};
use crate::snapshots::{LOG_BYTES, write_many};

fn start_transfer(cluster: &mut Cluster, id: NodeId, to: Option<NodeId>) -> Ticket {
    cluster.submit(id, Request::TransferLeader { to }, TIMEOUT_MS)
}

fn transfer_leader(cluster: &mut Cluster, id: NodeId, to: Option<NodeId>) -> Outcome {
    let ticket = start_transfer(cluster, id, to);
    cluster.await_reply(ticket).outcome
}

/// No write or read fails. Each request is made before the node has had time to learn of the previous transfer.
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
                assert_eq!(cluster.status(asked).leader, Some(to));
                assert_eq!(cluster.await_reply(write).outcome, WRITTEN, "seed {seed}");
                assert!(matches!(cluster.await_reply(read).outcome, Outcome::Value(Some(_))), "seed {seed}");
            }
        }
    }
}

#[test]
fn every_node_reports_the_refusal_of_the_leader() {
    let (mut cluster, leader) = Cluster::with_leader(3, 3);
    let others = cluster.others(leader);
    for asked in cluster.ids() {
        let unknown = transfer_leader(&mut cluster, asked, Some(node(9)));
        assert_eq!(unknown, Outcome::NotTransferred(Some(node(9)), TransferError::NoSuccessor), "{asked}");
    }
    cluster.lose(|envelope| matches!(envelope.message, Message::TimeoutNow));
    let first = start_transfer(&mut cluster, others[0], Some(others[0]));
    cluster.run_until("it is begun", |cluster| cluster.replica(leader).raft().is_transferring());
    for asked in cluster.ids() {
        let busy = transfer_leader(&mut cluster, asked, Some(others[1]));
        assert_eq!(busy, Outcome::NotTransferred(Some(others[1]), TransferError::Busy), "{asked}");
    }
    let same = [
        start_transfer(&mut cluster, leader, Some(others[0])),
        start_transfer(&mut cluster, others[0], None),
    ];
    assert_eq!(cluster.reply(first), None);
    let given_up = |to| Outcome::NotTransferred(to, TransferError::GivenUp);
    assert_eq!(cluster.await_reply(first).outcome, given_up(Some(others[0])));
    assert_eq!(cluster.await_reply(same[0]).outcome, given_up(Some(others[0])));
    assert_eq!(cluster.await_reply(same[1]).outcome, given_up(None));
    assert_eq!(cluster.leader(), Some(leader));
}

/// A new leader waits for a target that it has not heard from yet.
#[test]
fn a_slow_node_takes_over_from_a_new_leader() {
    let (mut cluster, [leader, next, slow]) = Cluster::of_three(8);
    cluster.pause(slow);
    assert_eq!(transfer_leader(&mut cluster, leader, Some(next)), Outcome::Transferred(next));
    let waits = start_transfer(&mut cluster, leader, Some(slow));
    cluster.run(20);
    assert_eq!(cluster.reply(waits), None);
    cluster.heal();
    assert_eq!(cluster.await_reply(waits).outcome, Outcome::Transferred(slow));
}

/// The leader refuses a target that is known to be down. It waits a limited time for one that has just failed.
#[test]
fn a_node_that_is_gone_does_not_take_over() {
    let (mut cluster, [leader, gone, asked]) = Cluster::of_three(4);
    cluster.write(leader, "k", "v");
    cluster.isolate(gone);
    cluster.write(leader, "k", "w");
    let just_seen = start_transfer(&mut cluster, asked, Some(gone));
    let write = cluster.start_write(leader, "k", "x");
    let outcome = cluster.await_reply(just_seen).outcome;
    assert_eq!(outcome, Outcome::NotTransferred(Some(gone), TransferError::GivenUp));
    assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
    cluster.run(ELECTION_TIMEOUT_MS);
    let late = transfer_leader(&mut cluster, asked, Some(gone));
    assert_eq!(late, Outcome::NotTransferred(Some(gone), TransferError::NoSuccessor));
    assert_eq!(cluster.leader(), Some(leader));
    // The isolated node knows no leader to ask.
    assert_eq!(transfer_leader(&mut cluster, gone, None), not_applied(NotApplied::NoLeader));
}

/// Writes do not wait for a node that has to get a snapshot before it can take over.
#[test]
fn a_node_far_behind_does_not_take_over() {
    let (mut cluster, leader) = Cluster::with_snapshots(3, 10, LOG_BYTES, 200);
    let [late, asked] = cluster.others(leader)[..] else { panic!("three nodes") };
    write_many(&mut cluster, leader, 0..10);
    cluster.isolate(late);
    let before = cluster.status(late).last_index;
    while cluster.status(leader).log_start.index <= before {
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

/// A request that is lost with its link is sent again on the new link. If it never arrives, the outcome is unknown.
#[test]
fn a_lost_message() {
    let (mut cluster, [leader, asked, _]) = Cluster::of_three(7);
    cluster.lose(|envelope| matches!(envelope.message, Message::TransferLeader { .. }));
    let lost = cluster.submit(asked, Request::TransferLeader { to: Some(asked) }, 50);
    assert_eq!(cluster.await_reply(lost).outcome, Outcome::OutcomeUnknown);
    let saved = start_transfer(&mut cluster, asked, Some(asked));
    let gone = start_transfer(&mut cluster, asked, None);
    cluster.run(50);
    cluster.cancel(asked, gone);
    cluster.lose(|_| false);
    assert_eq!((cluster.reply(saved), cluster.leader()), (None, Some(leader)));
    cluster.connect(asked, leader);
    assert_eq!(cluster.await_reply(saved).outcome, Outcome::Transferred(asked));
}

#[test]
fn a_single_node_keeps_its_leadership() {
    let (mut cluster, leader) = Cluster::with_leader(1, 5);
    assert_eq!(transfer_leader(&mut cluster, leader, Some(leader)), Outcome::Transferred(leader));
    let outcome = transfer_leader(&mut cluster, leader, None);
    assert_eq!(outcome, Outcome::NotTransferred(None, TransferError::NoSuccessor));
}
