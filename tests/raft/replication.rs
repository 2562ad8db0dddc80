//! Replication: commit notices, rejection hints, and how responses change the leader's view of a peer.

use keva::node::raft::raft::{Config, Raft};
use keva::node::raft::storage::Purpose;
use keva::node::raft::types::{EntryId, HardState, Index, NodeId, Term};

use support::lone_node::LoneNode;
use support::memory_storage::MemoryStorage;
use support::raft_cluster::config;
use support::raft_cluster::disks::{disk, disk_of_terms};
use support::raft_text::parse_id;

/// A term that is later than every entry in these tests.
const LATE_TERM: Term = Term(9);

/// The leader briefly delays a new commit index so that it can go with the next entries, unless a client of that peer
/// waits.
#[test]
fn commit_news_travel_with_entries() {
    let mut node = LoneNode::new(3, MemoryStorage::default());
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

/// No leader reaches this index. A faulty peer that sends it must not stop the node.
#[test]
fn the_largest_index_is_rejected() {
    let mut node = LoneNode::new(3, disk_of_terms(&[1, 2]));
    node.step(&format!("n2@3 -> n1 AppendEntries prev={}@3 [] commit=0", u64::MAX));
    assert_eq!(node.turn(), [format!("n1@3 -> n2 AppendEntriesResponse reject={} hint=2@2", u64::MAX)]);
}

/// The hint for a whole log and for a compacted one, with indexes inside and outside the log. Everything before the
/// start of the log matches.
#[test]
fn rejections_name_the_last_entry_that_may_match() {
    let whole: (&str, &[u64]) = ("0@0", &[2, 2, 5, 5, 5]);
    let compacted: (&str, &[u64]) = ("10@3", &[3, 3, 4, 4, 4]);
    for ((snapshot, terms), prev, answer) in [
        (whole, "100@2", "reject=100 hint=2@2"),
        (whole, "100@6", "reject=100 hint=5@5"),
        (whole, "100@5", "reject=100 hint=5@5"),
        (whole, "100@4", "reject=100 hint=2@2"),
        (whole, "100@1", "reject=100 hint=0@0"),
        (whole, "5@4", "reject=5 hint=2@2"),
        (whole, "5@5", "match=5"),
        (whole, "0@0", "match=0"),
        (compacted, "30@3", "reject=30 hint=12@3"),
        (compacted, "30@9", "reject=30 hint=15@4"),
        (compacted, "30@2", "reject=30 hint=10@3"),
        (compacted, "14@9", "reject=14 hint=14@4"),
        (compacted, "14@4", "match=14"),
        (compacted, "14@3", "reject=14 hint=12@3"),
        (compacted, "14@2", "reject=14 hint=10@3"),
        (compacted, "11@5", "reject=11 hint=11@3"),
        (compacted, "11@2", "reject=11 hint=10@3"),
        (compacted, "10@3", "match=10"),
        (compacted, "9@2", "match=10"),
        (compacted, "4@2", "match=10"),
        (compacted, "0@0", "match=10"),
    ] {
        let snapshot = parse_id(snapshot).expect("well written");
        let first = snapshot.index.0 + 1;
        let ids: Vec<EntryId> =
            (first..).zip(terms).map(|(index, term)| EntryId::new(Term(*term), Index(index))).collect();
        let hard_state = HardState { term: LATE_TERM, ..HardState::default() };
        let mut node = LoneNode::new(3, disk(snapshot, &ids, hard_state));
        node.step(&format!("n2@{LATE_TERM} -> n1 AppendEntries prev={prev} [] commit=0"));
        let expected = format!("n1@{LATE_TERM} -> n2 AppendEntriesResponse {answer}");
        assert_eq!(node.turn(), [expected], "{terms:?} after {snapshot}, prev={prev}");
    }
}

/// What an answer changes in the leader's view of a peer, and what the leader sends next.
#[test]
fn answers_move_the_view_of_a_peer() {
    for (answer, progress, commit, sent) in [
        // A rejection that is not for the current probe is stale.
        ("reject=3 hint=2@1", (0, 3), 0, &[][..]),
        ("reject=1 hint=0@0", (0, 3), 0, &[]),
        // The probe is refused: the next one is earlier.
        ("reject=2 hint=1@1", (0, 2), 0, &["n1@2 -> n2 AppendEntries prev=1@1 [2@1] commit=0"]),
        ("reject=2 hint=0@0", (0, 1), 0, &["n1@2 -> n2 AppendEntries prev=0@0 [1@1] commit=0"]),
        // An earlier entry is acknowledged: the entries after it are sent, and nothing is committed.
        ("match=1", (1, 4), 0, &["n1@2 -> n2 AppendEntries prev=1@1 [2@1, 3@2] commit=0"]),
        ("match=2", (2, 4), 0, &["n1@2 -> n2 AppendEntries prev=2@1 [3@2] commit=0"]),
        // The entry of the own term is acknowledged: it is committed, and the peer is told.
        ("match=3", (3, 4), 3, &["n1@2 -> n2 AppendEntries prev=3@2 [] commit=3"]),
        // The index is beyond the leader's log.
        ("match=4", (0, 3), 0, &[]),
    ] {
        let mut node = LoneNode::new(3, disk_of_terms(&[1, 1]));
        node.lead();
        assert_eq!(node.progress(2), (0, 3), "the probe is out");
        node.step(&format!("n2@2 -> n1 AppendEntriesResponse {answer}"));
        assert_eq!(node.turn(), sent, "{answer}");
        assert_eq!((node.progress(2), node.raft.commit_index()), (progress, Index(commit)), "{answer}");
    }
}

/// A leader that cannot read its own log sends nothing. The error is returned, and stops the process.
#[test]
fn an_unreadable_entry_is_an_error() {
    let mut disk = disk_of_terms(&[1, 1, 1]);
    disk.faults.unreadable = Some(Index(2));
    let mut node = LoneNode::new(3, disk);
    node.lead();
    node.step("n2@2 -> n1 AppendEntriesResponse reject=3 hint=1@1");
    let mut out = Vec::new();
    let error = node.raft.drain_immediate(node.now, &mut out).expect_err("entry 2 is needed");
    assert_eq!(error.to_string(), "log is damaged at byte 0: entry 2 cannot be read");
    assert!(out.is_empty(), "{out:?}");
}
