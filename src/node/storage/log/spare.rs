//! Preallocated files for future segments. With them a full segment has its successor immediately, and a full
//! disk is detected before anything is promised.
//!
//! At least one file of the usual size is always ready, if the disk has space. The last one is the reserve:
//! an entry that grows the data is refused if no spare file would be left after it. So there is always space
//! for entries that shrink the data, for those of a new leader, and for truncating the log.
//!
//! Creating a file only allocates its space; a helper then fills it with zeros. The first write to an
//! allocated but unwritten block makes the file system update its metadata, which doubles the time of a sync.
//! An unfilled file still works.
//!
//! Segments that leave the log become spare files, as many as the log is likely to need until the next
//! snapshot. Except by an erasure, they are not filled, which would double the bytes that the log writes: their blocks are written
//! already, and their old content never passes as valid (see [`segment`](crate::node::storage::log::segment)). The
//! oldest segment leaves first, so a crash leaves the end of the old log before the new one. Recovery then
//! finds a log that begins earlier, or files that the new log has invalidated.

use std::collections::VecDeque;

use crate::common::limits::{APPEND_ENTRIES_BYTES_MAX, SNAPSHOT_DATA_BYTES_PER_LOG_BYTE};
use crate::node::raft::entry::ENTRY_HEADER_BYTES;
use crate::node::raft::storage::{Purpose, StorageError};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::disk::write_behind::{OpenFile, WriteBehind};
use crate::node::storage::log::segment::{SEGMENT_HEADER_BYTES, Segment, segment_name, segment_size_for};

/// At least this many compacted segment files are kept for reuse. With much data, the node keeps as many as
/// the log needs until the next snapshot.
pub const REUSED_SEGMENTS_MIN: usize = 3;
/// A cap on the estimate of how many segment files to keep for reuse when a snapshot is mostly old versions of keys.
/// The log then grows longer between snapshots, up to three times the default `snapshot_log_size`.
pub const REUSED_FOR_VERSIONS_MAX: usize = 6;
/// While the disk is full, only one in this many requests for a new spare file leads to an attempt to allocate it.
pub(crate) const RESERVE_TRIES_APART: u32 = 100;

const NAME_PREFIX: &str = "spare-";
const NAME_SUFFIX: &str = ".tmp";
/// A full disk counts as having space again once this many spare files exist.
const FILES_WHEN_NOT_FULL: usize = 2;

fn spare_name(number: u64) -> String {
    format!("{NAME_PREFIX}{number}{NAME_SUFFIX}")
}

/// The number in the name of a spare file. `None` for other files, including those whose names only resemble
/// one.
pub(crate) fn parse_spare_name(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(NAME_PREFIX)?.strip_suffix(NAME_SUFFIX)?;
    let number = digits.parse().ok()?;
    if spare_name(number) == name { Some(number) } else { None }
}

/// The spare files: those of the usual size, and at most one larger file for a large entry.
#[derive(Debug)]
pub(crate) struct SpareFiles<D: Directory> {
    pub(crate) directory: WriteBehind<D>,
    /// The same directory with its own helper, for work that must not delay the log.
    pub(crate) background: WriteBehind<D>,
    /// Size of a usual segment in bytes.
    usual: usize,
    /// The files of the usual size, in the order in which they will be used.
    files: VecDeque<SpareFile>,
    /// The maximum number of old segments to keep in `files`.
    files_max: usize,
    /// The number in the name of the next file.
    next: u64,
    /// The file for an entry that does not fit in a usual segment, if there is one.
    large: Option<LargeFile>,
    /// Whether new segments avoid files with old content. Set while forgotten values are erased from the disk: such a
    /// file may contain them, and it could leave the log only after another snapshot.
    pub(crate) avoids_used: bool,
    /// Whether the disk counts as full as soon as there is no space for a second spare file. A follower cannot refuse
    /// the leader's entries, so it must report a full disk while it still has one file for them.
    pub(crate) keeps_second: bool,
    /// Set while the disk is believed to be full.
    no_space: Option<NoSpace>,
}

/// A preallocated file for a future segment.
#[derive(Debug)]
struct SpareFile {
    name: String,
    stage: SpareStage,
}

/// A file for an entry that does not fit in a usual segment.
#[derive(Debug)]
struct LargeFile {
    name: String,
    size: usize,
}

/// What a spare file contains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SpareStage {
    /// The file reads as zeros, but its blocks were never written.
    Allocated,
    /// A helper is writing zeros. `was_used`: they replace bytes from a previous use.
    Filling { was_used: bool },
    /// Zeros were written to all of it, or over all bytes from a previous use.
    Filled,
    /// Up to this offset, the file holds bytes from a previous use.
    Used { end: usize },
}

impl SpareFile {
    fn is_blank(&self) -> bool {
        matches!(self.stage, SpareStage::Allocated | SpareStage::Filled)
    }

    fn is_filling(&self) -> bool {
        matches!(self.stage, SpareStage::Filling { .. })
    }
}

/// A file that becomes a segment.
#[derive(Debug)]
pub(crate) struct NewFile<D: Directory> {
    pub(crate) file: OpenFile<D>,
    /// Up to this offset the file may hold bytes from a previous use. The rest reads as zeros.
    pub(crate) stale_end: usize,
}

/// An allocation that failed because the disk was full.
#[derive(Clone, Copy, Debug)]
struct NoSpace {
    /// The smallest file size that failed, in bytes.
    size: usize,
    /// How many requests for a file of at least `size` bytes were refused since the last attempt to allocate one.
    calls: u32,
}

impl<D: Directory> SpareFiles<D> {
    /// Starts without any files.
    pub(crate) fn none(directory: &WriteBehind<D>, usual: usize) -> SpareFiles<D> {
        SpareFiles {
            directory: directory.clone(),
            background: directory.with_own_helper(),
            usual,
            files: VecDeque::new(),
            files_max: REUSED_SEGMENTS_MIN,
            next: 1,
            large: None,
            avoids_used: false,
            keeps_second: false,
            no_space: None,
        }
    }

    /// Whether this is the name of a spare file.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.files.iter().any(|file| file.name == name)
    }

    /// The names of the files of the usual size.
    pub(crate) fn names(&self) -> Vec<String> {
        self.files.iter().map(|file| file.name.clone()).collect()
    }

    /// Forgets files that another program has deleted, such as one that cleans up temporary files.
    pub(crate) fn forget(&mut self, missing: &[String]) {
        self.files.retain(|file| file.is_filling() || !missing.contains(&file.name));
    }

    /// Whether the disk had no space for a usual segment at the last attempt.
    pub(crate) fn is_full(&self) -> bool {
        self.no_space.is_some_and(|no_space| no_space.size <= self.usual)
    }

    fn next_name(&mut self) -> String {
        let name = spare_name(self.next);
        self.next += 1;
        name
    }

    /// Adopts a spare file that the node's previous run has left. Its name is already durable.
    pub(crate) fn keep(&mut self, number: u64) {
        self.next = self.next.max(number + 1);
        let stage = SpareStage::Used { end: self.usual };
        self.files.push_back(SpareFile { name: spare_name(number), stage });
    }

    /// Keeps the files of compacted segments (`old`, oldest first) for reuse, and removes the surplus. It keeps enough
    /// for the log to grow until the next snapshot is complete, which it estimates from `snapshot_bytes`, the size of
    /// the latest snapshot.
    pub(crate) fn retire(&mut self, old: Vec<Segment<D>>, snapshot_bytes: u64) -> Result<(), StorageError> {
        // If the snapshot is mostly versions of keys, the log grows longer. The retired files show that.
        let retired = old.len().saturating_sub(1).min(REUSED_FOR_VERSIONS_MAX);
        let longer_log_bytes = ((retired * self.usual) as u64).min(3 * snapshot_bytes);
        let log_bytes = longer_log_bytes.max(snapshot_bytes / SNAPSHOT_DATA_BYTES_PER_LOG_BYTE);
        let segments = log_bytes.div_ceil(self.usual as u64);
        let segments = usize::try_from(segments).unwrap_or(usize::MAX);
        self.files_max =
            segments.saturating_add(1).max(REUSED_SEGMENTS_MIN).saturating_add(self.keeps_second.into());
        if old.is_empty() && self.files.len() <= self.files_max {
            return Ok(());
        }

        for segment in old {
            let name = segment_name(segment.header.seq);
            let is_reusable = segment.file.size() == self.usual;
            let is_needed = self.files.len() < self.files_max;
            if is_reusable && is_needed {
                let new_name = self.next_name();
                self.directory.rename(&name, &new_name)?;
                let stage = SpareStage::Used { end: segment.used_end };
                self.files.push_back(SpareFile { name: new_name, stage });
            } else {
                self.directory.remove(&name)?;
            }
        }
        self.shorten(self.files_max)?;

        // After a crash, a reused file must not reappear with its old name and new content.
        self.directory.sync_names()?;

        // A full disk may have space now.
        self.try_again();
        if self.files.len() >= FILES_WHEN_NOT_FULL && self.is_full() {
            self.no_space = None;
        }
        Ok(())
    }

    /// Removes spare files until at most `left` remain. Returns whether any was removed.
    pub(crate) fn shorten(&mut self, left: usize) -> Result<bool, StorageError> {
        let had_more = self.files.len() > left;
        while self.files.len() > left {
            let file = self.files.pop_back().expect("the list is not empty");
            self.directory.remove(&file.name)?;
        }
        Ok(had_more)
    }

    /// Ensures that entries of `bytes` in total can be appended when the active segment has `free_bytes` bytes left.
    /// With 0 `bytes`, ensures that a segment can be started. Entries that grow the data must leave one spare file
    /// unused.
    ///
    /// # Errors
    /// When the disk fails. A full disk is not an error.
    pub(crate) fn reserve(
        &mut self,
        free_bytes: usize,
        bytes: usize,
        purpose: Purpose,
    ) -> Result<bool, StorageError> {
        let is_growth = purpose == Purpose::Growth;
        if is_growth && self.is_full() {
            let has_space_again = self.ensure_files(FILES_WHEN_NOT_FULL)?;
            if !has_space_again {
                return Ok(false);
            }
        }

        let needed = if bytes == 0 { 0 } else { records_bytes_most(bytes) };
        let fits = bytes > 0 && needed <= free_bytes;
        let is_large = !fits && needed > self.usual - SEGMENT_HEADER_BYTES;

        let mut usual_files = if fits || is_large { 0 } else { 1 };
        if is_growth {
            usual_files += 1;
        }
        let has_usual_files = self.ensure_files(usual_files)?;
        if !has_usual_files {
            return Ok(false);
        }
        if is_large { self.ensure_large(needed) } else { Ok(true) }
    }

    /// Creates usual files until there are `count`. Returns `false` if the disk is full.
    fn ensure_files(&mut self, count: usize) -> Result<bool, StorageError> {
        while self.files.len() < count {
            let name = self.next_name();
            let is_created = self.try_to_create(&name, self.usual)?;
            if !is_created {
                return Ok(false);
            }
            self.files.push_back(SpareFile { name, stage: SpareStage::Allocated });
        }
        Ok(true)
    }

    /// Creates a file for `needed` bytes of records, unless one exists. Returns `false` if the disk is full.
    fn ensure_large(&mut self, needed: usize) -> Result<bool, StorageError> {
        let size = (SEGMENT_HEADER_BYTES + needed).next_multiple_of(SEGMENT_HEADER_BYTES);
        if self.has_large(size) {
            return Ok(true);
        }

        let name = self.next_name();
        // The existing file may be all that a full disk has, so it is kept until the larger one exists.
        let is_created = self.try_to_create(&name, size)?;
        if !is_created {
            return Ok(false);
        }

        self.remove_large()?;
        self.large = Some(LargeFile { name, size });
        Ok(true)
    }

    /// Whether the spare file for an oversized entry exists, and has at least `size` bytes.
    fn has_large(&self, size: usize) -> bool {
        self.large.as_ref().is_some_and(|large| large.size >= size)
    }

    fn remove_large(&mut self) -> Result<(), StorageError> {
        if let Some(large) = self.large.take() {
            self.directory.remove(&large.name)?;
        }
        Ok(())
    }

    /// Creates a file. Returns `false` if the disk is full, or was recently.
    fn try_to_create(&mut self, name: &str, size: usize) -> Result<bool, StorageError> {
        if let Some(no_space) = &mut self.no_space
            && size >= no_space.size
        {
            no_space.calls += 1;
            if no_space.calls < RESERVE_TRIES_APART {
                return Ok(false);
            }
            no_space.calls = 0;
        }

        match self.directory.create(name, size) {
            Ok(_) => {
                if let Some(no_space) = self.no_space
                    && no_space.size <= size
                {
                    self.no_space = None;
                }
                Ok(true)
            }
            Err(error) if error.is_disk_full() => {
                let smallest_failed = match self.no_space {
                    Some(earlier) => earlier.size.min(size),
                    None => size,
                };
                self.no_space = Some(NoSpace { size: smallest_failed, calls: 0 });
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Ends the backoff after a full disk: the next call that needs a file tries to create it.
    pub(crate) fn try_again(&mut self) {
        if let Some(no_space) = &mut self.no_space {
            no_space.calls = RESERVE_TRIES_APART;
        }
    }

    /// Periodic work: removes an unused large file, and creates the spare file if it is missing. On a full
    /// disk it tries to create a second one, to see whether there is space again.
    ///
    /// # Errors
    /// When the disk fails. A full disk is not an error.
    pub(crate) fn maintain(&mut self) -> Result<(), StorageError> {
        self.remove_large()?;
        // A failure to create a large file is forgotten with that file.
        if !self.is_full() {
            self.no_space = None;
        }

        self.try_again();
        let files = if self.is_full() { FILES_WHEN_NOT_FULL } else { 1 };
        self.ensure_files(files)?;
        Ok(())
    }

    /// Handles the end of the helper's batch. Returns whether that batch filled a file. `has_space` is false
    /// if filling failed: the file system does not reserve the space that it allocates, and is full.
    ///
    /// # Errors
    /// When the disk fails.
    pub(crate) fn on_filled(&mut self, has_space: bool) -> Result<bool, StorageError> {
        let Some(position) = self.files.iter().position(SpareFile::is_filling) else {
            return Ok(false);
        };

        if has_space {
            self.files[position].stage = SpareStage::Filled;
        } else {
            let file = self.files.remove(position).expect("it was just found");
            self.background.remove(&file.name)?;
            self.no_space = Some(NoSpace { size: self.usual, calls: 0 });
        }
        Ok(true)
    }

    /// Gives the idle background helper the next file to fill, and returns whether there was one. With
    /// `must_erase`, that may be a used file. Creates a spare file first if there is none.
    ///
    /// # Errors
    /// When the disk fails. A full disk is not an error.
    pub(crate) fn advance_fill(&mut self, must_erase: bool) -> Result<bool, StorageError> {
        if !self.is_full() {
            self.ensure_files(if self.keeps_second { FILES_WHEN_NOT_FULL } else { 1 })?;
        }

        for file in &mut self.files {
            let len = match file.stage {
                SpareStage::Allocated => self.usual,
                SpareStage::Used { end } if must_erase => end,
                SpareStage::Used { .. } | SpareStage::Filling { .. } | SpareStage::Filled => continue,
            };
            let mut open = self.background.open_spare(&file.name, self.usual)?;
            open.fill(len)?;
            open.sync()?;
            file.stage = SpareStage::Filling { was_used: file.stage != SpareStage::Allocated };
            self.background.begin()?;
            return Ok(true);
        }
        Ok(false)
    }

    /// Whether there is a spare file of the usual segment size.
    pub(crate) fn has_any(&self) -> bool {
        !self.files.is_empty()
    }

    /// Queues a sync of the files that have never had one. A power cut could leave them empty.
    pub(crate) fn sync_unfilled(&self) -> Result<(), StorageError> {
        for file in self.files.iter().filter(|file| file.stage == SpareStage::Allocated) {
            self.directory.open_spare(&file.name, self.usual)?.sync()?;
        }
        Ok(())
    }

    /// Whether there is a spare file besides the last one, which is reserved for a full disk.
    pub(crate) fn exceeds_reserve(&self) -> bool {
        self.files.len() >= FILES_WHEN_NOT_FULL
    }

    /// Creates one more spare file if the disk has space. A failure does not mark the disk as full, because no entry
    /// needs this file.
    pub(crate) fn try_to_add(&mut self) -> Result<(), StorageError> {
        let no_space = self.no_space;
        let is_added = self.ensure_files(self.files.len() + 1)?;
        if !is_added {
            self.no_space = no_space;
        }
        Ok(())
    }

    /// Takes a file, under its temporary name, for a segment that can hold an entry of `entry_bytes`. Creates
    /// one if there is none.
    ///
    /// # Errors
    /// When the disk fails or is full.
    pub(crate) fn take(&mut self, entry_bytes: usize) -> Result<NewFile<D>, StorageError> {
        let size = segment_size_for(entry_bytes, self.usual);
        // The large file was created for the coming entries, so all of them fit.
        if self.has_large(size) {
            let large = self.large.take().expect("checked above");
            let file = self.directory.open_spare(&large.name, large.size)?;
            return Ok(NewFile { file, stale_end: 0 });
        }
        if size == self.usual && !self.files.is_empty() {
            return self.take_usual();
        }

        let name = self.next_name();
        let file = self.directory.create(&name, size)?;
        Ok(NewFile { file, stale_end: 0 })
    }

    /// Takes a file of the usual size. There must be one.
    fn take_usual(&mut self) -> Result<NewFile<D>, StorageError> {
        // Creating another file is faster than waiting for the helper, unless the disk is full.
        if self.files.iter().all(SpareFile::is_filling) {
            self.ensure_files(self.files.len() + 1)?;
        }

        if self.avoids_used && !self.files.iter().any(SpareFile::is_blank) {
            self.try_to_add()?;
        }

        let preferred = if self.avoids_used { self.files.iter().position(SpareFile::is_blank) } else { None };
        let ready = preferred.or_else(|| self.files.iter().position(|file| !file.is_filling()));
        let position = ready.unwrap_or(0);
        let spare = self.files.remove(position).expect("there is one");
        if spare.is_filling() {
            self.background.settle()?;
        }

        // A full disk may have ended the filling.
        let stale_end = match spare.stage {
            SpareStage::Used { .. } | SpareStage::Filling { was_used: true } => self.usual,
            SpareStage::Allocated | SpareStage::Filling { was_used: false } | SpareStage::Filled => 0,
        };
        let file = self.directory.open_spare(&spare.name, self.usual)?;
        Ok(NewFile { file, stale_end })
    }
}

/// An upper bound on the disk space for entries of `bytes` in total, with each record's prefix and padding. That
/// overhead at most doubles a batch of small entries, because it is no larger than an entry's header. A total above the
/// limit for a batch is a single entry, so the overhead grows no further.
fn records_bytes_most(bytes: usize) -> usize {
    bytes + bytes.min(APPEND_ENTRIES_BYTES_MAX) + 2 * ENTRY_HEADER_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::storage::log::record::record_bytes;

    /// The reserved space holds the records, however the bytes are divided among entries.
    #[test]
    fn the_reserved_space_is_enough() {
        for entries in [1, 2, 3, 100, 10_000] {
            for entry in (ENTRY_HEADER_BYTES..ENTRY_HEADER_BYTES + 40).chain([1000, 100_000, 20 << 20]) {
                if entries == 1 || entries * entry <= APPEND_ENTRIES_BYTES_MAX {
                    let needed = entries * record_bytes(entry);
                    let reserved = records_bytes_most(entries * entry);
                    assert!(needed <= reserved, "{entries} of {entry}");
                }
            }
        }

        // For a single entry, the size of the payload without the header is enough.
        for payload in [1, 15, 16, 17, 100, 1 << 20] {
            assert!(record_bytes(ENTRY_HEADER_BYTES + payload) <= records_bytes_most(payload), "{payload}");
        }
    }
}
