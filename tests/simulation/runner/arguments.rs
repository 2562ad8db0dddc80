//! The command line. `scripts/simulation.sh --help` explains the options.

use std::fmt::Debug;
use std::num::NonZero;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Parser};

use crate::runner::marks::Mark;
use crate::runner::plan::{Class, Overrides};
use crate::runner::run::Run;

/// The simulator runs its named tests, unless it gets one of the [`Options`].
#[derive(Parser, Debug)]
#[command(name = "simulation", no_binary_name = true, args_override_self = true)]
#[command(after_help = "scripts/simulation.sh --help describes the options for seeds.")]
#[command(mut_arg("nocapture", |option| option.alias("no-capture")))]
pub(crate) struct CommandLine {
    #[command(flatten)]
    pub(crate) options: Option<Options>,
    #[command(flatten)]
    pub(crate) harness: libtest_mimic::Arguments,
    #[arg(hide = true)]
    pub(crate) more_names: Vec<String>,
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
    #[arg(long = "update-corpus", conflicts_with_all = ["seed", "start", "reach", "only", "with", "without"])]
    pub(crate) updates_corpus: bool,
    #[arg(long = "twice")]
    pub(crate) runs_twice: bool,
    #[arg(long = "keep-going")]
    pub(crate) keeps_going: bool,
    /// For scripts: a range prints only a line for each failure, with the seed and the message.
    #[arg(long = "porcelain", conflicts_with_all = ["wants_marks", "reach"])]
    pub(crate) is_porcelain: bool,
    #[arg(long, value_name = "MARKS", value_delimiter = ',', value_parser = parse_mark)]
    #[arg(conflicts_with = "wants_marks")]
    pub(crate) reach: Vec<Mark>,
    #[arg(
        long,
        value_name = "KINDS",
        value_delimiter = ',',
        ignore_case = true,
        hide_possible_values = true
    )]
    pub(crate) only: Vec<Class>,
    #[arg(
        long,
        value_name = "KINDS",
        value_delimiter = ',',
        ignore_case = true,
        hide_possible_values = true
    )]
    with: Vec<Class>,
    #[arg(
        long,
        value_name = "KINDS",
        value_delimiter = ',',
        ignore_case = true,
        hide_possible_values = true
    )]
    without: Vec<Class>,
    #[arg(long)]
    nodes: Option<NonZero<usize>>,
    #[arg(long)]
    users: Option<usize>,
    #[arg(long)]
    keys: Option<NonZero<u32>>,
    #[arg(long)]
    operations: Option<u32>,
    #[arg(long, value_parser = clap::value_parser!(u64).range(50..=400))]
    election_ms: Option<u64>,
}

impl Options {
    pub(crate) fn run(&self, seed: u64) -> Run {
        let overrides = Overrides {
            only: self.only.clone(),
            with: self.with.clone(),
            without: self.without.clone(),
            nodes: self.nodes.map(NonZero::get),
            users: self.users,
            keys: self.keys.map(NonZero::get),
            operations: self.operations,
            election_ms: self.election_ms,
        };
        Run { seed, overrides, is_repeated: self.runs_twice, goals: self.reach.clone() }
    }
}

/// A seed that earlier runs have probably not tried.
fn seed_from_clock() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since_epoch.as_nanos() as u64 % 1_000_000_000_000
}

/// The value of `--only` or `--reach`.
pub(crate) fn comma_list(variants: &[impl Debug]) -> String {
    let names: Vec<String> = variants.iter().map(|variant| format!("{variant:?}")).collect();
    names.join(",")
}

fn parse_mark(name: &str) -> Result<Mark, &'static str> {
    Mark::parse(name).ok_or("there is no such mark; see tests/simulation/runner/marks.rs")
}
