//! What a pull notes about its directory: the revision of the files, so that `pull --stale` never brings back older
//! ones, and that all files belong to the prefix.
//!
//! Each note is an extended attribute of the directory. A file would be seen by the programs that read the directory.

use std::fs;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, removexattr, setxattr};
use rustix::io::Errno;

use crate::tools::deliver::directory::Directory;
use crate::tools::deliver::prefix::Prefix;
use crate::tools::deliver::pull::options::FileOptions;
use crate::tools::mistakes::files::describe_special_directory;

const DIGITS_MAX: usize = 20;
const REVISION: &str = "user.keva.revision";
/// The attribute that marks a directory as holding only the files of one prefix. Its value is empty.
const MIRROR: &str = "user.keva.mirror";

/// Records the result of one pull, such as its revision, in extended attributes of the directory.
pub(super) struct Notes<'a> {
    options: &'a FileOptions,
    directory: &'a Directory,
    revision: u64,
    was_pulled: bool,
    needs_revision: bool,
}

impl<'a> Notes<'a> {
    pub(super) fn new(
        options: &'a FileOptions,
        directory: &'a Directory,
        revision: u64,
        has_changes: bool,
    ) -> Notes<'a> {
        let pulled = pulled_revision(&options.directory, &options.prefix);
        // A new attribute would wake the programs that watch the directory.
        let is_unchanged = !has_changes && pulled.is_some_and(|old| old <= revision);
        Notes {
            options,
            directory,
            revision,
            was_pulled: pulled.is_some(),
            needs_revision: options.stale || !is_unchanged,
        }
    }

    /// Updates the recorded revision before the files change, so that no file is newer than it after a power cut.
    pub(super) fn record_before_change(&self) {
        if self.needs_revision && self.was_pulled {
            record_revision(self.directory, &self.options.prefix, self.revision);
        }
    }

    pub(super) fn record_after_change(&self, has_deleted: bool) {
        // Files that were spared are still of an unknown revision.
        if self.needs_revision && has_deleted == self.options.delete {
            record_revision(self.directory, &self.options.prefix, self.revision);
        }
        if has_deleted && describe_special_directory(&self.options.directory).is_some() {
            record_mirror(self.directory, &self.options.prefix);
        }
    }
}

/// The name of an extended attribute for this prefix. Each prefix has its own, because several may share a directory.
/// The name contains a checksum of the prefix, because the prefix itself can be too long.
fn attribute(note: &str, prefix: &Prefix) -> String {
    format!("{note}.{:08x}", crc32c::crc32c(prefix.0.as_bytes()))
}

/// The revision that a pull has recorded for the directory, or `None` if there is none, or the directory is empty.
pub(super) fn pulled_revision(directory: &Path, prefix: &Prefix) -> Option<u64> {
    fs::read_dir(directory).ok()?.next()?.ok()?;
    let mut digits = [0; DIGITS_MAX];
    let length = getxattr(directory, attribute(REVISION, prefix), &mut digits).ok()?;
    str::from_utf8(&digits[..length]).ok()?.parse().ok()
}

/// Whether the directory is known to have had no pull of this prefix. A file system without attributes cannot tell.
pub(super) fn is_first_pull(directory: &Path, prefix: &Prefix) -> bool {
    getxattr(directory, attribute(REVISION, prefix), &mut [0; DIGITS_MAX]) == Err(Errno::NODATA)
}

/// Stores the revision in an attribute of the directory. A failure is ignored, because `--stale` leaves files of an
/// unknown revision alone.
fn record_revision(directory: &Directory, prefix: &Prefix, revision: u64) {
    let top = Path::new("");
    let path = directory.full_path(top);
    if pulled_revision(&path, prefix) == Some(revision) {
        return;
    }

    let name = attribute(REVISION, prefix);
    if setxattr(&path, &name, revision.to_string().as_bytes(), XattrFlags::empty()).is_err() {
        let _ = removexattr(&path, &name);
    }
    let _ = directory.sync_folder(top);
}

/// Whether a `pull --delete` of this prefix has left only its own files in the directory.
pub(super) fn is_mirror(directory: &Path, prefix: &Prefix) -> bool {
    getxattr(directory, attribute(MIRROR, prefix), &mut [0; DIGITS_MAX]).is_ok()
}

/// Marks the directory as holding only the files of this prefix. A failure is ignored: a later deletion then needs
/// `--force`, and says so.
fn record_mirror(directory: &Directory, prefix: &Prefix) {
    let top = Path::new("");
    let path = directory.full_path(top);
    if !is_mirror(&path, prefix) {
        let _ = setxattr(&path, attribute(MIRROR, prefix), &[], XattrFlags::empty());
        let _ = directory.sync_folder(top);
    }
}
