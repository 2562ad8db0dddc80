//! Runs one seed, and says how to repeat it.

use crate::cluster::world::{self, Report};
use crate::runner::arguments::comma_list;
use crate::runner::failure::{Failure, catch};
use crate::runner::marks::{MARKS, Mark};
use crate::runner::plan::{Overrides, Plan};

/// A seed with its options.
#[derive(Clone, Debug, Default)]
pub(crate) struct Run {
    pub(crate) seed: u64,
    pub(crate) overrides: Overrides,
    /// A second run must do exactly the same.
    pub(crate) is_repeated: bool,
    /// The situations that it should reach.
    pub(crate) goals: Vec<Mark>,
}

impl Run {
    pub(crate) fn plan(&self) -> Plan {
        Plan::new(self.seed, &self.overrides)
    }

    pub(crate) fn execute(&self, is_tracing: bool) -> Result<Report, Failure> {
        catch(|| {
            let report = world::run(self.plan(), is_tracing);
            if self.is_repeated {
                let second = world::run(self.plan(), is_tracing);
                assert!(report.hash == second.hash, "two runs of this seed differ");
            }
            report
        })
    }

    /// Like [`Run::execute`], and the run must reach its goals. The error says what to do next.
    pub(crate) fn test(&self, is_tracing: bool) -> Result<Report, String> {
        let report = self.execute(is_tracing).map_err(|failure| self.describe(&failure))?;
        let Some(goal) = self.missed_goal(&report) else { return Ok(report) };
        Err(format!(
            "seed {} passes the checks, but does not reach {goal:?}: {}\n  \
             if it is a line of the corpus, find a new seed: scripts/simulation.sh --update-corpus",
            self.seed,
            goal.text()
        ))
    }

    pub(crate) fn missed_goal(&self, report: &Report) -> Option<Mark> {
        self.goals.iter().copied().find(|goal| report.marks.count(*goal) == 0)
    }

    /// Returns whether it passed.
    pub(crate) fn test_and_print(&self, is_tracing: bool) -> bool {
        println!("seed {}: {}", self.seed, self.plan());
        let report = match self.test(is_tracing) {
            Ok(report) => report,
            Err(error) => {
                println!("FAILED: {error}");
                return false;
            }
        };
        println!(
            "passed: {} events, {} operations, {} entries committed, trace {:016x}",
            report.events, report.operations, report.commits, report.hash
        );
        for mark in MARKS {
            let count = report.marks.count(*mark);
            if count > 0 {
                println!("  {count:>6} {} ({mark:?})", mark.text());
            }
        }
        if !self.goals.is_empty() {
            self.print_corpus_line();
        }
        true
    }

    pub(crate) fn describe(&self, failure: &Failure) -> String {
        let command = self.command();
        format!(
            "seed {}\n  {failure}\n  {}\n  \
             again, with all that happens: {command} --trace\n  \
             make it smaller: {command} --shrink",
            self.seed,
            self.plan()
        )
    }

    /// The command that repeats this run, with its planted bug if it has one.
    pub(crate) fn command(&self) -> String {
        match std::env::var("KEVA_MUTANT") {
            Ok(bug) => format!("scripts/mutants.sh {bug} --seed {}{}", self.seed, self.options()),
            Err(_) => format!("scripts/simulation.sh --seed {}{}", self.seed, self.options()),
        }
    }

    pub(crate) fn print_corpus_line(&self) {
        println!("the line for tests/simulation/corpus:\n{}", self.corpus_line());
    }

    /// This run as a line of the corpus. It names all faults, so that a new kind of fault does not change the run.
    pub(crate) fn corpus_line(&self) -> String {
        let mut pinned = self.clone();
        pinned.overrides.only = self.plan().classes.iter().collect();
        pinned.overrides.with.clear();
        pinned.overrides.without.clear();
        format!("--reach {} --seed {}{}", comma_list(&self.goals), self.seed, pinned.options())
    }

    fn options(&self) -> String {
        let twice = if self.is_repeated { " --twice" } else { "" };
        format!("{twice}{}", self.overrides)
    }
}
