//! The named tests of `cargo test`: the corpus, directed tests, fixed seeds, and the patterns of cuts.
//!
//! A run takes seconds without optimization, so most are ignored. This command runs them all:
//! `cargo test --profile sim --test simulation -- --include-ignored`.

use std::ops::RangeInclusive;

use libtest_mimic::{Arguments, Trial};

use crate::checks::allowances;
use crate::runner::corpus;
use crate::runner::failure::catch;
use crate::runner::run::Run;
use crate::scenarios::cuts::try_all_cuts;
use crate::scenarios::directed;

/// These choose their own faults, so they also get the kinds that are added later.
const SEEDS: RangeInclusive<u64> = 1..=44;
/// Those of them that run twice, to check determinism.
const REPEATED_SEEDS: [u64; 6] = [1, 5, 9, 13, 17, 21];
/// Those of them that are short, and not ignored.
const QUICK_SEEDS: [u64; 6] = [3, 17, 20, 26, 33, 35];

pub(crate) type NamedTest = (&'static str, fn());

/// `#[test]` needs the standard harness.
macro_rules! named {
    ($($test:ident,)*) => { &[$((stringify!($test), $test),)*] };
}
pub(crate) use named;

pub(crate) fn tests() -> Vec<Trial> {
    let cuts = Trial::test("cuts::the_status_keeps_its_promises", || {
        if try_all_cuts() { Ok(()) } else { Err("again: scripts/simulation.sh --cuts".into()) }
    });
    let mut tests = vec![cuts.with_ignored_flag(true)];
    for run in corpus::runs() {
        tests.push(test_of(&format!("corpus::{:?}", run.goals[0]), run).with_ignored_flag(true));
    }
    for (group, list) in [("scenarios::directed", directed::TESTS), ("checks::allowances", allowances::TESTS)]
    {
        for (name, test) in list {
            tests.push(Trial::test(format!("{group}::{name}"), move || Ok(catch(test)?)));
        }
    }
    for seed in SEEDS {
        let run = Run { seed, is_repeated: REPEATED_SEEDS.contains(&seed), ..Run::default() };
        tests.push(test_of("seeds", run).with_ignored_flag(!QUICK_SEEDS.contains(&seed)));
    }
    tests
}

fn test_of(group: &str, run: Run) -> Trial {
    Trial::test(format!("{group}::seed_{}", run.seed), move || {
        run.test(false)?;
        Ok(())
    })
}

/// The standard harness takes several names, but libtest-mimic takes only one.
pub(crate) fn select(tests: &mut Vec<Trial>, harness: &mut Arguments, mut more_names: Vec<String>) {
    if more_names.is_empty() {
        return;
    }
    more_names.extend(harness.filter.take());
    tests.retain(|test| {
        more_names
            .iter()
            .any(|name| if harness.exact { test.name() == name } else { test.name().contains(name) })
    });
}
