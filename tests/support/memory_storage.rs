//! A disk in memory that forgets what was not synced, is as large as a test says, and fails when it is told to.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use keva::node::raft::entry::{Entry, EntryKind};
use keva::node::raft::storage::{
    ErasureStage, FileRights, NodeStorage, Purpose, SnapshotDraft, SnapshotMeta, SnapshotProgress, Storage,
    StorageError,
};
use keva::node::raft::types::{EntryId, HardState, Incarnation, Index, ProcessId, Term};
use keva::node::replica::io::MemoryUse;

/// The log, snapshot and hard state of one node, once as written and once as durable.
#[derive(Clone, Default, Debug)]
pub struct MemoryStorage {
    written: Disk,
    durable: Disk,
    /// Whatever is written into it is gone after a crash.
    draft: Option<Draft>,
    dirty: bool,
    /// Bytes of entries under a snapshot that stay.
    pub margin_bytes: u64,
    /// The committed entry that a record outside the log names.
    pub hinted_commit: EntryId,
    /// How much fits; everything when it is `None`.
    pub space: Option<Space>,
    /// What is broken.
    pub faults: Faults,
    /// Counts the calls of `is_full`. All clones of the disk share it.
    pub looks: Arc<AtomicU64>,
}

/// Space in bytes of entries and snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// In all.
    pub bytes: u64,
    /// The part that only essential writes may use.
    pub reserve: u64,
}

/// How a disk fails. All clones share the atomic fields, so a test can switch them while a node owns the disk.
#[derive(Clone, Default, Debug)]
pub struct Faults {
    /// This entry cannot be read.
    pub unreadable: Option<Index>,

    /// A sync that begins does not end.
    pub hangs: Arc<AtomicBool>,
    /// No space for growth or for another snapshot.
    pub full: Arc<AtomicBool>,
    /// No space for anything.
    pub no_space: Arc<AtomicBool>,
    /// A draft reads back other bytes than were written.
    pub rotten_drafts: Arc<AtomicBool>,
    /// Extra bytes that each entry takes, as if it were alone in its segment.
    pub waste: Arc<AtomicU64>,
}

#[derive(Clone, Default, Debug)]
struct Disk {
    hard_state: HardState,
    incarnation: Incarnation,
    snapshot: Option<(SnapshotMeta, Arc<[u8]>)>,
    log_start: EntryId,
    entries: Vec<Arc<[u8]>>,
}

#[derive(Clone, Debug)]
struct Draft {
    last: EntryId,
    bytes: u64,
    content: Vec<u8>,
}

/// A process that uses `process_bytes` of memory, and has `data_bytes_max` for keys.
pub fn memory_use(process_bytes: u64, data_bytes_max: u64) -> MemoryUse {
    MemoryUse { process_bytes, process_bytes_max: data_bytes_max.saturating_mul(2), data_bytes_max }
}

/// The metadata of a snapshot with this content.
pub fn snapshot_meta(last: EntryId, content: &[u8]) -> SnapshotMeta {
    SnapshotMeta { last, bytes: content.len() as u64, crc: crc32c::crc32c(content) }
}

/// Snapshot content for tests without a state machine: a text that names the last entry, repeated to fill `bytes`, or
/// written once.
pub fn snapshot_content(last: EntryId, bytes: Option<usize>) -> Vec<u8> {
    let text = format!("all up to {last}; ").into_bytes();
    let bytes = bytes.unwrap_or(text.len());
    let mut content = text.repeat(bytes.div_ceil(text.len()));
    content.truncate(bytes);
    content
}

impl MemoryStorage {
    /// A durable disk whose log begins after a snapshot up to `last`.
    pub fn compacted_at(last: EntryId) -> MemoryStorage {
        MemoryStorage::with_snapshot(last, &snapshot_content(last, None))
    }

    /// A durable disk with this snapshot and nothing else.
    pub fn with_snapshot(last: EntryId, content: &[u8]) -> MemoryStorage {
        let snapshot = (last.index > Index(0)).then(|| (snapshot_meta(last, content), content.into()));
        let disk = Disk { snapshot, log_start: last, ..Disk::default() };
        MemoryStorage { written: disk.clone(), durable: disk, ..MemoryStorage::default() }
    }

    /// Power off and on: only what was synced is left, and the start is counted.
    #[must_use]
    pub fn crash(mut self) -> MemoryStorage {
        self.durable.incarnation = Incarnation(self.incarnation().0 + 1);
        MemoryStorage { written: self.durable.clone(), draft: None, dirty: false, ..self }
    }

    /// Which start of the node this is.
    pub fn incarnation(&self) -> Incarnation {
        self.durable.incarnation.max(Incarnation(1))
    }

    /// The last index that would survive a crash now.
    pub fn durable_last_index(&self) -> Index {
        self.durable.last_index()
    }

    /// The hard state that would survive a crash now.
    pub fn durable_hard_state(&self) -> HardState {
        self.durable.hard_state
    }

    /// The newest snapshot's whole content.
    pub fn snapshot_bytes(&self) -> Option<&[u8]> {
        self.written.snapshot.as_ref().map(|(_, content)| &**content)
    }

    /// Bytes that count against its space.
    pub fn used(&self) -> u64 {
        let draft = self.draft.as_ref().map_or(0, |draft| draft.bytes);
        let snapshot = self.snapshot().map_or(0, |snapshot| snapshot.bytes);
        // A test's space limit covers what the test writes, not the first configuration.
        let first = self.written.decode(Index(1)).filter(|first| first.kind() == EntryKind::Configuration);
        let members = first.map_or(0, |first| first.payload().len() as u64);
        let log = self.written.bytes_between(self.written.log_start.index, self.written.last_index());
        draft + snapshot + log - members
    }

    fn fits(&self, bytes: u64, purpose: Purpose) -> bool {
        let is_full = purpose == Purpose::Growth && self.faults.full.load(Ordering::SeqCst);
        if is_full || self.faults.no_space.load(Ordering::SeqCst) {
            return false;
        }
        self.written.entries.is_empty()
            || self.space.is_none_or(|space| {
                let kept = if purpose == Purpose::Growth { space.reserve } else { 0 };
                self.used() + bytes + kept <= space.bytes
            })
    }
}

impl Disk {
    fn last_index(&self) -> Index {
        Index(self.log_start.index.0 + self.entries.len() as u64)
    }

    fn position(&self, index: Index) -> Option<usize> {
        usize::try_from(index.0.checked_sub(self.log_start.index.0 + 1)?).ok()
    }

    fn decode(&self, index: Index) -> Option<Entry<'_>> {
        let bytes = self.entries.get(self.position(index)?)?;
        Some(Entry::decode(bytes).expect("memory does not rot"))
    }

    fn term(&self, index: Index) -> Option<Term> {
        if index == self.log_start.index {
            return Some(self.log_start.term);
        }
        self.decode(index).map(Entry::term)
    }

    /// Bytes of the entries after `low`, up to `high`.
    fn bytes_between(&self, low: Index, high: Index) -> u64 {
        let entries = (low.0 + 1..=high.0).filter_map(|index| self.decode(Index(index)));
        entries.map(|entry| entry.bytes().len() as u64).sum()
    }

    /// Takes a whole snapshot. What stays of the log follows it without a gap.
    fn install(&mut self, snapshot: SnapshotMeta, content: &Arc<[u8]>, margin_bytes: u64) {
        let last = snapshot.last;
        self.snapshot = Some((snapshot, content.clone()));
        if self.term(last.index) != Some(last.term) {
            self.entries.clear();
            self.log_start = last;
            return;
        }
        let first = |disk: &Disk| disk.entries.first().map_or(0, |bytes| bytes.len() as u64);
        while self.log_start.index < last.index
            && self.bytes_between(self.log_start.index, last.index) - first(self) >= margin_bytes
        {
            let removed = self.entries.remove(0);
            self.log_start = Entry::decode(&removed).expect("memory does not rot").id();
        }
    }
}

impl Storage for MemoryStorage {
    fn hard_state(&self) -> HardState {
        self.written.hard_state
    }

    fn set_hard_state(&mut self, hard_state: HardState) -> Result<(), StorageError> {
        self.written.hard_state = hard_state;
        self.dirty = true;
        Ok(())
    }

    fn hinted_commit(&self) -> EntryId {
        self.hinted_commit
    }

    fn log_start(&self) -> EntryId {
        self.written.log_start
    }

    fn last_index(&self) -> Index {
        self.written.last_index()
    }

    fn term(&self, index: Index) -> Option<Term> {
        self.written.term(index)
    }

    fn entry(&self, index: Index) -> Result<Entry<'_>, StorageError> {
        if self.faults.unreadable == Some(index) {
            let detail = format!("entry {index} cannot be read");
            return Err(StorageError::Damaged { file: "log".into(), offset: 0, detail });
        }
        Ok(self.written.decode(index).expect("a read of the log, not of the snapshot"))
    }

    fn append(&mut self, entry: Entry<'_>) -> Result<(), StorageError> {
        assert_eq!(entry.index(), self.last_index().next(), "appends leave no gap");
        assert!(
            self.fits(entry.bytes().len() as u64, Purpose::Essential),
            "space is reserved before an append"
        );
        self.written.entries.push(entry.bytes().into());
        self.dirty = true;
        Ok(())
    }

    fn truncate_suffix(&mut self, last_kept: Index) -> Result<(), StorageError> {
        let kept = last_kept.0.checked_sub(self.written.log_start.index.0);
        let kept = kept.expect("what was removed at the beginning is never truncated");
        self.written.entries.truncate(usize::try_from(kept).expect("fits in memory"));
        self.dirty = true;
        Ok(())
    }

    fn reserve(&mut self, bytes: usize, purpose: Purpose) -> Result<bool, StorageError> {
        Ok(self.fits(bytes as u64, purpose))
    }

    fn is_full(&self) -> bool {
        self.looks.fetch_add(1, Ordering::SeqCst);
        !self.fits(1, Purpose::Growth)
    }

    fn snapshot(&self) -> Option<SnapshotMeta> {
        self.written.snapshot.as_ref().map(|(snapshot, _)| *snapshot)
    }

    fn read_snapshot(&self, offset: u64, len: usize) -> Result<&[u8], StorageError> {
        let content = self.snapshot_bytes().expect("there is a snapshot");
        let offset = usize::try_from(offset).expect("fits in memory");
        Ok(&content[offset..offset + len])
    }

    fn begin_snapshot(&mut self, last: EntryId, bytes: u64) -> Result<bool, StorageError> {
        self.draft = None;
        if self.faults.full.load(Ordering::SeqCst) || !self.fits(bytes, Purpose::Essential) {
            return Ok(false);
        }
        self.draft = Some(Draft { last, bytes, content: Vec::new() });
        Ok(true)
    }

    fn snapshot_draft(&self) -> Option<SnapshotDraft> {
        let Draft { last, bytes, content } = self.draft.as_ref()?;
        Some(SnapshotDraft { last: *last, bytes: *bytes, written: content.len() as u64 })
    }

    fn append_snapshot(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let draft = self.draft.as_mut().expect("a draft was begun");
        draft.content.extend_from_slice(bytes);
        assert!(draft.content.len() as u64 <= draft.bytes, "a draft is as long as was said");
        Ok(())
    }

    fn finish_snapshot(&mut self, expected: Option<SnapshotMeta>) -> Result<SnapshotProgress, StorageError> {
        let Draft { last, bytes, content } = self.draft.take().expect("a draft was begun");
        assert_eq!(content.len() as u64, bytes, "only a whole draft is finished");
        let snapshot = snapshot_meta(last, &content);
        let is_rotten = self.faults.rotten_drafts.load(Ordering::SeqCst);
        if is_rotten || expected.is_some_and(|expected| expected != snapshot) {
            return Ok(SnapshotProgress::Damaged);
        }
        let content: Arc<[u8]> = content.into();
        self.written.install(snapshot, &content, self.margin_bytes);
        self.durable.install(snapshot, &content, self.margin_bytes);
        // No snapshot is of a term that the hard state does not know.
        self.durable.hard_state = self.written.hard_state;
        Ok(SnapshotProgress::Done(snapshot))
    }

    fn drop_snapshot_draft(&mut self) -> Result<(), StorageError> {
        self.draft = None;
        Ok(())
    }

    fn is_dirty(&self) -> bool {
        self.dirty
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.durable = self.written.clone();

        self.dirty = false;
        Ok(())
    }

    fn is_syncing(&mut self) -> Result<bool, StorageError> {
        Ok(self.faults.hangs.load(Ordering::SeqCst))
    }

    fn stop_in_conflict(&mut self, reason: String) -> StorageError {
        StorageError::Refused(reason)
    }

    fn has_lost_files(&self) -> bool {
        false
    }
}

impl NodeStorage for MemoryStorage {
    /// It drops only entries that a snapshot covers.
    fn set_applied(&mut self, _index: Index) {}

    fn log_bytes_after(&self, covered: Index) -> u64 {
        let waste = self.faults.waste.load(Ordering::SeqCst) * (self.last_index().0 - covered.0);
        self.written.bytes_between(covered, self.last_index()) + waste
    }

    fn limit_queue(&mut self, _bytes_max: usize) {}

    fn has_had(&self, _process_id: ProcessId) -> bool {
        false
    }

    fn hint_committed(&mut self, _index: Index) {}

    fn previous_rights(&self) -> Option<FileRights> {
        None
    }

    fn hint_rights(&mut self, _rights: FileRights) {}

    fn keep_second_spare(&mut self, _is_wanted: bool) {}

    fn reserve_for_locks(&self) -> usize {
        usize::MAX
    }

    fn is_erasure_due(&self) -> bool {
        false
    }

    fn set_erasure_due(&mut self, _is_due: bool) -> Result<(), StorageError> {
        Ok(())
    }

    fn begin_erasure(&mut self, _last: Index) {}

    fn reserve_snapshot(&mut self, _bytes: u64) -> Result<bool, StorageError> {
        Ok(true)
    }

    fn erasure_stage(&self) -> ErasureStage {
        ErasureStage::Idle
    }

    fn set_aside_files(&self) -> &[String] {
        &[]
    }

    fn is_directory_replaced(&self) -> bool {
        false
    }
}
