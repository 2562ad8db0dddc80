//! What shows the only voter that its disk is an old copy, and what does not. The simulator has whole clusters.

use keva::node::raft::members::{Member, Membership};
use keva::node::raft::message::{Envelope, Message};
use keva::node::raft::plan::{PeerHealth, next_configuration};
use keva::node::raft::storage::{Storage as _, StorageError};
use keva::node::raft::types::{ClusterId, EntryId, Index, NodeId, ProcessId, Term};
use keva::node::replica::cluster::bootstrap::PeerInfo;
use keva::node::replica::io::{Outcome, Request};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS};
use support::members::{member, peer_info, voters};
use support::memory_storage::MemoryStorage;

const VOTER: NodeId = NodeId(1);
const LEARNER: NodeId = NodeId(2);
const REMOVED: NodeId = NodeId(3);
const STRANGER: NodeId = NodeId(9);

/// An only voter with a learner, after it has removed another one. Only the voter runs.
fn only_voter() -> Cluster {
    let mut cluster = Cluster::of(vec![MemoryStorage::default(); 3], 1);
    cluster.read_only = vec![LEARNER, REMOVED];
    cluster.snapshot_log_bytes = 2_000;
    cluster.start(VOTER);
    cluster.await_leader();
    assert_eq!(cluster.ask(VOTER, Request::Remove { name: REMOVED.to_string() }), Outcome::Removed);
    cluster
}

fn own_membership(cluster: &Cluster) -> Membership {
    cluster.replica(VOTER).membership().expect("it has a cluster")
}

/// Whether the input has exposed the voter's disk.
fn is_exposed(result: Result<(), StorageError>) -> bool {
    result.is_err_and(|error| error.to_string().contains("older copy"))
}

fn greet(cluster: &mut Cluster, from: NodeId, membership: Membership) -> Result<(), StorageError> {
    let greeting = PeerInfo { membership: Some(membership), ..peer_info(member(from, ELECTION_TIMEOUT_MS)) };
    let now = cluster.clock(VOTER);
    cluster.replica_mut(VOTER).handle_peer_info(now, greeting)
}

fn send(cluster: &mut Cluster, from: NodeId, term: Term, message: Message) -> Result<(), StorageError> {
    let now = cluster.clock(VOTER);
    cluster.replica_mut(VOTER).handle_envelope(now, Envelope { from, to: VOTER, term, message })
}

fn from_leader() -> Message {
    Message::AppendEntries { prev: EntryId::default(), entries: Default::default(), commit_index: Index(0) }
}

#[test]
fn an_unknown_configuration_exposes_the_only_voter() {
    type Change = fn(Membership) -> Membership;
    let later: Change = |own| Membership { listed: Index(99), ..own };
    let different: Change = |own| Membership { list_crc: !own.list_crc, ..own };
    let rows: [(NodeId, Change, bool); 8] = [
        (STRANGER, later, true),
        (STRANGER, different, true),
        (LEARNER, |own| own, false),
        (STRANGER, |own| Membership { list_crc: 0, ..own }, false),
        (STRANGER, |own| Membership { cluster: ClusterId(8), listed: Index(99), ..own }, false),
        (REMOVED, later, false),
        (REMOVED, different, false),
        // Below level 4, any node but a member may have been removed.
        (STRANGER, |own| Membership { level: 3, listed: Index(99), ..own }, false),
    ];
    for (row, (from, change, expected)) in rows.into_iter().enumerate() {
        let mut cluster = only_voter();
        let theirs = change(own_membership(&cluster));
        assert_eq!(is_exposed(greet(&mut cluster, from, theirs)), expected, "row {row}");
    }
}

#[test]
fn an_unknown_leader_exposes_the_only_voter() {
    for later_by in [0, 1] {
        let mut cluster = only_voter();
        let membership = own_membership(&cluster);
        greet(&mut cluster, STRANGER, membership).expect("it proves nothing");
        let term = Term(cluster.status(VOTER).term.0 + later_by);
        assert!(is_exposed(send(&mut cluster, STRANGER, term, from_leader())), "{later_by}");
    }
}

#[test]
fn a_leader_exposes_the_only_voter_after_a_response_has_brought_its_term() {
    let mut cluster = only_voter();
    let membership = own_membership(&cluster);
    greet(&mut cluster, STRANGER, membership).expect("it proves nothing");
    send(&mut cluster, LEARNER, Term(7), Message::RequestVoteResponse { granted: false }).expect("no leader");
    assert!(is_exposed(send(&mut cluster, STRANGER, Term(7), from_leader())));
}

#[test]
fn a_learner_may_lead_with_the_vote_of_the_only_voter() {
    let mut cluster = only_voter();
    let membership = own_membership(&cluster);
    greet(&mut cluster, LEARNER, membership).expect("it proves nothing");
    let request = Message::RequestVote { last: EntryId::new(Term(6), Index(99)), transfer: true };
    send(&mut cluster, LEARNER, Term(7), request).expect("a candidate proves nothing");
    send(&mut cluster, LEARNER, Term(7), from_leader()).expect("it was elected");
    assert_eq!(cluster.status(VOTER).leader, Some(LEARNER));
}

#[test]
fn a_removed_node_that_leads_is_ignored() {
    for later_by in [0, 1] {
        let mut cluster = only_voter();
        let membership = own_membership(&cluster);
        greet(&mut cluster, REMOVED, membership).expect("it proves nothing");
        let term = Term(cluster.status(VOTER).term.0 + later_by);
        send(&mut cluster, REMOVED, term, from_leader()).expect("it proves nothing");
        assert_eq!(cluster.status(VOTER).leader, Some(VOTER));
    }
}

#[test]
fn after_a_snapshot_the_only_voter_reports_only_removals_on_record() {
    for (from, expected) in [(REMOVED, true), (STRANGER, false)] {
        let mut cluster = only_voter();
        let theirs = Membership { listed: Index(1), ..own_membership(&cluster) };
        cluster.maintenance_budget = Some(1 << 20);
        for _ in 0..20 {
            cluster.write(VOTER, "k", &"v".repeat(500));
        }
        assert!(cluster.replica(VOTER).raft().storage().log_start().index > theirs.listed);

        greet(&mut cluster, from, theirs).expect("it proves nothing");
        let trust = Message::StartKnown { process_id: ProcessId::default() };
        send(&mut cluster, from, Term(0), trust).expect("it proves nothing");
        let (now, mut sent) = (cluster.clock(VOTER), Vec::new());
        cluster.replica_mut(VOTER).drain_immediate(now, &mut sent).expect("memory works");
        assert_eq!(sent.iter().any(|envelope| envelope.message == Message::Removed), expected, "{from}");
    }
}

/// Otherwise an early image of that voter could pass for a later member, and condemn an only voter.
#[test]
fn a_replaced_voter_is_on_record() {
    let current = voters(3, ELECTION_TIMEOUT_MS);
    let successor = Member { id: STRANGER, votes: false, ..member(REMOVED, ELECTION_TIMEOUT_MS) };
    let current = current.with_members([current.members(), &[successor]].concat());
    let health = |id| {
        let is_lost = id == REMOVED;
        PeerHealth { silent_ms: 0, is_silent: is_lost, is_heard: !is_lost, keeps_up: !is_lost }
    };

    let next = next_configuration(&current, health, []).expect("the voter is replaced");
    assert_eq!(next.get(REMOVED), None);
    assert_ne!(next, current.with_members(next.members().to_vec()), "only the record differs");
}
