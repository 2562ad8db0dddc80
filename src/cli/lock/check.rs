//! The health check of `keva lock` and `keva hold`: a shell command that is repeated, one run at a time.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use clap::{Args, value_parser};
use rustix::process::{Pid, WaitStatus};

use crate::cli::duration::duration;
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::running_command::RunningCommand;
use crate::cli::process::shell_run::{RunFailure, ShellRun, reap_children, shell_script};
use crate::cli::process::signals::Signals;
use crate::cli::terminal::output::warn_unless_blocked;

/// Longest pause after a failure, so that a service is announced soon after it has started.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often a thread looks whether a run has exited. SIGCHLD wakes only the main thread.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct CheckOptions {
    /// Keep the key only while this shell command succeeds
    #[arg(id = "check", long, value_name = "COMMAND", value_parser = shell_script)]
    script: Option<String>,

    /// Time between two checks; at most 1s while the command starts or is unhealthy
    /// [default: a third of --ttl]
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

impl CheckOptions {
    pub(super) fn is_given(&self) -> bool {
        self.script.is_some()
    }

    /// Its first run is due at once. `default_time` is for the interval and the timeout. Failures before the first
    /// success do not count for `start_time`. `consequence` ends the warning for a sick service.
    pub(super) fn start(
        &self,
        default_time: Duration,
        start_time: Duration,
        consequence: &'static str,
    ) -> Option<Check> {
        Some(Check {
            script: self.script.clone()?,
            interval: self.interval.unwrap_or(default_time),
            timeout: self.timeout.unwrap_or(default_time),
            failures_max: self.failures_max,
            consequence,
            run: None,
            due_at: BootTime::now(),
            health: Health::Starting { until: BootTime::now() + start_time },
            failures: 0,
        })
    }
}

/// A check with a thread of its own, for a process that has no other children.
#[derive(Debug)]
pub(super) struct BackgroundCheck {
    is_passing: Arc<AtomicBool>,
}

impl BackgroundCheck {
    /// Returns after the first run, so that a host that is well can join the line at once.
    pub(super) fn start(mut check: Check, signals: &Signals) -> Result<BackgroundCheck, Failure> {
        // Otherwise the signal thread would reap the runs.
        signals.end_at_once(false);
        check.act_if_due();
        while check.run.is_some() && !signals.is_pending() {
            signals.pause(check.time_left());
            check.advance_alone();
        }

        let mut waker = signals.waker()?;
        let is_passing = Arc::new(AtomicBool::new(check.is_passing()));
        let shared = Arc::clone(&is_passing);
        let spawned = thread::Builder::new().spawn(move || {
            loop {
                check.advance_alone();
                if shared.swap(check.is_passing(), Ordering::SeqCst) != check.is_passing() {
                    // A full socket wakes the main thread too.
                    let _ = waker.write(&[0]);
                }
                thread::sleep(if check.run.is_some() { EXIT_POLL_INTERVAL } else { check.time_left() });
            }
        });
        spawned.map_err(|error| Failure::no_thread(&error))?;
        Ok(BackgroundCheck { is_passing })
    }

    pub(super) fn is_passing(&self) -> bool {
        self.is_passing.load(Ordering::SeqCst)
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
pub(super) struct Check {
    script: String,
    interval: Duration,
    timeout: Duration,
    failures_max: u32,
    consequence: &'static str,
    run: Option<ShellRun>,
    /// When the run is killed, or when the next one begins.
    due_at: BootTime,
    health: Health,
    /// The failures in a row that count, up to `failures_max`.
    failures: u32,
}

impl Check {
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

        self.act_if_due();
        if let Some(run) = &self.run {
            command.exclude(run.pid);
        }
        false
    }

    /// Like [`Check::advance`], without a command.
    fn advance_alone(&mut self) {
        reap_children(|pid, status| self.on_exit(pid, status));
        self.act_if_due();
    }

    fn act_if_due(&mut self) {
        if !self.due_at.has_passed() {
            return;
        }
        if self.run.is_some() {
            return self.fail(&RunFailure::Timeout(self.timeout));
        }

        match ShellRun::start(&self.script) {
            Ok(run) => {
                self.run = Some(run);
                self.due_at = BootTime::now() + self.timeout;
            }
            Err(failure) => self.fail(&failure),
        }
    }

    /// Takes note of a child process that has exited. It need not be the check.
    fn on_exit(&mut self, pid: Pid, status: WaitStatus) {
        match self.run.as_mut().and_then(|run| run.on_exit(pid, status)) {
            Some(Ok(())) => self.pass(),
            Some(Err(failure)) => self.fail(&failure),
            None => {}
        }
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

    fn fail(&mut self, reason: &RunFailure) {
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
