//! What the storage needs from the operating system: a directory, a helper that changes it, and errors that
//! name the file.

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::node::raft::storage::{DiskSpace, StorageError, Wake, is_full};
use crate::node::storage::disk::inspection::{DirectoryState, Findings, Inspection, NeededFile};
use crate::node::storage::disk::region::{Region, Writer};

/// The name of the hard state file. Every started node has this file, and it is never renamed.
pub(crate) const HARD_STATE_NAME: &str = "hard-state";

/// A flat directory. Creating, renaming and removing are durable only after [`Directory::sync`]; before it, a
/// crash may keep any of them and lose any other.
pub trait Directory: Clone + 'static {
    /// The reading side of a file.
    type Region: Region;

    /// The writing side of a file.
    type Writer: Writer;

    /// The file's full path, for messages.
    fn path(&self, name: &str) -> String;

    /// The names of all files, sorted.
    ///
    /// # Errors
    /// When a system call fails.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates a file of `size` bytes that reads as zeros, with all its space allocated. An existing file is
    /// emptied first.
    ///
    /// # Errors
    /// When a system call fails; [`io::ErrorKind::StorageFull`] when there is no space. No file has the name
    /// then.
    fn create(&mut self, name: &str, size: usize) -> io::Result<Self::Region>;

    /// Opens an existing file for reading and writing. A file is open at most once.
    ///
    /// # Errors
    /// When the file is missing or a part of it cannot be read. In the second case the error contains an
    /// [`Unreadable`](crate::node::storage::disk::region).
    fn open(&mut self, name: &str) -> io::Result<Self::Region>;

    /// Like [`Directory::open`], for a file that will be overwritten: its content is not read and need not be
    /// readable.
    ///
    /// # Errors
    /// When the file is missing.
    fn open_unread(&mut self, name: &str) -> io::Result<Self::Region> {
        self.open(name)
    }

    /// Whether the files are only read to salvage their data. Then the previous format version is accepted
    /// too.
    fn is_salvage(&self) -> bool {
        false
    }

    /// Whether the file is known to be missing. A disk error does not count as that.
    fn lacks(&self, name: &str) -> bool;

    /// Whether `name` now refers to a different file than the open `file`.
    fn is_replaced(&self, name: &str, file: &Self::Writer) -> bool;

    /// Whether the path under which this directory was opened now leads to another one. Returns `false` after
    /// an error.
    fn is_path_replaced(&self) -> bool;

    /// Creates a file of `size` zeros that has no name, and ends with the process.
    ///
    /// # Errors
    /// When a system call fails.
    fn create_scratch(&mut self, size: usize) -> io::Result<Self::Region>;

    /// Renames a file, replacing any file with the new name.
    ///
    /// # Errors
    /// When a system call fails.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// When a system call fails.
    fn remove(&mut self, name: &str) -> io::Result<()>;

    /// Grows or shrinks a file that is not open. New bytes read as zeros and are allocated; removed bytes are
    /// freed. The change is not durable until the file is synced.
    ///
    /// # Errors
    /// When a system call fails; [`io::ErrorKind::StorageFull`] when there is no space. The file is unchanged
    /// then.
    fn resize(&mut self, name: &str, size: usize) -> io::Result<()>;

    /// Makes all names durable.
    ///
    /// # Errors
    /// When the disk fails.
    fn sync(&mut self) -> io::Result<()>;

    /// The time since the directory was opened, for measuring disk latency. Always zero on a simulated disk.
    fn elapsed(&self) -> Duration {
        Duration::ZERO
    }

    /// The size and free space of the disk. `None` if they are unknown.
    fn space(&self) -> Option<DiskSpace> {
        None
    }

    /// The writing side of an open file. It may outlive the reading side.
    ///
    /// # Panics
    /// After [`Region::seal`].
    fn writer(region: &Self::Region) -> Self::Writer;

    /// Makes bytes that were written through [`Directory::writer`] visible to reads. A real file does that by
    /// itself.
    fn show(_region: &mut Self::Region, _offset: usize, _bytes: &[u8]) {}

    /// Starts a helper that executes changes to this directory.
    ///
    /// # Errors
    /// When a system call fails.
    fn helper(&self, wake: Wake) -> io::Result<Box<dyn Helper<Self>>>;
}

/// Executes batches of changes in the background, one batch at a time. On a real disk it is a thread.
pub trait Helper<D: Directory> {
    /// Starts a batch. The previous one must have finished.
    fn begin(&mut self, batch: Vec<DiskChange<D>>);

    /// The result of the batch, or `None` while it runs: whether all checks passed, or the error of the
    /// change that failed. No change after a failed one is executed.
    fn poll(&mut self) -> Option<io::Result<bool>>;

    /// Waits for the result of the batch.
    ///
    /// # Errors
    /// As [`Helper::poll`].
    fn wait(&mut self) -> io::Result<bool>;

    /// Starts a background check that the node's files still exist. It ends before any later batch begins.
    fn inspect(&mut self, directory: &D, inspection: Inspection<D::Writer>);
}

/// Checks that the files listed in `inspection` still exist, and sends the findings back.
pub fn inspect<D: Directory>(directory: &D, inspection: Inspection<D::Writer>) {
    let Inspection { needed, mut spares, includes_directory, reply } = inspection;
    let lost = needed.into_iter().find(|file| is_gone(directory, file)).map(|file| file.name);
    spares.retain(|name| directory.lacks(name));

    let mut findings = Findings { lost, missing_spares: spares, directory: None };
    if includes_directory {
        let is_replaced = directory.is_path_replaced();
        findings.directory = Some(DirectoryState { space: directory.space(), is_replaced });
    }
    // A node that stops no longer waits for them.
    let _ = reply.send(findings);
}

/// Whether the file is missing, or is not the one that the node writes to.
pub(super) fn is_gone<D: Directory>(directory: &D, file: &NeededFile<D::Writer>) -> bool {
    let NeededFile { name, writer } = file;
    directory.lacks(name) || writer.as_ref().is_some_and(|writer| directory.is_replaced(name, writer))
}

/// An operation on the disk.
pub enum DiskChange<D: Directory> {
    /// Writes bytes to a file at an offset.
    Write(D::Writer, usize, Arc<Vec<u8>>),
    /// Makes the writes to a file durable.
    Sync(D::Writer),
    /// Writes this many zeros from the start of a file.
    Fill(D::Writer, usize),
    /// Changes nothing: checks that a part of a file (offset, length) has this CRC-32C.
    Check(D::Writer, usize, usize, u32),
    /// Renames a file.
    Rename(String, String),
    /// Removes a file.
    Remove(String),
    /// Makes all names durable.
    SyncNames,
}

impl<D: Directory> DiskChange<D> {
    /// Executes changes in order. Returns whether all checks among them passed.
    ///
    /// # Errors
    /// When a change fails. The later ones are not executed.
    pub fn execute(changes: &[DiskChange<D>], directory: &mut D) -> io::Result<bool> {
        let mut checks_passed = true;
        for change in changes {
            match change {
                DiskChange::Write(file, offset, bytes) => file.write_at(*offset, bytes)?,
                DiskChange::Sync(file) => file.sync()?,
                DiskChange::Fill(file, size) => match file.fill(*size) {
                    Ok(()) => {}
                    // Not fatal: the file is only a spare.
                    Err(error) if is_full(&error) => checks_passed = false,
                    Err(error) => return Err(error),
                },
                DiskChange::Check(file, offset, len, crc) => {
                    let is_intact = file.check(*offset, *len, *crc)?;
                    if !is_intact {
                        checks_passed = false;
                    }
                }
                DiskChange::Rename(from, to) => match directory.rename(from, to) {
                    // The node stays up, and notices the loss by itself.
                    Err(_) if is_lost_file(directory, from) => {}
                    result => result?,
                },
                DiskChange::Remove(name) => directory.remove(name)?,
                DiskChange::SyncNames => directory.sync()?,
            }
        }
        Ok(checks_passed)
    }

    /// The file names that this change creates or removes.
    pub(crate) fn names(&self) -> Vec<&String> {
        match self {
            DiskChange::Rename(from, to) => vec![from, to],
            DiskChange::Remove(name) => vec![name],
            _ => Vec::new(),
        }
    }
}

/// Whether the file `name` is missing, and a restart would not repair that. A restart does replace a missing
/// temporary file.
fn is_lost_file(directory: &impl Directory, name: &str) -> bool {
    directory.lacks(name) && (!name.ends_with(".tmp") || directory.lacks(HARD_STATE_NAME))
}

/// The error for a file with wrong or missing content.
pub(crate) fn damaged(path: &str, offset: usize, detail: impl Into<String>) -> StorageError {
    StorageError::Damaged { file: path.to_owned(), offset: offset as u64, detail: detail.into() }
}

/// An error of the operating system, with the attempted action: "cannot sync /var/lib/keva/hard-state".
pub(crate) fn io_error(action: &str, path: impl Display) -> impl FnOnce(io::Error) -> StorageError {
    move |source| StorageError::Io { action: format!("cannot {action} {path}"), source }
}
