//! A node's snapshots: the newest whole one, the draft of the next, and the file that the next draft goes into.
//!
//! When a snapshot is replaced, its file stays as the reserve of the next draft, under the name of a temporary file: so
//! there is space for a snapshot even when the disk is full, and the file system need not free and allocate it. It is
//! made longer when the data has grown, and removed when there is much less. So there are never more than two files for
//! snapshots, of about the data's size each, but for one whose blocks are bad: it keeps them until the next draft has
//! others.

use std::io::ErrorKind;

use crate::limits::{SNAPSHOT_BYTES_MAX, SNAPSHOT_SLACK_BYTES};
use crate::raft::storage::{SnapshotMeta, SnapshotProgress, StorageError};
use crate::raft::types::{EntryId, NodeId};
use crate::storage::directory::Directory;
use crate::storage::snapshot::{SnapshotFile, snapshot_file_bytes, snapshot_name};
use crate::storage::snapshot_draft::{Draft, Stage};
use crate::storage::write_behind::WriteBehind;

/// What the file of a draft is called, and the reserve. One is enough, but for the time until a former one is gone.
pub(crate) const SNAPSHOT_TEMPORARIES: [&str; 2] = ["snapshot.tmp", "snapshot-2.tmp"];

/// The snapshots. Their files are the business of a helper of their own.
#[derive(Debug)]
pub(crate) struct Snapshots<D: Directory> {
    house: WriteBehind<D>,
    newest: Option<SnapshotFile<D>>,
    pub(crate) draft: Option<Draft<D>>,
    reserve: Option<Reserve>,
    /// The disk does not give the draft back as it was written.
    pub(crate) is_spoilt: bool,
    /// The file of such a draft.
    spoilt: Option<String>,
}

/// A file that is not open.
#[derive(Debug)]
struct Reserve {
    name: String,
    size: usize,
}

/// The size of the file for a content of `bytes`: a bit more than needed, so that it serves again when there is a bit
/// more data.
fn roomy(bytes: u64) -> usize {
    let needed = snapshot_file_bytes(bytes);
    needed + needed / 16
}

/// Whether a file of `size` is a waste of space for a content of `bytes`.
fn is_oversized(size: usize, bytes: u64) -> bool {
    size > roomy(bytes) + SNAPSHOT_SLACK_BYTES
}

impl<D: Directory> Snapshots<D> {
    /// Only what recovery found.
    pub(crate) fn new(house: WriteBehind<D>, newest: Option<SnapshotFile<D>>) -> Snapshots<D> {
        Snapshots { house, newest, draft: None, reserve: None, is_spoilt: false, spoilt: None }
    }

    /// Takes a file that the last run left as the reserve, or removes it.
    pub(crate) fn keep(&mut self, name: &str) -> Result<(), StorageError> {
        match self.house.open_unread(name) {
            Err(error) if is_no_space(&error) => self.house.remove(name),
            file => {
                let size = file?.size();
                self.keep_closed(Reserve { name: name.to_owned(), size })
            }
        }
    }

    fn keep_closed(&mut self, file: Reserve) -> Result<(), StorageError> {
        let bytes = self.meta().map_or(0, |meta| meta.bytes);
        if bytes == 0 || self.reserve.is_some() || is_oversized(file.size, bytes) {
            return self.house.remove(&file.name);
        }
        self.reserve = Some(file);
        Ok(())
    }

    pub(crate) fn meta(&self) -> Option<SnapshotMeta> {
        self.newest.as_ref().map(|newest| newest.meta)
    }

    /// What was read of the newest one is not needed soon.
    pub(crate) fn release(&self) {
        self.newest.iter().for_each(|newest| newest.file.release());
    }

    /// The last entry that the newest snapshot covers, `0@0` without one.
    pub(crate) fn last(&self) -> EntryId {
        self.meta().map_or(EntryId::default(), |meta| meta.last)
    }

    /// A checked part of the newest snapshot.
    ///
    /// # Panics
    /// When there is no such part.
    pub(crate) fn read(&self, offset: u64, len: usize) -> Result<&[u8], StorageError> {
        self.newest.as_ref().expect("only a node with a snapshot is asked for it").read(offset, len)
    }

    /// Begins a draft. `false`: there is no space for it. Then the file kept for it stays, for when there is less to
    /// write.
    pub(crate) fn begin(&mut self, last: EntryId, bytes: u64) -> Result<bool, StorageError> {
        assert!(
            bytes > 0 && last.index > self.last().index,
            "a snapshot is not empty, and newer than the last"
        );
        self.is_spoilt = false;
        self.make_way(bytes)?;
        if bytes > SNAPSHOT_BYTES_MAX {
            return Ok(false);
        }
        if !self.make_place(roomy(bytes))? && !self.make_place(snapshot_file_bytes(bytes))? {
            return Ok(false);
        }
        self.remove_spoilt()?;
        let reserve = self.reserve.as_ref().expect("there is place");
        // It was not mapped when it was made longer.
        let file = match self.house.open_unread(&reserve.name) {
            Err(error) if is_no_space(&error) => return Ok(false),
            file => file?,
        };
        (self.draft, self.reserve) = (Some(Draft::new(file, last, bytes)), None);
        Ok(true)
    }

    /// Gives up what was begun for a draft of `bytes`. Its file is the reserve, unless that is a waste of space: then it
    /// goes, and the answer is true.
    pub(crate) fn make_way(&mut self, bytes: u64) -> Result<bool, StorageError> {
        if let Some(draft) = self.draft.take() {
            self.reserve = Some(Reserve { size: draft.file.size(), name: draft.file.name });
        }
        // What no snapshot can have is asked about, too, where addresses are short.
        let bytes = bytes.min(SNAPSHOT_BYTES_MAX);
        let Some(oversized) = self.reserve.take_if(|reserve| is_oversized(reserve.size, bytes)) else {
            return Ok(false);
        };
        self.house.remove(&oversized.name)?;
        Ok(true)
    }

    /// A name for another file.
    fn free_name(&self) -> String {
        let is_free = |name: &&&str| self.spoilt.as_deref() != Some(**name);
        (*SNAPSHOT_TEMPORARIES.iter().find(is_free).expect("one of two is free")).to_owned()
    }

    /// Has the reserve have at least this size, and says whether it has.
    fn make_place(&mut self, size: usize) -> Result<bool, StorageError> {
        let (name, made) = match &self.reserve {
            Some(reserve) if reserve.size >= size => return Ok(true),
            Some(Reserve { name, .. }) => (name.clone(), self.house.resize(name, size)),
            None => {
                let name = self.free_name();
                let made = self.house.create(&name, size).map(drop);
                (name, made)
            }
        };
        match made {
            Err(error) if is_no_space(&error) => return Ok(false),
            result => result?,
        }
        self.reserve = Some(Reserve { name, size });
        Ok(true)
    }

    /// Removes what the disk has spoilt, for the space, and says whether there was anything.
    pub(crate) fn remove_spoilt(&mut self) -> Result<bool, StorageError> {
        let Some(name) = self.spoilt.take() else { return Ok(false) };
        self.house.remove(&name)?;
        Ok(true)
    }

    /// Whether there is a draft at this stage.
    pub(crate) fn is_at(&self, stage: Stage) -> bool {
        self.draft.as_ref().is_some_and(|draft| draft.stage == stage)
    }

    /// Writes the next part of the draft.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.draft.as_mut().expect("a part of a snapshot follows its beginning").append(bytes)
    }

    /// Begins the next stage of finishing the draft; the helper has done what it was given. `expected` is what others
    /// say of it. When it is done, the draft is the newest snapshot, durably.
    pub(crate) fn advance_finish(
        &mut self,
        owner: NodeId,
        expected: Option<SnapshotMeta>,
    ) -> Result<SnapshotProgress, StorageError> {
        let draft = self.draft.as_mut().expect("a snapshot is finished after its beginning");
        let meta = draft.meta();
        if expected.is_some_and(|expected| expected != meta) {
            self.drop_draft()?;
            return Ok(SnapshotProgress::Damaged);
        }
        match draft.stage {
            Stage::Content => draft.finish(owner)?,
            Stage::Header => {
                draft.stage = Stage::Name;
                self.house.give_name(&mut draft.file, &snapshot_name(meta.last))?;
                self.retire_newest(meta.bytes)?;
            }
            Stage::Name => {
                let mut file = self.draft.take().expect("looked at above").file;
                file.seal();
                self.newest = Some(SnapshotFile { meta, file });
                return Ok(SnapshotProgress::Done(meta));
            }
        }
        Ok(SnapshotProgress::More)
    }

    /// The newest snapshot is about to be replaced by one with a content of `bytes`, which has its name. The old file
    /// becomes the reserve, or is removed.
    fn retire_newest(&mut self, bytes: u64) -> Result<(), StorageError> {
        let Some(newest) = &self.newest else { return Ok(()) };
        let (old_name, size) = (&newest.file.name, newest.file.size());
        if is_oversized(size, bytes) {
            return self.house.remove(old_name);
        }
        let name = self.free_name();
        self.house.rename(old_name, &name)?;
        self.reserve = Some(Reserve { name, size });
        // What is used again must not come back under its old name with its new content.
        self.house.sync_names()
    }

    /// Forgets a draft that the disk did not give back. The blocks of its file are kept from the next one.
    pub(crate) fn drop_spoilt(&mut self) {
        self.is_spoilt = false;
        self.spoilt = self.draft.take().map(|draft| draft.file.name);
    }

    /// Forgets the draft. Its file stays as the reserve, if it is of use.
    pub(crate) fn drop_draft(&mut self) -> Result<(), StorageError> {
        let Some(draft) = self.draft.take() else { return Ok(()) };
        let size = draft.file.size();
        self.keep_closed(Reserve { name: draft.file.name, size })
    }
}

fn is_no_space(error: &StorageError) -> bool {
    error.is_disk_full()
        || matches!(error, StorageError::Io { source, .. } if source.kind() == ErrorKind::FileTooLarge)
}
