//! Runs the program `systemctl`. For root, it reaches systemd even without D-Bus, as late in a shutdown.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::time::Duration;

use crate::cli::failure::Failure;
use crate::cli::process::job::Job;
use crate::cli::process::script::Run;
use crate::cli::process::signals::Signals;
use crate::cli::systemd::unit::Unit;
use crate::os::files::create_scratch;

/// How long systemd may take to answer a request that waits for no unit.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How much output is read. The properties of a unit take about 8 KiB.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;

/// The program `systemctl`, as found in `PATH`.
#[derive(Clone, Copy)]
pub(in crate::cli) struct Systemctl<'a> {
    signals: &'a Signals,
}

impl<'a> Systemctl<'a> {
    pub(in crate::cli) fn new(signals: &'a Signals) -> Systemctl<'a> {
        Systemctl { signals }
    }

    /// Reads all properties of a unit. The name may be an alias or a mount point, and may lack `.service`.
    pub(in crate::cli) fn show(self, name: &str) -> Result<Unit, Failure> {
        let output = self.run(&["show", "--", name])?;
        Unit::parse(&output).ok_or_else(|| {
            Failure::failed(format!(
                "systemctl has shown no state of {name}; check that systemd runs on this host"
            ))
        })
    }

    /// Runs a request that waits for no unit, and returns its standard output.
    pub(in crate::cli) fn run(self, arguments: &[&str]) -> Result<String, Failure> {
        self.run_within(arguments, ANSWER_TIMEOUT)
    }

    /// Like [`Systemctl::run`], with another time limit. systemd continues a job after the limit.
    pub(in crate::cli) fn run_within(self, arguments: &[&str], timeout: Duration) -> Result<String, Failure> {
        let words = [&["systemctl"], arguments].concat();
        self.capture(&words, timeout)
            .map_err(|error| Failure::failed(format!("{}: {error}", words.join(" "))))
    }

    fn capture(self, words: &[&str], timeout: Duration) -> io::Result<String> {
        // Unlike a pipe, a file needs no reader while the program runs.
        let output = create_scratch("keva-output")?;
        let errors = create_scratch("keva-errors")?;
        let child_output = output.try_clone()?;
        let child_errors = errors.try_clone()?;
        let run =
            Run::start_program(words, timeout, |process| process.stdout(child_output).stderr(child_errors))
                .map_err(io::Error::other)?;

        let failure = loop {
            match run.result() {
                Some(Ok(())) => return read_text(output),
                Some(Err(failure)) => break failure,
                None => Job::new(self.signals).wait(run.deadline()),
            }
        };
        let message = read_text(errors)?;
        if message.trim().is_empty() {
            return Err(io::Error::other(failure));
        }
        Err(io::Error::other(message.trim().replace('\n', " ")))
    }
}

fn read_text(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
