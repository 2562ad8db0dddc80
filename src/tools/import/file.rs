//! Reads the keys of a file or of standard input.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use crate::common::config::units::show_bytes;
use crate::common::mark;
use crate::tools::import::entry::{Completeness, Entry};
use crate::tools::import::format::{LowercaseWarning, ReadOptions};

/// The maximum size of a file. All its keys are in memory, because a pipe cannot be read a second time.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// The keys of a file, with the names that they have there.
pub(crate) struct ParsedFile {
    pub(crate) entries: Vec<Entry>,
    pub(super) completeness: Completeness,
    /// The signs that the file lacks keys, or was misread.
    pub(crate) suspicions: Vec<String>,
}

pub(super) fn is_standard_input(path: &Path) -> bool {
    path == Path::new("-")
}

/// What messages call the file.
pub(crate) fn input_name(path: &Path) -> String {
    if is_standard_input(path) { "standard input".into() } else { path.to_string_lossy().into_owned() }
}

impl ParsedFile {
    /// Reads and parses a file. It leaves out the marks of large changes.
    pub(crate) fn read(
        path: &Path,
        options: &ReadOptions,
        lowercase: LowercaseWarning,
    ) -> Result<ParsedFile, String> {
        let bytes = read_bytes(path).map_err(|error| error.to_string())?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!(
                "it is longer than {}; export one prefix at a time",
                show_bytes(FILE_BYTES_MAX)
            ));
        }
        if bytes.starts_with(b"\x1f\x8b") {
            return Err(String::from("it is compressed; unpack it first, with gunzip"));
        }

        let mut suspicions = Vec::new();
        let (mut entries, completeness) = options.read(path, &bytes, lowercase, &mut suspicions)?;
        for entry in entries.extract_if(.., |entry| mark::is_mark(&entry.key, entry.content_type.as_deref()))
        {
            suspicions.push(mark::describe_copy("export", &entry.key));
        }
        Ok(ParsedFile { entries, completeness, suspicions })
    }
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if is_standard_input(path) {
        io::stdin().lock().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    } else {
        File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}
