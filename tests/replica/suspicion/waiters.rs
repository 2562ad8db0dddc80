//! The waiters of a leader that has gone silent.

use keva::node::kv::command::{Acquisition, Write};
use keva::node::raft::types::NodeId;
use keva::node::replica::io::Request;

use super::{WAIT_TIME_MS, configured, expect_early_election, steady, time_write};
use crate::cluster::{Cluster, WRITTEN, write_of};
use support::commands::{acquire, delete, lock};

fn join(cluster: &mut Cluster, id: NodeId, name: &str, ttl_ms: u64) {
    let command = acquire(Acquisition { ttl_ms: Some(ttl_ms), ..lock("lock", name) });
    cluster.submit(id, Request::Write(Write::new(command, Some(name.into()))), WAIT_TIME_MS);
    cluster.run(50);
}

/// Returns the next holder.
fn release(cluster: &mut Cluster, id: NodeId) -> String {
    let ticket = cluster.submit(id, write_of(delete("lock")), WAIT_TIME_MS);
    assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    cluster.read(id, "lock").expect("a waiter has it")
}

#[test]
fn they_block_no_lock_for_longer_than_an_election_timeout() {
    for (ttl_ms, next) in [(WAIT_TIME_MS, "silent"), (30_000, "live")] {
        let (mut cluster, leader, others) = steady(3, 1);
        cluster.write(leader, "lock", "holder");
        join(&mut cluster, leader, "silent", ttl_ms);
        join(&mut cluster, others[0], "live", ttl_ms);
        expect_early_election(&mut cluster, leader, others[0]);
        assert_eq!(release(&mut cluster, others[0]), next);
    }
}

#[test]
fn they_keep_their_places_if_they_move_before_their_turn() {
    let (mut cluster, leader, others) = steady(3, 2);
    cluster.write(leader, "lock", "holder");
    for (id, name) in [(others[0], "first"), (leader, "moving"), (others[0], "last")] {
        join(&mut cluster, id, name, 30_000);
    }
    expect_early_election(&mut cluster, leader, others[0]);
    assert_eq!(release(&mut cluster, others[0]), "first");

    cluster.run(1_500);
    join(&mut cluster, others[1], "moving", 30_000);
    cluster.run(WAIT_TIME_MS);
    assert_eq!(release(&mut cluster, others[0]), "moving");
}

#[test]
fn they_can_move_after_a_slow_election_too() {
    let (mut cluster, leader, others) = configured(3, 3, |cluster| cluster.suspecting.clear());
    cluster.write(leader, "lock", "holder");
    join(&mut cluster, leader, "moving", 30_000);
    join(&mut cluster, others[0], "last", 30_000);
    cluster.isolate(leader);
    assert!(time_write(&mut cluster, others[0]) > WAIT_TIME_MS / 2);

    cluster.run(500);
    join(&mut cluster, others[1], "moving", 30_000);
    assert_eq!(release(&mut cluster, others[0]), "moving");
}
