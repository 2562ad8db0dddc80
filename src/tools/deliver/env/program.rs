//! The command of `keva env --restart`, as the target of a change.
//!
//! A change only sets which variables the command should have. Each call of `advance` then takes one step towards that:
//! it stops the command, or starts it. So a change that arrives between the two steps needs no second restart.

use std::ffi::OsString;
use std::iter;
use std::time::Duration;

use rustix::process::Signal;

use crate::client::watch::KeySet;
use crate::common::services::{Reason, ReportedState};
use crate::common::util::holder_name::is_holder_name;
use crate::tools::deliver::env::cache::Cache;
use crate::tools::deliver::env::variables::{Environment, VariableRules};
use crate::tools::deliver::layers::Layers;
use crate::tools::deliver::report::Warnings;
use crate::tools::deliver::rollout::link::leave_rollout;
use crate::tools::deliver::rules::Fault;
use crate::tools::deliver::target::{Activity, Setback, Target, Variables};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::running_command::Protection;
use crate::tools::process::shutdown::{ExitSignal, SURVIVAL_TIME, Shutdown};
use crate::tools::process::signals::{Signals, as_exit_signal, end_by};
use crate::tools::reporting::report;
use crate::tools::terminal::output::{is_attended, warn};

/// How long `keva env` waits for the rollout if the command exits with its cached values, and may need newer ones.
/// After that, `keva env` exits too, so that a service manager can restart both.
const STAY_MAX: Duration = Duration::from_secs(5 * 60);

/// The options of `keva env` that determine how the command runs.
#[derive(Clone, Copy)]
pub(super) struct ProgramOptions<'a> {
    pub(super) layers: Layers<'a>,
    pub(super) rules: &'a VariableRules,
    pub(super) command: &'a [OsString],
    pub(super) grace: Duration,
}

/// The user's command under `keva env --restart`, which is restarted when its variables change.
pub(super) struct Program<'a> {
    options: ProgramOptions<'a>,
    cache: Cache<'a>,
    signals: &'a Signals,
    /// The last good variables.
    kept: Option<Variables>,
    /// The keys and variables of a change that is neither kept nor rolled back yet.
    placed: Option<(KeySet, Variables)>,
    /// The variables that the command should run with. `None` before its first start.
    wanted: Option<Variables>,
    job: Job<'a>,
    /// The variables with which the current command was started.
    running: Option<Variables>,
    /// The warnings about the last keys, kept so that they are not printed again.
    warnings: Vec<String>,
    has_warned_of_lock: bool,
    /// The time until which this process keeps running even if the command exits.
    stays_until: BootTime,
    stay_warnings: Warnings,
}

impl<'a> Program<'a> {
    pub(super) fn new(
        options: ProgramOptions<'a>,
        cache: Cache<'a>,
        kept: Option<Environment>,
        signals: &'a Signals,
    ) -> Program<'a> {
        let mut warnings = Vec::new();
        let kept = kept.map(|environment| environment.with_warnings(&mut warnings));
        Program {
            options,
            cache,
            signals,
            kept,
            placed: None,
            wanted: None,
            job: Job::new(signals),
            running: None,
            warnings,
            has_warned_of_lock: false,
            stays_until: BootTime::default(),
            stay_warnings: Warnings::default(),
        }
    }

    /// Keeps this process running until its first result in the rollout, for at most `STAY_MAX`, even if the command
    /// exits. There are newer values than the cached ones, and the command may need them.
    pub(super) fn stay_for_first_result(&mut self) {
        self.stays_until = BootTime::now() + STAY_MAX;
    }

    pub(super) fn has_started(&self) -> bool {
        self.wanted.is_some()
    }

    fn newest(&self) -> Option<&Variables> {
        self.placed.as_ref().map(|(_, variables)| variables).or(self.kept.as_ref())
    }

    fn is_on_trial(&self) -> bool {
        self.placed.as_ref().is_some_and(|(_, variables)| self.wanted.as_ref() == Some(variables))
    }

    fn start(&mut self, variables: Variables) {
        self.signals.defer().keep_until_exit();
        // `--grace` limits only restarts.
        let shutdown = Shutdown::new(None);
        // The program inherits the output, so a rollout's report never has a copy of it.
        self.job.start(self.options.command, Protection::KillSwitch, shutdown, |process| {
            process.envs(&variables)
        });
        self.running = Some(variables);
    }

    /// Stops the command for a restart. If it has exited already, this stops the processes that it has left.
    fn stop(&mut self) {
        if self.running.take().is_none() {
            return;
        }
        self.job.stop(BootTime::now() + self.options.grace);
        // A failed start no longer matters, because the next start has other variables.
        let _ = self.job.finish();

        if let Some(signal) = self.take_exit_signal() {
            end_by(signal);
        }
    }

    /// Polls the command. Fails if it has exited, unless this process is waiting for newer values from the rollout.
    fn supervise(&mut self) -> Result<(), Setback> {
        // A signal aborts only before the first start. Later, it is passed on to the command's next run.
        if self.wanted.is_none() && self.signals.is_pending() {
            return Err(Setback::by_signal());
        }

        self.job.wait(BootTime::now());
        self.finish_if_asked()?;
        let Some(fault) = self.outage() else { return Ok(()) };
        if self.is_on_trial() && self.wanted == self.running {
            return Err(Setback::Fault(fault));
        }
        if self.stays_until.has_passed() || self.take_exit_signal().is_some() {
            return Err(self.finish());
        }
        self.stay_warnings.warn(String::from(
            "the command does not run with the cached values; waiting for the end of this host's turn",
        ));
        Ok(())
    }

    /// Takes a pending signal that should end this process, after the command has exited. Other signals were meant for
    /// the command, and are dropped.
    fn take_exit_signal(&self) -> Option<Signal> {
        iter::from_fn(|| self.signals.take()).find(|signal| as_exit_signal(*signal).is_some())
    }

    /// Returns `Setback::Exit` if the command is ending after a signal from the user. It must not be restarted then.
    fn finish_if_asked(&mut self) -> Result<(), Setback> {
        if self.job.shutdown().is_some_and(|command| command.was_asked() && command.is_ending()) {
            return Err(self.finish());
        }
        Ok(())
    }

    /// Waits to see whether the command survives a signal from the user. Each restart begins with this, because a
    /// command that is about to exit on request must not start again.
    fn await_survival(&mut self) -> Result<(), Setback> {
        self.finish_if_asked()?;
        if !self.survives_at().has_passed() {
            warn("the command was asked to stop, so its restart waits");
        }
        while !self.survives_at().has_passed() {
            self.job.wait(self.survives_at());
            self.finish_if_asked()?;
        }
        Ok(())
    }

    fn survives_at(&self) -> BootTime {
        let Some(command) = self.job.shutdown() else { return BootTime::default() };
        match command.last_signal() {
            None => BootTime::default(),
            // Some programs keep running after SIGQUIT: Java only prints its threads.
            Some(ExitSignal::Quit) => command.undisturbed_until(self.options.grace),
            Some(_) => command.undisturbed_until(self.options.grace.max(SURVIVAL_TIME)),
        }
    }

    /// Waits for the command to end, and returns the `Setback::Exit` that ends this process with the same result.
    fn finish(&mut self) -> Setback {
        if let Some(failure) = self.job.start_failure() {
            return Setback::Exit(failure.clone());
        }
        report(|status, now| status.set(now, ReportedState::Stopping));
        let exit = match self.job.finish() {
            Ok(exit) => exit,
            Err(failure) => return Setback::Exit(failure),
        };
        report(|status, now| status.end(now, exit.reason()));
        let result = exit.result();
        if result.is_ok() || exit.reason() == Reason::Signal {
            leave_rollout();
        }
        Setback::Exit(result.err().unwrap_or(Failure::Done))
    }

    /// Prints which variables cause the restart. It shows only names, because a value may be a secret.
    fn announce_restart(&mut self, old: &Variables, new: &Variables) {
        let names = differing_names(old, new);
        warn(&format!("restarting the command for a change of {}", names.join(", ")));

        if let Some(name) = names.iter().find(|name| is_lock(old, name) || is_lock(new, name))
            && !self.has_warned_of_lock
            && is_attended()
        {
            self.has_warned_of_lock = true;
            warn(&format!(
                "{name} comes from a lock, so each new holder restarts the command; move the lock out of the prefix, or \
                 leave its key out with --exclude"
            ));
        }
    }
}

fn differing_names<'a>(old: &'a Variables, new: &'a Variables) -> Vec<&'a str> {
    let mut names = Vec::new();
    for name in old.keys().chain(new.keys()) {
        if old.get(name) != new.get(name) {
            names.push(name.as_str());
        }
    }
    names.sort_unstable();
    names.dedup();
    names
}

fn is_lock(variables: &Variables, name: &str) -> bool {
    variables.get(name).and_then(|value| value.to_str()).is_some_and(is_holder_name)
}

impl Target for Program<'_> {
    const NOUN: &'static str = "variables";
    const OUTDATED_WARNING: &'static str = "the command keeps its variables";
    const IS_PROGRAM: bool = true;

    fn adopt(&mut self, set: &KeySet) -> bool {
        let environment = self.options.rules.environment(self.options.layers, set);
        let is_equal = environment.is_ok_and(|environment| self.kept == Some(environment.variables));
        if is_equal {
            self.cache.save(set);
        }
        is_equal
    }

    fn place(&mut self, set: &KeySet) -> Result<bool, Failure> {
        let variables =
            self.options.rules.environment(self.options.layers, set)?.with_warnings(&mut self.warnings);
        if self.kept.as_ref() == Some(&variables) {
            self.cache.save(set);
            return Ok(false);
        }
        self.placed = Some((set.clone(), variables));
        Ok(true)
    }

    fn activate(&mut self) {
        self.wanted = self.newest().cloned();
    }

    fn keep(&mut self) -> Result<(), Failure> {
        if let Some((set, variables)) = self.placed.take() {
            self.cache.save(&set);
            self.kept = Some(variables);
            self.on_first_result();
        }
        Ok(())
    }

    fn go_back(&mut self) -> Result<bool, Setback> {
        let was_activated = self.is_on_trial();
        if was_activated {
            self.await_survival()?;
            self.stop();
        }
        if self.placed.take().is_some() && self.kept.is_none() {
            let reason = "there are no earlier values to go back to; correct the keys, or the commands of \
                          --validate and --check";
            return Err(Setback::Exit(Failure::failed(reason)));
        }

        if was_activated {
            self.activate();
        }
        Ok(was_activated)
    }

    fn advance(&mut self, _: &dyn Fn() -> bool) -> Result<Activity, Setback> {
        self.supervise()?;
        self.cache.retry_if_due();

        if self.running == self.wanted {
            let exits_at = if self.outage().is_some() { self.stays_until } else { BootTime::NEVER };
            return Ok(Activity {
                is_activating: self.job.is_starting(),
                due_at: self.cache.retry_at.min(exits_at),
            });
        }

        let wanted = self.wanted.clone().expect("no command runs before the first activation");
        match self.running.clone() {
            Some(old) => {
                self.await_survival()?;
                self.announce_restart(&old, &wanted);
                self.stop();
            }
            None => self.start(wanted),
        }
        Ok(Activity { is_activating: true, due_at: BootTime::now() })
    }

    fn variables(&self) -> Variables {
        self.newest().cloned().unwrap_or_default()
    }

    fn outage(&self) -> Option<Fault> {
        if let Some(failure) = self.job.start_failure() {
            return Some(Fault::new(failure));
        }
        let end = self.job.exit()?.describe();
        Some(Fault::new(format!("the command {end}; see its output in the log of its host")))
    }

    fn is_steady(&self) -> bool {
        let is_running = self.job.shutdown().is_some_and(|command| !command.is_ending());
        is_running && self.running == self.wanted && self.survives_at().has_passed()
    }

    fn service_state(&self) -> ReportedState {
        if self.job.start_failure().is_some() {
            return ReportedState::Sick(Reason::NotStarted);
        }
        match self.job.exit() {
            Some(exit) => ReportedState::Sick(exit.reason()),
            None if self.job.is_starting() => ReportedState::Starting,
            None => ReportedState::Active,
        }
    }

    fn on_first_result(&mut self) {
        self.stays_until = BootTime::default();
    }

    fn wait(&mut self, until: BootTime) {
        self.job.wait(until);
    }
}
