//! Starts the user's command in the place of this process, and reports a command that cannot be started.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use rustix::io::Errno;

use crate::tools::failure::{DETAILED_CODES_VARIABLE, EXIT_NOT_FOUND, EXIT_NOT_STARTED, Failure};
use crate::tools::terminal::log_file::flush_warnings;

/// Becomes the command `words`, with the same process ID. Returns only if that fails.
pub(crate) fn replace_process(
    words: &[OsString],
    prepare: impl FnOnce(&mut Command) -> &mut Command,
) -> Failure {
    let (program, arguments) = words.split_first().expect("the command line requires a command");
    flush_warnings();
    let error = prepare(Command::new(program).args(arguments).env_remove(DETAILED_CODES_VARIABLE)).exec();
    start_failure(program, &error)
}

pub(super) fn start_failure(program: &OsStr, error: &io::Error) -> Failure {
    let code = if error.kind() == ErrorKind::NotFound { EXIT_NOT_FOUND } else { EXIT_NOT_STARTED };
    let mut reason = format!("cannot start {}: {error}; nothing was done", program.display());
    if Errno::from_io_error(error) == Some(Errno::NOEXEC) {
        reason +=
            "; a script must begin with a line such as #!/bin/sh, and a program must fit this processor";
    } else if code == EXIT_NOT_FOUND
        && program.as_encoded_bytes().contains(&b'/')
        && Path::new(program).exists()
    {
        reason += "; the file exists, so check its #! line for a missing program or a Windows line end";
    }
    Failure::Reported { code, reason }
}
