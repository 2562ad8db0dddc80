//! A clean stop: the leader transfers leadership, and no request fails because of it.

use keva::node::raft::message::Message;
use keva::node::raft::storage::Storage;
use keva::node::replica::io::{NotApplied, Outcome, Request};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, TIMEOUT_MS, WRITTEN, not_applied};

/// Requests that any node accepted before the stop succeed, and so do later requests to the other nodes.
#[test]
fn a_leader_stops_without_failing_a_request() {
    for seed in 0..10 {
        let (mut cluster, leader) = Cluster::with_leader(3, 100 + seed);
        let mut writes = Vec::new();
        let mut reads = Vec::new();
        for n in 0..100 {
            if n == 20 {
                cluster.start_shutdown(leader);
            }
            for id in cluster.ids() {
                if n < 20 || id != leader {
                    writes.push(cluster.start_write(id, &format!("{n} {id}"), "v"));
                    reads.push(cluster.start_read(id, "k"));
                }
            }
            cluster.run(1);
        }
        cluster.run_until("the old leader is done", |cluster| cluster.replica(leader).is_shut_down());
        assert!(!cluster.replica(leader).raft().is_leader(), "seed {seed}");
        cluster.replica_mut(leader).close().expect("memory works");
        let status = cluster.status(leader);
        assert_eq!(cluster.replica(leader).raft().storage().hard_state().commit_index, status.commit_index);
        cluster.crash(leader);
        for write in writes {
            assert_eq!(cluster.await_reply(write).outcome, WRITTEN, "seed {seed}");
        }
        for read in reads {
            assert_eq!(cluster.await_reply(read).outcome, Outcome::Value(None), "seed {seed}");
        }
    }
}

/// This includes requests that arrive just after the stop began.
#[test]
fn a_stopping_node_finishes_its_requests() {
    let (mut cluster, leader) = Cluster::with_leader(3, 1);
    cluster.write(leader, "old", "v");
    for id in [cluster.others(leader)[0], leader] {
        let early = cluster.start_write(id, "early", "v");
        cluster.start_shutdown(id);
        assert!(!cluster.replica(id).is_shut_down(), "a client waits");
        let (write, read) = (cluster.start_write(id, "late", "v"), cluster.start_read(id, "old"));
        let transfer_leader = cluster.submit(id, Request::TransferLeader { to: None }, TIMEOUT_MS);
        assert_eq!(cluster.await_reply(early).outcome, WRITTEN);
        assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
        assert!(matches!(cluster.await_reply(read).outcome, Outcome::Value(Some(_))));
        assert_eq!(cluster.await_reply(transfer_leader).outcome, not_applied(NotApplied::Stopping));
        cluster.run_until("the node is done", |cluster| cluster.replica(id).is_shut_down());
    }
}

/// During the attempt the leader holds forwarded writes back, and does not drop them.
#[test]
fn a_failed_transfer_does_not_block_the_stop() {
    let (mut cluster, [leader, follower, _]) = Cluster::of_three(2);
    cluster.lose(|envelope| matches!(envelope.message, Message::TimeoutNow));
    cluster.start_shutdown(leader);
    cluster.run(2);
    assert!(!cluster.replica(leader).is_shut_down(), "the transfer is in progress");
    let write = cluster.start_write(follower, "k", "v");
    cluster.run(10);
    assert_eq!(cluster.reply(write), None);
    assert!(cluster.replica(leader).in_flight().forwarded_bytes > 0, "held back by the leader");
    cluster.run(ELECTION_TIMEOUT_MS);
    assert!(cluster.replica(leader).raft().is_leader());
    assert_eq!(cluster.outcome(write), Some(WRITTEN));
    assert!(cluster.replica(leader).is_shut_down(), "it was tried; there is nothing more to wait for");
}

#[test]
fn one_node_alone_stops_at_once() {
    let (mut cluster, leader) = Cluster::with_leader(1, 3);
    cluster.write(leader, "k", "v");
    assert!(!cluster.replica(leader).is_shut_down());
    cluster.start_shutdown(leader);
    assert!(cluster.replica(leader).is_shut_down());
    cluster.replica_mut(leader).close().expect("memory works");
    cluster.crash(leader);
    cluster.start(leader);
    // Entries that are known to be committed are applied before any election.
    cluster.run(1);
    assert_eq!(cluster.read_stale(leader, "k"), Some("v".into()));
}

#[test]
fn a_stopping_node_that_is_elected_transfers_leadership() {
    let (mut cluster, [leader, stopping, other]) = Cluster::of_three(4);
    cluster.start_shutdown(stopping);
    // The other one cannot win by itself.
    cluster.lose(move |envelope| {
        envelope.to == other && matches!(envelope.message, Message::PreVoteResponse { .. })
    });
    cluster.crash(leader);
    cluster.run_until("another one leads", |cluster| cluster.replica(stopping).raft().is_leader());
    assert!(!cluster.replica(stopping).is_shut_down());
    cluster.run_until("the stopping node is done", |cluster| cluster.replica(stopping).is_shut_down());
    cluster.run(ELECTION_TIMEOUT_MS);
    assert_eq!(cluster.leader(), Some(other));
}
