//! Files of segments to come, made ahead of time: so that a segment that is full has its successor at once, and so that
//! a full disk is known before anything is promised.
//!
//! At least one file of the usual size lies ready at all times, if the disk has room. The last one is also the reserve:
//! entries that make the data grow are refused when a new segment for them would leave none behind, so that there is
//! always a place for the entries that make it smaller, for those of a new leader, and for the removal of a suffix.
//!
//! Making a file takes its space and no more; a helper then fills it with zeros. The first write to merely allocated
//! blocks makes the file system note that they are in use, which doubles the time of a sync. A file that is not filled
//! serves as well.
//!
//! Segments that leave the log become the files of segments to come, as many as the log is likely to need until the next
//! snapshot. They are taken as they are: their blocks are in use, and what is in them passes for nothing (see
//! [`segment`](crate::storage::segment)). Filling them would double the bytes that the log writes. The oldest leaves
//! first. So what a crash leaves is the end of the old log, in front of the new one: recovery finds a log that begins
//! earlier, or, where the new log has declared the old one void, files that count for nothing.

use std::collections::VecDeque;

use crate::limits::{
    APPEND_ENTRIES_BYTES_MAX, RESERVE_TRIES_APART, REUSED_SEGMENTS_MIN, SNAPSHOT_DATA_BYTES_PER_LOG_BYTE,
};
use crate::raft::entry::ENTRY_HEADER_BYTES;
use crate::raft::storage::{Purpose, StorageError};
use crate::storage::directory::Directory;
use crate::storage::segment::{SEGMENT_HEADER_BYTES, Segment, segment_name, segment_size_for};
use crate::storage::write_behind::{OpenFile, WriteBehind};

const NAME_PREFIX: &str = "spare-";
const NAME_SUFFIX: &str = ".tmp";
/// So many files are there at least while the disk is known to have room.
const FILES_WITH_ROOM: usize = 2;

fn spare_name(number: u64) -> String {
    format!("{NAME_PREFIX}{number}{NAME_SUFFIX}")
}

/// The number in the name of a file that waits to become a segment. Names that only resemble such a file's are somebody
/// else's.
pub(crate) fn parse_spare_name(name: &str) -> Option<u64> {
    let number = name.strip_prefix(NAME_PREFIX)?.strip_suffix(NAME_SUFFIX)?.parse().ok()?;
    (spare_name(number) == name).then_some(number)
}

/// The files of segments to come: those of the usual size, and a larger one that was asked for.
#[derive(Debug)]
pub(crate) struct Spare<D: Directory> {
    pub(crate) directory: WriteBehind<D>,
    /// The same one, with a helper of its own for what has time.
    pub(crate) house: WriteBehind<D>,
    /// Size of a usual segment in bytes.
    usual: usize,
    /// The next segment's file first.
    files: VecDeque<SpareFile>,
    /// How many there are at most.
    files_max: usize,
    /// The number in the next one's name.
    next: u64,
    /// The name and size of a larger one, if it is there.
    large: Option<(String, usize)>,
    refusal: Option<Refusal>,
}

#[derive(Debug)]
struct SpareFile {
    name: String,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// It reads as zeros, and its blocks are not in use.
    Allocated,
    /// A helper writes zeros.
    Filling,
    /// It is all zeros.
    Filled,
    /// It holds what an earlier life has left.
    Used,
}

/// A file that becomes a segment.
#[derive(Debug)]
pub(crate) struct NewFile<D: Directory> {
    pub(crate) file: OpenFile<D>,
    /// Up to here it may hold bytes of an earlier life; behind, it reads as zeros.
    pub(crate) stale_end: usize,
}

/// The disk had no room.
#[derive(Clone, Copy, Debug)]
struct Refusal {
    /// For a file of this size.
    size: usize,
    /// Calls since then that were answered without trying again.
    calls: u32,
}

impl<D: Directory> Spare<D> {
    /// No file yet.
    pub(crate) fn none(directory: &WriteBehind<D>, usual: usize) -> Spare<D> {
        Spare {
            directory: directory.clone(),
            house: directory.apart(),
            usual,
            files: VecDeque::new(),
            files_max: REUSED_SEGMENTS_MIN,
            next: 1,
            large: None,
            refusal: None,
        }
    }

    /// Whether this is one of the files.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.files.iter().any(|file| file.name == name)
    }

    /// Whether the disk had no room for a usual segment when it was last asked.
    pub(crate) fn is_full(&self) -> bool {
        self.refusal.is_some_and(|refusal| refusal.size <= self.usual)
    }

    fn next_name(&mut self) -> String {
        self.next += 1;
        spare_name(self.next - 1)
    }

    /// Takes a file that the last run left. Its name is durable.
    pub(crate) fn keep(&mut self, number: u64) {
        self.next = self.next.max(number + 1);
        self.files.push_back(SpareFile { name: spare_name(number), stage: Stage::Used });
    }

    /// Takes the files of segments that a snapshot with so many bytes of content has taken the place of, the oldest
    /// first, and removes those that are of no use. The next snapshot is due when the log has grown to a share of that,
    /// and it goes on growing while that one is written; many more files are not needed until then.
    pub(crate) fn retire(&mut self, old: Vec<Segment<D>>, snapshot_bytes: u64) -> Result<(), StorageError> {
        let log_bytes = snapshot_bytes / SNAPSHOT_DATA_BYTES_PER_LOG_BYTE;
        let segments = usize::try_from(log_bytes.div_ceil(self.usual as u64)).unwrap_or(usize::MAX);
        self.files_max = segments.saturating_add(1).max(REUSED_SEGMENTS_MIN);
        if old.is_empty() && self.files.len() <= self.files_max {
            return Ok(());
        }
        for segment in old {
            let name = segment_name(segment.header.seq);
            if segment.file.size() == self.usual && self.files.len() < self.files_max {
                let new_name = self.next_name();
                self.directory.rename(&name, &new_name)?;
                self.files.push_back(SpareFile { name: new_name, stage: Stage::Used });
            } else {
                self.directory.remove(&name)?;
            }
        }
        self.shorten(self.files_max)?;
        // What is used again must not come back under its old name with its new content.
        self.directory.sync_names()?;
        // What is asked of a disk that was full may be there.
        self.try_again();
        if self.files.len() >= FILES_WITH_ROOM {
            self.refusal = self.refusal.filter(|refusal| refusal.size > self.usual);
        }
        Ok(())
    }

    /// Removes files until so many are left, and says whether there was one.
    pub(crate) fn shorten(&mut self, left: usize) -> Result<bool, StorageError> {
        let had_more = self.files.len() > left;
        while self.files.len() > left
            && let Some(file) = self.files.pop_back()
        {
            self.directory.remove(&file.name)?;
        }
        Ok(had_more)
    }

    /// Makes sure that entries of `bytes` in all can be appended behind a segment with `room` left, or with 0 bytes
    /// that a segment can be begun. For growth, a spare must be left afterwards.
    ///
    /// # Errors
    /// When the disk fails. A full disk is no error.
    pub(crate) fn reserve(
        &mut self,
        room: usize,
        bytes: usize,
        purpose: Purpose,
    ) -> Result<bool, StorageError> {
        let needed = if bytes == 0 { 0 } else { records_bytes_most(bytes) };
        let fits = bytes > 0 && needed <= room;
        let is_large = !fits && needed > self.usual - SEGMENT_HEADER_BYTES;
        let is_growth = purpose == Purpose::Growth;
        if is_growth && self.is_full() && !self.has_files(FILES_WITH_ROOM)? {
            return Ok(false);
        }
        let files = usize::from(is_growth) + usize::from(!fits && !is_large);
        Ok(self.has_files(files)? && (!is_large || self.has_large(needed)?))
    }

    /// Whether there are `count` usual files, after making those that are missing.
    fn has_files(&mut self, count: usize) -> Result<bool, StorageError> {
        while self.files.len() < count {
            let name = self.next_name();
            if !self.try_to_create(&name, self.usual)? {
                return Ok(false);
            }
            self.files.push_back(SpareFile { name, stage: Stage::Allocated });
        }
        Ok(true)
    }

    /// Whether there is a file for `needed` bytes of records, after making it.
    fn has_large(&mut self, needed: usize) -> Result<bool, StorageError> {
        let size = (SEGMENT_HEADER_BYTES + needed).next_multiple_of(SEGMENT_HEADER_BYTES);
        if self.large.as_ref().is_some_and(|(_, large)| *large >= size) {
            return Ok(true);
        }
        let name = self.next_name();
        // What is there may be all that a full disk has, and is kept until there is a larger one.
        if !self.try_to_create(&name, size)? {
            return Ok(false);
        }
        self.remove_large()?;
        self.large = Some((name, size));
        Ok(true)
    }

    fn remove_large(&mut self) -> Result<(), StorageError> {
        self.large.take().map_or(Ok(()), |(name, _)| self.directory.remove(&name))
    }

    /// Makes a file. `false`: the disk is full, or was a short while ago.
    fn try_to_create(&mut self, name: &str, size: usize) -> Result<bool, StorageError> {
        if let Some(refusal) = self.refusal.as_mut().filter(|refusal| size >= refusal.size) {
            refusal.calls += 1;
            if refusal.calls < RESERVE_TRIES_APART {
                return Ok(false);
            }
            refusal.calls = 0;
        }
        match self.directory.create(name, size) {
            Ok(_) => {
                self.refusal = self.refusal.filter(|refusal| refusal.size > size);
                Ok(true)
            }
            Err(error) if error.is_disk_full() => {
                let size = self.refusal.map_or(size, |refusal| refusal.size.min(size));
                self.refusal = Some(Refusal { size, calls: 0 });
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Has the next call that needs a file try to make it, though the disk was full a short while ago.
    pub(crate) fn try_again(&mut self) {
        if let Some(refusal) = &mut self.refusal {
            refusal.calls = RESERVE_TRIES_APART;
        }
    }

    /// Now and then: makes the file that should be there, and another one to see whether a full disk has room again.
    /// A large one that nobody used is removed.
    ///
    /// # Errors
    /// When the disk fails. A full disk is no error.
    pub(crate) fn look_after(&mut self) -> Result<(), StorageError> {
        self.remove_large()?;
        self.refusal = self.refusal.filter(|refusal| refusal.size <= self.usual);
        self.try_again();
        let files = if self.is_full() { FILES_WITH_ROOM } else { 1 };
        self.has_files(files).map(drop)
    }

    /// The helper has done all that it was given. Says whether that was to fill a file. Not `has_room`: the file system
    /// does not reserve what it has allocated, and is full.
    ///
    /// # Errors
    /// When the disk fails.
    pub(crate) fn on_filled(&mut self, has_room: bool) -> Result<bool, StorageError> {
        let Some(place) = self.files.iter().position(|file| file.stage == Stage::Filling) else {
            return Ok(false);
        };
        self.files[place].stage = Stage::Filled;
        if !has_room && let Some(file) = self.files.remove(place) {
            self.house.remove(&file.name)?;
            self.refusal = Some(Refusal { size: self.usual, calls: 0 });
        }
        Ok(true)
    }

    /// Gives the helper of `house`, which has nothing to do, the next file to fill, after making that if there is none.
    ///
    /// # Errors
    /// When the disk fails. A full disk is no error.
    pub(crate) fn advance_fill(&mut self) -> Result<(), StorageError> {
        if !self.is_full() {
            self.has_files(1)?;
        }
        let Some(file) = self.files.iter_mut().find(|file| file.stage == Stage::Allocated) else {
            return Ok(());
        };
        let mut open = self.house.open_unread(&file.name)?;
        open.fill()?;
        open.sync()?;
        file.stage = Stage::Filling;
        self.house.begin()
    }

    /// Gives away a file for a segment that holds a record for an entry of `entry_bytes`, with the name that it has;
    /// made on the spot if there is none.
    ///
    /// # Errors
    /// When the disk fails or is full.
    pub(crate) fn take(&mut self, entry_bytes: usize) -> Result<NewFile<D>, StorageError> {
        let size = segment_size_for(entry_bytes, self.usual);
        // Made for what comes: all of it fits.
        if let Some((name, _)) = self.large.take_if(|(_, large)| *large >= size) {
            return Ok(NewFile { file: self.directory.open_unread(&name)?, stale_end: 0 });
        }
        if size == self.usual && !self.files.is_empty() {
            // Another one is there at once, unless the disk is full. The helper would have to be waited for.
            if self.files.iter().all(|file| file.stage == Stage::Filling) {
                self.has_files(self.files.len() + 1)?;
            }
            let ready = self.files.iter().position(|file| file.stage != Stage::Filling);
            let SpareFile { name, stage } = self.files.remove(ready.unwrap_or(0)).expect("there is one");
            if stage == Stage::Filling {
                self.house.settle()?;
            }
            let stale_end = if stage == Stage::Used { size } else { 0 };
            return Ok(NewFile { file: self.directory.open_unread(&name)?, stale_end });
        }
        let name = self.next_name();
        Ok(NewFile { file: self.directory.create(&name, size)?, stale_end: 0 })
    }
}

/// The most that records of entries of `bytes` in all can take. Small entries come in batches, and none is smaller than
/// its header; a larger sum than a batch may have is one entry.
fn records_bytes_most(bytes: usize) -> usize {
    bytes + bytes.min(APPEND_ENTRIES_BYTES_MAX) + 2 * ENTRY_HEADER_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::record::record_bytes;

    /// What is reserved holds the records, however the bytes are shared out among entries.
    #[test]
    fn what_is_reserved_is_enough() {
        for entries in [1, 2, 3, 100, 10_000] {
            for entry in (ENTRY_HEADER_BYTES..ENTRY_HEADER_BYTES + 40).chain([1000, 100_000, 20 << 20]) {
                if entries == 1 || entries * entry <= APPEND_ENTRIES_BYTES_MAX {
                    assert!(
                        entries * record_bytes(entry) <= records_bytes_most(entries * entry),
                        "{entries} of {entry}"
                    );
                }
            }
        }
        // A payload alone, without the entry's header, is enough of a measure for one entry.
        for payload in [1, 15, 16, 17, 100, 1 << 20] {
            assert!(record_bytes(ENTRY_HEADER_BYTES + payload) <= records_bytes_most(payload), "{payload}");
        }
    }
}
