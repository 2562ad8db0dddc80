//! File helpers: bounded reads, and file names that survive a power cut. Syncing a file does not sync its name: fsync(2).

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

/// Reads the first `most` bytes of a file.
///
/// # Errors
/// The file cannot be opened or read.
pub fn read_at_most(path: &Path, most: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(most).read_to_end(&mut bytes).map(|_| bytes)
}

/// The path with `suffix` appended: a name for a temporary file on the same file system.
#[must_use]
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    [path.as_os_str(), suffix.as_ref()].join(std::ffi::OsStr::new("")).into()
}

/// Renames a file durably.
///
/// # Errors
/// The rename or the sync fails.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_name(to)
}

/// Makes the name of a file durable.
///
/// # Errors
/// The sync fails. A directory that is unreadable or does not support syncing is not an error, because the file itself is
/// complete.
pub fn sync_name(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match File::open(directory).and_then(|directory| directory.sync_all()) {
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => Ok(()),
        result => result,
    }
}
