//! A node's snapshot files: the newest complete snapshot, the draft of the next, and the file reserved for
//! the next draft.
//!
//! When a snapshot is replaced, its file gets a temporary name and becomes the reserve. So there is space for
//! a snapshot even on a full disk, and the file system need not free and allocate it. The reserve is extended
//! when the data has grown, and removed when the data has shrunk a lot. There are at most two snapshot files,
//! each about the size of the data.
//!
//! The exception is a draft that failed verification. Its file is kept until the next draft has a file, so
//! that the bad blocks are not allocated again.

use std::io::ErrorKind;

use crate::common::limits::SNAPSHOT_BYTES_MAX;
use crate::node::raft::storage::{SnapshotMeta, SnapshotProgress, StorageError};
use crate::node::raft::types::{EntryId, NodeId};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::disk::inspection::NeededFile;
use crate::node::storage::disk::write_behind::WriteBehind;
use crate::node::storage::snapshot::draft::{Draft, DraftStage};
use crate::node::storage::snapshot::format::{SnapshotFile, chunk_bytes, snapshot_file_bytes, snapshot_name};

/// An old snapshot file is reused if it is at most a sixteenth plus this many bytes larger than needed.
/// Otherwise it is removed.
pub const SNAPSHOT_SLACK_BYTES: usize = 1 << 20;

/// The temporary names for the file of the next snapshot. The second is needed only while a file that failed
/// verification still has the first.
pub(crate) const SNAPSHOT_TEMPORARIES: [&str; 2] = ["snapshot.tmp", "snapshot-2.tmp"];

/// The snapshot files. The background helper executes all changes to them.
#[derive(Debug)]
pub(crate) struct Snapshots<D: Directory> {
    background: WriteBehind<D>,
    newest: Option<SnapshotFile<D>>,
    pub(crate) draft: Option<Draft<D>>,
    reserve: Option<Reserve>,
    /// The current draft has failed verification.
    pub(crate) is_corrupt: bool,
    /// The file of an earlier draft that failed verification.
    corrupt_file: Option<String>,
}

/// The closed file that the next snapshot will use.
#[derive(Debug)]
struct Reserve {
    name: String,
    size: usize,
    /// Up to this offset, the file may hold bytes of an earlier snapshot or draft.
    stale_end: usize,
    /// Whether the helper is overwriting the file's old bytes with zeros.
    is_filling: bool,
}

impl Reserve {
    fn used(name: String, size: usize) -> Reserve {
        Reserve { name, size, stale_end: size, is_filling: false }
    }
}

/// The file size for a content of `bytes`, with some slack, so that the file can be reused when the data
/// grows a little.
fn size_with_slack(bytes: u64) -> usize {
    let needed = snapshot_file_bytes(bytes);
    needed + needed / 16
}

/// Whether a file of `size` is a waste of space for a content of `bytes`.
fn is_oversized(size: usize, bytes: u64) -> bool {
    size > size_with_slack(bytes) + SNAPSHOT_SLACK_BYTES
}

impl<D: Directory> Snapshots<D> {
    /// Starts with the snapshot that recovery found.
    pub(crate) fn new(background: WriteBehind<D>, newest: Option<SnapshotFile<D>>) -> Snapshots<D> {
        Snapshots { background, newest, draft: None, reserve: None, is_corrupt: false, corrupt_file: None }
    }

    /// Adopts a temporary file from the node's previous run as the file for the next snapshot, or removes it.
    pub(crate) fn keep(&mut self, name: &str) -> Result<(), StorageError> {
        let size = match self.background.open_unread(name) {
            Ok(file) => file.size(),
            Err(error) if is_no_space(&error) => return self.background.remove(name),
            Err(error) => return Err(error),
        };
        self.keep_closed(Reserve::used(name.to_owned(), size))
    }

    fn keep_closed(&mut self, file: Reserve) -> Result<(), StorageError> {
        let Some(newest) = self.meta() else { return self.background.remove(&file.name) };
        if self.reserve.is_some() || is_oversized(file.size, newest.bytes) {
            return self.background.remove(&file.name);
        }
        self.reserve = Some(file);
        Ok(())
    }

    pub(crate) fn meta(&self) -> Option<SnapshotMeta> {
        self.newest.as_ref().map(|newest| newest.meta)
    }

    /// Hints that the cached parts of the newest snapshot are not needed soon.
    pub(crate) fn release(&self) {
        if let Some(newest) = &self.newest {
            newest.file.release();
        }
    }

    /// The snapshot file that must exist on disk: that of the newest snapshot, except while a successor replaces it.
    pub(crate) fn needed_files(&self) -> Vec<NeededFile<D::Writer>> {
        match &self.newest {
            // While a draft gets its name, the newest snapshot gives up its own.
            Some(newest) if !self.is_at(DraftStage::Name) => vec![NeededFile::named(&newest.file.name)],
            _ => Vec::new(),
        }
    }

    /// The last entry that the newest snapshot covers, `0@0` without one.
    pub(crate) fn last(&self) -> EntryId {
        self.meta().map_or(EntryId::default(), |meta| meta.last)
    }

    /// Reads and verifies a part of the newest snapshot.
    ///
    /// # Panics
    /// When there is no such part.
    pub(crate) fn read(&self, offset: u64, len: usize) -> Result<&[u8], StorageError> {
        let newest = self.newest.as_ref().expect("only a node with a snapshot is asked for it");
        newest.read(offset, len)
    }

    /// The first chunk of the newest snapshot, which begins with the configuration. Empty without a snapshot.
    pub(crate) fn first_chunk(&self) -> Result<&[u8], StorageError> {
        let Some(meta) = self.meta() else { return Ok(&[]) };
        self.read(0, chunk_bytes(0, meta.bytes))
    }

    /// Begins a draft, the file of a new snapshot. Returns `false` if there is no space; the preallocated file is then
    /// kept for a smaller snapshot. With `must_be_clean`, no bytes of an earlier snapshot stay after the content.
    pub(crate) fn begin(
        &mut self,
        last: EntryId,
        bytes: u64,
        must_be_clean: bool,
    ) -> Result<bool, StorageError> {
        assert!(
            bytes > 0 && last.index > self.last().index,
            "a snapshot is not empty, and newer than the last"
        );

        self.is_corrupt = false;
        let has_file = self.reserve_for(bytes)?;
        if !has_file {
            return Ok(false);
        }
        self.remove_corrupt()?;

        let reserve = self.reserve.as_ref().expect("a file was just reserved");
        // Mapping can still fail for lack of space: the file was not mapped when it was extended.
        let file = match self.background.open_unread(&reserve.name) {
            Ok(file) => file,
            Err(error) if is_no_space(&error) => return Ok(false),
            Err(error) => return Err(error),
        };
        let stale_end = if must_be_clean { reserve.stale_end } else { 0 };
        self.draft = Some(Draft::new(file, last, bytes, stale_end));
        self.reserve = None;
        Ok(true)
    }

    /// Drops the unfinished snapshot, and preallocates a file for a snapshot of `bytes`. Returns `false` if there is no
    /// space.
    pub(crate) fn reserve_for(&mut self, bytes: u64) -> Result<bool, StorageError> {
        self.release_draft(bytes)?;
        // Another program may have deleted it.
        self.reserve.take_if(|reserve| self.background.lacks(&reserve.name));
        if bytes > SNAPSHOT_BYTES_MAX || self.background.has_lost_files() {
            return Ok(false);
        }

        let has_slack = self.reserve_file(size_with_slack(bytes))?;
        if has_slack {
            return Ok(true);
        }
        self.reserve_file(snapshot_file_bytes(bytes))
    }

    /// Drops the unfinished snapshot, and keeps its file for the next one. Removes the kept file if it is far too large
    /// for `bytes`, and returns whether it did.
    pub(crate) fn release_draft(&mut self, bytes: u64) -> Result<bool, StorageError> {
        if let Some(draft) = self.draft.take() {
            let size = draft.file.size();
            self.reserve = Some(Reserve::used(draft.file.name, size));
        }

        // The caller may pass more than any snapshot can have, which matters where the address space is
        // small.
        let bytes = bytes.min(SNAPSHOT_BYTES_MAX);
        let Some(reserve) = &self.reserve else { return Ok(false) };
        if !is_oversized(reserve.size, bytes) {
            return Ok(false);
        }

        let oversized = self.reserve.take().expect("checked above");
        self.background.remove(&oversized.name)?;
        Ok(true)
    }

    /// The size of the file that is kept for the next snapshot, in bytes.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserve.as_ref().map_or(0, |reserve| reserve.size as u64)
    }

    /// A temporary name that is not in use.
    fn free_name(&self) -> String {
        let [first, second] = SNAPSHOT_TEMPORARIES;
        let name = if self.corrupt_file.as_deref() == Some(first) { second } else { first };
        name.to_owned()
    }

    /// Creates or extends the file for the next snapshot to at least `size`. Returns `false` if there is no space.
    fn reserve_file(&mut self, size: usize) -> Result<bool, StorageError> {
        if let Some(reserve) = &self.reserve
            && reserve.size >= size
        {
            return Ok(true);
        }

        let name = match &self.reserve {
            Some(reserve) => reserve.name.clone(),
            None => self.free_name(),
        };
        let allocated = if self.reserve.is_some() {
            self.background.resize(&name, size)
        } else {
            self.background.create(&name, size).map(drop)
        };
        match allocated {
            Ok(()) => {
                let stale_end = self.reserve.as_ref().map_or(0, |reserve| reserve.stale_end);
                self.reserve = Some(Reserve { name, size, stale_end, is_filling: false });
                Ok(true)
            }
            Err(error) if is_no_space(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Lets the idle helper overwrite the remains of earlier snapshots in the reserved file. Returns whether
    /// there are any.
    pub(crate) fn fill_reserve(&mut self) -> Result<bool, StorageError> {
        let Some(reserve) = self.reserve.as_mut().filter(|reserve| reserve.stale_end > 0) else {
            return Ok(false);
        };

        match self.background.open_unread(&reserve.name) {
            Ok(mut file) => {
                file.fill(reserve.stale_end)?;
                file.sync()?;
                reserve.is_filling = true;
            }
            Err(error) if is_no_space(&error) => {
                self.background.remove(&reserve.name)?;
                self.reserve = None;
            }
            Err(error) => return Err(error),
        }
        self.background.begin()?;
        Ok(true)
    }

    /// Records that the helper thread has overwritten the file for the next snapshot with zeros. If the disk had no
    /// space for that, the file is removed.
    pub(crate) fn on_filled(&mut self, has_space: bool) -> Result<(), StorageError> {
        let Some(reserve) = self.reserve.take_if(|reserve| reserve.is_filling) else { return Ok(()) };
        if !has_space {
            return self.background.remove(&reserve.name);
        }
        self.reserve = Some(Reserve { stale_end: 0, is_filling: false, ..reserve });
        Ok(())
    }

    /// Removes the file of a corrupt draft to free its space. Returns whether there was one.
    pub(crate) fn remove_corrupt(&mut self) -> Result<bool, StorageError> {
        let Some(name) = self.corrupt_file.take() else { return Ok(false) };
        self.background.remove(&name)?;
        Ok(true)
    }

    /// Whether there is a draft at this stage.
    pub(crate) fn is_at(&self, stage: DraftStage) -> bool {
        self.draft.as_ref().is_some_and(|draft| draft.stage == stage)
    }

    /// Writes the next part of the draft.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let draft = self.draft.as_mut().expect("a part of a snapshot follows its beginning");
        draft.append(bytes)
    }

    /// Begins the next stage of finishing the draft. The helper must be idle. `expected` is the sender's
    /// metadata for a received snapshot. After the last stage the draft is the newest snapshot, durably.
    pub(crate) fn advance_finish(
        &mut self,
        owner: NodeId,
        expected: Option<SnapshotMeta>,
    ) -> Result<SnapshotProgress, StorageError> {
        let draft = self.draft.as_mut().expect("a snapshot is finished after its beginning");
        let meta = draft.meta();
        if let Some(expected) = expected
            && expected != meta
        {
            self.drop_draft()?;
            return Ok(SnapshotProgress::Damaged);
        }

        match draft.stage {
            DraftStage::Content => draft.finish(owner)?,
            DraftStage::Header => {
                draft.stage = DraftStage::Name;
                self.background.commit_name(&mut draft.file, &snapshot_name(meta.last))?;
                self.retire_newest(meta.bytes)?;
            }
            DraftStage::Name => {
                let mut file = self.draft.take().expect("checked above").file;
                file.seal();
                self.newest = Some(SnapshotFile { meta, file });
                return Ok(SnapshotProgress::Done(meta));
            }
        }
        Ok(SnapshotProgress::More)
    }

    /// Keeps the file of the snapshot that is being replaced for reuse, or removes it. The new snapshot has `bytes` of
    /// content, and has been renamed already.
    fn retire_newest(&mut self, bytes: u64) -> Result<(), StorageError> {
        let Some(newest) = &self.newest else { return Ok(()) };
        let old_name = &newest.file.name;
        let size = newest.file.size();
        if is_oversized(size, bytes) {
            return self.background.remove(old_name);
        }

        let name = self.free_name();
        self.background.rename(old_name, &name)?;
        self.reserve = Some(Reserve::used(name, size));
        // After a crash, a reused file must not reappear with its old name and new content.
        self.background.sync_names()
    }

    /// Drops an unfinished snapshot that failed verification. Its file is kept, so that the next attempt is not written
    /// to the same disk blocks.
    pub(crate) fn drop_corrupt(&mut self) {
        self.is_corrupt = false;
        self.corrupt_file = self.draft.take().map(|draft| draft.file.name);
    }

    /// Drops the unfinished snapshot. Its file is kept for the next snapshot if it is useful.
    pub(crate) fn drop_draft(&mut self) -> Result<(), StorageError> {
        let Some(draft) = self.draft.take() else { return Ok(()) };
        let size = draft.file.size();
        self.keep_closed(Reserve::used(draft.file.name, size))
    }
}

/// Whether the error is treated as a lack of space for a snapshot, and not as a disk failure: the disk is full, or the
/// file is too large or missing.
fn is_no_space(error: &StorageError) -> bool {
    let StorageError::Io { source, .. } = error else { return false };
    error.is_disk_full() || matches!(source.kind(), ErrorKind::FileTooLarge | ErrorKind::NotFound)
}
