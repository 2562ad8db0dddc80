//! Runs a program of the system to its end, and reads its output.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::ops::ControlFlow;
use std::time::Duration;

use crate::common::os::files::create_scratch;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::script::Run;
use crate::tools::process::signals::Signals;

/// How long a program such as `id` may take to answer.
pub(crate) const TOOL_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum output that is read. The properties of a systemd unit take about 8 KiB.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// Runs the program `words` to its end, and returns its standard output. If the program fails, the error has its
/// standard error.
pub(crate) fn capture(words: &[&str], timeout: Duration, signals: &Signals) -> io::Result<String> {
    capture_with(words, timeout, |deadline| {
        Job::new(signals).wait(deadline);
        ControlFlow::Continue(())
    })
}

/// Like [`capture`], for any thread. `wait` pauses at most until the given time, and may cancel the program.
pub(crate) fn capture_with(
    words: &[&str],
    timeout: Duration,
    wait: impl Fn(BootTime) -> ControlFlow<()>,
) -> io::Result<String> {
    // Unlike a pipe, a file needs no reader while the program runs.
    let output = create_scratch("keva-output")?;
    let errors = create_scratch("keva-errors")?;
    let child_output = output.try_clone()?;
    let child_errors = errors.try_clone()?;
    let run = Run::start_program(words, timeout, |process| process.stdout(child_output).stderr(child_errors))
        .map_err(io::Error::other)?;

    let failure = loop {
        match run.result() {
            Some(Ok(())) => return read_text(output),
            Some(Err(failure)) => break failure,
            None if wait(run.deadline()).is_break() => return Err(io::ErrorKind::Interrupted.into()),
            None => {}
        }
    };
    let message = read_text(errors)?;
    if message.trim().is_empty() {
        return Err(io::Error::other(failure));
    }
    Err(io::Error::other(message.trim().replace('\n', " ")))
}

fn read_text(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
