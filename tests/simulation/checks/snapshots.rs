//! Invariants of snapshots, and the bound on disk space that they provide.

use std::collections::BTreeMap;

use keva::common::limits::{IN_FLIGHT_BYTES_MAX, SNAPSHOT_CHUNK_BYTES};
use keva::node::kv::store::Store;
use keva::node::raft::storage::{
    ErasureStage, NodeStorage, SnapshotMeta, Storage, StorageError, snapshot_id,
};
use keva::node::raft::types::{EntryId, Index};
use keva::node::replica::leader::appending::UNCOMMITTED_BYTES_MAX;
use keva::node::replica::replica::Replica;

use super::versions::hash_of;
use crate::runner::marks::{Mark, Marks};
use crate::runner::plan::{Class, Plan};
use support::members::state_bytes;
use support::sim_disk::SimDisk;
use support::storage_fixture::SimStorage;

/// A node's snapshots at the last observation.
#[derive(Debug, Default)]
struct Seen {
    newest: Option<SnapshotMeta>,
    log_start: EntryId,
    /// The snapshot that the node is writing from its own state.
    own_draft: Option<EntryId>,
    is_full: bool,
    is_erasing: bool,
    last: Index,
    /// The last entry that each truncation of the log has kept.
    truncations: Vec<Index>,
    /// The files exceed their long-term limit.
    oversized: Excess,
    /// They would, if a snapshot that is being loaded did not count as data.
    oversized_for_memory: Excess,
    /// They would, without the allowance for entries in flight.
    long_log: Excess,
}

/// After a pause, a node receives all delayed entries at once. Its next snapshot, which shortens the log again, takes
/// at most this many turns.
const OVERSIZED_TURNS_MAX: u32 = 5;
/// See [`arriving_bytes_max`].
const LARGE_ARRIVING_BYTES_MAX: u64 = 512 << 10;

/// For how many consecutive turns a limit was exceeded.
#[derive(Debug, Default)]
struct Excess(u32);

impl Excess {
    /// Counts a turn. Returns whether the excess has lasted too long.
    fn lasts(&mut self, is_exceeded: bool) -> bool {
        self.0 = if is_exceeded { self.0 + 1 } else { 0 };
        self.0 > OVERSIZED_TURNS_MAX
    }
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Snapshots {
    seen: Vec<Seen>,
    /// Every snapshot that ever existed, by its last index. Its content must be the same on all nodes.
    known: BTreeMap<Index, SnapshotMeta>,
    segment_bytes: usize,
    /// Disks may be damaged while they are in use.
    can_rot: bool,
}

impl Snapshots {
    pub(crate) fn new(plan: &Plan) -> Snapshots {
        Snapshots {
            seen: (0..plan.nodes).map(|_| Seen::default()).collect(),
            known: BTreeMap::new(),
            segment_bytes: plan.segment_bytes,
            can_rot: plan.classes.has(Class::BitRot),
        }
    }

    /// The node has lost its snapshot, or has an earlier one.
    pub(crate) fn forget(&mut self, node: usize) {
        self.seen[node] = Seen::default();
    }

    pub(crate) fn on_truncated(&mut self, node: usize, kept: Index) {
        self.seen[node].truncations.push(kept);
    }

    pub(crate) fn observe(
        &mut self,
        marks: &mut Marks,
        node: usize,
        replica: &Replica<SimStorage>,
        hashes: &mut BTreeMap<Index, u64>,
    ) {
        let storage = replica.raft().storage();
        let newest = storage.snapshot();
        let seen = &mut self.seen[node];
        let start = storage.log_start();
        if start.index > seen.log_start.index {
            marks.hit(Mark::LogCompacted);
            if start.index < snapshot_id(storage).index {
                marks.hit(Mark::CompactedWithMargin);
                let margin = start.index..snapshot_id(storage).index;
                if seen.truncations.iter().filter(|kept| margin.contains(kept)).count() > 1 {
                    marks.hit(Mark::MarginKeptTruncations);
                }
            }
        }
        seen.log_start = start;
        note_space(marks, seen, storage);
        let was_erasing =
            std::mem::replace(&mut seen.is_erasing, storage.erasure_stage() != ErasureStage::Idle);
        if was_erasing && !seen.is_erasing {
            marks.hit(Mark::Erased);
        }
        let before = std::mem::replace(&mut seen.newest, newest);
        let draft = storage.snapshot_draft().filter(|_| !replica.raft().is_receiving_snapshot());
        let own = std::mem::replace(&mut seen.own_draft, draft.map(|draft| draft.last));
        if newest == before {
            return;
        }
        let newest = newest.expect("a snapshot is only replaced by a newer one");
        let before = before.unwrap_or_default().last.index;
        assert!(
            newest.last.index > before,
            "node {node} went back from snapshot {before} to {}",
            newest.last
        );
        let is_own = own == Some(newest.last);
        marks.hit(if is_own { Mark::SnapshotTaken } else { Mark::SnapshotInstalled });
        if is_own && replica.store().applied_index() > newest.last.index {
            marks.hit(Mark::SnapshotWhileChanging);
        }
        let known = *self.known.entry(newest.last.index).or_insert(newest);
        assert_eq!(known, newest, "node {node} has a snapshot that differs from its peers'");
        let bytes = match contents(storage, newest) {
            // It was corrupted before this check could read it. The node will notice.
            Err(StorageError::Damaged { .. }) if self.can_rot => return,
            bytes => bytes.expect("the disk is sound"),
        };
        assert_eq!(crc32c::crc32c(&bytes), newest.crc, "node {node}: snapshot {}", newest.last);
        let store = Store::restore(state_bytes(&bytes)).expect("a whole snapshot can be read");
        assert_eq!(store.applied_index(), newest.last.index, "node {node}: snapshot {}", newest.last);
        if !is_own && store.versions().count() > 0 {
            marks.hit(Mark::VersionsInstalled);
        }
        let hash = hash_of(&store);
        let known = *hashes.entry(newest.last.index).or_insert(hash);
        assert_eq!(known, hash, "node {node}: snapshot {} is not the state at that entry", newest.last);
    }

    /// A node's process ended: what it was doing is forgotten.
    pub(crate) fn on_end(&mut self, node: usize) {
        (self.seen[node].own_draft, self.seen[node].is_full) = (None, false);
        self.seen[node].is_erasing = false;
    }

    /// Checks the size of a node's files against the size of its data.
    pub(crate) fn check_space(
        &mut self,
        marks: &mut Marks,
        plan: &Plan,
        node: usize,
        replica: &Replica<SimStorage>,
        disk: &SimDisk,
    ) {
        let live = data_bytes(replica);
        let names = disk.names();
        let bytes_of = |is_aside: bool| {
            let named = names.iter().filter(|name| name.starts_with("damaged-") == is_aside);
            named.map(|name| disk.len_of(name) as u64).sum::<u64>()
        };
        let (used, aside) = (bytes_of(false), bytes_of(true));
        let settled = self.settled_bytes_max(plan, live);
        let most = settled + arriving_bytes_max(plan);
        let in_memory = replica.store().snapshot_bytes();
        let most_for_memory = self.settled_bytes_max(plan, in_memory) + arriving_bytes_max(plan);
        let seen = &mut self.seen[node];

        let follows_log = !replica.raft().is_leader() && !replica.raft().is_receiving_snapshot();
        let is_log_long = follows_log && used > settled + LARGE_ARRIVING_BYTES_MAX;
        if seen.long_log.lasts(is_log_long) && !plan.classes.has(Class::SlowDisk) {
            marks.hit(Mark::LogOutgrewSnapshots);
        }
        if seen.oversized_for_memory.lasts(used > most_for_memory) {
            marks.hit(Mark::SpaceCheckedWhileLoading);
        }

        let stays_oversized = seen.oversized.lasts(used > most);
        assert!(
            !stays_oversized && used <= most + IN_FLIGHT_BYTES_MAX as u64,
            "node {node} uses {used} bytes for {live} bytes of data, more than {most}: {:?}",
            names.iter().map(|name| (name, disk.len_of(name))).collect::<Vec<_>>()
        );
        assert!(
            aside <= 2 * most,
            "node {node} keeps {aside} bytes of damaged files for {live} bytes of data"
        );
    }

    /// The most bytes that a node's directory may hold, without files that were set aside: three times the data, plus
    /// overhead that is large only because the simulator's files are small.
    fn settled_bytes_max(&self, plan: &Plan, live: u64) -> u64 {
        let segment = self.segment_bytes as u64;
        // Two neighbouring segments together hold at least one segment's capacity.
        let files = |records: u64| (2 * records / (segment - 4096) + 2) * segment;
        let log = plan.snapshot_log_bytes.max(live / 2);
        3 * live + files(2 * log + plan.log_margin_bytes) + 7 * segment
    }
}

/// Entries that arrive during a snapshot, and records larger than a segment. No snapshot is made while a disk
/// stalls.
fn arriving_bytes_max(plan: &Plan) -> u64 {
    match (plan.classes.has(Class::LargeSnapshot), plan.classes.has(Class::LargeValues)) {
        (true, _) if plan.classes.has(Class::SlowDisk) => UNCOMMITTED_BYTES_MAX as u64,
        // A lagging node receives this much at once.
        (true, _) => IN_FLIGHT_BYTES_MAX as u64,
        (false, true) => LARGE_ARRIVING_BYTES_MAX,
        (false, false) => 64 << 10,
    }
}

/// The size of a node's data. While the node loads an installed snapshot, that is more than it has in memory.
fn data_bytes(replica: &Replica<SimStorage>) -> u64 {
    let store = replica.store();
    match replica.raft().storage().snapshot() {
        Some(loading) if loading.last.index > store.applied_index() => {
            loading.bytes.max(store.snapshot_bytes())
        }
        _ => store.snapshot_bytes(),
    }
}

fn note_space(marks: &mut Marks, seen: &mut Seen, storage: &SimStorage) {
    let (is_full, last) = (storage.is_full(), storage.last_index());
    if seen.is_full && !is_full {
        marks.hit(Mark::SpaceCameBack);
    }
    if seen.is_full && is_full && last > seen.last {
        marks.hit(Mark::ReserveUsed);
    }
    (seen.is_full, seen.last) = (is_full, last);
}

fn contents(storage: &SimStorage, snapshot: SnapshotMeta) -> Result<Vec<u8>, StorageError> {
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < snapshot.bytes {
        let len = SNAPSHOT_CHUNK_BYTES.min(snapshot.bytes as usize - bytes.len());
        bytes.extend_from_slice(storage.read_snapshot(bytes.len() as u64, len)?);
    }
    Ok(bytes)
}
