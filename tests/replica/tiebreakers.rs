//! Voters with `leads = false`: they lead only while no other voter can, and leadership comes to rest.

use std::sync::atomic::Ordering;

use keva::common::limits::HEARTBEATS_PER_ELECTION_TIMEOUT;
use keva::node::raft::message::{Message, TransferError};
use keva::node::raft::types::NodeId;
use keva::node::replica::io::{Outcome, Request};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, WRITTEN, node, write_of};
use support::commands::delete;
use support::members::peer_info;
use support::memory_storage::MemoryStorage;

const HEARTBEAT_MS: u64 = ELECTION_TIMEOUT_MS / HEARTBEATS_PER_ELECTION_TIMEOUT;
/// Longer than the longest pause between two attempts to give up leadership.
const LONG_MS: u64 = 100 * ELECTION_TIMEOUT_MS;
const ROUTER: NodeId = NodeId(3);

/// A cluster in which only the tiebreakers themselves know of their setting, as after a leader of an earlier release has
/// written the configuration.
fn start_without_greetings(size: usize, tiebreakers: &[NodeId], seed: u64) -> Cluster {
    let mut cluster = Cluster::of(vec![MemoryStorage::default(); size], seed);
    cluster.tiebreakers = tiebreakers.to_vec();
    cluster.start_all();
    cluster
}

/// A cluster whose nodes know the tiebreakers, and its leader once that is at rest.
fn start(size: usize, tiebreakers: &[NodeId], seed: u64) -> (Cluster, NodeId) {
    let mut cluster = start_without_greetings(size, tiebreakers, seed);
    for tiebreaker in tiebreakers {
        let own = cluster.replica(*tiebreaker).raft().last_met(*tiebreaker).expect("it is a founder").clone();
        for other in cluster.others(*tiebreaker) {
            let now = cluster.clock(other);
            cluster.replica_mut(other).handle_peer_info(now, peer_info(own.clone())).expect("memory works");
        }
    }

    cluster.await_leader();
    cluster.run(2 * ELECTION_TIMEOUT_MS);
    let leader = cluster.await_leader();
    cluster.sent.clear();
    (cluster, leader)
}

/// Two servers and the router. Returns the server that leads, and the other one.
fn two_servers(seed: u64) -> (Cluster, NodeId, NodeId) {
    let (cluster, leader) = start(3, &[ROUTER], seed);
    assert_ne!(leader, ROUTER, "seed {seed}");
    let standby = if leader == node(1) { node(2) } else { node(1) };
    (cluster, leader, standby)
}

/// The nodes that were told to take over, in order.
fn successors(cluster: &Cluster) -> Vec<NodeId> {
    let orders = cluster.sent.iter().filter(|envelope| envelope.message == Message::TimeoutNow);
    orders.map(|envelope| envelope.to).collect()
}

#[track_caller]
fn await_leadership(cluster: &mut Cluster, id: NodeId) {
    cluster.run_until(&format!("{id} leads"), |cluster| cluster.leader() == Some(id));
}

/// `id` becomes the leader, stays it, and serves.
#[track_caller]
fn assert_rests_at(cluster: &mut Cluster, id: NodeId) {
    await_leadership(cluster, id);
    let term = cluster.status(id).term;
    let transfers = successors(cluster);
    cluster.run(LONG_MS);
    // A deletion, because a majority may have full disks.
    assert_eq!(cluster.ask(id, write_of(delete("at rest"))), WRITTEN);
    assert_eq!((cluster.leader(), cluster.status(id).term), (Some(id), term));
    assert_eq!(successors(cluster), transfers);
}

/// The leader dies when only the router has its last write.
fn elect_router(cluster: &mut Cluster, leader: NodeId, standby: NodeId) {
    cluster.crash(standby);
    cluster.write(leader, "last", "kept");
    cluster.crash(leader);
    cluster.start(standby);
    await_leadership(cluster, ROUTER);
}

fn set_full(cluster: &Cluster, id: NodeId, is_full: bool) {
    cluster.faults(id).full.store(is_full, Ordering::SeqCst);
}

#[test]
fn the_router_wins_with_the_newest_log_and_resigns_at_once_each_time() {
    for seed in 0..5 {
        let (mut cluster, mut leader, mut standby) = two_servers(seed);
        for round in 0..4 {
            elect_router(&mut cluster, leader, standby);
            cluster.run(3 * HEARTBEAT_MS);
            assert_eq!(cluster.leader(), Some(standby), "seed {seed}, round {round}");
            assert_eq!(cluster.read(standby, "last").as_deref(), Some("kept"));

            cluster.start(leader);
            cluster.run(2 * ELECTION_TIMEOUT_MS);
            std::mem::swap(&mut leader, &mut standby);
        }
        assert_rests_at(&mut cluster, leader);
    }
}

#[test]
fn the_router_serves_until_a_server_has_space() {
    let (mut cluster, leader, standby) = two_servers(1);
    set_full(&cluster, standby, true);
    elect_router(&mut cluster, leader, standby);
    assert_rests_at(&mut cluster, ROUTER);

    set_full(&cluster, standby, false);
    assert_rests_at(&mut cluster, standby);
}

/// The router acknowledges sooner, so it has the longer log when the transfer starts.
#[test]
fn a_leader_that_stops_or_is_full_prefers_the_slower_server() {
    for is_stopping in [true, false] {
        let (mut cluster, leader, standby) = two_servers(2);
        cluster.lose(move |envelope| {
            envelope.from == standby && matches!(envelope.message, Message::AppendEntriesResponse { .. })
        });
        cluster.write(leader, "k", "v");
        if is_stopping {
            cluster.start_shutdown(leader);
        } else {
            set_full(&cluster, leader, true);
        }

        cluster.run_until("a transfer starts", |cluster| cluster.replica(leader).raft().is_transferring());
        cluster.heal();
        assert_rests_at(&mut cluster, standby);
        assert_eq!(successors(&cluster), [standby]);
    }
}

#[test]
fn a_full_leader_falls_back_on_the_router_until_it_has_space() {
    let (mut cluster, leader, standby) = two_servers(3);
    set_full(&cluster, standby, true);
    cluster.run(2 * HEARTBEAT_MS);
    set_full(&cluster, leader, true);
    assert_rests_at(&mut cluster, ROUTER);

    set_full(&cluster, leader, false);
    assert_rests_at(&mut cluster, leader);
    assert_eq!(successors(&cluster), [ROUTER, leader]);
}

#[test]
fn an_operator_gets_the_router_only_if_no_server_can_take_over() {
    let (mut cluster, leader, standby) = two_servers(4);
    let request = || Request::TransferLeader { to: Some(ROUTER) };
    let refusal = Outcome::NotTransferred(Some(ROUTER), TransferError::NoSuccessor);
    assert_eq!(cluster.ask(standby, request()), refusal);

    cluster.crash(standby);
    cluster.run(2 * HEARTBEAT_MS);
    assert_eq!(cluster.ask(leader, request()), Outcome::Transferred(ROUTER));
    assert_rests_at(&mut cluster, leader);
}

/// A transfer to the stopped node would block writes for an election timeout.
#[test]
fn leadership_does_not_return_to_a_server_that_has_stopped() {
    let (mut cluster, server) = start(3, &[node(2), node(3)], 5);
    assert_eq!(server, node(1));
    cluster.start_shutdown(server);
    cluster
        .run_until("a tiebreaker leads", |cluster| cluster.leader().is_some_and(|leader| leader != server));
    let leader = cluster.await_leader();
    cluster.crash(server);

    for _ in 0..2 * ELECTION_TIMEOUT_MS {
        cluster.run(1);
        assert!(!cluster.replica(leader).raft().is_transferring());
    }
    assert_rests_at(&mut cluster, leader);
}

#[test]
fn the_only_server_can_be_removed() {
    for asked in [node(2), node(5)] {
        let (mut cluster, server) = start(5, &[node(2), node(3), node(4), node(5)], 6);
        assert_eq!(server, node(1));
        assert_eq!(cluster.ask(asked, Request::Remove { name: server.to_string() }), Outcome::Removed);
        assert!(!successors(&cluster).contains(&server));
    }
}

#[test]
fn a_cluster_of_tiebreakers_keeps_its_leader_and_can_transfer() {
    let (mut cluster, leader) = start(3, &[node(1), node(2), node(3)], 7);
    assert_rests_at(&mut cluster, leader);

    let other = cluster.others(leader)[0];
    assert_eq!(cluster.ask(leader, Request::TransferLeader { to: Some(other) }), Outcome::Transferred(other));
    assert_rests_at(&mut cluster, other);
}

#[test]
fn a_leader_that_does_not_know_the_setting_gets_leadership_handed_on() {
    let mut cluster = start_without_greetings(3, &[ROUTER], 8);
    let leader = cluster.await_leader();
    assert!(cluster.replica(leader).raft().leads(ROUTER), "with this seed, the router has not led yet");
    let outcome = cluster.ask(leader, Request::TransferLeader { to: Some(ROUTER) });
    assert_eq!(outcome, Outcome::Transferred(ROUTER));

    cluster.run(3 * HEARTBEAT_MS);
    let leader = cluster.await_leader();
    assert_ne!(leader, ROUTER);
    assert_rests_at(&mut cluster, leader);
}

/// The server keeps up, but gets no votes. Each attempt deposes the router, which is then elected again.
#[test]
fn attempts_become_rare_if_the_server_cannot_win() {
    let (mut cluster, leader, standby) = two_servers(9);
    cluster.lose(move |envelope| {
        envelope.to == standby && matches!(envelope.message, Message::RequestVoteResponse { .. })
    });
    elect_router(&mut cluster, leader, standby);
    cluster.run(2 * LONG_MS);
    let attempts = successors(&cluster).len();
    assert!((3..=7).contains(&attempts), "{attempts} attempts in 200 election timeouts");

    cluster.heal();
    cluster.run(LONG_MS);
    assert_eq!(cluster.leader(), Some(standby));
}
