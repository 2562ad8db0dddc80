//! `keva env`.

mod cache;
mod program;
mod variables;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};

use crate::cli::deliver::delivery::Delivery;
use crate::cli::deliver::env::cache::{Cache, Cached};
use crate::cli::deliver::env::program::{Program, ProgramOptions};
use crate::cli::deliver::env::variables::VariableRules;
use crate::cli::deliver::fallback::{FALLBACK_DEFAULT, FALLBACK_HELP, Fallback, FirstRead};
use crate::cli::deliver::follow::{follow, try_first};
use crate::cli::deliver::prefix::Prefix;
use crate::cli::deliver::rollout::link::RolloutLink;
use crate::cli::deliver::target::Variables;
use crate::cli::deliver::trial_options::TrialOptions;
use crate::cli::duration::{duration, duration_or_zero};
use crate::cli::failure::Failure;
use crate::cli::keys::mirror::{Mirror, SETTLE_DEFAULT, SETTLE_HELP};
use crate::cli::process::signals::Signals;
use crate::cli::process::start::replace_process;
use crate::cli::terminal::output::warn;
use crate::client::Client;
use crate::client::rollout::Rollout;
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
running. When the command exits by itself, keva exits too. If it survives SIGQUIT, restarts resume after \
--grace; after SIGINT, they wait for at least 90 seconds.

With --stale and --cache, the command starts even during an outage, with the newest values that keva finds. A \
refused token is no outage.

  keva env app/ --restart --stale --cache /var/lib/app/env.cache -- ./server

With --validate, --check or --rollout, each change is a trial: if the validation or the check fails, or the command \
exits within --check-for, it starts again with the old variables. See keva help rollout.

Exit codes: 125 if keva failed, 126 if the command cannot be started, 127 if it was not found, and otherwise \
that of the command.")]
pub struct Env {
    /// The keys that begin with this prefix and a slash become variables
    #[arg(value_parser = Prefix::parse)]
    prefix: Prefix,

    #[command(flatten)]
    rules: VariableRules,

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

    // Boxed, because all commands are variants of one enum.
    #[command(flatten)]
    trial: Box<TrialOptions>,

    /// The command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// The keys with which the command may start.
enum FirstKeys {
    FromNodes(KeySet),
    FromCache(KeySet),
}

impl Env {
    /// Runs the command with the keys as variables.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        let mut cache = Cache::new(self.cache.as_deref(), &self.prefix, signals);
        if self.trial.are_given() {
            return self.run_with_trials(client, cache, signals);
        }

        let cached = cache.load();
        let first = match self.read_or_fall_back(&client, cached.as_ref())? {
            Some(FirstKeys::FromNodes(set)) => {
                self.rules.environment(&self.prefix, &set)?;
                cache.save(&set);
                Some(set)
            }
            Some(FirstKeys::FromCache(set)) => Some(set),
            None => None,
        };

        if !self.restart {
            let set = match first {
                Some(set) => set,
                None => self.prefix.read(&mut client)?,
            };
            let variables = self.variables(&set)?;
            return Err(replace_process(&self.command, |process| process.envs(variables)));
        }

        let mut mirror = Mirror::start(client, self.prefix.0.clone(), self.settle, signals)?;
        let set = match first {
            Some(set) => set,
            None => mirror.next(signals)?,
        };
        let mut delivery = self.delivery(cache, Some(self.variables(&set)?), signals);
        delivery.start()?;
        follow(delivery, mirror, None)
    }

    /// The cache has the last values that have passed. Newer ones are tried without a turn: no command runs yet.
    fn run_with_trials(
        &self,
        client: Client,
        mut cache: Cache<'_>,
        signals: &Signals,
    ) -> Result<(), Failure> {
        let rollout = self.check_trial_options()?;
        let cached = cache.load();
        let kept = cached.as_ref().and_then(|cached| self.rules.environment(&self.prefix, &cached.set).ok());
        let kept = kept.map(|environment| environment.variables);

        let first = self.read_or_fall_back(&client, cached.as_ref())?;
        let mut rollout_client = client.another();
        let mut mirror = Mirror::start(client, self.prefix.0.clone(), self.settle, signals)?;
        let candidate = match (first, &rollout) {
            (Some(FirstKeys::FromCache(_)), _) if kept.is_some() => None,
            (_, Some(rollout)) if kept.is_some() => self.read_unless_stopped(&mut rollout_client, rollout),
            (Some(FirstKeys::FromNodes(set) | FirstKeys::FromCache(set)), _) => Some(set),
            (None, _) => Some(mirror.next(signals)?),
        };
        if let Some(set) = &candidate
            && kept.is_none()
        {
            self.rules.environment(&self.prefix, set)?;
        }

        let mut link = None;
        if let Some((rollout, path)) = rollout.zip(self.cache.as_ref()) {
            link = Some(RolloutLink::start(&rollout_client, rollout, path, signals)?);
        }
        let mut delivery = self.delivery(cache, kept, signals);
        if let Some(set) = candidate {
            try_first(&mut delivery, &set, &mut mirror)?;
        }
        delivery.start()?;
        follow(delivery, mirror, link)
    }

    fn check_trial_options(&self) -> Result<Option<Rollout>, Failure> {
        if !self.restart {
            return Err(Failure::usage(
                "--validate, --check and --rollout need --restart: keva must keep running to undo a change \
                 that fails",
            ));
        }
        if !self.trial.rollout {
            return Ok(None);
        }
        if self.cache.is_none() {
            return Err(Failure::usage(
                "--rollout needs --cache FILE: that file keeps the last good values for a restart",
            ));
        }
        Ok(Some(Rollout::new(&self.prefix.0)?))
    }

    /// `None` after an error too: the rollout brings the keys later, and explains the error.
    fn read_unless_stopped(&self, client: &mut Client, rollout: &Rollout) -> Option<KeySet> {
        let call = &mut client.call().within(self.fallback_after);
        let change = rollout.read_change(call).ok()?;
        let is_stopped = rollout.read_stop(call).ok()?.is_some_and(|stop| stop.holds_for(&change.hash));
        // The holder of the turn may have written only a part of its change.
        if is_stopped || call.get(&rollout.turn_key()).ok()?.is_some() {
            warn("starting with the cached values: a rollout is stopped, or under way");
            return None;
        }
        Some(change.set)
    }

    fn delivery<'a>(
        &'a self,
        cache: Cache<'a>,
        kept: Option<Variables>,
        signals: &'a Signals,
    ) -> Delivery<'a, Program<'a>> {
        let options = ProgramOptions {
            prefix: &self.prefix,
            rules: &self.rules,
            command: &self.command,
            grace: self.grace,
        };
        Delivery::new(Program::new(options, cache, kept, signals), &self.trial, signals)
    }

    /// The current keys, or in an outage the newest that can be found. `None` without `--stale` and `--cache`.
    fn read_or_fall_back(
        &self,
        client: &Client,
        cached: Option<&Cached>,
    ) -> Result<Option<FirstKeys>, Failure> {
        if !self.stale && self.cache.is_none() {
            return Ok(None);
        }

        let is_newer = |set: &KeySet| match cached {
            Some(cached) => set.revision > cached.set.revision && set.values != cached.set.values,
            None => true,
        };
        // A single node cannot tell whether its keys are stopped.
        let takes_stale = self.stale && !(self.trial.rollout && cached.is_some());
        let fallback = Fallback {
            after: self.fallback_after,
            is_endless: self.restart,
            has_own: cached.is_some(),
            accepts: &|set| takes_stale && self.rules.environment(&self.prefix, set).is_ok(),
        };

        Ok(Some(match fallback.read(client, &self.prefix)? {
            FirstRead::Current(set) => FirstKeys::FromNodes(set),
            FirstRead::Outage { stale: Some(set), cause } if is_newer(&set) => {
                let revision = set.revision;
                warn(&format!(
                    "using the values of one node, which may be old (revision {revision}): {cause}"
                ));
                FirstKeys::FromNodes(set)
            }
            FirstRead::Outage { cause, .. } => {
                let cached = cached.expect("there is nothing else to fall back on");
                let age = cached.age_text();
                let revision = cached.set.revision;
                warn(&format!("using the cached values, saved {age} (revision {revision}): {cause}"));
                FirstKeys::FromCache(cached.set.clone())
            }
        }))
    }

    /// The variables to add to this process's own.
    fn variables(&self, set: &KeySet) -> Result<Variables, Failure> {
        Ok(self.rules.environment(&self.prefix, set)?.with_warnings())
    }
}
