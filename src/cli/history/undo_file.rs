//! Saves the old values that a failed undo has read but not written.
//!
//! A cluster that runs out of memory or disk space drops its history first, and the undo's own writes push
//! changes out too. So this process may have the last copy of those values.

use std::env;
use std::io::{self, Write as _};
use std::path::PathBuf;

use crate::cli::history::undo_plan::Step;
use crate::cli::history::undo_writer::operation;
use crate::limits::{BACKUP_BEGINNING, BACKUP_FORMAT_VERSION};
use crate::util::entropy::random_name;
use crate::util::files::{create_private, sync};

/// Writes the old values of these steps as a backup that only this user can read, and returns its path.
pub(super) fn save(revision: u64, steps: &[&Step]) -> io::Result<PathBuf> {
    let keys = steps.len();
    let mut text =
        format!("{BACKUP_BEGINNING}{BACKUP_FORMAT_VERSION},\"revision\":{revision},\"keys\":{keys}}}\n");
    for step in steps {
        text += &String::from_utf8_lossy(operation(step).json());
        text.push('\n');
    }
    let checksum = crc32c::crc32c(text.as_bytes());
    text += &format!("{{\"crc32c\":\"{checksum:08x}\"}}\n");

    let path = env::temp_dir().join(format!("keva-undo-{revision}-{}", random_name()));
    let mut file = create_private(&path)?;
    file.write_all(text.as_bytes())?;
    sync(&file)?;
    Ok(path)
}
