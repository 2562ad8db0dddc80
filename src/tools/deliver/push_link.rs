//! `keva push --follow-links`: reads the file that a symbolic link leads to.
//!
//! A ConfigMap volume of Kubernetes consists of links. Its folder `..data` has the plain files, and can be
//! pushed without this option.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, open};
use rustix::io::Errno;

/// A file of a push. For a link, it is the file at the end of all links.
pub(super) struct SourceFile {
    pub(super) path: PathBuf,
    pub(super) content: Vec<u8>,
    pub(super) mode: u32,
}

/// Reads the file that a link leads to, up to one byte more than `bytes_max`. The text of an error continues a sentence
/// that begins with the link's path.
pub(super) fn read_target(link: &Path, bytes_max: usize) -> Result<SourceFile, String> {
    // Check the type first, because opening a device can have side effects.
    check_kind(&fs::metadata(link).map_err(describe_error)?)?;
    let path = link.canonicalize().map_err(describe_error)?;

    // The file may have been replaced since that check.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let opened = open(&path, flags, Mode::empty()).map_err(io::Error::from);
    let file = File::from(opened.map_err(describe_error)?);
    let metadata = file.metadata().map_err(describe_error)?;
    check_kind(&metadata)?;

    let mut content = Vec::new();
    file.take(bytes_max as u64 + 1).read_to_end(&mut content).map_err(describe_error)?;
    Ok(SourceFile { path, content, mode: metadata.mode() })
}

fn check_kind(target: &Metadata) -> Result<(), String> {
    if target.is_file() {
        return Ok(());
    }
    let kind = if target.is_dir() { "a folder" } else { "a device, a pipe or a socket" };
    Err(format!("is a link to {kind}, and --follow-links follows only links to files; use --exclude"))
}

fn describe_error(error: io::Error) -> String {
    match Errno::from_io_error(&error) {
        Some(Errno::NOENT | Errno::NOTDIR) => {
            String::from("is a link to a file that does not exist; correct the link, or use --exclude")
        }
        Some(Errno::LOOP) => String::from("is in a loop of links; correct the link, or use --exclude"),
        _ => format!("is a link to a file that cannot be read: {error}; correct that, or use --exclude"),
    }
}
