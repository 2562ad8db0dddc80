//! Applies one change to files or to a program: place, validate, activate, check, then keep or roll back.
//!
//! The check decides which mistakes a trial notices, so it must ask for the user's own site: a default page,
//! such as Debian's for nginx, passes even if that site is broken. It runs on every host, so it must not
//! depend on a floating address.

use std::time::Duration;

use crate::client::watch::KeySet;
use crate::tools::deliver::periodic_check::PeriodicCheck;
use crate::tools::deliver::report::{Warnings, with_output};
use crate::tools::deliver::rules::{Fault, Test};
use crate::tools::deliver::target::{Activity, Setback, Target};
use crate::tools::deliver::trial_options::TrialOptions;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::output_tail::OutputTail;
use crate::tools::process::script::{Run, RunFailure};
use crate::tools::process::signals::Signals;
use crate::tools::terminal::output::warn;

/// The pause before a retry when placing a change or rolling it back has failed, for example on a full disk.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(2);
const VALIDATE_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How many checks in a row must fail before a host counts as sick. One is not enough, because a change that fails on a
/// sick host does not halt the rollout.
const SICK_AFTER_FAILURES: u32 = 3;

/// The result of a `--validate` or `--check` script. In `Result<ScriptResult, Setback>`, the [`Setback`] means that the
/// wait for the script was interrupted.
type ScriptResult = Result<(), Fault>;

/// Controls the trial of a change from outside, as a rollout does. It can abort the trial, and must approve the change
/// before it is kept.
pub(super) trait Supervisor {
    /// The reason to abort the trial now, if there is one.
    fn objection(&self) -> Option<Fault>;

    /// Asks whether a change that has passed its checks may be kept. If not yet, the supervisor wakes the main thread
    /// when it has decided.
    fn approves(&self) -> bool;
}

/// The supervisor outside a rollout: it never aborts a trial, and approves each change at once.
pub(super) struct Unsupervised;

impl Supervisor for Unsupervised {
    fn objection(&self) -> Option<Fault> {
        None
    }

    fn approves(&self) -> bool {
        true
    }
}

/// Applies changes to one target, runs `--validate` and `--check`, and rolls back a change that fails.
pub(super) struct Delivery<'a, T> {
    pub(super) target: T,
    options: &'a TrialOptions,
    pub(super) signals: &'a Signals,
    /// When to retry a rollback that has failed.
    go_back_at: BootTime,
    go_back_warnings: Warnings,
    /// The last delivery has failed, so the target is out of date.
    pub(super) has_failed: bool,
    periodic_check: PeriodicCheck,
}

impl<'a, T: Target> Delivery<'a, T> {
    pub(super) fn new(target: T, options: &'a TrialOptions, signals: &'a Signals) -> Delivery<'a, T> {
        Delivery {
            target,
            options,
            signals,
            go_back_at: BootTime::NEVER,
            go_back_warnings: Warnings::default(),
            has_failed: false,
            periodic_check: PeriodicCheck::new(options),
        }
    }

    pub(super) fn has_trials(&self) -> bool {
        self.options.are_given()
    }

    /// Reloads or starts the service with its present configuration. An earlier process may have ended after it placed
    /// a change, but before it activated the change.
    pub(super) fn start(&mut self) -> Result<(), Failure> {
        self.target.activate();
        if !self.has_trials() {
            return Ok(());
        }

        // Wait for the activation now. If it ran later, it could see a change that is not validated.
        self.await_activation(&Unsupervised).or_else(warn_and_continue)?;
        // At a boot, a trial would fail only because the service is not up yet.
        if let Err(setback) = self.await_first_success(&Unsupervised) {
            let fault = setback.into_fault()?;
            let message =
                format!("the service is unhealthy before any change, or --check is wrong: {}", fault.reason);
            warn(&with_output(&message, &fault.output));
        }
        Ok(())
    }

    /// Does what is due between changes. Returns when it must be called again.
    pub(super) fn idle(&mut self) -> Result<BootTime, Failure> {
        if self.go_back_at.has_passed() {
            self.go_back()?;
        }
        match self.advance(&Unsupervised) {
            Ok(activity) => Ok(activity.due_at.min(self.go_back_at)),
            Err(setback) => warn_and_continue(setback).map(|()| BootTime::now()),
        }
    }

    /// Waits between changes, and advances the periodic check. It may return early.
    pub(super) fn wait_idle(&mut self, until: BootTime) {
        self.target.wait(until.min(self.periodic_check.due_at()));
        self.periodic_check.advance(&self.target);
    }

    /// Whether the check keeps failing between changes.
    pub(super) fn is_sick(&self) -> bool {
        self.periodic_check.is_sick()
    }

    /// Applies the keys to the target, with a trial if the options ask for one. After an error, the target has its old
    /// configuration, or a warning says that it has not.
    pub(super) fn deliver(&mut self, set: &KeySet, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        let result = self.place_and_try(set, supervisor);
        self.has_failed = result.is_err();
        result
    }

    fn place_and_try(&mut self, set: &KeySet, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        if !self.has_trials() {
            if self.target.place(set).map_err(Setback::Unplaced)? {
                self.target.keep().map_err(Setback::Unplaced)?;
                self.target.activate();
            }
            return Ok(());
        }

        let placed = self.target.place(set);
        let _deferral = self.signals.defer_exit();
        let result = match placed {
            Ok(true) => self.try_placed(supervisor),
            Ok(false) => self.await_approval(supervisor),
            Err(failure) => Err(Setback::Unplaced(failure)),
        };
        result.map_err(|setback| self.go_back_after(setback))
    }

    /// Runs `--validate` again after it has rejected a change, and returns whether it also fails without that change.
    /// If so, the change may not be the cause.
    pub(super) fn is_invalid_anyway(&mut self) -> Result<bool, Failure> {
        match self.validate(&Unsupervised) {
            Ok(result) => Ok(result.is_err()),
            Err(setback) => warn_and_continue(setback).map(|()| true),
        }
    }

    /// Tests the service with the configuration that it already has.
    pub(super) fn test(&mut self, test: Test, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        match test {
            Test::Serves => self.examine(supervisor),
            Test::IsValid => self.validate(supervisor)?.map_err(Setback::Invalid),
            Test::Starts => self.activate_and_observe(supervisor),
        }
    }

    fn examine(&mut self, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        let mut failures = 0;
        loop {
            let mut result = self.check(supervisor)?;
            if self.options.check.is_none() {
                result = self.validate(supervisor)?;
            }
            failures += 1;
            if result.is_ok() || failures == SICK_AFTER_FAILURES {
                return result.map_err(Setback::Fault);
            }
            self.pause_until(BootTime::now() + CHECK_INTERVAL, supervisor)?;
        }
    }

    fn try_placed(&mut self, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        self.validate(supervisor)?.map_err(Setback::Invalid)?;
        self.activate_and_observe(supervisor)?;
        self.await_approval(supervisor)?;
        self.target.keep().map_err(|failure| Setback::Fault(Fault::new(failure)))
    }

    fn activate_and_observe(&mut self, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        self.target.activate();
        self.await_activation(supervisor)?;
        self.await_first_success(supervisor)?;
        self.observe(supervisor)
    }

    /// Whether the rollback of a failed change has failed too, and will be retried.
    pub(super) fn must_go_back(&self) -> bool {
        self.go_back_at != BootTime::NEVER
    }

    fn go_back_after(&mut self, mut setback: Setback) -> Setback {
        if let Setback::Invalid(fault) | Setback::Fault(fault) = &setback {
            let message = format!("the change has failed, going back: {}", fault.reason);
            warn(&with_output(&message, &fault.output));
        }

        // A program that has ended must not start again.
        if matches!(setback, Setback::Exit(_)) {
            return setback;
        }
        let problem = match self.go_back() {
            Ok(problem) => problem,
            Err(failure) => return Setback::Exit(failure),
        };
        if let Setback::Invalid(fault) | Setback::Fault(fault) = &mut setback {
            let outcome = problem.unwrap_or_else(|| format!("the old {} are back", T::NOUN));
            fault.reason += &format!("; {outcome}");
        }
        match setback {
            Setback::Unplaced(failure) if self.target.has_io_error() => Setback::Io(failure),
            other => other,
        }
    }

    /// Rolls the change back, and waits for the service to recover. If either fails, it warns and returns the text of
    /// the warning. `Err` means that this process must exit.
    fn go_back(&mut self) -> Result<Option<String>, Failure> {
        // The signal that has ended the trial must not end the activation too.
        let mut deferral = self.signals.defer_exit();
        deferral.set_pending_aside();

        self.go_back_at = BootTime::NEVER;
        let activated = match self.target.go_back() {
            Ok(true) => {
                let activated = self.await_activation(&Unsupervised);
                drop(deferral);
                // The next host must not begin while this one is still down.
                activated.and_then(|()| self.await_first_success(&Unsupervised))
            }
            Ok(false) => Ok(()),
            Err(setback) => {
                let problem =
                    format!("the old {} are not back yet: {}", T::NOUN, setback.into_fault()?.reason);
                self.go_back_warnings.warn(problem.clone());
                self.go_back_at = BootTime::now() + RETRY_PAUSE;
                return Ok(Some(problem));
            }
        };

        self.go_back_warnings.clear();
        let Err(setback) = activated else { return Ok(None) };
        let problem = format!("the old {} are back, but {}", T::NOUN, setback.into_fault()?.reason);
        warn(&problem);
        Ok(Some(problem))
    }

    fn validate(&mut self, supervisor: &dyn Supervisor) -> Result<ScriptResult, Setback> {
        let Some(script) = &self.options.validate else { return Ok(Ok(())) };
        self.run_script("--validate", script, VALIDATE_TIMEOUT, supervisor)
    }

    fn check(&mut self, supervisor: &dyn Supervisor) -> Result<ScriptResult, Setback> {
        if let Some(fault) = self.target.outage() {
            return Err(Setback::Fault(fault));
        }
        let Some(script) = &self.options.check else { return Ok(Ok(())) };
        let result = self.run_script("--check", script, self.options.check_timeout, supervisor)?;
        if result.is_ok() {
            self.periodic_check.on_success();
        }
        Ok(result)
    }

    /// Repeats the check until it succeeds. Gives up at the first failure after the time of `--check-start`.
    fn await_first_success(&mut self, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        let deadline = BootTime::now() + self.options.check_start;
        loop {
            let Err(fault) = self.check(supervisor)? else { return Ok(()) };
            if deadline.has_passed() {
                self.periodic_check.on_failed_start();
                return Err(Setback::Fault(fault));
            }
            self.pause_until(deadline.min(BootTime::now() + CHECK_INTERVAL), supervisor)?;
        }
    }

    /// Repeats the check for the time of `--check-for`, and fails if any run fails. The last run begins at the end of
    /// that time.
    fn observe(&mut self, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        let ends_at = BootTime::now() + self.options.observation_time(T::IS_PROGRAM);
        let mut due_at = BootTime::now();
        while due_at < ends_at {
            due_at = ends_at.min(BootTime::now() + CHECK_INTERVAL);
            self.pause_until(due_at, supervisor)?;
            self.check(supervisor)?.map_err(Setback::Fault)?;
        }
        Ok(())
    }

    fn run_script(
        &mut self,
        option: &str,
        script: &str,
        timeout: Duration,
        supervisor: &dyn Supervisor,
    ) -> Result<ScriptResult, Setback> {
        self.periodic_check.cancel();
        let (run, tail) = match self.start_script(script, timeout) {
            Ok(started) => started,
            Err(failure) => return Ok(Err(Fault::new(format!("{option} {failure}")))),
        };

        self.wait(run.deadline(), supervisor, |_| run.result().is_some())?;
        let result = run.result().expect("it has exited, or its time is up");
        // Kill the script's remaining processes, which would keep its output open.
        drop(run);
        let Err(failure) = result else { return Ok(Ok(())) };
        Ok(Err(Fault { output: tail.finish(), ..Fault::new(format!("{option} {failure}")) }))
    }

    fn start_script(&self, script: &str, timeout: Duration) -> Result<(Run, OutputTail), RunFailure> {
        let (tail, errors) = OutputTail::start(None).map_err(RunFailure::NotStarted)?;
        let output = errors.try_clone().map_err(RunFailure::NotStarted)?;
        let variables = self.target.variables();
        let run = Run::start_with(script, timeout, |process| {
            process.envs(variables).stdout(output).stderr(errors)
        })?;
        Ok((run, tail))
    }

    fn await_activation(&mut self, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        self.periodic_check.cancel();
        self.wait(BootTime::NEVER, supervisor, |activity| !activity.is_activating)
    }

    fn await_approval(&mut self, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        self.wait(BootTime::NEVER, supervisor, |_| supervisor.approves())
    }

    fn pause_until(&mut self, time: BootTime, supervisor: &dyn Supervisor) -> Result<(), Setback> {
        self.wait(time, supervisor, |_| false)
    }

    fn wait(
        &mut self,
        deadline: BootTime,
        supervisor: &dyn Supervisor,
        is_done: impl Fn(Activity) -> bool,
    ) -> Result<(), Setback> {
        loop {
            let activity = self.advance(supervisor)?;
            if is_done(activity) || deadline.has_passed() {
                return Ok(());
            }
            self.target.wait(activity.due_at.min(deadline));
        }
    }

    fn advance(&mut self, supervisor: &dyn Supervisor) -> Result<Activity, Setback> {
        if let Some(fault) = supervisor.objection() {
            return Err(Setback::Fault(fault));
        }
        self.target.advance(&|| supervisor.objection().is_some())
    }
}

/// Turns a setback outside a trial into a warning, because there is nothing to roll back. Only `Exit` stays an error.
fn warn_and_continue(setback: Setback) -> Result<(), Failure> {
    warn(&format!("{}; continuing", setback.into_fault()?.reason));
    Ok(())
}
