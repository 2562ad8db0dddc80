//! The temporary file that becomes a backup. Its lock keeps two runs apart.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::common::util::files::{claim, create_private};
use crate::tools::process::leftover::open_leftover;

/// Creates and locks the temporary file of a backup. A file that exists is never written to: another user could have
/// created it, to read the backup.
pub(crate) fn create_temp(temp: &Path) -> io::Result<File> {
    let mut created = create_private(temp);
    if let Err(error) = &created
        && error.kind() == ErrorKind::AlreadyExists
    {
        remove_leftover(temp)?;
        created = create_private(temp);
    }

    match created {
        Ok(file) => {
            let has_lock = claim(&file, temp);
            if has_lock { Ok(file) } else { Err(busy()) }
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(busy()),
        Err(error) => Err(error),
    }
}

/// The error for a temporary file that belongs to another run.
pub(crate) fn busy() -> io::Error {
    io::Error::other("another keva backup is writing it; try again when that has finished")
}

/// Removes the file of a run that was killed.
fn remove_leftover(temp: &Path) -> io::Result<()> {
    let Ok(metadata) = temp.symlink_metadata() else { return Ok(()) };
    if !metadata.is_file() || metadata.nlink() > 1 {
        return Err(io::Error::other(
            "keva did not create this file; remove it, or use a directory of your own",
        ));
    }

    // NFS locks only files that are open for writing. A file that this user cannot open counts as unlocked:
    // if its run is still going, that run notices the removal and fails.
    let mut leftover = open_leftover(temp, File::options().write(true));
    if leftover.is_err() {
        leftover = open_leftover(temp, File::options().read(true));
    }
    if let Ok(file) = &leftover {
        let has_lock = claim(file, temp);
        if !has_lock {
            return Err(busy());
        }
    }

    fs::remove_file(temp).map_err(|error| {
        io::Error::other(format!(
            "an earlier run has left it, and it cannot be removed: {error}; remove it yourself"
        ))
    })
}
