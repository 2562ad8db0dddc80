//! The loop waits for the disk only for the reasons that `src/DESIGN.md` lists.

use keva::node::raft::members::Configuration;
use keva::node::raft::storage::{SnapshotMeta, Storage as _};
use keva::node::raft::types::NodeId;
use keva::node::replica::replica::Replica;

use crate::cluster::node::Process;
use support::sim_disk::SimDisk;
use support::storage_fixture::SimStorage;

/// The level of a configuration, and whether each member votes.
pub(crate) type Shape = (u16, Vec<(NodeId, bool)>);

fn votes(configuration: &Configuration) -> impl Iterator<Item = (NodeId, bool)> {
    configuration.members().iter().map(|member| (member.id, member.votes))
}

/// A node and its disk before a step.
pub(crate) struct Waits {
    count: u64,
    opens: u64,
    snapshot: Option<SnapshotMeta>,
    is_excused: bool,
}

impl Waits {
    pub(crate) fn before_step(replica: &Replica<SimStorage>, disk: &SimDisk) -> Waits {
        let raft = replica.raft();
        Waits {
            count: disk.waits(),
            opens: disk.opens(),
            snapshot: raft.storage().snapshot(),
            is_excused: raft.is_receiving_snapshot()
                || raft.storage().is_full()
                || raft.falls_behind()
                || disk.is_limited(),
        }
    }

    pub(crate) fn check(self, process: &mut Process, disk: &SimDisk) {
        // A change that is taken back is a change too.
        let latest = process.node.replica.raft().configuration();
        process.awaited.take_if(|(_, awaited)| !votes(latest).eq(awaited.iter().copied()));
        if disk.waits() == self.count {
            return;
        }
        let after = Waits::before_step(&process.node.replica, disk);
        let has_installed = after.snapshot != self.snapshot;
        // A file is opened or resized only after the queued changes to it.
        let has_opened = after.opens > self.opens;

        if self.is_excused || after.is_excused || has_installed || has_opened {
            return;
        }

        let settled = process.node.replica.raft().settled_configuration().ok().flatten();
        let shape = settled.map(|(_, _, it)| (it.level, votes(&it).collect()));
        assert!(shape != process.awaited, "the loop waits for the disk without a reason");
        process.awaited = shape;
    }
}
