//! The command of `keva env --restart`, as the target of a change.
//!
//! It only says which variables the command should have. Each step then brings the command closer to that: it is
//! stopped, or started. A change between both steps saves a second restart.

use std::ffi::OsString;
use std::time::Duration;

use rustix::process::Pid;

use crate::cli::deliver::env::cache::Cache;
use crate::cli::deliver::env::variables::VariableRules;
use crate::cli::deliver::prefix::Prefix;
use crate::cli::deliver::target::{Activity, Caller, Setback, Target, Variables};
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::running_command::{IDLE_WAIT, RunningCommand};
use crate::cli::process::shell_run::reap_children;
use crate::cli::process::signals::Signals;
use crate::cli::terminal::output::{is_attended, warn};
use crate::client::lock::is_holder_name;
use crate::client::rollout::Fault;
use crate::client::watch::KeySet;
use crate::os::kill_switch::KillSwitch;

/// What the user has asked for.
#[derive(Clone, Copy)]
pub(super) struct ProgramOptions<'a> {
    pub(super) prefix: &'a Prefix,
    pub(super) rules: &'a VariableRules,
    pub(super) command: &'a [OsString],
    pub(super) grace: Duration,
}

pub(super) struct Program<'a> {
    options: ProgramOptions<'a>,
    cache: Cache<'a>,
    signals: &'a Signals,
    /// The last good variables.
    kept: Option<Variables>,
    /// A change that is not kept yet.
    placed: Option<(KeySet, Variables)>,
    /// What the command should run with. `None` before its first start.
    wanted: Option<Variables>,
    run: Option<Run>,
    has_warned_of_lock: bool,
}

struct Run {
    command: RunningCommand,
    variables: Variables,
    _kill_switch: Option<KillSwitch>,
}

impl<'a> Program<'a> {
    pub(super) fn new(
        options: ProgramOptions<'a>,
        cache: Cache<'a>,
        kept: Option<Variables>,
        signals: &'a Signals,
    ) -> Program<'a> {
        Program {
            options,
            cache,
            signals,
            kept,
            placed: None,
            wanted: None,
            run: None,
            has_warned_of_lock: false,
        }
    }

    fn newest(&self) -> Option<&Variables> {
        self.placed.as_ref().map(|(_, variables)| variables).or(self.kept.as_ref())
    }

    fn is_on_trial(&self) -> bool {
        self.placed.as_ref().is_some_and(|(_, variables)| self.wanted.as_ref() == Some(variables))
    }

    fn start(&mut self, variables: Variables) -> Result<(), Setback> {
        self.signals.end_at_once(false);
        // The program inherits the output, so a rollout's report never has a copy of it.
        match RunningCommand::start(self.options.command, |process| process.envs(&variables)) {
            Ok(command) => {
                self.run = Some(Run { _kill_switch: command.kill_switch(), command, variables });
                Ok(())
            }
            Err(failure) if self.is_on_trial() => Err(Setback::Fault(Fault::new(failure))),
            Err(failure) => Err(Setback::Exit(failure)),
        }
    }

    /// Also stops what a command that has exited has left.
    fn stop(&mut self) {
        if let Some(mut run) = self.run.take() {
            run.command.end_for_restart(self.signals, BootTime::now() + self.options.grace);
        }
    }

    /// Passes signals on. It fails when the command has exited, or is asked to.
    fn supervise(&mut self, caller: &mut Caller<'_>) -> Result<(), Setback> {
        let is_on_trial = self.is_on_trial();
        let Some(run) = &mut self.run else {
            reap_children(&mut *caller.on_exit);
            // Later, a signal is for the next run.
            if self.wanted.is_none() && self.signals.is_pending() {
                return Err(Setback::by_signal());
            }
            return Ok(());
        };

        let has_exited = run.command.has_exited(self.signals, &mut *caller.on_exit);
        let was_asked_to_exit = run.command.was_asked_to_exit();
        if !has_exited && !was_asked_to_exit {
            return Ok(());
        }
        if is_on_trial && !was_asked_to_exit && self.wanted.as_ref() == Some(&run.variables) {
            let end = run.command.describe_exit();
            return Err(Setback::Fault(Fault::new(format!(
                "the command {end}; see its output in the log of its host"
            ))));
        }

        run.command.wait(self.signals, || Some(IDLE_WAIT));
        Err(Setback::Exit(run.command.exit_result().err().unwrap_or_else(Failure::output_closed)))
    }

    /// Names only, because a value may be a secret.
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
        let environment = self.options.rules.environment(self.options.prefix, set);
        let is_equal = environment.is_ok_and(|environment| self.kept == Some(environment.variables));
        if is_equal {
            self.cache.save(set);
        }
        is_equal
    }

    fn place(&mut self, set: &KeySet) -> Result<bool, Failure> {
        let variables = self.options.rules.environment(self.options.prefix, set)?.with_warnings();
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
        }
        Ok(())
    }

    fn go_back(&mut self) -> Result<bool, Setback> {
        let was_activated = self.is_on_trial();
        if was_activated {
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

    fn advance(&mut self, caller: &mut Caller<'_>) -> Result<Activity, Setback> {
        self.supervise(caller)?;
        self.cache.retry_if_due();

        let running = self.run.as_ref().map(|run| &run.variables);
        if running == self.wanted.as_ref() {
            return Ok(Activity {
                is_activating: false,
                time_left: self.cache.retry_at.time_left().min(IDLE_WAIT),
            });
        }

        let wanted = self.wanted.clone().expect("no command runs before the first activation");
        match running.cloned() {
            Some(old) => {
                self.announce_restart(&old, &wanted);
                self.stop();
            }
            None => self.start(wanted)?,
        }
        Ok(Activity { is_activating: true, time_left: Duration::ZERO })
    }

    fn variables(&self) -> Variables {
        self.newest().cloned().unwrap_or_default()
    }

    fn exclude(&mut self, pid: Pid) {
        if let Some(run) = &mut self.run {
            run.command.exclude(pid);
        }
    }
}
