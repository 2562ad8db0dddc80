//! Runs seeds, sums up their counters, and prints how to reproduce a failure.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use clap::Parser as _;

use crate::arguments::{Arguments, Options, seed_from_clock};
use crate::cuts::try_all_cuts;
use crate::marks::{FIRST_FAILOVER_MARK, FIRST_ROLLOUT_MARK, MARKS, Marks};
use crate::plan::{Class, Overrides, Plan};
use crate::shrink::shrink;
use crate::world::{Report, run};
use support::parallel::for_each;

/// Regression seeds, each with the bug that it found.
const CORPUS: &str = include_str!("corpus");
/// Seeds of every test run.
const FIXED_SEEDS: std::ops::Range<u64> = 1..25;
/// Every test run also has these seeds with real clients, twice each.
const REAL_CLIENT_SEEDS: [u64; 3] = [1, 2, 3];
/// The same with `Failover`. They have a foreign address, a failback, and a stop that overtakes the start.
const FAILOVER_SEEDS: [u64; 3] = [3, 19, 29];
/// The same with `Rollout`. Their changes kill a host, cut it off, and drop its replies or its new connections.
const ROLLOUT_SEEDS: [u64; 3] = [7, 23, 50];
const RUNS_DIFFER: &str = "two runs of this seed differ";

thread_local! {
    static LAST_PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Silences panics, so that a failure is reported once, together with its seed.
pub(crate) fn catch_quietly() {
    set_hook(Box::new(|info| {
        let message = info.payload_as_str().unwrap_or("a panic without a text");
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        LAST_PANIC.with_borrow_mut(|last| *last = format!("{message}\n  at {location}"));
    }));
}

/// The message and the location of this thread's latest panic.
pub(crate) fn last_panic() -> String {
    LAST_PANIC.with_borrow(Clone::clone)
}

/// Runs one seed. The error is what went wrong.
pub(crate) fn run_seed(seed: u64, overrides: &Overrides, is_tracing: bool) -> Result<Report, String> {
    let plan = Plan::new(seed, overrides);
    catch_unwind(AssertUnwindSafe(|| run(plan, is_tracing))).map_err(|_| last_panic())
}

/// Like [`run_seed`], and a second run must do exactly the same.
fn run_seed_twice(seed: u64, overrides: &Overrides, is_tracing: bool) -> Result<Report, String> {
    let first = run_seed(seed, overrides, is_tracing)?;
    let second = run_seed(seed, overrides, is_tracing)?;
    if first.hash != second.hash {
        return Err(String::from(RUNS_DIFFER));
    }
    Ok(first)
}

fn print_failure(seed: u64, overrides: &Overrides, error: &str) {
    println!("FAILED: seed {seed}\n  {error}\n  {}", Plan::new(seed, overrides));
    println!("  again, with all that happens: {} --trace", command(seed, overrides));
    println!("  make it smaller: {} --shrink", command(seed, overrides));
}

/// The planted bug, if there is one: see `scripts/mutants.sh`.
fn mutant() -> Option<String> {
    std::env::var("KEVA_MUTANT").ok()
}

/// The command that reproduces this run.
pub(crate) fn command(seed: u64, overrides: &Overrides) -> String {
    match mutant() {
        Some(mutant) => format!("scripts/mutants.sh {mutant} --seed {seed}{overrides}"),
        None => format!("scripts/sim.sh --seed {seed}{overrides}"),
    }
}

/// Runs what the command line asks for. Returns whether all checks passed.
pub(crate) fn run_chosen_seeds(options: &Options) -> bool {
    if options.tries_cuts {
        return try_all_cuts();
    }
    let overrides = options.overrides();
    match options.seed {
        Some(seed) if options.is_shrinking => shrink(seed, &overrides),
        Some(seed) => run_and_print(seed, &overrides, options),
        None => run_range(options, &overrides),
    }
}

fn run_and_print(seed: u64, overrides: &Overrides, options: &Options) -> bool {
    println!("seed {seed}: {}", Plan::new(seed, overrides));
    let run = if options.runs_twice { run_seed_twice } else { run_seed };
    match run(seed, overrides, options.is_tracing) {
        Ok(report) => {
            println!(
                "passed: {} events, {} operations, {} entries committed, trace {:016x}",
                report.events, report.operations, report.commits, report.hash
            );
            for (name, count) in MARKS.iter().zip(&report.marks.0).filter(|(_, count)| **count > 0) {
                println!("  {count:>6} {name}");
            }
            true
        }
        Err(error) => {
            print_failure(seed, overrides, &error);
            false
        }
    }
}

/// The seeds of the corpus, one per line.
fn corpus() -> Vec<(u64, Overrides)> {
    let lines = CORPUS.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty());
    let parse = |line: &str| {
        let words = line.split_whitespace().take_while(|word| *word != "#");
        let options = Arguments::parse_from(words).options.expect("every line has options");
        (options.seed.expect("every line names a seed"), options.overrides())
    };
    lines.map(parse).collect()
}

/// What `cargo test` runs, on all cores: the corpus, fixed seeds, and new seeds. Some run twice, to check determinism.
pub(crate) fn run_test_seeds() -> bool {
    let start = seed_from_clock();
    println!("simulation: the corpus, seeds {FIXED_SEEDS:?}, and {start} to {}", start + 19);
    let mut runs = corpus();
    let seeds = FIXED_SEEDS.chain(FIXED_SEEDS.step_by(4)).chain(start..start + 20);
    runs.extend(seeds.map(|seed| (seed, Overrides::default())));
    let client_seeds = [
        (Class::RealClients, REAL_CLIENT_SEEDS),
        (Class::Failover, FAILOVER_SEEDS),
        (Class::Rollout, ROLLOUT_SEEDS),
    ];
    for (class, seeds) in client_seeds {
        let overrides =
            Overrides { with: vec![class], nodes: Some(3), election_ms: Some(300), ..Overrides::default() };
        for seed in seeds.repeat(2) {
            runs.push((seed, overrides.clone()));
        }
    }

    let is_good = AtomicBool::new(true);
    let hashes = Mutex::new(BTreeMap::new());
    let finished = AtomicU64::new(0);
    for_each(&runs, |(seed, overrides)| {
        let result = run_seed(*seed, overrides, false).and_then(|report| {
            let mut hashes = hashes.lock().expect("no thread panics here");
            let first = *hashes.entry(command(*seed, overrides)).or_insert(report.hash);
            if first == report.hash { Ok(()) } else { Err(String::from(RUNS_DIFFER)) }
        });
        if let Err(error) = result {
            print_failure(*seed, overrides, &error);
            is_good.store(false, Ordering::Relaxed);
        }

        let count = finished.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_multiple_of(10) {
            println!("simulation: {count} of {} runs", runs.len());
        }
    });

    let keeps_promises = try_all_cuts();
    let is_good = is_good.into_inner() && keeps_promises;
    println!("simulation: {}", if is_good { "ok" } else { "FAILED" });
    is_good
}

#[derive(Default)]
struct Totals {
    seeds: u64,
    events: u64,
    operations: u64,
    commits: u64,
    cpu_seconds: f64,
    marks_in_runs: Marks,
    marks: Marks,
}

/// Runs a range of seeds on several threads, until one fails.
fn run_range(options: &Options, overrides: &Overrides) -> bool {
    let started = Instant::now();
    let next = AtomicU64::new(options.start);
    let failed = AtomicBool::new(false);
    let totals = Mutex::new(Totals::default());
    std::thread::scope(|scope| {
        for _ in 0..options.jobs.max(1) {
            scope.spawn(|| {
                let part = run_next_seeds(options, overrides, &next, &failed);
                totals.lock().expect("no thread panics here").add(&part);
            });
        }
    });

    let totals = totals.into_inner().expect("no thread panics here");
    totals.print(started.elapsed().as_secs_f64());

    let expected = if overrides.with.contains(&Class::Rollout) {
        FIRST_ROLLOUT_MARK..MARKS.len()
    } else if overrides.with.contains(&Class::Failover) {
        FIRST_FAILOVER_MARK..FIRST_ROLLOUT_MARK
    } else {
        0..FIRST_FAILOVER_MARK
    };
    let missing = expected.filter(|mark| totals.marks.0[*mark] == 0);
    let missing: Vec<&str> = missing.map(|mark| MARKS[mark]).collect();
    if options.wants_marks && !missing.is_empty() {
        println!("FAILED: never seen: {}", missing.join(", "));
        return false;
    }
    !failed.into_inner()
}

/// The work of one thread: takes seeds from `next` until the range ends or any thread has failed.
fn run_next_seeds(options: &Options, overrides: &Overrides, next: &AtomicU64, failed: &AtomicBool) -> Totals {
    let started = Instant::now();
    let end = options.start.saturating_add(options.seeds);
    let mut totals = Totals::default();

    while !failed.load(Ordering::Relaxed) {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= end {
            break;
        }

        totals.seeds += 1;
        let run = if options.runs_twice { run_seed_twice } else { run_seed };
        match run(seed, overrides, false) {
            Ok(report) => {
                totals.events += report.events;
                totals.operations += report.operations as u64;
                totals.commits += report.commits;
                totals.marks_in_runs.add_run(&report.marks);
                totals.marks.add(&report.marks);
            }
            Err(error) => {
                failed.store(true, Ordering::Relaxed);
                print_failure(seed, overrides, &error);
                if mutant().is_some() {
                    println!("caught after {} seeds", seed - options.start + 1);
                }
            }
        }
    }

    totals.cpu_seconds = started.elapsed().as_secs_f64();
    totals
}

impl Totals {
    fn add(&mut self, other: &Totals) {
        self.seeds += other.seeds;
        self.events += other.events;
        self.operations += other.operations;
        self.commits += other.commits;
        self.cpu_seconds += other.cpu_seconds;
        self.marks_in_runs.add(&other.marks_in_runs);
        self.marks.add(&other.marks);
    }

    fn print(&self, seconds: f64) {
        println!("    times  in runs  what");
        for ((count, runs), name) in self.marks.0.iter().zip(&self.marks_in_runs.0).zip(MARKS) {
            println!("{count:>9} {runs:>8}  {name}");
        }
        println!(
            "{} seeds in {seconds:.1} s: {} events, {} operations, {} entries committed",
            self.seeds, self.events, self.operations, self.commits
        );
        println!(
            "per core: {:.0} events/s, {:.0} seeds per hour",
            self.events as f64 / self.cpu_seconds,
            self.seeds as f64 / self.cpu_seconds * 3600.0
        );
    }
}
