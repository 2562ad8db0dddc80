//! Snapshots: what becomes of the log of a node that is sent one.

use keva::raft::storage::Storage;
use keva::raft::types::{EntryId, HardState, Index, Term};

use crate::LATE_TERM;
use support::lone_node::Lone;
use support::memory_storage::{MemoryStorage, Space};
use support::raft_cluster::disks::{disk, disk_of_terms};
use support::raft_text::envelope_text;

/// A snapshot against logs of all kinds: what is committed never goes back, a log with its last entry stays as it is,
/// any other log is void, and the state comes from the snapshot.
#[test]
fn a_snapshot_meets_every_log() {
    const SNAPSHOT: &str = "snapshot=4@2 size=15";
    for (terms, committed, log, commit, is_restored) in [
        // Nothing, or a part of it.
        (&[][..], 0, "", 4, true),
        (&[1, 1], 1, "", 4, true),
        (&[1, 1, 2], 3, "", 4, true),
        // Another entry is where it ends.
        (&[1, 1, 1, 1], 1, "", 4, true),
        (&[1, 1, 1, 1, 1, 1], 2, "", 4, true),
        (&[1, 1, 2, 3, 3], 3, "", 4, true),
        // The same entry, with and without something behind it.
        (&[1, 1, 2, 2], 1, "1@1, 2@1, 3@2, 4@2", 4, false),
        (&[1, 1, 2, 2, 2, 3], 1, "1@1, 2@1, 3@2, 4@2, 5@2, 6@3", 4, false),
        // It is old.
        (&[1, 1, 2, 2], 4, "1@1, 2@1, 3@2, 4@2", 4, false),
        (&[1, 1, 2, 2, 3, 3], 5, "1@1, 2@1, 3@2, 4@2, 5@3, 6@3", 5, false),
    ] {
        let ids: Vec<EntryId> =
            (1..).zip(terms).map(|(index, term)| EntryId::new(Term(*term), Index(index))).collect();
        let hard_state =
            HardState { term: LATE_TERM, commit_index: Index(committed), ..HardState::default() };
        let mut node = Lone::new(3, disk(EntryId::default(), &ids, hard_state));
        node.step(&format!("n2@9 -> n1 InstallSnapshot {SNAPSHOT} offset=0 [all up to 4@2; ]"));
        let what = format!("{terms:?}, committed {committed}");
        let synced = node.raft.sync(node.now).expect("memory does not fail");
        assert_eq!(synced.restore.is_some(), is_restored, "{what}");
        assert_eq!(node.raft.commit_index(), Index(commit), "{what}");
        let sent: Vec<String> = synced.messages.iter().map(envelope_text).collect();
        assert_eq!(sent, [format!("n1@9 -> n2 InstallSnapshotResponse {SNAPSHOT} match={commit}")], "{what}");
        assert_eq!(node.log(), log, "{what}");
        // It is durable: a restart finds the same.
        let again = Lone::new(3, node.raft.into_storage().crash());
        assert_eq!(
            (again.log().as_str(), again.raft.commit_index() >= Index(committed)),
            (log, true),
            "{what}"
        );
    }
}

/// The snapshot may be the first thing that a node hears of a later term. When the snapshot is durable the term must be
/// so, too: otherwise the node could not start again.
#[test]
fn a_snapshot_is_never_durable_before_its_term() {
    let mut node = Lone::new(3, disk_of_terms(&[1]));
    node.step("n2@3 -> n1 InstallSnapshot snapshot=4@2 size=15 offset=0 [all up to 4@2; ]");
    let storage = node.raft.into_storage().crash();
    assert_eq!(storage.hard_state().term, Term(3));
    assert_eq!(Lone::new(3, storage).raft.commit_index(), Index(4));
}

/// The leader's snapshot has no place on a full disk, and is asked about again and again. The node's own, which makes space, goes
/// on.
#[test]
fn a_snapshot_without_space_stops_no_other() {
    let mut node = Lone::new(3, disk_of_terms(&[1, 1]));
    node.raft.storage_mut().space = Some(Space { bytes: 1000, reserve: 0 });
    let ask = |node: &mut Lone<MemoryStorage>| {
        node.step("n2@1 -> n1 InstallSnapshot snapshot=9@1 size=5000 offset=0 []");
        let answers = node.turn();
        assert!(answers.iter().any(|answer| answer.contains("refused")), "{answers:?}");
    };
    ask(&mut node);
    assert!(node.raft.storage_mut().begin_snapshot(EntryId::new(Term(1), Index(1)), 100).unwrap());
    let own = node.raft.storage().snapshot_draft();
    ask(&mut node);
    assert_eq!(node.raft.storage().snapshot_draft(), own);
}
