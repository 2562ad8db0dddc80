//! `keva env`.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};

use crate::cli::deliver::env_cache::Cache;
use crate::cli::deliver::fallback::{FALLBACK_DEFAULT, FALLBACK_HELP, Fallback, FirstRead};
use crate::cli::deliver::prefix::Prefix;
use crate::cli::deliver::report::Warnings;
use crate::cli::deliver::variables::{Naming, Variables, to_variables};
use crate::cli::duration::{duration, duration_or_zero};
use crate::cli::failure::Failure;
use crate::cli::keys::mirror::{Mirror, SETTLE_DEFAULT, SETTLE_HELP};
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::warn;
use crate::cli::process::running_command::{IDLE_WAIT, RunningCommand};
use crate::cli::process::signals::Signals;
use crate::cli::process::start::replace_process;
use crate::client::Client;
use crate::client::watch::KeySet;

/// The arguments of `keva env`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(group = ArgGroup::new("fallback").args(["stale", "cache"]).multiple(true))]
#[command(after_help = "\
Each key becomes one variable, all from the same revision: app/db/url under app/ becomes DB_URL. Values are \
passed byte for byte, and no shell reads them. The command does not start if the prefix has no keys, or if a \
key cannot become a variable.

  keva env app/ -- ./server

With --restart, keva keeps running, and passes signals on. After a change it stops the command with its child \
processes, and starts it again. If the new keys are not valid, or the cluster is down, the command keeps \
running. When the command exits by itself, keva exits too.

With --stale and --cache, the command starts even during an outage, with the newest values that keva finds. A \
refused token is no outage.

  keva env app/ --restart --stale --cache /var/lib/app/env.cache -- ./server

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

    /// If no majority answers, start with the values of a single node
    #[arg(long)]
    stale: bool,

    /// Keep the last good values in this private file, and start with them if no majority answers
    #[arg(long, value_name = "FILE")]
    cache: Option<PathBuf>,

    #[arg(long, value_name = "TIME", value_parser = duration, requires = "fallback")]
    #[arg(default_value = FALLBACK_DEFAULT, help = FALLBACK_HELP)]
    fallback_after: Duration,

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

/// Where later values come from, and where they are saved.
struct Source<'a> {
    mirror: Mirror,
    cache: Cache<'a>,
}

impl Env {
    /// Runs the command with the keys as variables.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        let mut cache = Cache::new(self.cache.as_deref(), &self.prefix, signals);
        let mut first = None;
        if self.stale || self.cache.is_some() {
            first = Some(self.read_or_fall_back(&client, &mut cache)?);
        }

        if self.restart {
            let mut mirror = Mirror::start(client, self.prefix.0.clone(), self.settle, signals)?;
            let set = match first {
                Some(set) => set,
                None => mirror.next(signals)?,
            };
            return self.supervise(&set, Source { mirror, cache }, signals);
        }

        let set = match first {
            Some(set) => set,
            None => self.prefix.read(&mut client)?,
        };
        let variables = self.variables(&set)?;
        Err(replace_process(&self.command, |process| process.envs(variables)))
    }

    /// The current keys, or in an outage the newest that can be found.
    fn read_or_fall_back(&self, client: &Client, cache: &mut Cache<'_>) -> Result<KeySet, Failure> {
        let cached = cache.load();
        let is_newer = |set: &KeySet| match &cached {
            Some(cached) => set.revision > cached.set.revision && set.values != cached.set.values,
            None => true,
        };
        let fallback = Fallback {
            after: self.fallback_after,
            is_endless: self.restart,
            has_own: cached.is_some(),
            accepts: &|set| self.stale && self.all_variables(set).is_ok(),
        };

        let set = match fallback.read(client, &self.prefix)? {
            FirstRead::Current(set) => set,
            FirstRead::Outage { stale: Some(set), cause } if is_newer(&set) => {
                let revision = set.revision;
                warn(&format!(
                    "using the values of one node, which may be old (revision {revision}): {cause}"
                ));
                set
            }
            FirstRead::Outage { cause, .. } => {
                let cached = cached.expect("there is nothing else to fall back on");
                let age = cached.age_text();
                let revision = cached.set.revision;
                warn(&format!("using the cached values, saved {age} (revision {revision}): {cause}"));
                return Ok(cached.set);
            }
        };
        self.all_variables(&set)?;
        cache.save(&set);
        Ok(set)
    }

    fn all_variables(&self, set: &KeySet) -> Result<Variables, Failure> {
        to_variables(&self.prefix.required_entries(set)?, &self.naming)
    }

    /// The variables to add to this process's own.
    fn variables(&self, set: &KeySet) -> Result<Variables, Failure> {
        let mut variables = self.all_variables(set)?;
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
    fn supervise(&self, first: &KeySet, mut source: Source<'_>, signals: &Signals) -> Result<(), Failure> {
        let mut variables = self.variables(first)?;
        signals.end_at_once(false);
        loop {
            let mut command = RunningCommand::start(&self.command, |process| process.envs(&variables))?;
            let _kill_switch = command.kill_switch();
            let Some(changed) = self.wait_for_change(&mut command, &variables, &mut source, signals) else {
                return command.exit_result();
            };

            warn(&format!(
                "restarting the command for a change of {}",
                differing_names(&variables, &changed)
            ));
            command.end_for_restart(signals, BootTime::now() + self.grace);
            variables = self.latest(&mut source).unwrap_or(changed);
        }
    }

    /// Returns valid variables that differ from the command's, or `None` when the command has exited.
    fn wait_for_change(
        &self,
        command: &mut RunningCommand,
        current: &Variables,
        source: &mut Source<'_>,
        signals: &Signals,
    ) -> Option<Variables> {
        let mut warnings = Warnings::default();
        loop {
            let has_exited = command.has_exited(signals, |_, _| {});
            if has_exited || command.was_asked_to_exit() {
                command.wait(signals, || Some(IDLE_WAIT));
                return None;
            }

            match self.take_variables(source) {
                Ok(Some(variables)) if variables != *current => return Some(variables),
                Ok(Some(_)) => warnings.clear(),
                Ok(None) => {}
                Err(failure) => warnings.warn(format!("the command keeps its variables: {failure}")),
            }
            source.cache.retry_if_due();
            signals.pause(source.mirror.time_left().min(source.cache.retry_at.time_left()));
        }
    }

    fn take_variables(&self, source: &mut Source<'_>) -> Result<Option<Variables>, Failure> {
        let Some(set) = source.mirror.take()? else { return Ok(None) };
        let variables = self.variables(&set)?;
        source.cache.save(&set);
        Ok(Some(variables))
    }

    /// The variables of a change that came while the command was stopping. This saves a second restart.
    fn latest(&self, source: &mut Source<'_>) -> Option<Variables> {
        self.take_variables(source).unwrap_or_else(|failure| {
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
