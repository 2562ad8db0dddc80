//! One run of a shell command that the user has given in an option, such as a health check.

use std::io;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};

use crate::common::os::kill_switch::KillSwitch;
use crate::common::os::launch::{Launch, Stream};
use crate::common::os::processes::adopt_orphans;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::children::{Child, Role, reap_unless_supervised};
use crate::tools::process::health::Health;
use crate::tools::process::tree::kill_tree;

/// The number of runs of a check that may survive SIGKILL before no further one is started. On a hanging disk, they
/// would otherwise fill the memory.
const STUCK_RUNS_MAX: usize = 16;

/// One run of a script or program, with a timeout and its own process group. Dropping it kills its remaining processes.
#[derive(Debug)]
pub(crate) struct Run {
    child: Child,
    started_at: BootTime,
    timeout: Duration,
    _kill_switch: Option<KillSwitch>,
}

/// How a run has failed. The text continues a sentence such as "the check".
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunFailure {
    #[error("failed with exit code {0}")]
    ExitCode(i32),
    #[error("was ended by a signal")]
    Signal,
    #[error("did not end within {0:.1?}")]
    Timeout(Duration),
    #[error("cannot be started: {0}")]
    NotStarted(io::Error),
}

/// Parses an option whose value is a shell script. An empty script is refused: it would always succeed, and usually
/// comes from a variable that is not set.
pub(crate) fn shell_script(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err(String::from("it must not be empty"));
    }
    Ok(text.to_owned())
}

impl Run {
    /// Starts `script` with `sh -c`.
    pub(crate) fn start_with(
        script: &str,
        timeout: Duration,
        prepare: impl FnOnce(&mut Launch) -> &mut Launch,
    ) -> Result<Run, RunFailure> {
        Run::start_program(&["sh", "-c", script], timeout, prepare)
    }

    /// Starts a program with its arguments, without a shell.
    pub(crate) fn start_program(
        words: &[&str],
        timeout: Duration,
        prepare: impl FnOnce(&mut Launch) -> &mut Launch,
    ) -> Result<Run, RunFailure> {
        let started_at = BootTime::now();
        let mut launch = Launch::new(words);
        launch.has_own_group = true;
        prepare(launch.stdin(Stream::Null));
        // The kill switch is only a last resort, and some sandboxes do not offer it.
        let kill_switch = KillSwitch::unarmed().ok();
        let child = Child::start(launch, Role::Script).map_err(RunFailure::NotStarted)?;
        if let Some(kill_switch) = &kill_switch {
            let _ = kill_switch.arm(-child.pid.as_raw_nonzero().get());
        }
        Ok(Run { child, started_at, timeout, _kill_switch: kill_switch })
    }

    /// When the run times out.
    pub(crate) fn deadline(&self) -> BootTime {
        self.started_at + self.timeout
    }

    /// The result of the run. `None` until it has exited or timed out.
    pub(crate) fn result(&self) -> Option<Result<(), RunFailure>> {
        // After a suspend, the signal thread may not have seen the exit yet.
        reap_unless_supervised();
        let Some(status) = self.child.wait_status() else {
            return if self.deadline().has_passed() {
                Some(Err(RunFailure::Timeout(self.timeout)))
            } else {
                None
            };
        };
        if let Some(error) = self.child.start_error() {
            return Some(Err(RunFailure::NotStarted(error)));
        }
        Some(match status.exit_status() {
            Some(0) => Ok(()),
            Some(code) => Err(RunFailure::ExitCode(code)),
            None => Err(RunFailure::Signal),
        })
    }

    /// Makes the run time out now.
    pub(crate) fn time_out(&mut self) {
        self.timeout = self.timeout.min(self.started_at.elapsed());
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        // Programs such as `timeout` leave the process group.
        self.child.unless_reaped(kill_tree);
        let _ = kill_process_group(self.child.pid, Signal::KILL);
    }
}

/// A check that repeats without end, one run at a time. It limits how many of its runs can be stuck.
#[derive(Debug)]
pub(crate) struct RepeatedCheck {
    script: String,
    timeout: Duration,
    run: Option<Run>,
    /// The process groups of the runs since the last success, as long as they have processes.
    groups: Vec<Pid>,
}

impl RepeatedCheck {
    pub(crate) fn new(script: String, timeout: Duration) -> RepeatedCheck {
        RepeatedCheck { script, timeout, run: None, groups: Vec::new() }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.run.is_some()
    }

    /// When [`RepeatedCheck::advance`] has something to do, unless the run exits before.
    pub(crate) fn due_at(&self, health: &Health) -> BootTime {
        match &self.run {
            // Another wait may have taken the wake-up for its exit.
            Some(run) if run.result().is_some() => BootTime::now(),
            Some(run) => run.deadline(),
            None => health.due_at(),
        }
    }

    /// Returns the result of a run that has ended, or starts a run if `health` says that one is due.
    pub(crate) fn advance(
        &mut self,
        health: &Health,
        prepare: impl FnOnce(&mut Launch) -> &mut Launch,
    ) -> Option<Result<(), RunFailure>> {
        if let Some(run) = &self.run {
            let result = run.result()?;
            self.run = None;
            return Some(result);
        }
        if health.due_at().has_passed()
            && let Err(failure) = self.start(prepare)
        {
            return Some(Err(failure));
        }
        None
    }

    /// Forgets the stuck runs, because the check works again.
    pub(crate) fn on_success(&mut self) {
        self.groups.clear();
    }

    /// Kills the current run, which then has no result.
    pub(crate) fn cancel(&mut self) {
        self.run = None;
    }

    fn start(&mut self, prepare: impl FnOnce(&mut Launch) -> &mut Launch) -> Result<(), RunFailure> {
        // A zombie would stay in its group, and process 1 of a container may not reap it.
        adopt_orphans();
        self.groups.retain(|group| test_kill_process_group(*group).is_ok());
        if self.groups.len() >= STUCK_RUNS_MAX {
            let reason =
                format!("{STUCK_RUNS_MAX} earlier runs have not ended after SIGKILL; check the disks");
            return Err(RunFailure::NotStarted(io::Error::other(reason)));
        }

        let run = Run::start_with(&self.script, self.timeout, prepare)?;
        self.groups.push(run.child.pid);
        self.run = Some(run);
        Ok(())
    }
}
