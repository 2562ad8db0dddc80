//! A `keva` command that runs in the background.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Instant;

use tempfile::NamedTempFile;

use support::cluster::PATIENCE;

/// Lines of output that wait to be read.
const LINES_MAX: usize = 64;

/// Dropping it kills the command.
pub struct RunningCommand {
    child: Child,
    /// Each with the time of its arrival.
    lines: Receiver<(Instant, String)>,
    errors: NamedTempFile,
}

impl RunningCommand {
    pub fn start(command: &mut Command) -> RunningCommand {
        let errors = NamedTempFile::new().expect("a scratch file");
        command.stderr(errors.reopen().expect("another handle of the file"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("keva starts");

        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let (sender, lines) = sync_channel(LINES_MAX);
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.send((Instant::now(), line)).is_err() {
                    return;
                }
            }
        });
        RunningCommand { child, lines, errors }
    }

    /// Runs a command under `keva lock` that never ends by itself. Returns when it holds the lock.
    pub fn hold_lock(mut keva: Command, key: &str, ttl: &str) -> RunningCommand {
        keva.args(["lock", key, "--ttl", ttl, "--", "sh", "-c", "echo held; exec cat"]);
        let holder = RunningCommand::start(&mut keva);
        holder.wait_for_output("held");
        holder
    }

    /// Waits for a line that contains `value`, and returns when it arrived.
    pub fn wait_for_output(&self, value: &str) -> Instant {
        while let Ok((arrival, line)) = self.lines.recv_timeout(PATIENCE) {
            if line.contains(value) {
                return arrival;
            }
        }
        panic!("keva has not printed {value}: {}", self.errors());
    }

    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("ask for the process").is_some()
    }

    /// What it has written to standard error.
    pub fn errors(&self) -> String {
        std::fs::read_to_string(self.errors.path()).expect("a scratch file")
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}
