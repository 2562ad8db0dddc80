//! Early elections, with the default election timeout: how soon a silent leader is replaced, and when it is not.

mod disruption;
mod failover;
mod patience;
mod waiters;

use keva::common::limits::ELECTION_TIMEOUT_MS_DEFAULT as WAIT_TIME_MS;
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::types::NodeId;

use crate::cluster::{Cluster, WRITTEN, put, write_of};
use support::memory_storage::MemoryStorage;

/// The longest pause of a request in an early election on steady links.
const PAUSE_MS_MAX: u64 = 600;

/// A cluster without `wait_time`, its leader, and the other nodes. `configure` runs before they start.
fn configured(
    size: usize,
    seed: u64,
    configure: impl FnOnce(&mut Cluster),
) -> (Cluster, NodeId, Vec<NodeId>) {
    let mut cluster = Cluster::of(vec![MemoryStorage::default(); size], seed);
    cluster.election_timeout_ms = WAIT_TIME_MS;
    cluster.suspecting = cluster.ids();
    configure(&mut cluster);
    cluster.start_all();
    cluster.run(2_000);

    let leader = cluster.await_leader();
    let others = cluster.others(leader);
    (cluster, leader, others)
}

fn steady(size: usize, seed: u64) -> (Cluster, NodeId, Vec<NodeId>) {
    configured(size, seed, |_| {})
}

/// How many milliseconds a write takes.
#[track_caller]
fn time_write(cluster: &mut Cluster, id: NodeId) -> u64 {
    let began_at = cluster.now;
    let ticket = cluster.submit(id, write_of(put("k", "v")), 5 * WAIT_TIME_MS);
    assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    cluster.now - began_at
}

/// Cuts the leader off, and checks that a write at `id` causes one quick election.
#[track_caller]
fn expect_early_election(cluster: &mut Cluster, leader: NodeId, id: NodeId) {
    let term = cluster.status(leader).term;
    cluster.isolate(leader);
    let pause_ms = time_write(cluster, id);
    assert!(pause_ms <= PAUSE_MS_MAX, "the write took {pause_ms} ms");
    assert_eq!(cluster.status(id).term, term.next(), "the vote was split");
}

/// The same, for whichever node leads.
#[track_caller]
fn expect_no_patience(cluster: &mut Cluster) {
    let leader = cluster.await_leader();
    let follower = cluster.others(leader)[0];
    expect_early_election(cluster, leader, follower);
}

fn is_pre_vote(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::PreVote { .. })
}
