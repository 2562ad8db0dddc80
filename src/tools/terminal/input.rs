//! Reads values from files and standard input, and exchanges them with child processes.

use std::fs::File;
use std::io::{self, ErrorKind, PipeReader, Read, Seek as _, Write as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::io::ioctl_fionbio;

use crate::common::limits::VALUE_BYTES_MAX;
use crate::common::os::files::create_scratch;
use crate::tools::failure::Failure;
use crate::tools::terminal::readable::wait_readable;

/// How often to check whether a silent command has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the pipe must be silent after the command has exited, until its output counts as complete.
const QUIET: Duration = Duration::from_secs(1);

/// Reads a file. `None` and `-` mean standard input.
///
/// # Errors
/// The input cannot be read.
pub(crate) fn read_input(file: Option<&Path>) -> Result<Vec<u8>, Failure> {
    if let Some(path) = file
        && path != Path::new("-")
    {
        let value = File::open(path).and_then(read_value);
        return value.map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())));
    }

    let value = read_value(io::stdin().lock());
    value.map_err(|error| Failure::usage(format!("cannot read standard input: {error}")))
}

/// Reads a value, up to one byte more than the size limit. The node then reports a value that is too large.
fn read_value(input: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Refuses an empty value. It usually means that the program that should produce the value has failed.
///
/// # Errors
/// The value is empty.
pub(crate) fn refuse_empty(value: &[u8], key: &str) -> Result<(), Failure> {
    if !value.is_empty() {
        return Ok(());
    }
    let advice = "use --allow-empty to write an empty value";
    Err(Failure::usage(format!("the input is empty, so \"{key}\" was not changed; {advice}")))
}

/// Creates an anonymous file with these bytes, for use as a command's standard input. Unlike a pipe, it never blocks
/// the writer.
///
/// # Errors
/// There is not enough memory.
pub(crate) fn memory_file(bytes: &[u8]) -> Result<File, Failure> {
    create_memory_file(bytes)
        .map_err(|error| Failure::failed(format!("cannot keep a value in memory: {error}")))
}

fn create_memory_file(bytes: &[u8]) -> io::Result<File> {
    let mut file = create_scratch("value")?;
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file)
}

/// Reads a command's output until the command exits, even if its children keep the pipe open.
///
/// # Errors
/// The pipe cannot be read.
pub(crate) fn read_output(mut pipe: PipeReader, has_ended: &AtomicBool) -> io::Result<Vec<u8>> {
    ioctl_fionbio(&pipe, true)?;
    let mut bytes = Vec::new();
    let mut part = [0; 16 << 10];
    let mut is_quiet = false;

    loop {
        let is_over = has_ended.load(Ordering::SeqCst);
        match pipe.read(&mut part) {
            Ok(0) => return Ok(bytes),
            // Keep just more than the limit, so that the node reports the error.
            Ok(count) if bytes.len() <= VALUE_BYTES_MAX => {
                bytes.extend_from_slice(&part[..count]);
                is_quiet = false;
            }
            Ok(_) if is_over => return Ok(bytes),
            Ok(_) => {}
            Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                return Err(error);
            }
            Err(_) if is_quiet => return Ok(bytes),
            Err(_) => {
                // A child of the command may still be writing.
                is_quiet = is_over;
                let pause = if is_over { QUIET } else { POLL_INTERVAL };
                wait_readable(&pipe, pause);
            }
        }
    }
}
