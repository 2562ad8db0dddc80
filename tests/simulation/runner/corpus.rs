//! Reads and updates the corpus: a seed for each situation that once showed a bug.

use clap::Parser as _;

use crate::runner::arguments::{CommandLine, Options};
use crate::runner::range::find_seed;
use crate::runner::run::Run;

/// The file of the corpus. It is read at run time, so that a new seed needs no build.
const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulation/corpus");

fn read() -> String {
    std::fs::read_to_string(PATH).expect("the corpus is readable")
}

/// The run of each line.
pub(crate) fn runs() -> Vec<Run> {
    read().lines().filter_map(parse).map(|(seed, options)| options.run(seed)).collect()
}

/// The seed and the options of a line, unless it is a comment or empty.
fn parse(line: &str) -> Option<(u64, Options)> {
    if line.starts_with('#') || line.trim().is_empty() {
        return None;
    }
    if let Some(options) = CommandLine::parse_from(line.split_whitespace()).options
        && let Some(seed) = options.seed
        && !options.reach.is_empty()
        && !options.only.is_empty()
    {
        return Some((seed, options));
    }
    panic!("a line of the corpus needs --reach, --seed and --only: {line}");
}

/// Gives a new seed to each line that misses its marks. Returns whether all lines pass now.
pub(crate) fn update(search: &Options) -> bool {
    let mut lines: Vec<String> = read().lines().map(String::from).collect();
    let mut all_pass = true;
    for index in 0..lines.len() {
        let Some((seed, mut options)) = parse(&lines[index]) else { continue };
        options.start = 1;
        options.seeds = search.seeds;
        options.jobs = search.jobs;
        match working_seed(seed, &options) {
            None => all_pass = false,
            Some(found) if found == seed => {}
            Some(found) => {
                println!("line {} now has seed {found}", index + 1);
                lines[index] = options.run(found).corpus_line();
                // A search can take minutes, so an interruption must not lose the earlier ones.
                std::fs::write(PATH, lines.join("\n") + "\n").expect("the corpus is writable");
            }
        }
    }
    all_pass
}

/// The seed of a line if it still reaches its marks, or else another that does. A seed that fails a check has found a
/// bug, so it is reported and not replaced.
fn working_seed(seed: u64, options: &Options) -> Option<u64> {
    let run = options.run(seed);
    match run.execute(false) {
        Ok(report) => {
            let Some(goal) = run.missed_goal(&report) else { return Some(seed) };
            println!("seed {seed} misses {goal:?}; searching for another");
            find_seed(options)
        }
        Err(failure) => {
            println!("FAILED: {}", run.describe(&failure));
            None
        }
    }
}
