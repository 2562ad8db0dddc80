//! What the storage needs of the system: a directory, somebody who changes it, and how the errors say where they are.

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::raft::storage::{DiskSpace, StorageError, Wake, is_full};
use crate::storage::region::{Region, Writer};

/// A flat directory. Creating, renaming and removing are durable only after [`Directory::sync`]; before it, a crash
/// may keep any of them and lose any other.
pub trait Directory: Clone + 'static {
    /// A file in it, to be read.
    type Region: Region;

    /// The same, to be written.
    type Writer: Writer;

    /// The file's full path, for messages.
    fn path(&self, name: &str) -> String;

    /// The names of all files, sorted.
    ///
    /// # Errors
    /// When the system refuses.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Makes a file of `size` bytes that reads as zeros, with all its space allocated. A file that has the name
    /// already is emptied first.
    ///
    /// # Errors
    /// When the system refuses; [`io::ErrorKind::StorageFull`] when the space is not there. The name is not taken then.
    fn create(&mut self, name: &str, size: usize) -> io::Result<Self::Region>;

    /// Opens an existing file for reading and writing. A file is open at most once.
    ///
    /// # Errors
    /// When it is not there, or a part of it cannot be read: then with an [`Unreadable`](super::region)
    /// inside.
    fn open(&mut self, name: &str) -> io::Result<Self::Region>;

    /// Opens an existing file that is going to be overwritten: like [`Directory::open`], but what it holds is not read
    /// and need not be readable.
    ///
    /// # Errors
    /// When it is not there.
    fn open_unread(&mut self, name: &str) -> io::Result<Self::Region> {
        self.open(name)
    }

    /// Whether the files are only read to save what is in them: then those of the version before are read, too.
    fn is_to_be_saved(&self) -> bool {
        false
    }

    /// Gives a file another name; a file that has that name already is replaced.
    ///
    /// # Errors
    /// When the system refuses.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// When the system refuses.
    fn remove(&mut self, name: &str) -> io::Result<()>;

    /// Makes a file, which is not open, longer or shorter. What is new in it reads as zeros and has its space
    /// allocated; what is cut off gives its space back. Not durable before the file is synced.
    ///
    /// # Errors
    /// When the system refuses; [`io::ErrorKind::StorageFull`] when the space is not there. The file is as before then.
    fn resize(&mut self, name: &str, size: usize) -> io::Result<()>;

    /// Makes all names durable.
    ///
    /// # Errors
    /// When the disk fails.
    fn sync(&mut self) -> io::Result<()>;

    /// How long the directory has been open, to measure how long its disk takes. A simulated one takes no time.
    fn elapsed(&self) -> Duration {
        Duration::ZERO
    }

    /// How large the disk is, and how much of it is free. A simulated one does not say.
    fn space(&self) -> Option<DiskSpace> {
        None
    }

    /// The writing end of an open file. It may outlive the other one.
    ///
    /// # Panics
    /// After [`Region::seal`].
    fn writer(region: &Self::Region) -> Self::Writer;

    /// These bytes were written through [`Directory::writer`]: they are to be read from here on.
    fn show(_region: &mut Self::Region, _offset: usize, _bytes: &[u8]) {}

    /// Somebody who carries out changes of this directory.
    ///
    /// # Errors
    /// When the system refuses.
    fn helper(&self, wake: Wake) -> io::Result<Box<dyn Helper<Self>>>;
}

/// Carries out batches of changes, one at a time.
pub trait Helper<D: Directory> {
    /// Takes a batch; the one before has ended.
    fn begin(&mut self, batch: Vec<Change<D>>);

    /// How the batch ended, `None` while it has not: whether all checks were right, or which change failed. Nothing
    /// behind that one was carried out.
    fn poll(&mut self) -> Option<io::Result<bool>>;

    /// Waits until it has ended.
    ///
    /// # Errors
    /// As [`Helper::poll`].
    fn wait(&mut self) -> io::Result<bool>;
}

/// Something that changes what is on the disk.
pub enum Change<D: Directory> {
    /// Bytes of a file, from an offset on.
    Write(D::Writer, usize, Arc<Vec<u8>>),
    /// What was written to a file becomes durable.
    Sync(D::Writer),
    /// So many bytes of a file become zeros.
    Fill(D::Writer, usize),
    /// No change: a part of a file, its offset and its length, must have this CRC-32C.
    Check(D::Writer, usize, usize, u32),
    /// A file gets another name.
    Rename(String, String),
    /// A file goes.
    Remove(String),
    /// All names become durable.
    SyncNames,
}

impl<D: Directory> Change<D> {
    /// Makes changes one after the other. Says whether all checks among them were right.
    ///
    /// # Errors
    /// When the system refuses one. Those behind it are not made.
    pub fn carry_out(changes: &[Change<D>], directory: &mut D) -> io::Result<bool> {
        let mut is_right = true;
        for change in changes {
            match change {
                Change::Write(file, offset, bytes) => file.write_at(*offset, bytes)?,
                Change::Sync(file) => file.sync()?,
                Change::Fill(file, size) => match file.fill(*size) {
                    // The file was only made to be ready.
                    Err(error) if is_full(&error) => is_right = false,
                    result => result?,
                },
                Change::Check(file, offset, len, crc) => is_right &= file.check(*offset, *len, *crc)?,
                Change::Rename(from, to) => directory.rename(from, to)?,
                Change::Remove(name) => directory.remove(name)?,
                Change::SyncNames => directory.sync()?,
            }
        }
        Ok(is_right)
    }

    /// The names that it takes or gives away.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        let names = match self {
            Change::Rename(from, to) => [Some(from), Some(to)],
            Change::Remove(name) => [Some(name), None],
            _ => [None, None],
        };
        names.into_iter().flatten()
    }
}

/// The error for a file that holds, or lacks, what it should not.
pub(crate) fn damaged(path: &str, offset: usize, detail: impl Into<String>) -> StorageError {
    StorageError::Damaged { file: path.to_owned(), offset: offset as u64, detail: detail.into() }
}

/// An error of the operating system, with what was tried: "cannot sync /var/lib/keva/hard-state".
pub(crate) fn io_error(action: &str, path: impl Display) -> impl FnOnce(io::Error) -> StorageError {
    move |source| StorageError::Io { action: format!("cannot {action} {path}"), source }
}
