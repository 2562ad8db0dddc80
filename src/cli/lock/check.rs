//! The health check of `keva hold`: a shell command that runs again and again, one run at a time.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitStatus, kill_process, kill_process_group};

use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::warn;
use crate::cli::process::running_command::descendants;
use crate::cli::process::system_signals::KillSwitch;

/// Longest pause after a failure, so that a service is announced soon after it has started.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The check and its last result.
#[derive(Debug)]
pub(super) struct Check<'a> {
    script: &'a str,
    interval: Duration,
    timeout: Duration,
    run: Option<CheckRun>,
    /// When the run is killed, or when the next one begins.
    due_at: BootTime,
    is_passing: bool,
    /// Failures are not reported before this time or the first success, because the service is still
    /// starting.
    quiet_until: BootTime,
    has_warned: bool,
}

/// One run, in a process group of its own. Dropping it kills what is left of it.
#[derive(Debug)]
struct CheckRun {
    pid: Pid,
    has_exited: bool,
    _kill_switch: Option<KillSwitch>,
}

impl Drop for CheckRun {
    fn drop(&mut self) {
        // Programs such as `timeout` leave the process group. Any of these may have just exited.
        if !self.has_exited {
            let children = descendants(self.pid, &[]);
            // The shell goes first, or it would report the end of its children.
            let _ = kill_process(self.pid, Signal::KILL);
            for pid in children {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        let _ = kill_process_group(self.pid, Signal::KILL);
    }
}

impl<'a> Check<'a> {
    /// A check for a key with this TTL. Its first run is due at once.
    pub(super) fn new(script: &'a str, ttl: Duration, interval: Option<Duration>) -> Check<'a> {
        Check {
            script,
            interval: interval.unwrap_or(ttl / 3),
            timeout: ttl / 3,
            run: None,
            due_at: BootTime::now(),
            is_passing: false,
            quiet_until: BootTime::now() + ttl,
            has_warned: false,
        }
    }

    /// Whether the last run has succeeded.
    pub(super) fn is_passing(&self) -> bool {
        self.is_passing
    }

    /// The time until [`Check::advance`] has something to do.
    pub(super) fn time_left(&self) -> Duration {
        self.due_at.time_left()
    }

    /// Kills a run that takes too long, or starts one that is due. Returns the process that it has started.
    pub(super) fn advance(&mut self) -> Option<Pid> {
        if !self.due_at.has_passed() {
            return None;
        }

        if self.run.is_some() {
            self.fail(&format!("did not end within {:.1?}", self.timeout));
        } else {
            self.start();
        }
        self.run.as_ref().map(|run| run.pid)
    }

    /// Takes note of a child process that has exited. It need not be the check.
    pub(super) fn on_exit(&mut self, pid: Pid, status: WaitStatus) {
        let Some(run) = &mut self.run else { return };
        if run.pid != pid {
            return;
        }

        run.has_exited = true;
        match status.exit_status() {
            Some(0) => self.pass(),
            Some(code) => self.fail(&format!("failed with exit code {code}")),
            None => self.fail("was ended by a signal"),
        }
    }

    fn start(&mut self) {
        let mut command = Command::new("sh");
        command.args(["-c", self.script]).stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
        let pid = match command.spawn() {
            Ok(child) => Pid::from_child(&child),
            Err(error) => return self.fail(&format!("cannot be started: {error}")),
        };

        let kill_switch = KillSwitch::new(-pid.as_raw_nonzero().get()).ok();
        self.run = Some(CheckRun { pid, has_exited: false, _kill_switch: kill_switch });
        self.due_at = BootTime::now() + self.timeout;
    }

    fn pass(&mut self) {
        if self.has_warned {
            warn("the check succeeds now");
        }

        self.run = None;
        self.due_at = BootTime::now() + self.interval;
        self.is_passing = true;
        self.has_warned = false;
    }

    fn fail(&mut self, reason: &str) {
        let is_starting = !self.is_passing && !self.quiet_until.has_passed();
        if !self.has_warned && !is_starting {
            warn(&format!("the check {reason}; the key is not held until it succeeds"));
            self.has_warned = true;
        }

        self.run = None;
        self.due_at = BootTime::now() + self.interval.min(RETRY_PAUSE_MAX);
        self.is_passing = false;
    }
}
