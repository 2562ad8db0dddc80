//! Remembers the revision of a directory's files, so that `pull --stale` never brings back older ones.
//!
//! It is an extended attribute of the directory. A file would be seen by the programs that read the directory.

use std::fs;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, removexattr, setxattr};

use crate::cli::deliver::directory::Directory;
use crate::cli::deliver::prefix::Prefix;

const DIGITS_MAX: usize = 20;

/// Several prefixes may share a directory. A prefix can be too long for a name.
fn attribute(prefix: &Prefix) -> String {
    format!("user.keva.revision.{:08x}", crc32c::crc32c(prefix.0.as_bytes()))
}

/// `None` if it is unknown, or the directory was emptied.
pub(super) fn pulled_revision(directory: &Path, prefix: &Prefix) -> Option<u64> {
    fs::read_dir(directory).ok()?.next()?.ok()?;
    let mut digits = [0; DIGITS_MAX];
    let length = getxattr(directory, attribute(prefix), &mut digits).ok()?;
    str::from_utf8(&digits[..length]).ok()?.parse().ok()
}

/// A failure is no error: `--stale` leaves the files of an unknown revision alone.
pub(super) fn record_revision(directory: &Directory, prefix: &Prefix, revision: u64) {
    let top = Path::new("");
    let path = directory.full_path(top);
    if pulled_revision(&path, prefix) == Some(revision) {
        return;
    }

    let name = attribute(prefix);
    if setxattr(&path, &name, revision.to_string().as_bytes(), XattrFlags::empty()).is_err() {
        let _ = removexattr(&path, &name);
    }
    let _ = directory.sync_folder(top);
}
