//! Replication: when an entry is committed, how a follower's log becomes the leader's, and what answers tell the
//! leader.

use keva::raft::raft::{Config, Raft};
use keva::raft::storage::Purpose;
use keva::raft::types::{EntryId, HardState, Index, NodeId, Term};

use crate::LATE_TERM;
use support::lone_node::Lone;
use support::memory_storage::MemoryStorage;
use support::raft_cluster::disks::{disk, disk_of_terms};
use support::raft_cluster::{Cluster, Filter, config};
use support::raft_text::parse_id;

/// An entry is committed when the leader and enough others have it durably: a majority of the cluster's size.
#[test]
fn commit_by_majority() {
    for (count, acknowledging, committed) in [
        (1, &[][..], true),
        (3, &[], false),
        (3, &[2], true),
        (3, &[2, 3], true),
        (5, &[], false),
        (5, &[2], false),
        (5, &[2, 3], true),
        (5, &[2, 3, 4], true),
        (5, &[2, 3, 4, 5], true),
    ] {
        let mut node = Lone::new(count, MemoryStorage::default());
        node.lead();
        (2..=count).for_each(|peer| node.step(&format!("n{peer}@1 -> n1 AppendEntriesResponse match=1")));
        node.turn();
        assert_eq!(node.raft.commit_index(), Index(1));
        node.raft.propose(b"a=1", Purpose::Growth).expect("a leader takes it");
        node.turn();
        acknowledging
            .iter()
            .for_each(|peer| node.step(&format!("n{peer}@1 -> n1 AppendEntriesResponse match=2")));
        let expected = if committed { Index(2) } else { Index(1) };
        assert_eq!(node.raft.commit_index(), expected, "{count} nodes, {acknowledging:?} acknowledge");
        let told = node.turn();
        let notice = told.iter().filter(|text| text.ends_with("commit=2")).count() as u64;
        assert_eq!(notice, if committed { count - 1 } else { 0 }, "every peer is told: {told:?}");
    }
}

/// The commit index waits a moment for entries to travel with, but not where a client waits.
#[test]
fn commit_news_travel_with_entries() {
    let mut node = Lone::new(3, MemoryStorage::default());
    let config = Config { commit_delay_ms: 2, ..config(1, 3) };
    node.raft = Raft::new(config, MemoryStorage::default(), node.now).expect("an empty disk is sound");
    node.lead();
    let begun = node.now;
    (2..=3).for_each(|peer| node.step(&format!("n{peer}@1 -> n1 AppendEntriesResponse match=1")));
    assert_eq!((node.turn(), node.raft.next_deadline()), (vec![], begun.after(2)));
    node.raft.handle_forwarded_request(node.now, NodeId(3));
    assert_eq!(node.turn(), ["n1@1 -> n3 AppendEntries prev=1@1 [] commit=1"]);
    node.raft.propose(b"a=1", Purpose::Growth).expect("a leader takes it");
    let told = node.turn();
    assert!(told.len() == 2 && told.iter().all(|text| text.ends_with("[2@1 a=1] commit=1")), "{told:?}");
    node.step("n2@1 -> n1 AppendEntriesResponse match=2");
    assert_eq!(node.turn(), ["n1@1 -> n3 AppendEntries prev=2@1 [] commit=2"]);
    node.now = node.raft.next_deadline();
    assert_eq!(
        (node.now, node.turn()),
        (begun.after(2), vec!["n1@1 -> n2 AppendEntries prev=2@1 [] commit=2".into()])
    );
}

/// Counting commits only entries of the leader's own term, and with them everything before.
#[test]
fn only_the_own_term_is_counted() {
    for (acknowledged, commit) in [(1, 0), (2, 0), (3, 3), (4, 4)] {
        let mut node = Lone::new(2, disk_of_terms(&[1, 2]));
        node.lead();
        node.raft.propose(b"a=1", Purpose::Growth).expect("it leads");
        node.turn();
        assert_eq!(node.log(), "1@1, 2@2, 3@3, 4@3 a=1");
        node.step(&format!("n2@3 -> n1 AppendEntriesResponse match={acknowledged}"));
        assert_eq!(node.raft.commit_index(), Index(commit), "acknowledged to {acknowledged}");
    }
}

/// The commit index follows the leader's, but only as far as this message has compared the logs.
#[test]
fn commit_is_bounded_by_what_was_compared() {
    for (prev, entries, leader_commit, last, commit) in [
        // Refused: nothing moves.
        ("2@3", "", 3, 2, 0),
        ("3@3", "", 3, 2, 0),
        // The commit index is the leader's.
        ("1@1", "", 1, 2, 1),
        ("0@0", "1@2", 1, 1, 1),
        ("2@2", "3@2, 4@2", 3, 4, 3),
        // The message ends before the leader's commit index.
        ("2@2", "3@2", 4, 3, 3),
        ("1@1", "2@2", 4, 2, 2),
        ("1@1", "", 3, 2, 1),
        ("1@1", "2@2", 3, 2, 2),
        ("2@2", "", 3, 2, 2),
        ("2@2", "", 4, 2, 2),
    ] {
        let mut node = Lone::new(3, disk_of_terms(&[1, 2]));
        node.step(&format!("n2@3 -> n1 AppendEntries prev={prev} [{entries}] commit={leader_commit}"));
        let found = (node.raft.last_index(), node.raft.commit_index());
        assert_eq!(found, (Index(last), Index(commit)), "prev={prev} [{entries}] commit={leader_commit}");
    }
}

/// A follower takes entries only behind one that it has. Its refusal names the last entry that may be common.
#[test]
fn what_precedes_must_match() {
    for (prev, answer) in [
        ("0@0", "match=0"),
        ("1@1", "match=1"),
        ("2@2", "match=2"),
        // Another entry is there: of a later term than prev's, so it and its like are skipped.
        ("2@1", "reject=2 hint=1@1"),
        // Another entry is there, of an earlier term: it may be the leader's as well.
        ("2@3", "reject=2 hint=2@2"),
        // Nothing is there.
        ("3@3", "reject=3 hint=2@2"),
        ("9@1", "reject=9 hint=1@1"),
    ] {
        let mut node = Lone::new(3, disk_of_terms(&[1, 2]));
        node.step(&format!("n2@3 -> n1 AppendEntries prev={prev} [] commit=0"));
        assert_eq!(node.turn(), [format!("n1@3 -> n2 AppendEntriesResponse {answer}")], "prev={prev}");
        assert_eq!(node.log(), "1@1, 2@2");
    }
}

/// Numbers at the end of their range, which no leader reaches, are refused like any others: a peer's nonsense must not
/// stop this node.
#[test]
fn the_largest_index_is_no_trap() {
    let mut node = Lone::new(3, disk_of_terms(&[1, 2]));
    node.step(&format!("n2@3 -> n1 AppendEntries prev={}@3 [] commit=0", u64::MAX));
    assert_eq!(node.turn(), [format!("n1@3 -> n2 AppendEntriesResponse reject={} hint=2@2", u64::MAX)]);
}

/// New entries are appended, a conflicting tail is cut at the first difference, and what matches stays.
#[test]
fn only_conflicts_are_cut() {
    for (prev, entries, log) in [
        ("2@2", "3@3", "1@1, 2@2, 3@3"),
        ("1@1", "2@3, 3@4", "1@1, 2@3, 3@4"),
        ("0@0", "1@1", "1@1, 2@2"),
        ("0@0", "1@3", "1@3"),
        ("0@0", "1@1, 2@2, 3@2", "1@1, 2@2, 3@2"),
    ] {
        let mut node = Lone::new(3, disk_of_terms(&[1, 2]));
        node.step(&format!("n2@4 -> n1 AppendEntries prev={prev} [{entries}] commit=0"));
        assert_eq!(node.log(), log, "behind {prev}: {entries}");
        node.turn();
        let durable = node.raft.into_storage().crash();
        assert_eq!(Lone::new(3, durable).log(), log, "and it is durable");
    }
}

/// Figure 7 of the paper: whatever a follower's log looks like, it becomes the leader's.
#[test]
fn every_follower_log_becomes_the_leaders() {
    let leader_log = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6];
    for follower_log in [
        &[1, 1, 1, 4, 4, 5, 5, 6, 6][..],
        &[1, 1, 1, 4],
        &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
        &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
        &[1, 1, 1, 4, 4, 4, 4],
        &[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
        &[],
    ] {
        // The follower may have the better log; the third node elects the leader all the same.
        let disks = [(1, &leader_log[..]), (2, follower_log), (3, &[])];
        let mut cluster = start_late(&disks);
        cluster.propose(NodeId(1), b"a=1").expect("it leads");
        cluster.stabilize(&cluster.running()).expect("memory does not fail");
        let log = |id| cluster.log(NodeId(id)).split_once(": ").expect("a node and its log").1.to_string();
        assert_eq!(log(1), "1@1, 2@1, 3@1, 4@4, 5@4, 6@5, 7@5, 8@6, 9@6, 10@6, 11@10, 12@10 a=1 |");
        assert_eq!(log(2), log(1), "from {follower_log:?}");
    }
}

/// Both sides skip whole terms: the follower's refusal and the leader's next try, for pairs of logs.
#[test]
fn refusals_skip_whole_terms() {
    for (leader_log, follower_log, refusal, next) in [
        // The leader skips its term 4, which the follower cannot have.
        (&[1, 2, 2, 4, 4, 4, 4][..], &[1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3][..], "reject=7 hint=7@3", "prev=3@2"),
        // They meet at the end of the leader's term 3.
        (&[1, 2, 2, 3, 4, 4, 4, 5], &[1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 3], "reject=8 hint=8@3", "prev=4@3"),
        // The follower skips everything later than the leader's term, whose log is as long, longer, shorter.
        (&[1, 1, 1, 1], &[1, 2, 2, 4], "reject=4 hint=1@1", "prev=1@1"),
        (&[1, 1, 1, 1, 1, 1], &[1, 2, 2, 4], "reject=6 hint=1@1", "prev=1@1"),
        (&[1, 1, 1, 1], &[1, 2, 2, 4, 4, 4], "reject=4 hint=1@1", "prev=1@1"),
        // The follower lacks entries, and that is all.
        (&[1, 1, 1, 4, 5], &[1, 1, 1, 4], "reject=5 hint=4@4", "prev=4@4"),
        // Here the leader's part, there the follower's part of the search does it.
        (&[2, 5, 5, 5, 5, 5, 5, 5, 5], &[2, 4, 4, 4, 4, 4], "reject=9 hint=6@4", "prev=1@2"),
        (&[2, 2, 2, 2, 2], &[2, 4, 4, 4, 4, 4, 4, 4], "reject=5 hint=1@2", "prev=1@2"),
    ] {
        let mut cluster = start_late(&[(1, leader_log), (2, follower_log), (3, leader_log)]);
        let to_leader = Filter { to: vec![NodeId(1)], ..Filter::default() };
        cluster.take_lines();
        cluster.deliver(&Filter { to: vec![NodeId(2)], ..Filter::default() }).expect("memory does not fail");
        cluster.turn(NodeId(2)).expect("memory does not fail");
        cluster.deliver(&to_leader).expect("memory does not fail");
        cluster.turn(NodeId(1)).expect("memory does not fail");
        let lines = cluster.take_lines();
        let said = |text: &str| lines.iter().any(|line| line.contains(text));
        assert!(
            said(&format!("AppendEntriesResponse {refusal}")),
            "{leader_log:?} {follower_log:?}: {lines:?}"
        );
        assert!(said(&format!("n2 AppendEntries {next} ")), "{leader_log:?} {follower_log:?}: {lines:?}");
    }
}

/// A cluster of three on these logs, all of a late term. Node 1 has been elected by node 3; what it says to node 2 is
/// on its way.
fn start_late(logs: &[(u64, &[u64])]) -> Cluster {
    let disks = logs.iter().map(|(id, terms)| (NodeId(*id), late_disk(terms))).collect();
    let all = [NodeId(1), NodeId(2), NodeId(3)];
    let mut cluster = Cluster::new(3, 0, &all, disks).expect("the disks are sound");
    cluster.timeout(NodeId(1)).expect("memory does not fail");
    cluster.stabilize(&[NodeId(1), NodeId(3)]).expect("memory does not fail");
    assert!(cluster.raft(NodeId(1)).is_leader());
    cluster
}

/// A disk with entries of these terms, and the hard state of a later term.
fn late_disk(terms: &[u64]) -> MemoryStorage {
    let ids: Vec<EntryId> =
        (1..).zip(terms).map(|(index, term)| EntryId::new(Term(*term), Index(index))).collect();
    disk(EntryId::default(), &ids, HardState { term: LATE_TERM, ..HardState::default() })
}

/// An append that begins under the follower's snapshot is answered with what is committed: all of it is common.
#[test]
fn appends_under_the_snapshot_are_common() {
    let snapshot = EntryId::new(Term(2), Index(5));
    let hard_state = HardState { term: Term(3), ..HardState::default() };
    let entries = [EntryId::new(Term(2), Index(6))];
    for prev in ["0@0", "2@1", "4@2"] {
        let mut node = Lone::new(3, disk(snapshot, &entries, hard_state));
        node.step(&format!("n2@3 -> n1 AppendEntries prev={prev} [] commit=3"));
        assert_eq!(node.turn(), ["n1@3 -> n2 AppendEntriesResponse match=5"], "prev={prev}");
    }
}

/// The hint of a refusal, for logs from the beginning and behind a snapshot, and for places in and outside of them.
/// Under the beginning of the log everything is common.
#[test]
fn refusals_name_the_last_entry_that_may_be_common() {
    let whole: (&str, &[u64]) = ("0@0", &[2, 2, 5, 5, 5]);
    let behind: (&str, &[u64]) = ("10@3", &[3, 3, 4, 4, 4]);
    for ((snapshot, terms), prev, answer) in [
        (whole, "100@2", "reject=100 hint=2@2"),
        (whole, "100@6", "reject=100 hint=5@5"),
        (whole, "100@5", "reject=100 hint=5@5"),
        (whole, "100@4", "reject=100 hint=2@2"),
        (whole, "100@1", "reject=100 hint=0@0"),
        (whole, "5@4", "reject=5 hint=2@2"),
        (whole, "5@5", "match=5"),
        (whole, "0@0", "match=0"),
        (behind, "30@3", "reject=30 hint=12@3"),
        (behind, "30@9", "reject=30 hint=15@4"),
        (behind, "30@2", "reject=30 hint=10@3"),
        (behind, "14@9", "reject=14 hint=14@4"),
        (behind, "14@4", "match=14"),
        (behind, "14@3", "reject=14 hint=12@3"),
        (behind, "14@2", "reject=14 hint=10@3"),
        (behind, "11@5", "reject=11 hint=11@3"),
        (behind, "11@2", "reject=11 hint=10@3"),
        (behind, "10@3", "match=10"),
        (behind, "9@2", "match=10"),
        (behind, "4@2", "match=10"),
        (behind, "0@0", "match=10"),
    ] {
        let snapshot = parse_id(snapshot).expect("well written");
        let first = snapshot.index.0 + 1;
        let ids: Vec<EntryId> =
            (first..).zip(terms).map(|(index, term)| EntryId::new(Term(*term), Index(index))).collect();
        let hard_state = HardState { term: LATE_TERM, ..HardState::default() };
        let mut node = Lone::new(3, disk(snapshot, &ids, hard_state));
        node.step(&format!("n2@{LATE_TERM} -> n1 AppendEntries prev={prev} [] commit=0"));
        let expected = format!("n1@{LATE_TERM} -> n2 AppendEntriesResponse {answer}");
        assert_eq!(node.turn(), [expected], "{terms:?} behind {snapshot}, prev={prev}");
    }
}

/// What an answer changes in the leader's view of a peer, and what the leader sends next.
#[test]
fn answers_move_the_view_of_a_peer() {
    for (answer, progress, commit, sent) in [
        // A refusal of something that is not the probe is late.
        ("reject=3 hint=2@1", (0, 3), 0, &[][..]),
        ("reject=1 hint=0@0", (0, 3), 0, &[]),
        // The probe is refused: the next one is earlier.
        ("reject=2 hint=1@1", (0, 2), 0, &["n1@2 -> n2 AppendEntries prev=1@1 [2@1] commit=0"]),
        ("reject=2 hint=0@0", (0, 1), 0, &["n1@2 -> n2 AppendEntries prev=0@0 [1@1] commit=0"]),
        // An earlier entry is acknowledged: everything behind it follows, without commit.
        ("match=1", (1, 4), 0, &["n1@2 -> n2 AppendEntries prev=1@1 [2@1, 3@2] commit=0"]),
        ("match=2", (2, 4), 0, &["n1@2 -> n2 AppendEntries prev=2@1 [3@2] commit=0"]),
        // The entry of the own term is acknowledged: it is committed, and the peer is told.
        ("match=3", (3, 4), 3, &["n1@2 -> n2 AppendEntries prev=3@2 [] commit=3"]),
        // More than there is.
        ("match=4", (0, 3), 0, &[]),
    ] {
        let mut node = Lone::new(3, disk_of_terms(&[1, 1]));
        node.lead();
        assert_eq!(node.progress(2), (0, 3), "the probe is out");
        node.step(&format!("n2@2 -> n1 AppendEntriesResponse {answer}"));
        assert_eq!(node.turn(), sent, "{answer}");
        assert_eq!((node.progress(2), node.raft.commit_index()), (progress, Index(commit)), "{answer}");
    }
}

/// A leader that cannot read its own log sends nothing in its place: the error comes out, and stops the process.
#[test]
fn an_unreadable_entry_is_an_error_and_no_guess() {
    let mut disk = disk_of_terms(&[1, 1, 1]);
    disk.faults.unreadable = Some(Index(2));
    let mut node = Lone::new(3, disk);
    node.lead();
    node.step("n2@2 -> n1 AppendEntriesResponse reject=3 hint=1@1");
    let mut out = Vec::new();
    let error = node.raft.drain_immediate(node.now, &mut out).expect_err("entry 2 is needed");
    assert_eq!(error.to_string(), "log is damaged at byte 0: entry 2 cannot be read");
    assert!(out.is_empty(), "{out:?}");
}
