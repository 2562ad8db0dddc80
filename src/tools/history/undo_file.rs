//! Saves the old values that a failed undo has read but not written.
//!
//! A cluster that runs out of memory or disk space drops its history first, and the undo's own writes push
//! changes out too. So this process may have the last copy of those values.

use std::io::{self, Write as _};
use std::path::PathBuf;

use crate::client::transaction::Operation;
use crate::common::limits::{BACKUP_BEGINNING, BACKUP_FORMAT_VERSION};
use crate::common::util::files::sync;
use crate::tools::history::undo_plan::{UndoStep, old_value};

/// Writes the old values of these steps as a backup that only this user can read, and returns its path.
pub(super) fn save(revision: u64, steps: &[&UndoStep<'_>]) -> io::Result<PathBuf> {
    let keys = steps.len();
    let mut text =
        format!("{BACKUP_BEGINNING}{BACKUP_FORMAT_VERSION},\"revision\":{revision},\"keys\":{keys}}}\n");
    for step in steps {
        let (old, value) = old_value(step.change).expect("the caller passes only steps with a value");
        let put = Operation::put(&step.change.key, value, old.content_type.as_deref(), old.ttl);
        text += &String::from_utf8_lossy(put.json());
        text.push('\n');
    }
    let checksum = crc32c::crc32c(text.as_bytes());
    text += &format!("{{\"crc32c\":\"{checksum:08x}\"}}\n");

    let mut file = tempfile::NamedTempFile::with_prefix(format!("keva-undo-{revision}-"))?;
    file.write_all(text.as_bytes())?;
    sync(file.as_file())?;
    let (_, path) = file.keep()?;
    Ok(path)
}
