//! A host that follows the prefix: its files, which outlive its processes, and the [`Service`] that changes them.

use std::time::Duration;

use fastrand::Rng;
use keva::client::rollout::{self as protocol, Fault, Member, Participant, Service, Step, TURN_TTL};
use keva::client::watch::{KeySet, Values};
use keva::client::{Client, Error};

use super::{Flaw, PREFIX, RolloutReport, newest_values, rollout};
use crate::env::Env;
use crate::marks::Mark;
use crate::plan::{Plan, exponential, stream};
use crate::real_clients::flapping::Flapping;
use crate::real_clients::host::{Shared, SimHost, micros};
use crate::real_clients::jobs::{Job, effect_of};
use crate::real_clients::report::Report;

/// About as many calls to the host as a turn makes before its trial.
const TURN_CALLS: u32 = 200;

/// The parts of a host that outlive its processes.
#[derive(Debug)]
pub(in crate::real_clients) struct Server {
    member: Member,
    /// The durable files, and those of a trial.
    kept: Values,
    placed: Option<Values>,
    /// What its watch shows.
    watched: Values,
    watch: Flapping,
    health: Flapping,
    /// How often it fails to keep a change, crashes while it keeps one, and falls asleep in a turn.
    fault_percent: u32,
}

impl Server {
    pub(in crate::real_clients) fn new(number: usize, plan: &Plan) -> Server {
        let mut rng = stream(plan.seed, 14_000 + number as u64);
        Server {
            member: Member { host: format!("host{number}"), path: String::from("/etc/app") },
            kept: Values::new(),
            placed: None,
            watched: Values::new(),
            watch: Flapping::new(0, micros(TURN_TTL) / 2, rng.fork()),
            health: Flapping::new(0, micros(TURN_TTL) / 2, rng.fork()),
            fault_percent: [0, 5, 20][rng.usize(..3)],
        }
    }

    /// The flaw of the change that is on trial.
    pub(in crate::real_clients) fn flaw(&self) -> Option<Flaw> {
        Flaw::of(self.placed.as_ref()?)
    }

    pub(in crate::real_clients) fn advance_watch(&mut self, env: &Env) {
        let record = &env.checks.record;
        if env.checks.is_calm || self.watch.is_up_at(record.ttls.now) {
            self.watched = newest_values(&record.model, PREFIX);
        }
    }
}

impl Job {
    /// It never returns.
    pub(in crate::real_clients) fn follow(
        &mut self,
        host: &SimHost,
        client: &mut Client,
        server: &Shared<Server>,
    ) {
        host.set_signal_fatal(true);
        if server.lock().placed.take().is_some() {
            host.mark(Mark::TrialEndedByCrash);
        }

        host.next_tag();
        let service = SimService {
            host,
            server,
            rng: self.rng.fork(),
            report_key: rollout().new_report_key(host),
            running: None,
            was_healthy: None,
        };
        let member = server.lock().member.clone();
        let mut participant = Participant::new(rollout(), member, service);
        loop {
            host.next_tag();
            participant.advance(client);
        }
    }
}

struct SimService<'a> {
    host: &'a SimHost,
    server: &'a Shared<Server>,
    rng: Rng,
    report_key: String,
    /// The last step, and when it has its result.
    running: Option<(Step, u64)>,
    /// The result of the step before, if that was an examination.
    was_healthy: Option<bool>,
}

impl SimService<'_> {
    fn tell_checks(&self, report: RolloutReport) {
        self.host.report(Report::Rollout(report));
    }

    fn draw_fault(&mut self) -> bool {
        !self.host.is_calm() && self.rng.u32(..100) < self.server.lock().fault_percent
    }

    fn is_healthy(&self) -> bool {
        self.host.is_calm() || self.server.lock().health.is_up_at(self.host.true_time())
    }

    /// Most trials end before the lock is renewed, so that only the confirmation can notice a firewall rule.
    fn draw_duration_us(&mut self, step: &Step) -> u64 {
        let mean_us = match step {
            Step::Try(_) if self.rng.u32(..8) == 0 => 3_000_000,
            Step::Try(_) | Step::GoBack(_) => 300_000,
            Step::Examine => 100_000,
            Step::Adopt(_) | Step::Keep => 20_000,
        };
        1 + exponential(&mut self.rng, mean_us)
    }

    fn place(&mut self, set: &KeySet, was_healthy: Option<bool>) {
        let is_healthy = was_healthy.unwrap_or_else(|| self.is_healthy());
        self.tell_checks(RolloutReport::Tries { set: set.clone(), is_healthy });
        self.server.lock().placed = Some(set.values.clone());
    }

    fn finish(&mut self, step: Step) -> Result<(), Fault> {
        match step {
            Step::Adopt(set) => require(set.values == self.server.lock().kept, "the files differ"),
            Step::Examine => {
                let is_healthy = self.is_healthy();
                self.was_healthy = Some(is_healthy);
                require(is_healthy, "the host is sick")
            }
            Step::Try(_) => self.check_trial(),
            Step::Keep => self.keep(),
            Step::GoBack(fault) => self.go_back(Mark::TrialLostCluster, fault),
        }
    }

    fn check_trial(&mut self) -> Result<(), Fault> {
        let flaw = self.server.lock().flaw();
        if flaw == Some(Flaw::KillsHost) {
            self.crash();
        }
        if flaw == Some(Flaw::FailsCheck) || !self.is_healthy() {
            return self.go_back(Mark::TrialFailedCheck, Fault::new("the check has failed"));
        }
        Ok(())
    }

    fn keep(&mut self) -> Result<(), Fault> {
        if self.draw_fault() && self.rng.bool() {
            return self.go_back(Mark::TrialNotKept, Fault::new("the disk is full"));
        }

        let values = self.server.lock().placed.take().expect("only a trial is kept");
        self.server.lock().kept = values.clone();
        self.tell_checks(RolloutReport::Kept(values));
        if self.draw_fault() {
            self.crash();
        }
        Ok(())
    }

    fn go_back(&mut self, mark: Mark, fault: Fault) -> Result<(), Fault> {
        self.server.lock().placed = None;
        self.host.mark(mark);
        Err(fault)
    }

    fn crash(&self) -> ! {
        self.host.exit_at_next_wait();
        loop {
            self.host.pause_until(u64::MAX);
        }
    }
}

fn require(is_true: bool, reason: &str) -> Result<(), Fault> {
    if is_true { Ok(()) } else { Err(Fault::new(reason)) }
}

impl Service for SimService<'_> {
    fn begin(&mut self, step: Step) {
        let ends_trial = matches!(step, Step::Keep | Step::GoBack(_));
        assert!(ends_trial || self.server.lock().placed.is_none(), "a host begins {step:?} during its trial");

        let was_healthy = self.was_healthy.take();
        if let Step::Try(set) = &step {
            self.place(set, was_healthy);
        }
        let ends_at = self.host.true_time() + self.draw_duration_us(&step);
        self.running = Some((step, ends_at));
    }

    fn await_result(&mut self, time: Duration) -> Option<Result<(), Fault>> {
        let (_, ends_at) = self.running.as_ref().expect("a step has begun");
        self.host.pause_until((self.host.true_time() + micros(time)).min(*ends_at));

        let now = self.host.true_time();
        let (step, _) = self.running.take_if(|(_, ends_at)| *ends_at <= now)?;
        Some(self.finish(step))
    }

    fn await_other_keys(&mut self, known: &Values, time: Duration) -> bool {
        self.host.pause(time);
        if self.server.lock().watched == *known {
            return false;
        }

        // The usual sleeps seldom fall between two requests of a turn.
        if self.draw_fault() {
            self.host.state.lock().sleeps_after = Some(self.rng.u32(..TURN_CALLS));
        }
        true
    }

    fn report(&mut self, report: &protocol::Report) {
        self.tell_checks(RolloutReport::Publishes { key: self.report_key.clone(), report: report.clone() });
    }

    fn on_error(&mut self, error: &Error) {
        effect_of(self.host, error);
    }
}
