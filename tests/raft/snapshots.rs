//! A follower that receives a snapshot.

use keva::node::raft::storage::Storage;
use keva::node::raft::types::{EntryId, Index, Term};

use support::lone_node::LoneNode;
use support::memory_storage::{MemoryStorage, Space};
use support::raft_cluster::disks::disk_of_terms;

/// The snapshot may be the first message of a later term. The term must be durable with the snapshot, or the node could
/// not restart.
#[test]
fn a_snapshot_is_never_durable_before_its_term() {
    let mut node = LoneNode::new(3, disk_of_terms(&[1]));
    node.step("n2@3 -> n1 InstallSnapshot snapshot=4@2 size=15 offset=0 [all up to 4@2; ]");
    let storage = node.raft.into_storage().crash();
    assert_eq!(storage.hard_state().term, Term(3));
    assert_eq!(LoneNode::new(3, storage).raft.commit_index(), Index(4));
}

/// The leader keeps offering a snapshot that does not fit on the disk. The node's own snapshot, which frees space,
/// continues.
#[test]
fn a_snapshot_without_space_stops_no_other() {
    let mut node = LoneNode::new(3, disk_of_terms(&[1, 1]));
    node.raft.storage_mut().space = Some(Space { bytes: 1000, reserve: 0 });
    let ask = |node: &mut LoneNode<MemoryStorage>| {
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
