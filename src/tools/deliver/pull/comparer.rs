//! Compares files with their keys. `pull --watch` remembers the results, so that a change does not read each file again.
//!
//! The kernel sets a file's change time (ctime) at each write, and no program can set it back. So a file with the same
//! inode and change time has the same content, with one exception: a second write in the same tick of the clock. A file is
//! therefore only remembered if its file system has shown a later change time before the file was read.
//!
//! A write through a memory map may not move the change time, so `--watch` can miss such an edit. A pull
//! without `--watch` reads all files.

use std::collections::{BTreeMap, HashMap};
use std::fs::Metadata;
use std::hash::{BuildHasher as _, RandomState};
use std::mem;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::tools::deliver::directory::Directory;
use crate::tools::deliver::file_reader::FileReader;
use crate::tools::deliver::prefix::Entry;
use crate::tools::failure::Failure;

/// Seconds and nanoseconds.
type FileTime = (i64, i64);

/// The metadata that changes with a file's content.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Version {
    device: u64,
    inode: u64,
    size: u64,
    changed: FileTime,
    modified: FileTime,
}

impl Version {
    fn of(file: &Metadata) -> Version {
        Version {
            device: file.dev(),
            inode: file.ino(),
            size: file.size(),
            changed: (file.ctime(), file.ctime_nsec()),
            modified: (file.mtime(), file.mtime_nsec()),
        }
    }
}

/// The result of comparing a file with a value.
pub(super) struct Compared {
    pub(super) is_equal: bool,
    pub(super) metadata: Metadata,
}

/// The files that had the value of their key in the last pull.
pub(super) struct KnownFiles {
    /// `None` if no further pull follows. Its key is secret, so no writer can choose two values with the same hash.
    hasher: Option<RandomState>,
    hashes: HashMap<Version, u64>,
}

impl KnownFiles {
    pub(super) fn new(is_watching: bool) -> KnownFiles {
        let hasher = if is_watching { Some(RandomState::new()) } else { None };
        KnownFiles { hasher, hashes: HashMap::new() }
    }
}

/// Compares the files of one pull.
pub(super) struct Comparer<'a> {
    reader: FileReader<'a>,
    /// The hash of each file's content, from the last pull.
    earlier: HashMap<Version, u64>,
    known: &'a mut KnownFiles,
    /// The latest change time that this pull has seen on each device.
    latest_change: BTreeMap<u64, FileTime>,
}

impl<'a> Comparer<'a> {
    pub(super) fn new(directory: &'a Directory, known: &'a mut KnownFiles) -> Result<Comparer<'a>, Failure> {
        let top = directory.metadata(Path::new(""))?;
        let Version { device, changed, .. } = Version::of(&top);
        let earlier = mem::take(&mut known.hashes);
        known.hashes.reserve(earlier.len());
        let latest_change = BTreeMap::from([(device, changed)]);
        Ok(Comparer { reader: FileReader::new(directory), earlier, known, latest_change })
    }

    pub(super) fn directory(&self) -> &'a Directory {
        self.reader.directory
    }

    /// Compares the file of an entry with its value. The file is read unless it is known.
    pub(super) fn compare(&mut self, entry: Entry<'_>) -> Result<Compared, Failure> {
        let hash = self.known.hasher.as_ref().map(|hasher| hasher.hash_one(entry.value));
        let path = Path::new(entry.name);
        if let Some(hash) = hash {
            let metadata = self.directory().metadata(path)?;
            let version = Version::of(&metadata);
            if self.earlier.get(&version) == Some(&hash) {
                self.observe(version);
                self.known.hashes.insert(version, hash);
                return Ok(Compared { is_equal: true, metadata });
            }
        }

        let file = self.reader.read(path, entry.value.len())?;
        let is_equal = file.content == entry.value;
        let version = Version::of(&file.metadata);
        let is_settled = version.changed < self.observe(version);
        if let Some(hash) = hash
            && is_equal
            && is_settled
        {
            self.known.hashes.insert(version, hash);
        }
        Ok(Compared { is_equal, metadata: file.metadata })
    }

    /// Notes a change time, and returns the latest one on its device.
    fn observe(&mut self, version: Version) -> FileTime {
        let latest = self.latest_change.entry(version.device).or_default();
        *latest = version.changed.max(*latest);
        *latest
    }
}
