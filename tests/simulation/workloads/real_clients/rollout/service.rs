//! A host that follows the prefix: its files, which outlive its processes, and the [`Service`] that changes them.

use std::mem;
use std::time::Duration;

use fastrand::Rng;
use keva::client::host::Host as _;
use keva::client::keys::Put;
use keva::client::watch::{KeySet, Values};
use keva::client::{Client, Error};
use keva::common::rollout::{Member, REPORT_TTL};
use keva::tools::deliver::rules::{
    self as protocol, Fault, FaultKind, HostState, Participant, ROLLOUT_LOCK_TTL, Service, ServiceStep, Test,
};

use super::spread::Load;
use super::{Flaw, PREFIX, RolloutEvent, newest_values, rollout};
use crate::cluster::env::Env;
use crate::runner::marks::Mark;
use crate::runner::plan::{Plan, exponential, stream};
use crate::workloads::real_clients::flapping::Flapping;
use crate::workloads::real_clients::host::{Shared, SimHost, micros};
use crate::workloads::real_clients::jobs::{Job, effect_of};
use crate::workloads::real_clients::report::Report;

/// About as many calls to the host as a turn makes before its trial.
const TURN_CALLS: u32 = 200;
const FALLBACK_AFTER: Duration = Duration::from_secs(2);
const MEAN_REPAIR_US: u64 = 15_000_000;

/// The parts of a host that outlive its processes.
#[derive(Debug)]
pub(in crate::workloads::real_clients) struct Server {
    member: Member,
    /// The durable files, and those of a trial.
    kept: Values,
    placed: Option<Values>,
    /// What its watch shows.
    watched: Values,
    watch: Flapping,
    health: Flapping,
    /// Of the files that it has kept.
    validity: Flapping,
    /// While it is down, the host serves, but cannot place new files.
    disk: Flapping,
    /// A mistake has outlasted its trial.
    broken_until: u64,
    /// It runs `keva env`.
    is_program: bool,
    /// How often it fails to keep a change, crashes while it keeps one, and falls asleep in a turn.
    fault_percent: u32,
}

impl Server {
    pub(in crate::workloads::real_clients) fn new(number: usize, plan: &Plan) -> Server {
        let mut rng = stream(plan.seed, 14_000 + number as u64);
        Server {
            // Each name is the beginning of the next one.
            member: Member { host: format!("host1{}", "0".repeat(number)), path: String::from("/etc/app") },
            kept: Values::new(),
            placed: None,
            watched: Values::new(),
            watch: Flapping::new(0, micros(ROLLOUT_LOCK_TTL) / 2, rng.fork()),
            health: Flapping::new(0, micros(ROLLOUT_LOCK_TTL) / 2, rng.fork()),
            validity: Flapping::new(0, micros(ROLLOUT_LOCK_TTL), rng.fork()),
            broken_until: 0,
            is_program: rng.bool(),
            fault_percent: [0, 5, 20][rng.usize(..3)],
            disk: Flapping::new(0, micros(ROLLOUT_LOCK_TTL), rng.fork()),
        }
    }

    /// The flaw of the change that is on trial.
    pub(in crate::workloads::real_clients) fn flaw(&self) -> Option<Flaw> {
        Flaw::of(self.placed.as_ref()?)
    }

    pub(in crate::workloads::real_clients) fn advance_watch(&mut self, env: &Env) {
        let record = &env.checks.record;
        if env.checks.is_calm || self.watch.is_up_at(record.ttls.now) {
            self.watched = newest_values(&record.model, PREFIX);
        }
    }
}

impl Job {
    /// It never returns.
    pub(in crate::workloads::real_clients) fn follow(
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
        let member = server.lock().member.clone();
        let kept = server.lock().kept.clone();
        let has_cache = server.lock().is_program && !kept.is_empty();
        let service = SimService {
            host,
            server,
            rng: self.rng.fork(),
            report_key: rollout().new_report_key(host),
            reporter: self.new_client(host),
            renews_at: 0,
            running: None,
            turn: TurnRecord::default(),
            knows_kept: has_cache,
            must_withdraw: false,
            has_broken_service: false,
        };
        let mut participant = Participant::new(rollout(), member, None, service);
        if has_cache {
            participant.try_before_start(client, kept, host.now() + FALLBACK_AFTER);
        }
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
    reporter: Client,
    renews_at: u64,
    /// The last step, and when it has its result.
    running: Option<(ServiceStep, u64)>,
    turn: TurnRecord,
    /// This process has had the keys that the host has kept.
    knows_kept: bool,
    must_withdraw: bool,
    has_broken_service: bool,
}

/// The keys of a turn, and what its tests have found.
#[derive(Default)]
struct TurnRecord {
    revision: u64,
    serves: Option<bool>,
    is_valid: Option<bool>,
    has_io_error: bool,
}

impl SimService<'_> {
    fn tell_checks(&self, report: RolloutEvent) {
        self.host.report(Report::Rollout(report));
    }

    fn draw_fault(&mut self) -> bool {
        !self.host.is_calm() && self.rng.u32(..100) < self.server.lock().fault_percent
    }

    fn is_healthy(&self) -> bool {
        self.host.is_calm()
            || (!self.is_broken() && self.server.lock().health.is_up_at(self.host.true_time()))
    }

    fn is_broken(&self) -> bool {
        !self.host.is_calm() && self.host.true_time() < self.server.lock().broken_until
    }

    fn is_valid(&self) -> bool {
        self.host.is_calm() || self.server.lock().validity.is_up_at(self.host.true_time())
    }

    /// A program needs no disk for its variables.
    fn can_write(&self) -> bool {
        let is_program = self.server.lock().is_program;
        let now = self.host.true_time();
        is_program || self.host.is_calm() || self.server.lock().disk.is_up_at(now)
    }

    fn renew_report(&mut self) {
        if self.host.true_time() < self.renews_at {
            return;
        }
        self.renews_at = self.host.true_time() + micros(REPORT_TTL) / 3;
        let member = self.server.lock().member.clone();
        let report =
            protocol::RolloutReport { member, content_hash: None, stop: None, state: HostState::Waiting };
        let value = format!(r#"{{"tag":{},{}"#, self.host.next_tag(), &report.to_json()[1..]);
        let put = Put { ttl: Some(REPORT_TTL), ..Put::new(&self.report_key, value) };
        if let Err(error) = self.reporter.call().put(put) {
            effect_of(self.host, &error);
        }
    }

    /// Most trials end before the lock is renewed, so that only the confirmation can notice a firewall rule.
    fn draw_duration_us(&mut self, step: &ServiceStep) -> u64 {
        let mean_us = match step {
            ServiceStep::Try(_) if self.rng.u32(..8) == 0 => 3_000_000,
            ServiceStep::Try(_) | ServiceStep::GoBack(_) => 300_000,
            ServiceStep::Test(_) => 100_000,
            ServiceStep::Adopt(_) | ServiceStep::Keep => 20_000,
        };
        1 + exponential(&mut self.rng, mean_us)
    }

    /// Files that are not valid are not placed. A change may repair those of the host.
    fn place(&mut self, set: &KeySet) {
        self.must_withdraw = false;
        if !self.can_write() {
            self.turn.has_io_error = true;
            return;
        }
        if Flaw::of(&set.values) == Some(Flaw::FailsValidation) || (!self.is_valid() && self.rng.bool()) {
            return;
        }

        match (self.turn.serves, self.turn.is_valid) {
            (Some(true), Some(false)) => self.host.mark(Mark::InvalidHostTried),
            (None, Some(_)) => self.host.mark(Mark::StartingHostTried),
            _ => {}
        }
        if self.turn.serves.unwrap_or_else(|| self.is_healthy()) {
            let host = self.server.lock().member.host.clone();
            let kept = if self.knows_kept { Some(self.server.lock().kept.clone()) } else { None };
            self.tell_checks(RolloutEvent::Loads(Load { host, set: set.clone(), kept }));
        } else {
            self.host.mark(Mark::SickHostTried);
        }
        self.server.lock().placed = Some(set.values.clone());
    }

    fn passes(&mut self, test: Test) -> bool {
        let passes = if test == Test::IsValid { self.is_valid() } else { self.is_healthy() };
        match test {
            Test::Serves => self.turn.serves = Some(passes),
            Test::IsValid => self.turn.is_valid = Some(passes),
            Test::Starts if passes => {}
            Test::Starts => {
                self.must_withdraw = true;
                self.tell_checks(RolloutEvent::CannotStart(self.turn.revision));
            }
        }
        passes
    }

    fn finish(&mut self, step: ServiceStep) -> Result<(), Fault> {
        match step {
            ServiceStep::Adopt(set) => {
                require(set.values == self.server.lock().kept, "the files differ")?;
                if self.has_broken_service && self.is_broken() {
                    self.host.mark(Mark::UndoFoundBrokenHost);
                }
                Ok(())
            }
            ServiceStep::Test(test) => require(self.passes(test), "the host is sick"),
            ServiceStep::Try(_) => self.check_trial(),
            ServiceStep::Keep => self.keep(),
            ServiceStep::GoBack(fault) => self.go_back(Mark::TrialLostCluster, fault),
        }
    }

    fn check_trial(&mut self) -> Result<(), Fault> {
        if self.turn.has_io_error {
            // The owner of an earlier stop must keep it. Only that host runs no test before its trial.
            self.must_withdraw = self.turn.serves.is_some();
            self.host.mark(Mark::FilesNotPlaced);
            return Err(Fault { kind: FaultKind::Io, ..Fault::new("the disk is full") });
        }
        if self.server.lock().placed.is_none() {
            self.must_withdraw = self.turn.is_valid == Some(false);
            return Err(Fault { kind: FaultKind::BeforeActivation, ..Fault::new("the files are not valid") });
        }

        let flaw = self.server.lock().flaw();
        if flaw == Some(Flaw::EndsService) || (flaw == Some(Flaw::FailsCheck) && !self.is_valid()) {
            self.server.lock().broken_until =
                self.host.true_time() + exponential(&mut self.rng, MEAN_REPAIR_US);
            self.has_broken_service = true;
            self.host.mark(Mark::HostStayedBroken);
        }
        if flaw == Some(Flaw::KillsHost) {
            self.crash();
        }
        if matches!(flaw, Some(Flaw::FailsCheck | Flaw::EndsService)) || !self.is_healthy() {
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
        self.tell_checks(RolloutEvent::Kept(values));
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
    fn begin(&mut self, step: ServiceStep) {
        let ends_trial = matches!(step, ServiceStep::Keep | ServiceStep::GoBack(_));
        assert!(ends_trial || self.server.lock().placed.is_none(), "a host begins {step:?} during its trial");

        match &step {
            ServiceStep::Adopt(set) => {
                self.turn = TurnRecord { revision: set.revision, ..TurnRecord::default() }
            }
            ServiceStep::Try(set) => self.place(set),
            _ => {}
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
        if mem::take(&mut self.must_withdraw) {
            self.tell_checks(RolloutEvent::HasWithdrawn);
        }
        self.renew_report();
        self.host.pause(time);
        if self.server.lock().watched == *known {
            return false;
        }

        // A deployment changes the keys, and restarts the program.
        if !self.host.is_calm() && self.server.lock().is_program && self.rng.u32(..3) == 0 {
            self.crash();
        }
        // The usual sleeps seldom fall between two requests of a turn.
        if self.draw_fault() {
            self.host.state.lock().sleeps_after = Some(self.rng.u32(..TURN_CALLS));
        }
        true
    }

    fn report(&mut self, report: &protocol::RolloutReport) {
        if report.state == HostState::Current {
            assert!(
                !(self.has_broken_service && self.is_broken()),
                "a host is current while a mistake still breaks it"
            );
            self.knows_kept = true;
        }
        self.tell_checks(RolloutEvent::Publishes { key: self.report_key.clone(), report: report.clone() });
    }

    fn on_error(&mut self, error: &Error) {
        effect_of(self.host, error);
    }
}
