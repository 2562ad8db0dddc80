//! The directory `/run/keva-SERVICE`, whose files tell systemd and Keva's processes the state of a group.
//!
//! It is in memory, so a host boots without it.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::tools::failure::Failure;

/// The path of the directory, without the name of the service.
pub(super) const DIRECTORY_PREFIX: &str = "/run/keva-";
/// The file that `keva lock` keeps locked.
const WRAPPER_LOCK: &str = "wrapper.lock";
/// The file that the runner keeps locked.
const RUNNER_LOCK: &str = "runner.lock";

/// A file that states a fact by existing.
#[derive(Clone, Copy)]
pub(super) enum Marker {
    /// The guards let the units start. The file has the lock's revision, unless an operator has created it.
    Held,
    /// The runner has started the last unit.
    Started,
    /// A runner has begun, and the units have not been stopped since. `keva-scsi` then requires a revision.
    Unfinished,
}

/// The directory of one group. It need not exist.
pub(super) struct GroupDirectory(PathBuf);

impl GroupDirectory {
    pub(super) fn of(service: &str) -> GroupDirectory {
        GroupDirectory(PathBuf::from(format!("{DIRECTORY_PREFIX}{service}")))
    }

    pub(super) fn path_of(&self, marker: Marker) -> PathBuf {
        self.0.join(match marker {
            Marker::Held => "held",
            Marker::Started => "started",
            Marker::Unfinished => "unfinished",
        })
    }

    pub(super) fn has(&self, marker: Marker) -> bool {
        self.path_of(marker).exists()
    }

    pub(super) fn set(&self, marker: Marker) -> Result<(), Failure> {
        self.create(&self.path_of(marker))?;
        Ok(())
    }

    /// Writes the lock's revision into the new file `held`, from which `keva-scsi` makes the key of a reservation.
    pub(super) fn write_revision(&self, revision: &str) -> Result<(), Failure> {
        let path = self.path_of(Marker::Held);
        writeln!(self.create(&path)?, "{revision}").map_err(|error| unusable(&path, &error))
    }

    pub(super) fn clear(&self, marker: Marker) -> Result<(), Failure> {
        let path = self.path_of(marker);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(unusable(&path, &error)),
            _ => Ok(()),
        }
    }

    /// Reserves the group for this `keva lock`, until the file is closed. A second one would stop the first one's units.
    pub(super) fn reserve(&self) -> Result<File, Failure> {
        self.try_lock(WRAPPER_LOCK, File::try_lock)?.ok_or_else(|| {
            Failure::failed("another keva lock already runs this service on this host; stop that one first")
        })
    }

    /// Shows that the runner lives, until the file is closed. It first waits for a stop command that is under way.
    pub(super) fn lock_as_runner(&self) -> Result<File, Failure> {
        let path = self.0.join(RUNNER_LOCK);
        let file = self.create(&path)?;
        file.lock().map_err(|error| unusable(&path, &error))?;
        Ok(file)
    }

    /// Keeps a runner from beginning, until the file is closed. `None` if a runner lives.
    pub(super) fn exclude_runner(&self) -> Result<Option<File>, Failure> {
        self.try_lock(RUNNER_LOCK, File::try_lock_shared)
    }

    fn try_lock(
        &self,
        name: &str,
        lock: fn(&File) -> Result<(), TryLockError>,
    ) -> Result<Option<File>, Failure> {
        let path = self.0.join(name);
        let file = self.create(&path)?;
        match lock(&file) {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(unusable(&path, &error)),
        }
    }

    /// Opens a file that only its owner can read. Any reader could lock it, and so pass for the runner.
    fn create(&self, path: &Path) -> Result<File, Failure> {
        fs::create_dir_all(&self.0).map_err(|error| unusable(&self.0, &error))?;
        File::options()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path)
            .map_err(|error| unusable(path, &error))
    }
}

fn unusable(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format!("cannot write {}: {error}; --unit needs root, and space in /run", path.display()))
}
