//! Nodes that learn late of their removal. One that never knew that it was a member keeps asking to join.

use std::cell::Cell;
use std::rc::Rc;

use keva::node::raft::entry::Entries;
use keva::node::raft::members::Member;
use keva::node::raft::message::{Envelope, JoinError, Message};
use keva::node::raft::storage::Storage as _;
use keva::node::raft::types::{Index, NodeId, Term};
use keva::node::replica::io::{NotApplied, Outcome, Request};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, WRITTEN, node, not_applied, put, write_of};
use support::members::member;

const NAME: &str = "late";

/// A node that receives nothing asks to join. Returns `true` if it becomes a member, and `false` if it is told
/// that it was removed.
fn joins(cluster: &mut Cluster, id: NodeId) -> bool {
    let is_refused = Rc::new(Cell::new(false));
    let seen = Rc::clone(&is_refused);
    cluster.lose(move |envelope| {
        if envelope.message == (Message::JoinResponse { id, error: JoinError::Removed }) {
            seen.set(true);
        }
        envelope.to > node(3)
    });

    let leader = cluster.await_leader();
    cluster.settle();
    let member = Box::new(Member { name: NAME.into(), ..member(id, ELECTION_TIMEOUT_MS) });
    cluster.inject(Envelope { from: id, to: leader, term: Term(0), message: Message::Join { member } });
    cluster.run_until("the leader decides", |cluster| {
        is_refused.get() || cluster.replica(leader).raft().configuration().get(id).is_some()
    });
    !is_refused.get()
}

fn join_and_remove(cluster: &mut Cluster, id: NodeId) {
    assert!(joins(cluster, id));
    let leader = cluster.await_leader();
    assert_eq!(cluster.ask(leader, Request::Remove { name: NAME.into() }), Outcome::Removed);
}

#[test]
fn a_removal_outlasts_the_leader_and_the_log() {
    let (mut cluster, ids) = Cluster::settled(1, |cluster| {
        cluster.snapshot_log_bytes = 2_000;
        cluster.maintenance_budget = Some(1 << 20);
    });
    join_and_remove(&mut cluster, node(9));
    let removed_at = cluster.replica(ids[0]).raft().configuration_index();
    for _ in 0..20 {
        cluster.write(ids[0], "k", &"v".repeat(500));
    }

    for id in ids {
        assert!(cluster.replica(id).raft().storage().log_start().index > removed_at);
        cluster.end(id);
    }
    cluster.start_all();
    assert!(!joins(&mut cluster, node(9)));
    assert!(joins(&mut cluster, node(10)), "the same host with an empty directory");
}

#[test]
fn only_the_last_128_removals_are_remembered() {
    let (mut cluster, _) = Cluster::settled(3, |_| {});
    for number in 0..=128 {
        join_and_remove(&mut cluster, node(1_000 - number));
    }
    assert!(!joins(&mut cluster, node(999)));
    assert!(joins(&mut cluster, node(1_000)));
}

/// Sends a node all entries of the leader that it lacks, in one message.
fn send_missing_entries(cluster: &mut Cluster, leader: NodeId, id: NodeId) {
    let raft = cluster.replica(leader).raft();
    let last_index = cluster.status(id).last_index;
    let prev = raft.storage().entry(last_index).expect("memory works").id();
    let mut entries = Entries::default();
    for index in last_index.next().0..=raft.last_index().0 {
        entries.push(raft.storage().entry(Index(index)).expect("memory works"));
    }

    let message = Message::AppendEntries { prev, entries, commit_index: raft.commit_index() };
    cluster.inject(Envelope { from: leader, to: id, term: raft.term(), message });
}

#[test]
fn a_removed_node_answers_its_earlier_write_and_takes_no_new_one() {
    let (mut cluster, [leader, removed, _]) = Cluster::settled(4, |_| {});
    cluster.settle();
    cluster.lose(move |envelope| envelope.to == removed);
    let ticket = cluster.start_write(removed, "k", "v");
    cluster.run_until("the write is in the log", |cluster| cluster.copies_in_log(leader, "k") == 1);
    assert_eq!(cluster.ask(leader, Request::Remove { name: removed.to_string() }), Outcome::Removed);
    assert_eq!(cluster.outcome(ticket), None);

    send_missing_entries(&mut cluster, leader, removed);
    assert_eq!(cluster.await_reply(ticket).outcome, WRITTEN);
    assert!(!cluster.replica(removed).raft().is_member());
    assert_eq!(cluster.ask(removed, write_of(put("k", "w"))), not_applied(NotApplied::NotReady));
}
