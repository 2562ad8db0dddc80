//! Snapshots that fail because the disk is full, or returns other bytes than were written.

use std::sync::atomic::Ordering;

use keva::common::limits::SNAPSHOT_DAMAGE_DOUBLINGS_MAX;
use keva::node::raft::types::Index;
use keva::node::replica::snapshots::SNAPSHOT_RETRY_LOG_BYTES;

use crate::cluster::{Cluster, node};
use crate::snapshots::{LOG_BYTES, single_node, snapshot_index, write_many};

/// After each snapshot that reads back wrong, the pause doubles up to a bound, and so does the log growth that triggers
/// a retry. A good snapshot resets both.
#[test]
fn snapshots_back_off_on_a_bad_disk() {
    let mut cluster = single_node(LOG_BYTES);
    write_many(&mut cluster, node(1), 0..60);
    let rotten = cluster.faults(node(1)).rotten_drafts;
    let draft = |cluster: &Cluster| cluster.status(node(1)).snapshot_draft;
    let prepare = |cluster: &mut Cluster| cluster.replica_mut(node(1)).prepare(30_000).expect("memory works");
    // Counts the maintenance calls before the next draft begins, and then writes that draft.
    let pauses = |cluster: &mut Cluster| {
        let mut pauses = 0;
        prepare(cluster);
        while draft(cluster).is_none() {
            cluster.replica_mut(node(1)).maintain().expect("memory works");
            prepare(cluster);
            pauses += 1;
        }
        while draft(cluster).is_some() {
            prepare(cluster);
        }
        pauses
    };
    rotten.store(true, Ordering::SeqCst);
    let counted: Vec<_> = (0..14).map(|_| pauses(&mut cluster)).collect();
    assert_eq!(counted, [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 1024, 1024]);
    cluster.write(node(1), "large", &"v".repeat(SNAPSHOT_RETRY_LOG_BYTES as usize));
    prepare(&mut cluster);
    assert_eq!(draft(&cluster), None, "the log has not grown enough");
    rotten.store(false, Ordering::SeqCst);
    assert_eq!(pauses(&mut cluster), 1 << SNAPSHOT_DAMAGE_DOUBLINGS_MAX);
    assert!(snapshot_index(&cluster, node(1)) > Index(0));
    rotten.store(true, Ordering::SeqCst);
    write_many(&mut cluster, node(1), 60..260);
    assert_eq!((pauses(&mut cluster), pauses(&mut cluster)), (0, 1));
}

/// The node keeps working. It retries after a pause or when the log has grown, not in every turn.
#[test]
fn a_snapshot_without_space_is_tried_again() {
    let mut cluster = single_node(LOG_BYTES);
    write_many(&mut cluster, node(1), 0..60);
    let full = cluster.faults(node(1)).full;
    let prepare = |cluster: &mut Cluster| cluster.replica_mut(node(1)).prepare(30_000).expect("memory works");
    let draft = |cluster: &Cluster| cluster.status(node(1)).snapshot_draft;
    for by_growth in [false, true] {
        full.store(true, Ordering::SeqCst);
        prepare(&mut cluster);
        assert_eq!(draft(&cluster), None);
        full.store(false, Ordering::SeqCst);
        prepare(&mut cluster);
        assert_eq!(draft(&cluster), None, "not every turn tries again");
        if by_growth {
            cluster.write(node(1), "large", &"v".repeat(SNAPSHOT_RETRY_LOG_BYTES as usize));
        } else {
            cluster.replica_mut(node(1)).maintain().expect("memory works");
        }
        prepare(&mut cluster);
        assert!(draft(&cluster).is_some());
        while draft(&cluster).is_some() {
            prepare(&mut cluster);
        }
        write_many(&mut cluster, node(1), 0..400);
    }
}
