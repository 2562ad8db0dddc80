//! Opens a file that an earlier run may have left, in a directory that other users may write.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::OFlags;

/// Opens an existing file. Another user may have put something else there, so this neither follows a symbolic
/// link nor waits for the other end of a named pipe.
pub(crate) fn open_leftover(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    options.custom_flags(flags.bits().cast_signed()).open(path)
}
