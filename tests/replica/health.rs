//! Member health: the leader knows it at once, and the other nodes learn it from the next heartbeat.

use std::sync::atomic::Ordering;

use keva::node::raft::message::{Message, RemoveError, Trouble};
use keva::node::raft::types::NodeId;
use keva::node::replica::io::{Outcome, Request};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS};

/// A healthy cluster and its nodes, the leader first.
fn healthy() -> (Cluster, [NodeId; 3]) {
    let (mut cluster, ids) = Cluster::of_three(1);
    cluster.settle();
    cluster.run(2);
    (cluster, ids)
}

fn troubles(cluster: &Cluster, id: NodeId) -> Vec<Trouble> {
    cluster.replica(id).troubles(cluster.clock(id))
}

fn shown_troubles(cluster: &Cluster, id: NodeId) -> Vec<Trouble> {
    cluster.replica(id).shown_troubles(cluster.clock(id))
}

/// A majority has committed the write, and the third node has yet to acknowledge it.
#[test]
fn a_write_on_its_way_makes_no_member_lag() {
    let (mut cluster, [leader, _, slow]) = healthy();
    cluster.lose(move |it| it.from == slow && matches!(it.message, Message::AppendEntriesResponse { .. }));
    cluster.write(leader, "k", "v");
    assert_eq!(troubles(&cluster, leader), []);
}

/// The node was down for less than an election timeout.
#[test]
fn a_restarted_node_is_healthy_when_it_has_caught_up() {
    let (mut cluster, [leader, _, restarted]) = healthy();
    cluster.run(ELECTION_TIMEOUT_MS);
    cluster.crash(restarted);
    cluster.write(leader, "k", "v");
    cluster.lose(move |it| it.to == restarted && matches!(it.message, Message::AppendEntries { .. }));
    cluster.start(restarted);
    cluster.run(2);
    assert_eq!(troubles(&cluster, leader), [Trouble { lag: Some(1), ..Trouble::none(restarted) }]);
    cluster.heal();
    cluster.run_until("it is healthy", |cluster| troubles(cluster, leader).is_empty());
}

#[test]
fn every_node_knows_which_member_is_unhealthy() {
    type Case = (usize, fn(&mut Cluster, NodeId), fn(&Trouble) -> bool);
    let hang: fn(&mut Cluster, NodeId) = |cluster, id| cluster.faults(id).hangs.store(true, Ordering::SeqCst);
    let cases: [Case; 5] = [
        (2, Cluster::pause, |it| it.silent_ms >= Some(ELECTION_TIMEOUT_MS)),
        (2, hang, |it| it.lag == Some(1) && it.silent_ms.is_none()),
        (0, hang, |it| it.lag == Some(1)),
        (2, |cluster, id| cluster.faults(id).full.store(true, Ordering::SeqCst), |it| it.is_full),
        (2, |cluster, id| cluster.faults(id).no_space.store(true, Ordering::SeqCst), |it| it.refuses),
    ];
    for (position, fail, is_expected) in cases {
        let (mut cluster, ids @ [leader, witness, _]) = healthy();
        let failing = ids[position];
        fail(&mut cluster, failing);
        cluster.write(witness, "k", "v");
        cluster.run(3 * ELECTION_TIMEOUT_MS);
        for id in [leader, witness] {
            let said = troubles(&cluster, id);
            assert!(matches!(&said[..], [it] if it.id == failing && is_expected(it)), "{id}: {said:?}");
        }
        cluster.unpause();
        let disk = cluster.faults(failing);
        [disk.hangs, disk.full, disk.no_space].iter().for_each(|fault| fault.store(false, Ordering::SeqCst));
        cluster
            .run_until("all are healthy", |cluster| ids.iter().all(|id| troubles(cluster, *id).is_empty()));
    }
}

/// Without the third node, no write would be committed.
#[test]
fn no_voter_is_removed_while_the_disk_of_the_leader_hangs() {
    let (mut cluster, [leader, witness, third]) = healthy();
    cluster.faults(leader).hangs.store(true, Ordering::SeqCst);
    cluster.write(witness, "k", "v");
    cluster.run(ELECTION_TIMEOUT_MS);
    assert_eq!(
        cluster.ask(witness, Request::Remove { name: third.to_string() }),
        Outcome::NotRemoved(RemoveError::IsNeeded)
    );
    cluster.write(witness, "k", "again");
}

/// Transfers leadership, while the new leader gets no answers to its entries.
fn transfer_without_answers(cluster: &mut Cluster, leader: NodeId, successor: NodeId) {
    cluster.lose(move |it| it.to == successor && matches!(it.message, Message::AppendEntriesResponse { .. }));
    let request = Request::TransferLeader { to: Some(successor) };
    assert_eq!(cluster.ask(leader, request), Outcome::Transferred(successor));
}

#[test]
fn a_log_that_a_new_leader_does_not_know_yet_is_no_lag() {
    let (mut cluster, ids @ [leader, successor, _]) = healthy();
    transfer_without_answers(&mut cluster, leader, successor);
    cluster.run(ELECTION_TIMEOUT_MS / 2);
    for id in ids {
        assert_eq!(shown_troubles(&cluster, id), [], "{id}");
    }
}

#[test]
fn a_paused_leader_is_unhealthy_as_soon_as_it_is_replaced() {
    let (mut cluster, [paused, one, other]) = healthy();
    cluster.pause(paused);
    let successor =
        |cluster: &Cluster| [one, other].into_iter().find(|id| cluster.replica(*id).raft().is_leader());
    cluster.run_until("another leader", |cluster| successor(cluster).is_some());
    let shown = shown_troubles(&cluster, successor(&cluster).unwrap());
    assert!(shown.iter().any(|trouble| trouble.id == paused), "{shown:?}");
}

#[test]
fn a_paused_follower_stays_unhealthy_after_a_transfer() {
    let (mut cluster, [leader, successor, paused]) = healthy();
    cluster.pause(paused);
    cluster.run(2 * ELECTION_TIMEOUT_MS);
    transfer_without_answers(&mut cluster, leader, successor);
    let shown = shown_troubles(&cluster, successor);
    assert_eq!(Vec::from_iter(shown.iter().map(|trouble| trouble.id)), [paused]);
}

#[test]
fn a_log_that_stays_unknown_is_a_lag() {
    let (mut cluster, [leader, successor, _]) = healthy();
    transfer_without_answers(&mut cluster, leader, successor);
    cluster.run(2 * ELECTION_TIMEOUT_MS);
    let shown = shown_troubles(&cluster, successor);
    assert!(shown.len() == 2 && shown.iter().all(|trouble| trouble.lag > Some(0)), "{shown:?}");
}

/// The links of a paused process stay up.
#[test]
fn a_node_without_a_leader_knows_which_nodes_are_paused() {
    for position in [0, 1] {
        let (mut cluster, ids) = healthy();
        let running = ids[position];
        let paused = cluster.others(running);
        cluster.lose(move |it| it.from != running);
        cluster.run(6 * ELECTION_TIMEOUT_MS);
        assert_eq!(cluster.status(running).leader, None);

        let shown = shown_troubles(&cluster, running);
        let silent = shown.iter().filter(|trouble| trouble.silent_ms.is_some());
        assert_eq!(silent.map(|trouble| trouble.id).collect::<Vec<NodeId>>(), paused);
    }
}

#[test]
fn a_node_that_refuses_its_vote_is_not_silent() {
    let (mut cluster, [leader, _, asking]) = healthy();
    cluster.lose(move |it| it.to == asking && it.from == leader);
    cluster.run(6 * ELECTION_TIMEOUT_MS);
    let shown = shown_troubles(&cluster, asking);
    assert!(matches!(&shown[..], [trouble] if trouble.id == leader), "{shown:?}");
}
