//! File helpers: bounded reads, and file names that survive a power cut. Syncing a file does not sync its
//! name: fsync(2).
//!
//! Backups, secrets and access files are also written to USB sticks and network shares. These may have no
//! locks, no permissions and no syncs, and may show every file with the same owner. So a missing feature is
//! never an error here.

use std::fs::{self, File, Metadata, TryLockError};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use crate::common::os;

/// The bit of a mode that lets only the owner of a file delete it from a directory.
const STICKY_BIT: u32 = 0o1000;

/// Largest file of settings, secrets, certificates or credentials, in bytes. A larger one was named by
/// mistake.
pub(crate) const SMALL_FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads a file that has at most [`SMALL_FILE_BYTES_MAX`] bytes.
///
/// # Errors
/// The file cannot be opened or read. [`ErrorKind::FileTooLarge`] if it is longer.
pub(crate) fn read_small(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(SMALL_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > SMALL_FILE_BYTES_MAX {
        let problem =
            format!("it is longer than {SMALL_FILE_BYTES_MAX} bytes, so it is probably the wrong file");
        return Err(io::Error::new(ErrorKind::FileTooLarge, problem));
    }
    Ok(bytes)
}

/// The path with `suffix` appended: a name for a temporary file on the same file system.
#[must_use]
pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// Creates a file that only its owner can read, where the file system has permissions.
///
/// # Errors
/// The name exists, even as a symbolic link, or the file cannot be created.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// The metadata that a private file gets if this user creates it beside `path`. A file system may ignore the mode, or
/// map the user to another one.
///
/// # Errors
/// No file can be created there.
pub(crate) fn probe_new_file(path: &Path) -> io::Result<Metadata> {
    let probe = tempfile::Builder::new().prefix("keva-").suffix(".tmp").tempfile_in(directory_of(path))?;
    probe.as_file().metadata()
}

/// Locks the file that was opened at `path`. Returns `false` if another process has the lock, or has renamed or removed
/// the file before it released the lock. On a file system without locks, the lock counts as taken successfully.
#[must_use]
pub(crate) fn claim(file: &File, path: &Path) -> bool {
    if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        return false;
    }
    has_name(file, path)
}

/// Whether `path` still names this file.
#[must_use]
pub(crate) fn has_name(file: &File, path: &Path) -> bool {
    let Ok(opened) = file.metadata() else { return false };
    let Ok(named) = path.symlink_metadata() else { return false };
    opened.ino() == named.ino()
}

/// Gives a file the owner and the permissions of `old`. Asks only for what differs.
///
/// # Errors
/// This user or this file system cannot make the change.
pub(crate) fn inherit_permissions(file: &File, old: &Metadata) -> io::Result<()> {
    let current = file.metadata()?;
    if current.uid() != old.uid() || current.gid() != old.gid() {
        fchown(file, Some(old.uid()), Some(old.gid()))?;
    }
    if current.mode() != old.mode() {
        file.set_permissions(old.permissions())?;
    }
    Ok(())
}

/// Why a complete file did not take the place of another.
#[derive(Debug)]
pub(crate) struct ReplaceError {
    /// The error of the system.
    pub cause: io::Error,
    /// The old content may be lost, so the caller must keep the new file.
    pub is_target_touched: bool,
}

impl ReplaceError {
    fn untouched(cause: io::Error) -> ReplaceError {
        ReplaceError { cause, is_target_touched: false }
    }

    fn touched(cause: io::Error) -> ReplaceError {
        ReplaceError { cause, is_target_touched: true }
    }
}

/// Gives the complete file `from` the name `to`, durably.
///
/// Some shares cannot rename onto an existing file, and a file that is mounted into a container cannot be
/// replaced. Then this falls back to [`overwrite`].
///
/// # Errors
/// The file cannot be put there. `from` is unchanged, unless only the last sync has failed.
pub(crate) fn replace(from: &Path, to: &Path) -> Result<(), ReplaceError> {
    match fs::rename(from, to) {
        Ok(()) => sync_name(to).map_err(ReplaceError::touched),
        Err(error) => replace_without_rename(from, to, error),
    }
}

/// Overwrites `to` if that is safe after a rename has failed with `error`.
fn replace_without_rename(from: &Path, to: &Path, error: io::Error) -> Result<(), ReplaceError> {
    // Overwriting on a disk that is full or broken could destroy the old content.
    let is_refused = is_unsupported(&error)
        || matches!(
            error.kind(),
            ErrorKind::AlreadyExists | ErrorKind::ResourceBusy | ErrorKind::CrossesDevices
        );
    let Ok(new) = from.metadata() else { return Err(ReplaceError::untouched(error)) };
    let Ok(old) = to.symlink_metadata() else { return Err(ReplaceError::untouched(error)) };
    if !is_refused || !old.is_file() {
        return Err(ReplaceError::untouched(error));
    }

    // In a directory such as /tmp, any user could have created the file to read the content.
    if new.uid() != old.uid() && is_sticky(directory_of(to)) {
        let problem = "it belongs to another user, in a shared directory; name another file";
        return Err(ReplaceError::untouched(io::Error::other(problem)));
    }
    overwrite(from, to)
}

fn is_sticky(directory: &Path) -> bool {
    let Ok(metadata) = directory.metadata() else { return false };
    metadata.mode() & STICKY_BIT != 0
}

/// Copies `from` into the existing file `to`, which keeps its owner and permissions, and removes `from`. That
/// is not atomic, so the space is reserved first, and `from` stays until the copy is durable.
///
/// # Errors
/// A file cannot be read or written.
pub(crate) fn overwrite(from: &Path, to: &Path) -> Result<(), ReplaceError> {
    let mut source = File::open(from).map_err(ReplaceError::untouched)?;
    let mut target = File::options().write(true).open(to).map_err(ReplaceError::untouched)?;
    let old_bytes = target.metadata().map_err(ReplaceError::untouched)?.len();
    let new_bytes = source.metadata().map_err(ReplaceError::untouched)?.len();

    if let Err(cause) = reserve(&mut target, old_bytes, new_bytes) {
        // This frees the part that was reserved.
        let _ = target.set_len(old_bytes);
        let is_restored = target.metadata().is_ok_and(|metadata| metadata.len() == old_bytes);
        return Err(ReplaceError { cause, is_target_touched: !is_restored });
    }

    io::copy(&mut source, &mut target).map_err(ReplaceError::touched)?;
    if new_bytes < old_bytes {
        target.set_len(new_bytes).map_err(ReplaceError::touched)?;
    }
    sync(&target).map_err(ReplaceError::touched)?;
    fs::remove_file(from).map_err(ReplaceError::touched)
}

/// Reserves the space that a file needs to grow from `old_bytes` to `new_bytes`. Its first `old_bytes` stay
/// as they are.
fn reserve(file: &mut File, old_bytes: u64, new_bytes: u64) -> io::Result<()> {
    match os::files::reserve(file, new_bytes) {
        Err(error) if is_unsupported(&error) => {}
        result => return result,
    }

    // Written bytes take the space on such a file system. A share may report a full disk only at the sync.
    file.seek(SeekFrom::Start(old_bytes))?;
    let added_bytes = new_bytes.saturating_sub(old_bytes);
    let mut zeros = io::repeat(0).take(added_bytes);
    io::copy(&mut zeros, file)?;
    sync(file)?;
    file.rewind()
}

/// Makes the content of a file durable, where the file system can.
///
/// # Errors
/// The sync fails.
pub(crate) fn sync(file: &File) -> io::Result<()> {
    match os::files::sync_where_possible(file) {
        Err(error) if matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::InvalidInput) => Ok(()),
        result => result,
    }
}

/// Makes the name of a file durable.
///
/// # Errors
/// The sync fails. A directory that is unreadable or does not support syncing is not an error, because the
/// file itself is complete.
pub(crate) fn sync_name(path: &Path) -> io::Result<()> {
    match File::open(directory_of(path)).and_then(|directory| os::files::sync_where_possible(&directory)) {
        Err(error) if is_unsupported(&error) => Ok(()),
        result => result,
    }
}

fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Whether this is one of the errors by which file systems say that they lack a feature.
fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::InvalidInput | ErrorKind::PermissionDenied)
}
