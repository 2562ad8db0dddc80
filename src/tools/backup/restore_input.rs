//! The backup that a restore gets from standard input or a pipe.
//!
//! A restore verifies the whole backup before its first write, so it reads it several times. The content of
//! a pipe is therefore kept in memory: it may have been decrypted, and must not reach a file system.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Read, Seek as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileExt, FileTypeExt as _};
use std::panic::RefUnwindSafe;
use std::path::Path;
use std::sync::Arc;

use crate::common::config::units::show_bytes;
use crate::common::os::files::read_into_memory;
use crate::tools::terminal::output::{is_attended, warn};

/// The maximum size of a backup that is read from a pipe.
const PIPE_BYTES_MAX: u64 = 1 << 30;
const STANDARD_INPUT: &str = "-";

/// Whether the path is `-` and means standard input. An existing file named `-` takes precedence, because earlier
/// releases have restored it.
pub(super) fn is_standard_input(path: &Path) -> bool {
    path == Path::new(STANDARD_INPUT) && !path.exists()
}

/// An open backup. Each clone reads at its own position.
#[derive(Clone)]
pub(super) struct Input {
    file: Arc<dyn FileExt + Send + Sync + RefUnwindSafe>,
    position: u64,
}

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Input").field("position", &self.position).finish_non_exhaustive()
    }
}

impl PartialEq for Input {
    fn eq(&self, other: &Input) -> bool {
        Arc::ptr_eq(&self.file, &other.file) && self.position == other.position
    }
}

impl Eq for Input {}

impl Input {
    /// Opens a file, or reads a pipe to its end.
    pub(super) fn open(path: &Path) -> io::Result<Input> {
        if is_standard_input(path) {
            return Input::of_standard_input();
        }

        if path == Path::new(STANDARD_INPUT) && is_attended() {
            warn("reading the file named -, and not standard input; for a pipe, name /dev/stdin");
        }

        let file_type = fs::metadata(path)?.file_type();
        if file_type.is_file() {
            Ok(Input { file: Arc::new(File::open(path)?), position: 0 })
        } else if file_type.is_fifo() {
            Input::of_pipe(File::open(path)?, PIPE_BYTES_MAX)
        } else {
            Err(io::Error::other("it is neither a file nor a pipe; name a backup, or - for standard input"))
        }
    }

    fn of_standard_input() -> io::Result<Input> {
        let mut file = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        if file.is_terminal() {
            return Err(io::Error::other("it is a terminal; pipe a backup into the command, or name a file"));
        }
        if !file.metadata()?.is_file() {
            return Input::of_pipe(file, PIPE_BYTES_MAX);
        }

        let position = file.stream_position()?;
        Ok(Input { file: Arc::new(file), position })
    }

    fn of_pipe(pipe: impl Read, bytes_max: u64) -> io::Result<Input> {
        let without_memory =
            |error: io::Error| io::Error::other(format!("cannot read it into memory: {error}; use a file"));
        let (file, length) =
            read_into_memory("keva-restore", &mut pipe.take(bytes_max + 1)).map_err(without_memory)?;

        if length == 0 {
            return Err(io::Error::other(
                "it is empty; check whether the command before the pipe has failed",
            ));
        }
        if length > bytes_max {
            return Err(io::Error::other(format!(
                "it is longer than {}, the limit for a pipe; save it to a file, and restore that",
                show_bytes(bytes_max)
            )));
        }
        Ok(Input { file: Arc::new(file), position: 0 })
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buffer, self.position)?;
        self.position += length as u64;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_can_be_read_twice_up_to_the_limit() {
        let input = Input::of_pipe(io::repeat(b'x').take(1024), 1024).expect("it fits");
        for reader in [input.clone(), input] {
            assert_eq!(io::read_to_string(reader).expect("it is text"), "x".repeat(1024));
        }

        let error = Input::of_pipe(io::repeat(b'x'), 1024).expect_err("it has no end");
        assert!(error.to_string().contains("the limit for a pipe; save it to a file"), "{error}");
    }
}
