//! Runs a range of seeds on several threads, and sums up their counters and failures.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use crate::cluster::world::Report;
use crate::runner::arguments::{Options, comma_list};
use crate::runner::failure::Failure;
use crate::runner::marks::{self, MARKS, Marks};

#[derive(Default)]
struct Totals {
    /// How many seeds were begun.
    seeds: u64,
    events: u64,
    operations: u64,
    commits: u64,
    thread_seconds: f64,
    marks_in_runs: Marks,
    marks: Marks,
    failures: BTreeMap<u64, Failure>,
    /// The seeds that have reached the marks of `--reach`.
    found: Vec<u64>,
}

/// Returns whether all seeds passed, and the marks that were asked for occurred.
pub(crate) fn run_range(options: &Options) -> bool {
    let started = Instant::now();
    let totals = run_seeds(options);
    if options.is_porcelain {
        return totals.failures.is_empty();
    }

    let has_marks = if options.reach.is_empty() {
        totals.print_counters(started.elapsed().as_secs_f64());
        !options.wants_marks || totals.report_missing_marks(options)
    } else {
        totals.report_search(options)
    };
    totals.print_failures_by_check(options);
    has_marks && totals.failures.is_empty()
}

/// The first seed that reaches the marks of `--reach`, unless a seed fails a check on the way.
pub(crate) fn find_seed(options: &Options) -> Option<u64> {
    let totals = run_seeds(options);
    if !totals.failures.is_empty() || !totals.report_search(options) {
        return None;
    }
    totals.found.into_iter().min()
}

fn run_seeds(options: &Options) -> Totals {
    let totals = Mutex::new(Totals::default());
    std::thread::scope(|scope| {
        for _ in 0..options.jobs.max(1) {
            scope.spawn(|| run_next_seeds(options, &totals));
        }
    });
    totals.into_inner().expect("no thread panics here")
}

/// The work of one thread.
fn run_next_seeds(options: &Options, totals: &Mutex<Totals>) {
    let lock = || totals.lock().expect("no thread panics here");
    loop {
        let Some(seed) = lock().take_seed(options) else { return };
        let run = options.run(seed);
        let started = Instant::now();
        let result = run.execute(false);

        let mut totals = lock();
        totals.thread_seconds += started.elapsed().as_secs_f64();
        match result {
            Ok(report) => {
                totals.add(&report);
                if !run.goals.is_empty() && run.missed_goal(&report).is_none() {
                    totals.found.push(seed);
                }
            }
            Err(failure) => {
                if options.is_porcelain {
                    println!("{seed} {}", failure.message.lines().next().unwrap_or_default());
                } else {
                    println!("FAILED: {}", run.describe(&failure));
                }
                totals.failures.insert(seed, failure);
            }
        }
    }
}

impl Totals {
    fn take_seed(&mut self, options: &Options) -> Option<u64> {
        let gives_up = !self.failures.is_empty() && !options.keeps_going;
        if gives_up || !self.found.is_empty() || self.seeds == options.seeds {
            return None;
        }
        let seed = options.start.checked_add(self.seeds)?;
        self.seeds += 1;
        Some(seed)
    }

    fn add(&mut self, report: &Report) {
        self.events += report.events;
        self.operations += report.operations as u64;
        self.commits += report.commits;
        self.marks_in_runs.add_run(&report.marks);
        self.marks.add(&report.marks);
    }

    fn print_counters(&self, seconds: f64) {
        println!("    times  in runs  what");
        for mark in MARKS {
            println!(
                "{:>9} {:>8}  {}",
                self.marks.count(*mark),
                self.marks_in_runs.count(*mark),
                mark.text()
            );
        }
        println!(
            "{} seeds in {seconds:.1} s: {} events, {} operations, {} entries committed",
            self.seeds, self.events, self.operations, self.commits
        );
        println!(
            "per core: {:.0} events/s, {:.0} seeds per hour",
            self.events as f64 / self.thread_seconds,
            self.seeds as f64 / self.thread_seconds * 3600.0
        );
    }

    /// Returns whether all expected marks occurred.
    fn report_missing_marks(&self, options: &Options) -> bool {
        let expected = marks::expected_with(options.run(options.start).plan().classes);
        let missing = expected.iter().filter(|mark| self.marks.count(**mark) == 0);
        let missing: Vec<&str> = missing.map(|mark| mark.text()).collect();
        if !missing.is_empty() {
            println!("FAILED: never seen: {}", missing.join(", "));
        }
        missing.is_empty()
    }

    /// Returns whether a seed was found.
    fn report_search(&self, options: &Options) -> bool {
        let Some(seed) = self.found.iter().min() else {
            let goals = comma_list(&options.reach);
            println!(
                "FAILED: none of {} seeds reaches {goals}; try more --seeds, or other faults",
                self.seeds
            );
            return false;
        };
        options.run(*seed).print_corpus_line();
        true
    }

    fn print_failures_by_check(&self, options: &Options) {
        let mut seeds_by_check: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for (seed, failure) in &self.failures {
            seeds_by_check.entry(&failure.location).or_default().push(*seed);
        }
        for (location, seeds) in seeds_by_check {
            println!("\n{} of {} seeds failed at {location}", seeds.len(), self.seeds);
            println!("  the first: {}", self.failures[&seeds[0]].message);
            for seed in seeds {
                println!("  {} --trace", options.run(seed).command());
            }
        }
    }
}
