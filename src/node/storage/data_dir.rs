//! The working directory on a real disk, and the lock that keeps a second process out of it.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::ErrorKind::NotFound;
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt as _, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, Dir, Mode, OFlags, fstat, openat, renameat, statat, unlinkat};
use rustix::io::Errno;

use crate::common::os;
use crate::common::util::files::sync_name;
use crate::node::raft::storage::{DiskSpace, StorageError, Wake};
use crate::node::storage::disk::directory::{Directory, Helper, io_error};
use crate::node::storage::disk::disk_thread::DiskThread;
use crate::node::storage::disk::region::{CHUNK_BYTES, MappedFile, chunks};
use crate::node::storage::identity::{IDENTITY_NAME, check_owner};
use crate::node::storage::open::is_known_name;

/// The file whose lock protects the whole directory.
pub(super) const LOCK_NAME: &str = "LOCK";

/// A locked working directory. The lock is released when the last clone is dropped, or when the process ends
/// for any reason.
#[derive(Clone, Debug)]
pub struct DataDir {
    path: PathBuf,
    /// The path that the next start will open. A relative path would follow a renamed parent directory.
    absolute_path: PathBuf,
    /// The directory itself. All files are reached through it, so it may be renamed while the node runs.
    handle: Arc<File>,
    /// Whether the files may be changed.
    is_writable: bool,
    opened: Instant,
    /// The directory's lock, which is held as long as this value exists. `None` when there is no lock file
    /// and none may be created.
    _lock: Option<Arc<Lock>>,
}

/// A locked file, which is unlocked explicitly when it is dropped. Closing the file is not enough, because a
/// child process shares it between fork and exec.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // A failure is harmless: closing the file releases the lock a moment later.
        let _ = self.0.unlock();
    }
}

impl DataDir {
    /// Creates the directory if it is missing, readable by this user only, and locks it.
    ///
    /// The lock belongs to the open file, not to the PID written in it. So a PID that is stale, reused or
    /// from another container never blocks a start.
    ///
    /// # Errors
    /// [`StorageError::Refused`] with the holder's PID when another process has the lock.
    /// [`StorageError::Io`] when a system call fails.
    pub fn open(path: &Path) -> Result<DataDir, StorageError> {
        make_directory(path).map_err(io_error("make the working directory", path.display()))?;
        let handle = File::open(path).map_err(io_error("open the working directory", path.display()))?;
        refuse_foreign_files(path)?;
        os::files::avoid_copy_on_write(&handle);

        let lock = lock(path)?;
        Ok(DataDir::new(path, handle, true, Some(lock)))
    }

    /// Locks an existing directory for reading. Nothing is changed, not even the PID in the lock file.
    ///
    /// # Errors
    /// As [`DataDir::open`].
    pub fn open_to_read(path: &Path) -> Result<DataDir, StorageError> {
        let handle = File::open(path).map_err(io_error("open", path.display()))?;
        let lock_path = path.join(LOCK_NAME);
        let lock = match File::open(&lock_path) {
            // A shared lock, because NFS gives an exclusive one only on a file that is open for writing.
            Ok(file) => Some(take_lock(file, path, false)?),
            // A node creates the lock file first, so none has run here.
            Err(error) if error.kind() == NotFound => None,
            Err(error) => return Err(io_error("open", lock_path.display())(error)),
        };
        Ok(DataDir::new(path, handle, false, lock))
    }

    /// Checks whether the node with this name may start in a directory, as far as that is possible without
    /// opening it.
    ///
    /// # Errors
    /// [`StorageError::Refused`], with the same text as [`DataDir::open`] or the start would give.
    pub fn check(path: &Path, identity: &str) -> Result<(), StorageError> {
        match refuse_foreign_files(path) {
            Err(error @ StorageError::Refused(_)) => Err(error),
            // Other errors mean that the directory does not exist yet, or that only the node's user may read
            // it.
            _ => check_owner(path, identity),
        }
    }

    /// Whether the directory has any file of a node, even if no node could start there.
    #[must_use]
    pub(crate) fn has_data(path: &Path) -> bool {
        let Ok(entries) = fs::read_dir(path) else { return false };
        for entry in entries.flatten() {
            let name = entry.file_name();
            if let Some(name) = name.to_str()
                && is_known_name(name)
            {
                return true;
            }
        }
        false
    }

    /// Removes all files of the node.
    ///
    /// # Errors
    /// When a system call fails.
    pub fn clear(&mut self) -> io::Result<()> {
        for name in self.list()? {
            if is_known_name(&name) {
                self.remove(&name)?;
            }
        }
        Ok(())
    }

    fn new(path: &Path, handle: File, is_writable: bool, lock: Option<File>) -> DataDir {
        DataDir {
            path: path.to_path_buf(),
            absolute_path: std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf()),
            handle: Arc::new(handle),
            is_writable,
            opened: Instant::now(),
            _lock: lock.map(|file| Arc::new(Lock(file))),
        }
    }

    fn assert_writable(&self) {
        assert!(self.is_writable, "a directory that was opened for reading is never changed");
    }

    fn open_file(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let access = if self.is_writable { OFlags::RDWR } else { OFlags::RDONLY };
        Ok(openat(&self.handle, name, access | flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?.into())
    }
}

/// Refuses a first start in a directory with other files, because a node creates and removes files freely.
/// Hidden files are allowed, and so are names that begin with `keva`, such as its configuration or its log.
fn refuse_foreign_files(path: &Path) -> Result<(), StorageError> {
    if path.join(IDENTITY_NAME).exists() {
        return Ok(());
    }

    let names = all_names(path).map_err(io_error("list the files in", path.display()))?;
    if let Some(name) = names.iter().find(|name| !is_expected_name(name)) {
        return Err(StorageError::Refused(format!(
            "the working directory {} has files that are not Keva's, such as {name:?}: give this node its \
             own directory",
            path.display()
        )));
    }
    Ok(())
}

/// The names in a directory, even those that are not UTF-8.
fn all_names(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name();
        names.push(name.to_string_lossy().into_owned());
    }
    Ok(names)
}

fn is_expected_name(name: &str) -> bool {
    name.starts_with('.')
        || name.starts_with("keva")
        || ["lost+found", LOCK_NAME].contains(&name)
        || is_known_name(name)
}

/// Creates the directory and its parents, and syncs every name that may be new.
fn make_directory(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    }
    for name in unsynced_names(path) {
        sync_name(name)?;
    }
    Ok(())
}

/// `path` and its parents, if their names may not be durable. That is the case until a first start has
/// completed: an earlier attempt may have been interrupted right after creating them.
fn unsynced_names(path: &Path) -> Vec<&Path> {
    if path.join(IDENTITY_NAME).exists() {
        return Vec::new();
    }
    path.ancestors().filter(|ancestor| ancestor.file_name().is_some()).collect()
}

fn lock(directory: &Path) -> Result<File, StorageError> {
    let path = directory.join(LOCK_NAME);
    let file = private_file().open(&path).map_err(io_error("open", path.display()))?;
    let mut file = take_lock(file, directory, true)?;

    let written = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    let written = written.map_err(io_error("write", path.display()));
    // The PID is only informational, so a node on a full disk starts without it.
    if let Err(error) = written
        && !error.is_disk_full()
    {
        return Err(error);
    }
    Ok(file)
}

/// Locks the file: `exclusive` for a node, shared for a reader.
fn take_lock(mut file: File, directory: &Path, exclusive: bool) -> Result<File, StorageError> {
    let locked = if exclusive { file.try_lock() } else { file.try_lock_shared() };
    match locked {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            let holder = lock_holder(&mut file);
            let advice = if exclusive { ", or give this node a directory of its own" } else { "" };
            Err(StorageError::Refused(format!(
                "the working directory {} is in use by {holder}: stop it first{advice}",
                directory.display()
            )))
        }
        Err(TryLockError::Error(source)) => {
            Err(io_error("lock", directory.join(LOCK_NAME).display())(source))
        }
    }
}

/// Names the process that has the lock, for a message.
fn lock_holder(file: &mut File) -> String {
    let mut text = String::new();
    // A failure to read the PID must not hide the real error.
    let _ = file.read_to_string(&mut text);
    match text.trim().parse::<u32>() {
        Ok(pid) => format!("process {pid}"),
        Err(_) => String::from("another process"),
    }
}

/// Options to read and write a file, created if it is missing, for this user only.
fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    options
}

/// Grows a file from `from` to `size` bytes and allocates all of it, so that neither a later write nor a read
/// through a map can run out of space.
fn allocate(file: &File, from: usize, size: usize) -> io::Result<()> {
    if size == from {
        return Ok(());
    }
    match os::files::allocate(file, from as u64, (size - from) as u64) {
        // This file system cannot preallocate; writing zeros allocates the space.
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            let zeros = vec![0; CHUNK_BYTES.min(size - from)];
            for (offset, len) in chunks(from, size) {
                file.write_all_at(&zeros[..len], offset as u64)?;
            }
            Ok(())
        }
        result => result,
    }
}

impl Directory for DataDir {
    type Region = MappedFile;
    type Writer = Arc<File>;

    fn path(&self, name: &str) -> String {
        self.path.join(name).display().to_string()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.handle)? {
            // Keva creates no names that are not UTF-8.
            if let Ok(name) = entry?.file_name().to_str()
                && !matches!(name, "." | "..")
            {
                names.push(name.to_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    fn create(&mut self, name: &str, size: usize) -> io::Result<MappedFile> {
        self.assert_writable();
        let file = self.open_file(name, OFlags::CREATE | OFlags::TRUNC)?;

        let mapped = allocate(&file, 0, size).and_then(|()| MappedFile::map(file));
        if mapped.is_err() {
            // A partly allocated file would waste space. Report the first error, not one from the cleanup.
            let _ = unlinkat(&self.handle, name, AtFlags::empty());
        }
        mapped
    }

    fn open(&mut self, name: &str) -> io::Result<MappedFile> {
        let file = self.open_file(name, OFlags::empty())?;
        MappedFile::open(file)
    }

    fn open_unread(&mut self, name: &str) -> io::Result<MappedFile> {
        let file = self.open_file(name, OFlags::empty())?;
        MappedFile::map(file)
    }

    fn lacks(&self, name: &str) -> bool {
        matches!(statat(&self.handle, name, AtFlags::empty()), Err(Errno::NOENT | Errno::STALE))
    }

    fn is_replaced(&self, name: &str, file: &Arc<File>) -> bool {
        let Ok(named) = statat(&self.handle, name, AtFlags::empty()) else { return false };
        fstat(file).is_ok_and(|open| open.st_ino != named.st_ino)
    }

    fn is_path_replaced(&self) -> bool {
        let Ok(named) = fs::metadata(&self.absolute_path) else { return false };
        self.handle.metadata().is_ok_and(|open| open.dev() != named.dev() || open.ino() != named.ino())
    }

    fn create_scratch(&mut self, size: usize) -> io::Result<MappedFile> {
        let file = os::files::create_scratch("segment")?;
        file.set_len(size as u64)?;
        MappedFile::map(file)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.assert_writable();
        Ok(renameat(&self.handle, from, &self.handle, to)?)
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.assert_writable();

        // The thread that unmaps a removed file must free its cached pages, which takes 20 ms for a large
        // snapshot. That would be the poll loop, so the disk thread frees them here. It is only a hint.
        if let Ok(file) = self.open_file(name, OFlags::NONBLOCK | OFlags::NOFOLLOW) {
            let _ = os::files::drop_cached_pages(file, 0, None);
        }

        match unlinkat(&self.handle, name, AtFlags::empty()).map_err(io::Error::from) {
            // An operator may have removed what was set aside.
            Err(error) if error.kind() == NotFound => Ok(()),
            result => result,
        }
    }

    fn resize(&mut self, name: &str, size: usize) -> io::Result<()> {
        self.assert_writable();
        let file = self.open_file(name, OFlags::empty())?;
        let metadata = file.metadata()?;
        let before = usize::try_from(metadata.len()).map_err(io::Error::other)?;
        if size <= before {
            return file.set_len(size as u64);
        }

        let allocated = allocate(&file, before, size);
        if allocated.is_err() {
            // Some file systems keep what they have allocated so far. Report the first error, not one from
            // the cleanup.
            let _ = file.set_len(before as u64);
        }
        allocated
    }

    fn sync(&mut self) -> io::Result<()> {
        self.handle.sync_all()
    }

    fn elapsed(&self) -> Duration {
        self.opened.elapsed()
    }

    fn space(&self) -> Option<DiskSpace> {
        let disk = rustix::fs::fstatvfs(&*self.handle).ok()?;
        Some(DiskSpace { bytes: disk.f_blocks * disk.f_frsize, free_bytes: disk.f_bavail * disk.f_frsize })
    }

    fn writer(region: &MappedFile) -> Arc<File> {
        Arc::clone(region.file())
    }

    fn helper(&self, wake: Wake) -> io::Result<Box<dyn Helper<DataDir>>> {
        let thread = DiskThread::start(self.clone(), wake)?;
        Ok(Box::new(thread))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Readers take a shared lock. They open the lock file read-only, and NFS gives such a file no exclusive lock: see
    /// flock(2).
    #[test]
    fn readers_share_the_lock() {
        let scratch = tempfile::tempdir().expect("there is space");
        let node = DataDir::open(scratch.path()).expect("no other process has the lock");
        assert!(matches!(DataDir::open_to_read(scratch.path()), Err(StorageError::Refused(_))));
        drop(node);

        let _first_reader = DataDir::open_to_read(scratch.path()).expect("no node runs");
        let _second_reader = DataDir::open_to_read(scratch.path()).expect("no node runs");
        assert!(matches!(DataDir::open(scratch.path()), Err(StorageError::Refused(_))));
    }

    /// If a first start was interrupted before the parent directories were durable, the next start syncs
    /// them.
    #[test]
    fn names_are_synced_until_the_first_start_is_complete() {
        assert_eq!(
            unsynced_names(Path::new("/srv/keva/a")),
            ["/srv/keva/a", "/srv/keva", "/srv"].map(Path::new)
        );
        assert_eq!(unsynced_names(Path::new("keva/a")), ["keva/a", "keva"].map(Path::new));

        let scratch = tempfile::tempdir().expect("there is space");
        let path = scratch.path().join("made/on/demand");
        make_directory(&path).expect("it can be made");
        assert!(unsynced_names(&path).starts_with(&[path.as_path()]));

        make_directory(&path).expect("it is there");
        fs::write(path.join(IDENTITY_NAME), "a node").expect("there is space");
        assert!(unsynced_names(&path).is_empty());
    }

    #[test]
    #[cfg_attr(posix_back_end, ignore = "it needs /proc")]
    fn a_directory_that_cannot_be_synced_is_accepted() {
        make_directory(Path::new("/proc/self")).expect("it is there");
    }
}
