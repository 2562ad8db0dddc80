//! What `keva backup FILE` does about the file that it replaces.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use crate::common::limits::BACKUP_BEGINNING;
use crate::common::util::files::with_suffix;
use crate::tools::backup::snapshot_file::BYTE_ORDER_MARK;
use crate::tools::backup::summary::{Difference, Summary};
use crate::tools::failure::Failure;
use crate::tools::terminal::progress::ProgressMeter;

/// Whether the file exists, and is neither a backup nor what a crash leaves of one: a beginning, or zeros.
pub(super) fn has_other_content(path: &Path) -> bool {
    let Ok(file) = File::open(path) else { return false };
    let mut bytes = Vec::new();
    if file.take(BACKUP_BEGINNING.len() as u64).read_to_end(&mut bytes).is_err() {
        return false;
    }
    let beginning = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&bytes);
    !BACKUP_BEGINNING.as_bytes().starts_with(beginning) && beginning.iter().any(|byte| *byte != 0)
}

/// An old backup that got another name, because the new one lacks most of its data.
pub(super) struct SparedBackup {
    path: PathBuf,
    loss: Difference,
}

impl SparedBackup {
    /// Renames the backup at `path` if the complete backup at `new` cannot replace it.
    pub(super) fn rename_if_better(path: &Path, new: &Path) -> Result<Option<SparedBackup>, Failure> {
        let Ok(older) = Summary::read(path, ProgressMeter::start("comparing keys")) else { return Ok(None) };
        if older.is_short_lived() {
            return Ok(None);
        }
        let newer = Summary::read(new, ProgressMeter::start("comparing keys")).map_err(|error| {
            Failure::failed(format!("{} cannot be read back: {error}; check the disk", new.display()))
        })?;
        let Some(loss) = newer.loss(&older) else { return Ok(None) };

        let mut names = (1..u32::MAX).map(|number| with_suffix(path, &format!(".kept-{number}")));
        let spared = names.find(|name| name.symlink_metadata().is_err()).expect("no directory has them all");
        if let Err(error) = fs::rename(path, &spared) {
            return Err(Failure::failed(format!(
                "the new backup {} {}, which cannot be renamed: {error}. {} The new backup is in {}; to replace \
                 the old one, add --force",
                loss.comparison(),
                path.display(),
                loss.question(),
                new.display()
            )));
        }
        Ok(Some(SparedBackup { path: spared, loss }))
    }

    pub(super) fn failure(&self) -> Failure {
        Failure::failed(format!(
            "the new backup is saved, but it {} the old one, which is now {}. {} Remove that file if you do not \
             need it",
            self.loss.comparison(),
            self.path.display(),
            self.loss.question()
        ))
    }
}
