//! The final phase with `Moves`. The worker must settle on a working host, whatever marks and broken hosts the faults
//! have left. Then all hosts are repaired, and one more command must have the effect that the manual promises.

use std::time::Duration;

use keva::common::services::{Marks, Record, folder_of};
use keva::tools::failover::rules::{Goal, Progress};

use super::leftovers::Occupation;
use super::operator::Order;
use super::unit::{Condition, Unit};
use super::wrapper::{Outcome, ProcessFacts};
use super::{SECOND_US, Service};
use crate::cluster::world::World;
use crate::runner::marks::Mark;
use crate::workloads::real_clients::lock_checks::tolerance_us;

/// A run that lasts this long has outlasted the delay of a claim, and several looks at the ranks.
const SETTLED_US: u64 = 20 * SECOND_US;
/// The time to settle. A host in a crash loop reports only after a minute.
const SETTLING_US_MAX: u64 = 150 * SECOND_US;
/// The time for the last commands. It is less than the minute for which a host in a crash loop holds a report back.
const WAIT: Duration = Duration::from_secs(45);
/// By the manual, a host that is killed at each start loses the worker after this many runs.
const KILLED_RUNS_MAX: usize = 3;

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn observe_ranks(&mut self, core: &[usize]) {
        self.for_each_unit(|unit, env| {
            if unit.service == Service::Operator {
                unit.kill(env);
            }
        });
        let has_mount = self.services().setup.has_mount;
        if has_mount {
            self.confirm_lost_hosts(core);
        }
        if self.workers().iter().any(|unit| unit.condition.can_serve()) {
            self.settle();
            self.env.mark(Mark::WorkerSettled);
        }

        self.for_each_unit(Unit::repair);
        let holder = self.settle();
        self.check_rank_of(holder);
        // A drain may rightly pass over a host that has failed.
        if self.workers().into_iter().all(is_flawless) {
            self.try_last_order(holder);
            if !self.services().setup.is_bare {
                self.kill_each_start_of_holder();
            }
        } else {
            self.move_to_each_repaired_host();
        }

        if has_mount {
            self.for_each_unit(Unit::repair);
            self.pause_holder_of_mount();
        }

        self.for_each_unit(|unit, env| unit.set_condition(env, Condition::Dead));
        if has_mount {
            self.confirm_lost_hosts(core);
        }
        self.check_that_mounts_never_overlap();
        self.check_that_runs_never_overlap();
        self.services().is_running = false;
        self.await_recovery(core);
    }

    pub(super) fn workers(&self) -> Vec<&Unit> {
        self.real_clients.services.as_ref().expect("the run has services").units_of(Service::Worker)
    }

    /// The host that runs the worker now, and the start of that run.
    fn current_run(&self) -> Option<(usize, u64)> {
        let unit = self.workers().into_iter().find(|unit| unit.runs_command())?;
        Some((unit.host, unit.past().last()?.run?.began_at))
    }

    /// Waits until one run has lasted, and returns its host.
    pub(super) fn settle(&mut self) -> usize {
        let begun_at = self.env.now;
        loop {
            if let Some((host, since)) = self.current_run()
                && since.max(begun_at) + SETTLED_US <= self.env.now
            {
                return host;
            }
            assert!(
                self.env.now < begun_at + SETTLING_US_MAX,
                "the worker does not settle on a working host"
            );
            self.run_exactly(SECOND_US);
        }
    }

    fn marks_of(&self, unit: &Unit) -> Marks {
        let key = format!("{}{}", folder_of(Service::Worker.name()), unit.tag());
        let Some(content) = self.env.checks.record.model.at(&key, u64::MAX) else { return Marks::default() };
        serde_json::from_slice::<Record>(&content.value).expect("the record is valid").marks
    }

    /// Checks that no flawless host has a better right to the worker than `holder`.
    fn check_rank_of(&mut self, holder: usize) {
        let has_preference = self.services().setup.has_preference;
        let workers = self.workers();
        let is_drained = |unit| self.marks_of(unit).drained_at.is_some();
        let is_candidate = |unit| is_flawless(unit) && !is_drained(unit);
        let is_chosen = self.marks_of(workers[holder]).chosen == workers[holder].lock_value();

        if is_drained(workers[holder]) {
            assert!(!workers.iter().copied().any(is_candidate), "a drained host keeps the worker");
            self.env.mark(Mark::DrainedHostServed);
        } else if has_preference && is_candidate(workers[0]) && !is_chosen {
            assert_eq!(holder, 0, "the worker does not return to the preferred host");
            self.env.mark(Mark::PreferredHostServed);
        }
    }

    fn try_last_order(&mut self, holder: usize) {
        let workers = self.workers();
        let other = (holder + 1) % workers.len();
        let was_drained = self.marks_of(workers[other]).drained_at.is_some();
        self.expect_success(Goal::Undrain, other);
        if was_drained {
            // The worker may return to that host now, and a move refuses a host that is starting.
            self.settle();
        }
        if self.services().rng.bool() {
            self.expect_success(Goal::Move, other);
            assert_eq!(self.settle(), other, "the worker does not stay on the chosen host");
            self.env.mark(Mark::WorkerMoved);
        } else {
            self.expect_success(Goal::Drain, holder);
            assert!(!self.workers()[holder].runs_command(), "a drain succeeds before the worker has left");
            // As at a reboot.
            self.for_each_unit(|unit, env| {
                if unit.host == holder {
                    unit.terminate(env);
                }
            });
            assert_ne!(self.settle(), holder, "the worker returns to a drained host");
            self.env.mark(Mark::HostDrained);
        }
    }

    /// Each start on the active host kills its wrapper, and all other hosts are drained. They pass the lock back to that
    /// host until it counts as flapping.
    fn kill_each_start_of_holder(&mut self) {
        let holder = self.settle();
        for host in (0..self.workers().len()).filter(|host| *host != holder) {
            self.expect_success(Goal::Drain, host);
        }
        let killed_before = killed_runs(self.workers()[holder]);
        self.for_each_unit(|unit, env| {
            if unit.host == holder && unit.service == Service::Worker {
                unit.set_condition(env, Condition::KillsUnit);
            }
        });
        self.settle();

        let killed = killed_runs(self.workers()[holder]) - killed_before;
        assert!(killed <= KILLED_RUNS_MAX, "a host gets the worker for {killed} killed runs");
        if killed == KILLED_RUNS_MAX {
            self.env.mark(Mark::KilledHostPassedOver);
        }
    }

    fn move_to_each_repaired_host(&mut self) {
        for host in 0..self.workers().len() {
            let unit = self.workers()[host];
            if !is_flawless(unit) && self.marks_of(unit).drained_at.is_none() {
                self.expect_success(Goal::Move, host);
                assert_eq!(self.current_run().map(|(host, _)| host), Some(host), "a move succeeds too early");
            }
        }
    }

    fn expect_success(&mut self, goal: Goal, host: usize) {
        let order = Order { goal, target: self.workers()[host].tag(), wait: WAIT };
        let services = self.real_clients.services.as_mut().expect("the run has services");
        let command = services.give_order(&mut self.env, order);
        while command.lock().progress.is_none() {
            self.run_exactly(SECOND_US);
        }
        let progress = command.lock().progress.take();
        assert!(
            matches!(progress, Some(Progress::Done(_))),
            "{order:?} fails on working hosts: {progress:?}"
        );
    }

    fn check_that_runs_never_overlap(&self) {
        let past = self.workers().into_iter().flat_map(Unit::past);
        let runs = past.filter_map(|facts| {
            let run = facts.run?;
            Some(Occupation { began_at: run.began_at, ended_at: run.ended_at, kill_at: facts.kill_at })
        });
        self.check_that_none_overlap("run the worker", runs.collect());
        let leftovers = self.workers().into_iter().flat_map(Unit::occupations);
        self.check_that_none_overlap("have the addresses or the service", leftovers.collect());
    }

    fn check_that_none_overlap(&self, activity: &str, mut occupations: Vec<Occupation>) {
        occupations.sort_by_key(|occupation| occupation.began_at);
        for pair in occupations.windows(2) {
            let [first, second] = pair else { unreachable!() };
            // A frozen host stops its command only when it wakes.
            let ended_at = first.ended_at.min(first.kill_at);
            let tolerance = tolerance_us(&self.env.checks.record, second.began_at);
            assert!(ended_at <= second.began_at + tolerance, "two hosts {activity}: {first:?}, {second:?}");
        }
    }
}

fn killed_runs(unit: &Unit) -> usize {
    unit.past().filter(|facts| facts.outcome() == Some(Outcome::Killed)).count()
}

/// Whether the worker has never failed on this host. A second tenure that ends without a report can count as a failure.
fn is_flawless(unit: &Unit) -> bool {
    let mut past: Vec<ProcessFacts> = unit.past().collect();
    if past.iter().any(|facts| matches!(facts.outcome(), Some(Outcome::Failed | Outcome::FailedToStart))) {
        return false;
    }
    // The newest process still runs.
    past.pop();
    let has_vanished = |facts: &&ProcessFacts| facts.has_reporter && facts.kill_at > 0 && !facts.is_end_sent;
    past.iter().filter(has_vanished).count() < 2
}
