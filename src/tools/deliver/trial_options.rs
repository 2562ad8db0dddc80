//! The options with which `pull` and `env` try a change before they keep it.

use std::time::Duration;

use clap::Args;

use crate::tools::duration::{duration, duration_or_zero};
use crate::tools::process::script::shell_script;

/// The default of `--check-for`. A single check directly after a reload often reaches the old process.
const CHECK_FOR_DEFAULT: Duration = Duration::from_secs(5);

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct TrialOptions {
    /// Run this shell command with each change before the reload or restart; if it fails, go back
    #[arg(long, value_name = "COMMAND", value_parser = shell_script)]
    pub(super) validate: Option<String>,

    /// Run this shell command after the reload or restart; if it fails, go back. With --service, also run it once a
    /// minute, only for the report
    #[arg(long, value_name = "COMMAND", value_parser = shell_script)]
    pub(super) check: Option<String>,

    /// The check must succeed for the first time within this time
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "30s", requires = "check")]
    pub(super) check_start: Duration,

    /// The check must then succeed every second for this time [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    check_for: Option<Duration>,

    /// A check that takes this long has failed
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "5s", requires = "check")]
    pub(super) check_timeout: Duration,

    /// Try each change on one host at a time, and on no other after a failure; needs the right to write rollout/PREFIX
    #[arg(long)]
    pub(super) rollout: bool,
}

impl TrialOptions {
    /// Whether any option asks for a trial of each change. Without one, a change is kept at once.
    pub(super) fn are_given(&self) -> bool {
        self.validate.is_some() || self.check.is_some() || self.check_for.is_some() || self.rollout
    }

    /// How long a change must stay healthy before it is kept. Files without `--check` get no time by default, because
    /// nothing could fail. A program could still exit.
    pub(super) fn observation_time(&self, is_program: bool) -> Duration {
        match self.check_for {
            Some(time) => time,
            None if self.check.is_some() || is_program => CHECK_FOR_DEFAULT,
            None => Duration::ZERO,
        }
    }
}
