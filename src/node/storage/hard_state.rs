//! The hard state on disk: one file with two copies of one small record.
//!
//! ```text
//!  0: first slot    4096: second slot    8192: end
//!  slot: 0                  48    56            64     72     80             88            96
//!        | stamp (KEVAHARD) | seq | incarnation | term | vote | commit index | durable seq | durable index |
//!        104     112          120             128       136         392
//!        | clean | sole voter | setting aside | removed | processes | zeros |
//! ```
//!
//! A change is written to the first slot and synced; from then on it is in effect. It is then copied to the
//! second slot. The storage's next sync, which is due immediately, syncs that copy, always before the first
//! slot is written again. So one intact copy is durable at every moment. Once both are durable, damage to one
//! cannot undo a vote.
//!
//! | field | meaning |
//! |---|---|
//! | owner (in the stamp) | the node ID of this working directory; every other file must carry the same |
//! | `durable seq`, `durable index` | the segment and index up to which the log was durable at the time |
//! | `sole voter` | 1 if no other node is certain to have what this node may lose |
//! | `setting aside` | not 0 while the files are being [set aside](crate::node::storage::set_aside), or must be |
//! | `removed` | the [`Exclusion`], or 0; older releases take every other number for a removal |
//! | `processes` | the random IDs of the last processes that ran here, indexed by incarnation |
//!
//! With `processes`, a node can detect that others have met a process that never ran on this directory.

use crate::common::limits::COUNTER_MAX;
use crate::common::util::bytes::u64_at;
use crate::node::raft::storage::StorageError;
use crate::node::raft::types::{HardState, Incarnation, Index, NodeId, ProcessId, Term};
use crate::node::storage::cases::{HARD_STATE_CASES, find_case};
pub(crate) use crate::node::storage::disk::directory::HARD_STATE_NAME;
use crate::node::storage::disk::directory::{Directory, io_error};
use crate::node::storage::disk::stamp::{FORMAT_VERSION, put, read_stamp, stamp, version_of};
use crate::node::storage::disk::write_behind::{OpenFile, WriteBehind};

/// The file's name until it is complete.
pub(crate) const HARD_STATE_TEMPORARY: &str = "hard-state.tmp";
const MAGIC: [u8; 8] = *b"KEVAHARD";
/// The offsets of the two copies (slots) of the hard state. They are a block apart, so that a torn write
/// cannot reach both.
const SLOT_OFFSETS: [usize; 2] = [0, 4096];
/// The size of one copy of the hard state: one sector, which most disks write atomically.
const SLOT_BYTES: usize = 512;
const FILE_BYTES: usize = 8192;
/// How many of the node's latest runs have their random ID recorded in the hard state.
const PROCESSES: usize = 32;

/// How far the log is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct DurableMark {
    /// The newest segment's number.
    pub(crate) segment_seq: u64,
    /// The last durable index.
    pub(crate) index: Index,
}

/// Why no node may start on a working directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Exclusion {
    /// The cluster has removed this node, or continued without this data.
    Removed = 1,
    /// The directory has committed entries that a leader lacked.
    Conflict = 2,
}

/// One copy of the hard state, with the storage's own persistent state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Slot {
    /// The node ID of the working directory.
    pub(crate) owner: NodeId,
    /// Counts the changes.
    pub(crate) seq: u64,
    /// Counts the starts.
    pub(crate) incarnation: Incarnation,
    /// Raft's persistent state.
    pub(crate) state: HardState,
    /// How far the log was durable when the slot was written.
    pub(crate) durable: DurableMark,
    /// Whether a clean stop wrote this record, with nothing written after it.
    pub(crate) clean: bool,
    /// No other node votes.
    pub(crate) is_sole_voter: bool,
    pub(crate) exclusion: Option<Exclusion>,
    /// The number in the names of the files that are being set aside. 0 when none are.
    pub(crate) setting_aside: u64,
    /// The random IDs of the node's latest runs, indexed by the count of starts modulo [`PROCESSES`]. 0: unknown.
    pub(crate) processes: [u64; PROCESSES],
}

/// The result of reading both copies.
pub(crate) struct FoundSlots {
    /// The copy to use.
    pub(crate) slot: Slot,
    /// The position of the chosen copy: 0 or 1.
    chosen: usize,
    /// Which of the two copies of the hard state is damaged, if one is.
    pub(crate) damaged: Option<usize>,
    /// The name of the row in [`HARD_STATE_CASES`].
    case: &'static str,
}

/// The open hard state file.
#[derive(Debug)]
pub(crate) struct HardStateFile<D: Directory> {
    pub(crate) file: OpenFile<D>,
    /// The newest state written.
    pub(crate) slot: Slot,
    /// The second copy is written and not yet durable.
    pub(crate) is_copy_dirty: bool,
}

impl Slot {
    /// The slot of an unused working directory.
    pub(crate) fn new(owner: NodeId) -> Slot {
        Slot {
            owner,
            seq: 0,
            incarnation: Incarnation(0),
            state: HardState::default(),
            durable: DurableMark::default(),
            clean: false,
            is_sole_voter: false,
            exclusion: None,
            setting_aside: 0,
            processes: [0; PROCESSES],
        }
    }

    /// Returns this record, updated for a new start of the node as `process_id`.
    pub(crate) fn started(mut self, process_id: ProcessId) -> Slot {
        self.incarnation = process_id.incarnation;
        self.processes[position(process_id.incarnation)] = process_id.process;
        self
    }

    /// The ID of the node's latest run.
    pub(crate) fn process_id(&self) -> ProcessId {
        ProcessId { incarnation: self.incarnation, process: self.processes[position(self.incarnation)] }
    }

    /// Whether the node's run `process_id` may have used this directory: the run is recorded, or the record for its
    /// start is unknown or already overwritten.
    pub(crate) fn may_have_had(&self, process_id: ProcessId) -> bool {
        if process_id.incarnation > self.incarnation {
            return false;
        }

        let is_old = process_id.incarnation.0 + (PROCESSES as u64) <= self.incarnation.0;
        let recorded = self.processes[position(process_id.incarnation)];
        let is_unknown = is_old || recorded == 0;
        is_unknown || recorded == process_id.process
    }

    /// Whether `process_id` is recorded as a run of the node in this directory, before the latest run.
    pub(crate) fn has_had(&self, process_id: ProcessId) -> bool {
        let recorded = self.processes[position(process_id.incarnation)];
        process_id.incarnation < self.incarnation && recorded != 0 && recorded == process_id.process
    }

    /// Whether the directory may have committed entries that no other node has.
    pub(crate) fn may_be_only_copy(&self) -> bool {
        self.is_sole_voter || self.exclusion == Some(Exclusion::Conflict)
    }

    fn encode(&self) -> [u8; SLOT_BYTES] {
        let vote = self.state.vote.map_or(0, |node| node.0);

        let mut block = [0; SLOT_BYTES];
        put(&mut block, 48, &self.seq.to_le_bytes());
        put(&mut block, 56, &self.incarnation.0.to_le_bytes());
        put(&mut block, 64, &self.state.term.0.to_le_bytes());
        put(&mut block, 72, &vote.to_le_bytes());
        put(&mut block, 80, &self.state.commit_index.0.to_le_bytes());
        put(&mut block, 88, &self.durable.segment_seq.to_le_bytes());
        put(&mut block, 96, &self.durable.index.0.to_le_bytes());
        put(&mut block, 104, &u64::from(self.clean).to_le_bytes());
        put(&mut block, 112, &u64::from(self.is_sole_voter).to_le_bytes());
        put(&mut block, 120, &self.setting_aside.to_le_bytes());
        put(&mut block, 128, &self.exclusion.map_or(0, |exclusion| exclusion as u64).to_le_bytes());
        for (position, process) in self.processes.iter().enumerate() {
            put(&mut block, 136 + 8 * position, &process.to_le_bytes());
        }
        stamp(&mut block, MAGIC, self.owner);
        block
    }

    /// The content of a file with this slot in both copies.
    pub(crate) fn to_file(self) -> Vec<u8> {
        let mut file = vec![0; FILE_BYTES];
        for offset in SLOT_OFFSETS {
            put(&mut file, offset, &self.encode());
        }
        file
    }

    /// Reads a slot, `None` when it is damaged.
    fn read<D: Directory>(file: &OpenFile<D>, offset: usize) -> Result<Option<Slot>, StorageError> {
        let block = file.read(offset, SLOT_BYTES);
        let Some(owner) = read_stamp(block, MAGIC, file)? else { return Ok(None) };

        // Checks every counter. The vote is a node ID and may have any value.
        let counter_offsets = [48, 56, 64, 80, 88, 96, 120];
        if counter_offsets.into_iter().any(|field| u64_at(block, field) > COUNTER_MAX) {
            return Ok(None);
        }

        let vote = match u64_at(block, 72) {
            0 => None,
            node => Some(NodeId(node)),
        };

        let exclusion = match u64_at(block, 128) {
            0 => None,
            2 => Some(Exclusion::Conflict),
            _ => Some(Exclusion::Removed),
        };
        // The field `sole voter` had another meaning in the previous format.
        let is_current_format = version_of(block) == FORMAT_VERSION;
        let is_sole_voter = is_current_format && u64_at(block, 112) != 0;

        Ok(Some(Slot {
            owner,
            seq: u64_at(block, 48),
            incarnation: Incarnation(u64_at(block, 56)),
            state: HardState { term: Term(u64_at(block, 64)), vote, commit_index: Index(u64_at(block, 80)) },
            durable: DurableMark { segment_seq: u64_at(block, 88), index: Index(u64_at(block, 96)) },
            clean: u64_at(block, 104) != 0,
            is_sole_voter,
            setting_aside: u64_at(block, 120),
            exclusion,
            processes: std::array::from_fn(|position| u64_at(block, 136 + 8 * position)),
        }))
    }
}

/// The position of an incarnation in [`Slot::processes`].
fn position(incarnation: Incarnation) -> usize {
    (incarnation.0 % PROCESSES as u64) as usize
}

impl FoundSlots {
    /// Reads both copies and chooses the one to use.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when neither is intact, or the file has the wrong size: forgetting a vote
    /// would be worse than not starting. [`StorageError::Refused`] when the file is from another version of
    /// Keva.
    pub(crate) fn read<D: Directory>(file: &OpenFile<D>) -> Result<FoundSlots, StorageError> {
        let bytes = file.size();
        if bytes != FILE_BYTES {
            return Err(file.damaged(0, format!("it has {bytes} bytes instead of {FILE_BYTES}")));
        }

        let first = Slot::read(file, SLOT_OFFSETS[0])?;
        let second = Slot::read(file, SLOT_OFFSETS[1])?;
        let first_seq = first.map_or(0, |slot| slot.seq);
        let second_seq = second.map_or(0, |slot| slot.seq);
        let facts = [first.is_some(), second.is_some(), second_seq > first_seq];
        let case = find_case(&HARD_STATE_CASES, facts);

        let slots = [first, second];
        if let Some(chosen) = case.decision
            && let Some(slot) = slots[chosen]
        {
            let damaged = slots.iter().position(Option::is_none);
            return Ok(FoundSlots { slot, chosen, damaged, case: case.name });
        }
        Err(file.damaged(0, "neither copy of term and vote can be read"))
    }
}

impl<D: Directory> HardStateFile<D> {
    /// Creates the file with `slot` in both copies, durably.
    pub(crate) fn create(directory: &WriteBehind<D>, slot: Slot) -> Result<HardStateFile<D>, StorageError> {
        let mut file = directory.create(HARD_STATE_TEMPORARY, FILE_BYTES)?;
        for offset in SLOT_OFFSETS {
            file.write_at(offset, &slot.encode())?;
        }
        directory.publish(&mut file, HARD_STATE_NAME)?;
        Ok(HardStateFile { file, slot, is_copy_dirty: false })
    }

    /// Opens the file and chooses the copy to use. Also returns the name of the case.
    ///
    /// # Errors
    /// As [`FoundSlots::read`].
    pub(crate) fn open(directory: &WriteBehind<D>) -> Result<(HardStateFile<D>, &'static str), StorageError> {
        let file = directory.try_open(HARD_STATE_NAME);
        let file = file.map_err(io_error("open", directory.path(HARD_STATE_NAME)))?;
        let FoundSlots { slot, chosen, case, .. } = FoundSlots::read(&file)?;

        let mut file = HardStateFile { file, slot, is_copy_dirty: false };
        file.restore(chosen)?;
        Ok((file, case))
    }

    /// Rewrites and syncs both copies of the hard state with the content of the `chosen` copy. That content may have
    /// been read from the page cache after the kernel failed to write it, so it may not be on the disk.
    ///
    /// The chosen copy is written first, which makes a crash safe. If the disk has that copy already, writing the same
    /// bytes is harmless. If not, the node never acted on it, and the other copy still has the previous state.
    fn restore(&mut self, chosen: usize) -> Result<(), StorageError> {
        for copy in [chosen, 1 - chosen] {
            self.file.write_at(SLOT_OFFSETS[copy], &self.slot.encode())?;
            self.file.sync()?;
        }
        Ok(())
    }

    /// Replaces the state, durably, and increments `seq`.
    pub(crate) fn replace(&mut self, slot: Slot) -> Result<(), StorageError> {
        self.sync_copy()?;

        let slot = Slot { seq: self.slot.seq + 1, ..slot };
        let block = slot.encode();
        self.file.write_at(SLOT_OFFSETS[0], &block)?;
        self.file.sync()?;
        self.slot = slot;

        self.file.write_at(SLOT_OFFSETS[1], &block)?;
        self.is_copy_dirty = true;
        Ok(())
    }

    /// Checks that both copies still hold what was written.
    ///
    /// # Errors
    /// [`StorageError::Damaged`] when one does not.
    pub(crate) fn check_copies(&self) -> Result<(), StorageError> {
        let block = self.slot.encode();
        for offset in SLOT_OFFSETS {
            if self.file.read(offset, SLOT_BYTES) != block {
                let detail = "one of the two copies of term and vote differs from what was written";
                return Err(self.file.damaged(offset, detail));
            }
        }
        Ok(())
    }

    /// Makes the second copy durable.
    pub(crate) fn sync_copy(&mut self) -> Result<(), StorageError> {
        if self.is_copy_dirty {
            self.file.sync()?;
            self.is_copy_dirty = false;
        }
        Ok(())
    }
}
