//! File helpers: bounded reads, and file names that survive a power cut. Syncing a file does not sync its name: fsync(2).
//!
//! Backups, secrets and access files are also written to USB sticks and network shares. These may have no locks, no
//! permissions and no syncs, and may show every file with the same owner. So a missing feature is never an error here.

use std::fs::{self, File, Metadata, TryLockError};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

/// Largest file of settings, secrets, certificates or credentials, in bytes. A larger one was named by mistake.
pub const SMALL_FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads a file that has at most [`SMALL_FILE_BYTES_MAX`] bytes.
///
/// # Errors
/// The file cannot be opened or read. [`ErrorKind::FileTooLarge`] if it is longer.
pub fn read_small(path: &Path) -> io::Result<Vec<u8>> {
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
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    [path.as_os_str(), suffix.as_ref()].join(std::ffi::OsStr::new("")).into()
}

/// Creates a file that only its owner can read, where the file system has permissions.
///
/// # Errors
/// The name exists, even as a symbolic link, or the file cannot be created.
pub fn create_private(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Locks the file that was opened at `path`. Returns `false` if another process has the lock, or has renamed or removed the
/// file before it released the lock. A file system without locks stops no process.
#[must_use]
pub fn claim(file: &File, path: &Path) -> bool {
    !matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && has_name(file, path)
}

/// Whether `path` still names this file.
#[must_use]
pub fn has_name(file: &File, path: &Path) -> bool {
    match (file.metadata(), path.symlink_metadata()) {
        (Ok(own), Ok(named)) => own.ino() == named.ino(),
        _ => false,
    }
}

/// Gives a file the owner and the permissions of `old`. Asks only for what differs.
///
/// # Errors
/// This user or this file system cannot make the change.
pub fn inherit_permissions(file: &File, old: &Metadata) -> io::Result<()> {
    let own = file.metadata()?;
    if own.uid() != old.uid() || own.gid() != old.gid() {
        fchown(file, Some(old.uid()), Some(old.gid()))?;
    }
    if own.mode() != old.mode() {
        file.set_permissions(old.permissions())?;
    }
    Ok(())
}

/// Gives the complete file `from` the name `to`, durably.
///
/// Some shares cannot rename onto an existing file, and a file that is mounted into a container cannot be replaced. Then
/// this falls back to [`overwrite`], unless that would show the content to another user.
///
/// # Errors
/// The file cannot be put there. `from` is unchanged, unless only the last sync has failed.
pub fn replace(from: &Path, to: &Path) -> io::Result<()> {
    let Err(error) = fs::rename(from, to) else { return sync_name(to) };

    // Overwriting on a disk that is full or broken could destroy the old content.
    let is_refused = is_unsupported(&error)
        || matches!(
            error.kind(),
            ErrorKind::AlreadyExists | ErrorKind::ResourceBusy | ErrorKind::CrossesDevices
        );
    let has_same_owner = match (from.metadata(), to.symlink_metadata()) {
        (Ok(new), Ok(old)) => old.is_file() && new.uid() == old.uid(),
        _ => false,
    };
    if is_refused && has_same_owner { overwrite(from, to) } else { Err(error) }
}

/// Copies `from` into the existing file `to`, which keeps its owner and permissions, and removes `from`. That is not atomic,
/// so `from` stays until the copy is durable.
///
/// # Errors
/// A file cannot be read or written.
pub fn overwrite(from: &Path, to: &Path) -> io::Result<()> {
    let mut source = File::open(from)?;
    let mut target = File::options().write(true).truncate(true).open(to)?;
    io::copy(&mut source, &mut target)?;
    sync(&target)?;
    fs::remove_file(from)
}

/// Makes the content of a file durable, where the file system can.
///
/// # Errors
/// The sync fails.
pub fn sync(file: &File) -> io::Result<()> {
    match file.sync_all() {
        Err(error) if matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::InvalidInput) => Ok(()),
        result => result,
    }
}

/// Makes the name of a file durable.
///
/// # Errors
/// The sync fails. A directory that is unreadable or does not support syncing is not an error, because the file itself is
/// complete.
pub fn sync_name(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match File::open(directory).and_then(|directory| directory.sync_all()) {
        Err(error) if is_unsupported(&error) => Ok(()),
        result => result,
    }
}

/// Whether this is one of the errors by which file systems say that they lack a feature.
fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::InvalidInput | ErrorKind::PermissionDenied)
}
