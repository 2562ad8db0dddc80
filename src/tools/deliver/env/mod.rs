//! `keva env`: runs a command with the keys below a prefix as its environment variables.

mod cache;
mod program;
pub(crate) mod variables;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};

use crate::common::services::Kind;
use crate::tools::deliver::delivery::Delivery;
use crate::tools::deliver::env::cache::{Cache, Cached};
use crate::tools::deliver::env::program::{Program, ProgramOptions};
use crate::tools::deliver::env::variables::{Environment, VariableRules};
use crate::tools::deliver::fallback::{FALLBACK_DEFAULT, FALLBACK_HELP, Fallback, FirstRead};
use crate::tools::deliver::follow::DeliveryLoop;
use crate::tools::deliver::layers::Layers;
use crate::tools::deliver::prefix::{FollowedKeys, Prefix};
use crate::tools::deliver::rollout::link::{Joiner, RolloutLink};
use crate::tools::reporting::ServiceOption;

use crate::client::Client;
use crate::client::watch::KeySet;
use crate::tools::deliver::rules::Rollout;
use crate::tools::deliver::trial_options::TrialOptions;
use crate::tools::duration::{duration, duration_or_zero};
use crate::tools::failure::Failure;
use crate::tools::keys::mirror::{Mirror, SETTLE_DEFAULT, SETTLE_HELP};
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::signals::Signals;
use crate::tools::process::start::replace_process;
use crate::tools::terminal::output::warn;

/// The default of `--grace`.
const GRACE_DEFAULT: Duration = Duration::from_secs(10);

/// The arguments of `keva env`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(group = ArgGroup::new("fallback").args(["stale", "cache"]).multiple(true))]
#[command(group = ServiceOption::only_with("restart"))]
#[command(after_help = "\
Each key becomes one variable, all from the same revision: app/db/url under app/ becomes DB_URL. Values are \
passed byte for byte, and no shell reads them. A key replaces a variable that is set. The command does not start if the prefix has no keys, or if a \
key cannot become a variable.

  keva env app/ -- ./server

Several prefixes are layers: a key of a later one replaces the variable of an earlier one.

  keva env common/ shop/prod/ -- ./server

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
    /// The keys that begin with this prefix and a slash become variables; of several prefixes, the later one wins
    #[arg(value_name = "PREFIX", required = true, value_parser = Prefix::parse)]
    prefixes: Vec<Prefix>,

    /// Accept a prefix without keys
    #[arg(long)]
    allow_empty: bool,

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

    /// Before a restart: how long the command may take to exit after SIGTERM, until it is killed [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero, requires = "restart")]
    pub(in crate::tools) grace: Option<Duration>,

    // Boxed, because all commands are variants of one enum.
    #[command(flatten)]
    trial: Box<TrialOptions>,

    #[command(flatten)]
    service: ServiceOption,

    /// The command to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(in crate::tools) command: Vec<OsString>,
}

/// The keys with which the command may start. At least one set exists.
struct Start {
    /// Keys that have passed a trial, or need none.
    good: Option<KeySet>,
    untried: Option<KeySet>,
}

impl Env {
    pub(in crate::tools) fn source(&self) -> FollowedKeys<'_> {
        self.layers().source(self.trial.rollout)
    }

    fn layers(&self) -> Layers<'_> {
        let (top, bases) = self.prefixes.split_last().expect("the parser requires one");
        Layers { bases, top, may_be_empty: self.allow_empty }
    }

    /// Runs the command with the keys as variables.
    pub(crate) fn run(&self, client: Client, signals: &Signals) -> Result<(), Failure> {
        let rollout = self.check_trial_options()?;
        self.service.run(Kind::Env, &[], client, signals, |client| self.start(client, rollout, signals))
    }

    fn start(&self, mut client: Client, rollout: Option<Rollout>, signals: &Signals) -> Result<(), Failure> {
        let mut cache = Cache::new(self.cache.as_deref(), self.layers(), signals);
        let cached = cache.load();
        let newest = self.read_first(&mut client, cached.as_ref())?;
        let start = self.choose_start(newest, cached, &mut cache)?;
        if self.restart {
            return self.follow(start, client, cache, rollout, signals);
        }

        let set = start.good.expect("without trials, all valid keys are good");
        let variables = self.environment(&set)?.with_warnings(&mut Vec::new());
        Err(replace_process(&self.command, |process| process.envs(variables)))
    }

    /// Chooses between the newest and the cached keys for the command's first start. Fails if the newest keys are not
    /// valid, unless a trial can fall back on the cached ones.
    fn choose_start(
        &self,
        newest: Option<KeySet>,
        cached: Option<Cached>,
        cache: &mut Cache<'_>,
    ) -> Result<Start, Failure> {
        let cached = cached.map(|cached| cached.set);
        let Some(newest) = newest else { return Ok(Start { good: cached, untried: None }) };
        let good = cached.filter(|set| self.trial.are_given() && self.environment(set).is_ok());
        if good.is_none() {
            self.environment(&newest)?;
        }
        let variables = |set| self.environment(set).ok().map(|environment| environment.variables);
        if self.trial.are_given() && good.as_ref().and_then(variables) != variables(&newest) {
            return Ok(Start { good, untried: Some(newest) });
        }
        cache.save(&newest);
        Ok(Start { good: Some(newest), untried: None })
    }

    fn follow(
        &self,
        start: Start,
        client: Client,
        cache: Cache<'_>,
        rollout: Option<Rollout>,
        signals: &Signals,
    ) -> Result<(), Failure> {
        let kept = start.good.as_ref().map(|set| self.environment(set)).transpose()?;
        let delivery = self.delivery(cache, kept, signals);
        let needs_rollout_lock = rollout.is_some() && start.good.is_some() && start.untried.is_some();
        let starts_at = BootTime::now() + self.fallback_after;

        let mut link = None;
        if let Some((rollout, path)) = rollout.zip(self.cache.as_ref()) {
            let mut cached_start = None;
            if needs_rollout_lock && let Some(cached) = start.good {
                cached_start = Some((cached.values, starts_at));
            }
            let joiner =
                Joiner { path, service: self.service.name(), templates: None, is_empty: false, cached_start };
            link = Some(RolloutLink::start(&client, rollout, joiner, signals)?);
        }
        let mirror = Mirror::start(client, self.layers().prefixes(), self.settle, signals)?;
        let mut follower = DeliveryLoop::new(delivery, mirror, link);

        if needs_rollout_lock {
            follower.delivery.target.stay_for_first_result();
            follower.await_early_trial(starts_at)?;
            if !follower.delivery.target.has_started() {
                warn("starting with the cached values: a rollout is stopped, or under way");
            }
        } else if let Some(set) = &start.untried {
            follower.deliver_first(set)?;
        }
        follower.delivery.start()?;
        follower.run()
    }

    pub(in crate::tools) fn check_trial_options(&self) -> Result<Option<Rollout>, Failure> {
        if self.trial.are_given() && !self.restart {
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
        self.layers().rollout().map(Some)
    }

    fn delivery<'a>(
        &'a self,
        cache: Cache<'a>,
        kept: Option<Environment>,
        signals: &'a Signals,
    ) -> Delivery<'a, Program<'a>> {
        let options = ProgramOptions {
            layers: self.layers(),
            rules: &self.rules,
            command: &self.command,
            grace: self.grace.unwrap_or(GRACE_DEFAULT),
        };
        Delivery::new(Program::new(options, cache, kept, signals), &self.trial, signals)
    }

    /// Reads the current keys, or in an outage the newest that can be found. `None` means to use the cached keys.
    fn read_first(&self, client: &mut Client, cached: Option<&Cached>) -> Result<Option<KeySet>, Failure> {
        if self.stale || self.cache.is_some() {
            return self.read_or_fall_back(client, cached);
        }
        let mut call = if self.restart { client.call().endless() } else { client.call() };
        Ok(Some(call.read_layers(&self.layers().prefixes(), false)?))
    }

    fn read_or_fall_back(&self, client: &Client, cached: Option<&Cached>) -> Result<Option<KeySet>, Failure> {
        let is_newer = |set: &KeySet| match cached {
            Some(cached) => set.revision > cached.set.revision && set.values != cached.set.values,
            None => true,
        };
        // A single node cannot tell whether the rollout of its keys has been stopped.
        let takes_stale = self.stale && !(self.trial.rollout && cached.is_some());
        let fallback = Fallback {
            after: self.fallback_after,
            is_endless: self.restart,
            has_own: cached.is_some(),
            accepts: &|set| takes_stale && self.environment(set).is_ok(),
        };

        Ok(match fallback.read(client, self.layers())? {
            FirstRead::Current(set) => Some(set),
            FirstRead::Outage { stale: Some(set), cause } if is_newer(&set) => {
                let revision = set.revision;
                warn(&format!(
                    "using the values of one node, which may be old (revision {revision}): {cause}"
                ));
                Some(set)
            }
            FirstRead::Outage { cause, .. } => {
                let cached = cached.expect("there is nothing else to fall back on");
                let age = cached.age_text();
                let revision = cached.set.revision;
                warn(&format!("using the cached values, saved {age} (revision {revision}): {cause}"));
                None
            }
        })
    }

    fn environment(&self, set: &KeySet) -> Result<Environment, Failure> {
        self.rules.environment(self.layers(), set)
    }
}
