//! `keva env`.

use std::env;
use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use crate::cli::deliver::prefix::Prefix;
use crate::cli::deliver::report::Warnings;
use crate::cli::deliver::variables::{Naming, Variables, to_variables};
use crate::cli::duration::duration_or_zero;
use crate::cli::failure::Failure;
use crate::cli::keys::mirror::{Mirror, SETTLE_DEFAULT, SETTLE_HELP};
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::warn;
use crate::cli::process::running_command::{IDLE_WAIT, RunningCommand, replace_process};
use crate::cli::process::signals::Signals;
use crate::client::Client;
use crate::client::watch::KeySet;

/// The arguments of `keva env`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Each key becomes one variable, all from the same revision: app/db/url under app/ becomes DB_URL. Values are \
passed byte for byte, and no shell reads them. The command does not start if the prefix has no keys, or if a \
key cannot become a variable.

  keva env app/ -- ./server

With --restart, keva keeps running, and passes signals on. After a change it stops the command with its child \
processes, and starts it again. If the new keys are not valid, or the cluster is down, the command keeps \
running. When the command exits by itself, keva exits too.

Exit codes: 125 if keva failed, 126 if the command cannot be started, 127 if it was not found, and otherwise \
that of the command.")]
pub struct Env {
    /// The keys that begin with this prefix and a slash become variables
    #[arg(value_parser = Prefix::parse)]
    prefix: Prefix,

    /// Replace variables that are set already
    #[arg(long = "override")]
    overrides: bool,

    #[command(flatten)]
    naming: Naming,

    /// Start the command again when its variables have changed
    #[arg(long)]
    restart: bool,

    #[arg(long, value_name = "TIME", value_parser = duration_or_zero, requires = "restart")]
    #[arg(default_value = SETTLE_DEFAULT, help = SETTLE_HELP)]
    settle: Duration,

    /// Before a restart: how long the command may take to exit after SIGTERM, until it is killed
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero, requires = "restart")]
    #[arg(default_value = "10s")]
    grace: Duration,

    /// The command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Env {
    /// Runs the command with the keys as variables.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        if self.restart {
            let mirror = Mirror::start(client, self.prefix.0.clone(), self.settle, signals)?;
            return self.supervise(mirror, signals);
        }

        let set = self.prefix.read(&mut client)?;
        let variables = self.variables(&set)?;
        Err(replace_process(&self.command, |process| process.envs(variables)))
    }

    /// The variables to add to this process's own.
    fn variables(&self, set: &KeySet) -> Result<Variables, Failure> {
        let entries = self.prefix.required_entries(set)?;
        let mut variables = to_variables(&entries, &self.naming)?;
        if self.overrides {
            return Ok(variables);
        }

        for (name, own_value) in env::vars_os() {
            let Some(name) = name.to_str() else { continue };
            let key_value = variables.remove(name);
            if key_value.is_some_and(|value| value != own_value) {
                warn(&format!("{name} is set already, and keeps its value; --override replaces it"));
            }
        }
        Ok(variables)
    }

    /// Runs the command again after each change, until it exits by itself.
    fn supervise(&self, mut mirror: Mirror, signals: &Signals) -> Result<(), Failure> {
        let mut variables = self.variables(&mirror.next(signals)?)?;
        signals.end_at_once(false);
        loop {
            let mut command = RunningCommand::start(&self.command, |process| process.envs(&variables))?;
            let _kill_switch = command.kill_switch();
            let Some(changed) = self.wait_for_change(&mut command, &variables, &mut mirror, signals) else {
                return command.exit_result();
            };

            warn(&format!(
                "restarting the command for a change of {}",
                differing_names(&variables, &changed)
            ));
            command.end_for_restart(signals, BootTime::now() + self.grace);
            variables = self.latest(&mut mirror).unwrap_or(changed);
        }
    }

    /// Returns valid variables that differ from the command's, or `None` when the command has exited.
    fn wait_for_change(
        &self,
        command: &mut RunningCommand,
        current: &Variables,
        mirror: &mut Mirror,
        signals: &Signals,
    ) -> Option<Variables> {
        let mut warnings = Warnings::default();
        loop {
            let has_exited = command.has_exited(signals, |_, _| {});
            if has_exited || command.was_asked_to_exit() {
                command.wait(signals, || Some(IDLE_WAIT));
                return None;
            }

            match self.take_variables(mirror) {
                Ok(Some(variables)) if variables != *current => return Some(variables),
                Ok(Some(_)) => warnings.clear(),
                Ok(None) => {}
                Err(failure) => warnings.warn(format!("the command keeps its variables: {failure}")),
            }
            signals.pause(mirror.time_left());
        }
    }

    fn take_variables(&self, mirror: &mut Mirror) -> Result<Option<Variables>, Failure> {
        let Some(set) = mirror.take()? else { return Ok(None) };
        self.variables(&set).map(Some)
    }

    /// The variables of a change that came while the command was stopping. This saves a second restart.
    fn latest(&self, mirror: &mut Mirror) -> Option<Variables> {
        self.take_variables(mirror).unwrap_or_else(|failure| {
            warn(&format!("the command does not get the latest change: {failure}"));
            None
        })
    }
}

/// Only names, because a value may be a secret.
fn differing_names(old: &Variables, new: &Variables) -> String {
    let mut names = Vec::new();
    for name in old.keys().chain(new.keys()) {
        if old.get(name) != new.get(name) {
            names.push(name.as_str());
        }
    }
    names.sort_unstable();
    names.dedup();
    names.join(", ")
}
