//! The health check of `keva lock` and `keva hold`: a shell command that is repeated, one run at a time.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::{Args, value_parser};
use rustix::process::{Pid, Signal, WaitStatus, kill_process, kill_process_group};

use crate::cli::duration::duration;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::warn_unless_blocked;
use crate::cli::process::running_command::RunningCommand;
use crate::cli::process::signals::Signals;
use crate::cli::process::system_signals::KillSwitch;
use crate::cli::process::tree::descendants;

/// Longest pause after a failure, so that a service is announced soon after it has started.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct CheckOptions {
    /// Keep the key only while this shell command succeeds
    #[arg(id = "check", long, value_name = "COMMAND", value_parser = check_script)]
    script: Option<String>,

    /// Time between two checks; at most 1s while the command starts or is sick [default: a third of --ttl]
    #[arg(id = "check_interval", long = "check-interval", value_name = "TIME")]
    #[arg(value_parser = duration, requires = "check")]
    interval: Option<Duration>,

    /// A check that takes this long has failed [default: a third of --ttl]
    #[arg(id = "check_timeout", long = "check-timeout", value_name = "TIME")]
    #[arg(value_parser = duration, requires = "check")]
    timeout: Option<Duration>,

    /// Act only after this many failures in a row, with --check-interval between them
    #[arg(long = "check-failures", value_name = "N", default_value_t = 1)]
    #[arg(value_parser = value_parser!(u32).range(1..), requires = "check")]
    failures_max: u32,
}

/// An empty script would always succeed. It usually comes from a variable that is not set.
fn check_script(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err(String::from("it must not be empty"));
    }
    Ok(text.to_owned())
}

impl CheckOptions {
    pub(super) fn is_given(&self) -> bool {
        self.script.is_some()
    }

    /// The check for a key with this TTL. Its first run is due at once. Failures before the first success do not
    /// count for `start_time`. `consequence` ends the warning for a sick service.
    pub(super) fn start(
        &self,
        ttl: Duration,
        start_time: Duration,
        consequence: &'static str,
    ) -> Option<Check<'_>> {
        Some(Check {
            script: self.script.as_deref()?,
            interval: self.interval.unwrap_or(ttl / 3),
            timeout: self.timeout.unwrap_or(ttl / 3),
            failures_max: self.failures_max,
            consequence,
            run: None,
            due_at: BootTime::now(),
            health: Health::Starting { until: BootTime::now() + start_time },
            failures: 0,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Health {
    Starting { until: BootTime },
    Passing,
    Sick,
}

/// The check and its last results.
#[derive(Debug)]
pub(super) struct Check<'a> {
    script: &'a str,
    interval: Duration,
    timeout: Duration,
    failures_max: u32,
    consequence: &'static str,
    run: Option<CheckRun>,
    /// When the run is killed, or when the next one begins.
    due_at: BootTime,
    health: Health,
    /// The failures in a row that count, up to `failures_max`.
    failures: u32,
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

impl Check<'_> {
    /// Whether a run has succeeded, and only tolerated failures have followed.
    pub(super) fn is_passing(&self) -> bool {
        self.health == Health::Passing
    }

    pub(super) fn is_sick(&self) -> bool {
        self.health == Health::Sick
    }

    /// Forgets the current run and all failures. The next run is due after the interval, and at least after a second.
    pub(super) fn postpone(&mut self) {
        self.run = None;
        self.due_at = BootTime::now() + self.interval.max(RETRY_PAUSE_MAX);
        self.failures = 0;
        if self.is_sick() {
            self.health = Health::Passing;
        }
    }

    /// The time until [`Check::advance`] has something to do.
    pub(super) fn time_left(&self) -> Duration {
        self.due_at.time_left()
    }

    /// Advances the command within `time_left`, and returns whether it has exited. If not, kills a run that takes
    /// too long, or starts one that is due.
    pub(super) fn advance(
        &mut self,
        command: &mut RunningCommand,
        signals: &Signals,
        time_left: Duration,
    ) -> bool {
        let has_exited = command.advance(signals, time_left, |pid, status| self.on_exit(pid, status));
        if has_exited || !self.due_at.has_passed() {
            return has_exited;
        }

        if self.run.is_some() {
            self.fail(&format!("did not end within {:.1?}", self.timeout));
        } else {
            self.start();
        }
        if let Some(run) = &self.run {
            command.exclude(run.pid);
        }
        false
    }

    /// Takes note of a child process that has exited. It need not be the check.
    fn on_exit(&mut self, pid: Pid, status: WaitStatus) {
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
        if self.failures > 0 {
            warn_unless_blocked("the check succeeds now");
        }

        self.run = None;
        self.due_at = BootTime::now() + self.interval;
        self.health = Health::Passing;
        self.failures = 0;
    }

    fn fail(&mut self, reason: &str) {
        let is_counted = match self.health {
            Health::Starting { until } => until.has_passed(),
            Health::Passing => true,
            Health::Sick => false,
        };
        if is_counted {
            self.failures += 1;
            if self.failures < self.failures_max {
                warn_unless_blocked(&format!(
                    "the check {reason}: failure {} of {}",
                    self.failures, self.failures_max
                ));
            } else {
                self.health = Health::Sick;
                warn_unless_blocked(&format!("the check {reason}; {}", self.consequence));
            }
        }

        self.run = None;
        let is_tolerated = is_counted && !self.is_sick();
        let pause = if is_tolerated { self.interval } else { self.interval.min(RETRY_PAUSE_MAX) };
        self.due_at = BootTime::now() + pause;
    }
}
