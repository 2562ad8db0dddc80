//! The command line. `scripts/sim.sh --help` explains the options.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Parser};

use crate::plan::{Class, Overrides};

/// The simulator. Without options it runs the seeds of `cargo test`. scripts/sim.sh --help explains the options.
#[derive(Parser, Debug)]
#[command(name = "simulation", no_binary_name = true, args_override_self = true)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) options: Option<Options>,
    /// An option of the standard test harness, which cargo passes on. It has no effect.
    #[arg(long, short, aliases = ["nocapture", "show-output"], hide = true)]
    quiet: bool,
    /// Names of tests, which cargo passes on. They have no effect.
    #[arg(hide = true)]
    filters: Vec<String>,
}

/// Which seeds to run, and how.
#[derive(Args, Debug)]
pub(crate) struct Options {
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    #[arg(long, default_value_t = seed_from_clock(), hide_default_value = true)]
    pub(crate) start: u64,
    #[arg(long, default_value_t = 40)]
    pub(crate) seeds: u64,
    #[arg(long, default_value_t = 1)]
    pub(crate) jobs: usize,
    #[arg(long = "trace")]
    pub(crate) is_tracing: bool,
    #[arg(long = "shrink")]
    pub(crate) is_shrinking: bool,
    #[arg(long = "marks")]
    pub(crate) wants_marks: bool,
    #[arg(long = "cuts")]
    pub(crate) tries_cuts: bool,
    #[arg(long = "twice")]
    pub(crate) runs_twice: bool,
    #[arg(long, value_name = "KIND", value_parser = parse_class)]
    with: Vec<Class>,
    #[arg(long, value_name = "KIND", value_parser = parse_class)]
    without: Vec<Class>,
    #[arg(long)]
    nodes: Option<usize>,
    #[arg(long)]
    users: Option<usize>,
    #[arg(long)]
    keys: Option<u32>,
    #[arg(long)]
    operations: Option<u32>,
    #[arg(long, value_parser = clap::value_parser!(u64).range(50..=400))]
    election_ms: Option<u64>,
}

impl Options {
    pub(crate) fn overrides(&self) -> Overrides {
        Overrides {
            with: self.with.clone(),
            without: self.without.clone(),
            nodes: self.nodes,
            users: self.users,
            keys: self.keys,
            operations: self.operations,
            election_ms: self.election_ms,
        }
    }
}

/// A seed that earlier runs have probably not tried.
pub(crate) fn seed_from_clock() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since_epoch.as_nanos() as u64 % 1_000_000_000_000
}

fn parse_class(name: &str) -> Result<Class, &'static str> {
    Class::parse(name).ok_or("there is no such kind of fault; see scripts/sim.sh --help")
}
