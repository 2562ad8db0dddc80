//! `keva lock --check ... --service worker -- COMMAND`, as in `failover/lock/holding.rs`.
//!
//! The tenure advances only between two requests, and the command obeys SIGTERM at once. `Failover` has the hard cases.

use std::time::Duration;

use keva::client::host::{BootTime, Host as _};
use keva::client::lock::{Admission, Deadlines, Holder, LockKey};
use keva::client::{Client, Error};
use keva::common::services::Reason;
use keva::tools::failover::rules::{
    Candidate, Preference, RANK_POLL_INTERVAL, Ranking, RenewerStage, Standby, StandbyEvent, Tenure,
    TenureEnd, TenureFacts, TenureOptions, TenureStep, WaitEnd, Yielding,
};
use keva::tools::process::health::Health;
use keva::tools::process::shutdown::{ExitCause, ExitSignal, Remains};

use super::leftovers::Leftovers;
use super::mounts::mount_key;
use super::unit::Condition;
use super::wrapper::{Outcome, Wrapper};
use super::{Service, WorkerSetup};
use crate::checks::record::FIRST_CLIENT_TAG;
use crate::runner::marks::Mark;
use crate::workloads::real_clients::host::{Shared, SimHost, micros};
use crate::workloads::real_clients::jobs::effect_of;

pub(super) const KEY: &str = "client/worker";
const TTL: Duration = Duration::from_secs(6);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A bad command looks well for this long.
const CRASH_AFTER: Duration = Duration::from_secs(1);
/// A command that gets its wrapper killed needs this long for that.
const KILL_AFTER: Duration = Duration::from_secs(3);
/// By the manual, a failure within this time is a failed start.
const START_TIME: Duration = Duration::from_secs(10);
/// How often a tenure advances after the loss of its lock.
const CLEANUP_PAUSE: Duration = Duration::from_millis(250);
const PREFER_AFTER: Duration = Duration::from_secs(2);

/// The ranks as the wrapper on the host `name` sees them. `None` if it never gives way.
pub(super) fn ranking(setup: WorkerSetup, name: u64, condition: Condition) -> Option<Ranking> {
    let mut ranking =
        Ranking { key: KEY.to_owned(), service: None, preference: None, has_program: !setup.is_bare };
    if setup.has_preference {
        ranking.preference =
            Some(Preference::new(&name.to_string(), &FIRST_CLIENT_TAG.to_string(), PREFER_AFTER));
    }
    if setup.has_ranks && condition != Condition::Unreporting {
        ranking.service = Some(Service::Worker.name().to_owned());
        return Some(ranking);
    }
    // Those wrappers know only claims, and only for a bare address.
    if setup.is_bare && setup.has_preference { Some(ranking) } else { None }
}

/// The thread that reads the ranks. Its signal is its waker.
pub(super) fn answer_looks(host: &SimHost, mut client: Client, ranking: &Ranking, shared: &Shared<Wrapper>) {
    loop {
        host.pause(Duration::MAX);
        host.state.lock().signal_at = u64::MAX;
        if !std::mem::take(&mut shared.lock().is_look_due) {
            continue;
        }
        let value = shared.lock().lock_value.clone().expect("only a holder asks");
        let on_ranks = || shared.lock().may_be_outranked = true;
        let has_begun = shared.lock().has_begun;
        let answer =
            ranking.look(&mut client.call().within(RANK_POLL_INTERVAL), &value, has_begun, &on_ranks);
        shared.lock().answer = Some(answer.unwrap_or_default());
    }
}

pub(super) fn serve(
    host: &SimHost,
    mut client: Client,
    setup: WorkerSetup,
    ranking: Option<&Ranking>,
    wrapper: &Shared<Wrapper>,
) {
    loop {
        let preference = ranking.and_then(|ranking| ranking.preference.as_ref());
        if setup.has_mount {
            let_go(host, &mut client);
        }
        let lock = match (Waiter { host, wrapper }).take(&mut client, preference) {
            Ok(lock) => lock,
            Err(error) => {
                effect_of(host, &error);
                return;
            }
        };
        if !hold(host, &mut client, lock, setup, ranking, wrapper) {
            return;
        }
        host.mark(Mark::LockPassedOn);
        wrapper.lock().defers_signal = false;
    }
}

/// Deletes the host's mount key, as a standby does.
fn let_go(host: &SimHost, client: &mut Client) {
    loop {
        match mount_key(&host.name()).let_go(&mut client.call()) {
            Ok(true) => return host.mark(Mark::MountLetGo),
            Ok(false) => return,
            Err(error) => {
                effect_of(host, &error);
            }
        }
        host.pause(CLEANUP_PAUSE);
    }
}

/// A process during its wait. A signal ends it from outside.
struct Waiter<'a> {
    host: &'a SimHost,
    wrapper: &'a Shared<Wrapper>,
}

impl Waiter<'_> {
    fn take(&self, client: &mut Client, preference: Option<&Preference>) -> Result<LockKey, Error> {
        if preference.is_some() {
            let end = Standby { key: KEY, ttl: TTL, wait: None, preference, refuses_other_form: true }
                .take(client, self)?;
            let WaitEnd::Granted(lock) = end else { panic!("a wait without a limit has ended: {end:?}") };
            return Ok(*lock);
        }
        let mut lock = LockKey::new(self.host, KEY, TTL);
        self.on_new_value(&lock);
        lock.take(&mut client.call(), None, &mut |_| {})?;
        Ok(lock)
    }
}

impl Candidate for Waiter<'_> {
    fn is_well(&self) -> bool {
        true
    }

    fn must_exit(&self) -> bool {
        false
    }

    fn pause(&self, time: Duration) {
        self.host.pause(time);
    }

    fn on_event(&self, _event: StandbyEvent) {}

    fn on_new_value(&self, lock: &LockKey) {
        self.wrapper.lock().status.join(self.host.now(), lock);
    }
}

/// Runs one tenure. Returns whether it has passed the lock on without a run.
fn hold(
    host: &SimHost,
    client: &mut Client,
    mut lock: LockKey,
    setup: WorkerSetup,
    ranking: Option<&Ranking>,
    wrapper: &Shared<Wrapper>,
) -> bool {
    wrapper.lock().defers_signal = true;
    wrapper.lock().lock_value = Some(lock.value.clone());
    if setup.has_mount {
        lock.require_mount_key(mount_key(&host.name()));
    }
    let mut holding = Holding::new(host, wrapper, &lock, setup, ranking, client);
    holding.on_renewed(lock.deadlines());
    let kept = lock.keep_while_needed(client, &mut holding);
    let within = match kept {
        Ok(Some(within)) => within,
        Ok(None) => holding.lose(RenewerStage::Ended),
        Err(_) => holding.lose(RenewerStage::Failed),
    };
    let has_passed_on = holding.end == Some(TenureEnd::Claimed) && holding.facts.command.is_none();
    if holding.yielding == Some(Yielding::LastResort) {
        assert!(holding.facts.command.is_none(), "a last resort stops a command that it has started");
        host.mark(Mark::LastResortPassedOn);
    }
    let may_have_key =
        kept != Ok(None) && (within.is_zero() || lock.release(&mut client.call().within(within)).is_err());
    if may_have_key && !has_passed_on {
        wrapper.lock().exit_by = micros(lock.deadlines().kill_at.0);
    }
    has_passed_on
}

struct Holding<'a> {
    host: &'a SimHost,
    wrapper: &'a Shared<Wrapper>,
    revision: u64,
    granted_at: BootTime,
    tenure: Tenure,
    facts: TenureFacts,
    leftovers: Leftovers<'a>,
    health: Health,
    has_passed_check: bool,
    command_end: Option<Reason>,
    end: Option<TenureEnd>,
    yielding: Option<Yielding>,
}

impl<'a> Holding<'a> {
    fn new(
        host: &'a SimHost,
        wrapper: &'a Shared<Wrapper>,
        lock: &LockKey,
        setup: WorkerSetup,
        ranking: Option<&Ranking>,
        client: &Client,
    ) -> Holding<'a> {
        let options = TenureOptions {
            ttl: TTL,
            has_command: true,
            has_stop_command: setup.has_stop_command,
            may_yield: ranking.is_some(),
            timeout: client.timeout(),
            release_timeout: None,
        };
        let facts = TenureFacts {
            deadlines: lock.deadlines(),
            renewer: RenewerStage::Renewing,
            admission: lock.admission().clone(),
            are_addresses_settled: true,
            obstacle: None,
            is_sick: false,
            may_be_outranked: false,
            has_signal: false,
            has_forwarded_signal: false,
            command: None,
        };
        Holding {
            host,
            wrapper,
            revision: lock.revision,
            granted_at: host.now(),
            tenure: Tenure::new(options),
            facts,
            leftovers: Leftovers::new(wrapper, setup, lock.revision),
            health: Health::new(CHECK_INTERVAL, 1, host.now() + CRASH_AFTER),
            has_passed_check: false,
            command_end: None,
            end: None,
            yielding: None,
        }
    }

    fn lose(&mut self, renewer: RenewerStage) -> Duration {
        self.facts.renewer = renewer;
        loop {
            if let Some(within) = self.advance() {
                return within;
            }
            self.host.pause(CLEANUP_PAUSE);
        }
    }

    /// Does all that is due. Returns the timeout for the release once the tenure is over.
    fn advance(&mut self) -> Option<Duration> {
        let now = self.host.now();
        self.advance_command(now);
        if let Some(answer) = self.wrapper.lock().answer.take() {
            let reason = answer.filter(|reason| reason.applies_to(&self.tenure));
            self.tenure.on_rank_lookup(now, reason.is_some());
            self.yielding = reason.or(self.yielding);
        }
        if let Some(has_succeeded) = self.leftovers.advance(micros(now.0)) {
            self.tenure.on_stop_ended(now, has_succeeded);
            if !has_succeeded && self.yielding.is_some() {
                self.host.mark(Mark::MoveRepeatedStop);
            }
        }
        self.facts.may_be_outranked = self.wrapper.lock().may_be_outranked;
        loop {
            self.facts.are_addresses_settled = self.leftovers.are_addresses_settled();
            let step = self.tenure.next_step(now, &self.facts);
            let is_passing = self.health.is_passing();
            self.wrapper.lock().status.follow(now, &self.tenure, &self.facts, is_passing, self.command_end);
            match step {
                TenureStep::Wait(_) => return None,
                TenureStep::LookUpRanks => {
                    self.wrapper.lock().has_begun = self.tenure.has_begun();
                    self.wrapper.lock().is_look_due = true;
                }
                TenureStep::AddAddresses => self.leftovers.change_addresses(micros(now.0), true),
                TenureStep::RemoveAddresses(outcome) => {
                    self.end = Some(outcome.end);
                    self.leftovers.change_addresses(micros(now.0), false);
                }
                TenureStep::StartCommand => self.start_command(now),
                TenureStep::TerminateCommand { .. } if self.facts.is_sick => {
                    self.end_command(now, Reason::Signal, self.failure(now));
                }
                TenureStep::TerminateCommand { .. } | TenureStep::StopCommand { .. } => {
                    self.end_command(now, Reason::Signal, Outcome::Stopped);
                }
                TenureStep::Release { within } => return Some(within),
                TenureStep::Finish(_) => return Some(Duration::ZERO),
                TenureStep::RunStop => self.leftovers.start_stop(micros(now.0)),
                TenureStep::KillStop => {
                    self.leftovers.kill_stop();
                    self.tenure.on_stop_ended(now, false);
                }
            }
        }
    }

    fn start_command(&mut self, now: BootTime) {
        self.wrapper.lock().facts.begin_run(micros(now.0), self.revision);
        if self.wrapper.lock().condition == Condition::LacksProgram {
            self.end_command(now, Reason::NotStarted, Outcome::FailedToStart);
        } else {
            self.facts.command = Some(self.tenure.new_shutdown(None));
            self.leftovers.start_service(micros(now.0));
        }
    }

    fn advance_command(&mut self, now: BootTime) {
        let Some(command) = &mut self.facts.command else { return };
        let Wrapper { condition, has_signal, must_crash, .. } = *self.wrapper.lock();
        if has_signal {
            command.on_asked(now, ExitSignal::Terminate);
            self.facts.has_forwarded_signal = true;
            self.wrapper.lock().facts.was_terminated = true;
            self.end_command(now, Reason::Signal, Outcome::Stopped);
        } else if must_crash || condition == Condition::Fails && self.granted_at + CRASH_AFTER <= now {
            self.end_command(now, Reason::Exited { code: 3 }, self.failure(now));
        } else if condition == Condition::KillsUnit && self.granted_at + KILL_AFTER <= now {
            self.wrapper.lock().condition = Condition::Dead;
        } else if self.health.due_at() <= now && condition == Condition::Hangs {
            self.health.on_failure(now);
            self.facts.is_sick = self.health.is_sick();
        } else if self.health.due_at() <= now {
            self.health.on_success(now);
            self.has_passed_check = true;
        }
    }

    fn failure(&self, now: BootTime) -> Outcome {
        let has_started = self.has_passed_check && self.granted_at + START_TIME <= now;
        if has_started { Outcome::Failed } else { Outcome::FailedToStart }
    }

    fn end_command(&mut self, now: BootTime, reason: Reason, outcome: Outcome) {
        if let Some(command) = &mut self.facts.command {
            command.on_exit(now, ExitCause::Itself);
            command.next_step(now, Remains::Nothing);
        }
        self.command_end = Some(reason);
        self.wrapper.lock().facts.end_run(micros(now.0), outcome);
    }
}

impl Holder for Holding<'_> {
    fn pause(&mut self, time: Duration) -> Option<Duration> {
        if let Some(within) = self.advance() {
            return Some(within);
        }
        self.host.pause(time);
        self.advance()
    }

    fn on_admission(&mut self, admission: &Admission) {
        if matches!(admission, Admission::Awaits(_)) {
            self.host.mark(Mark::MountAwaited);
        }
        self.facts.admission = admission.clone();
    }

    fn on_renewed(&mut self, deadlines: Deadlines) {
        self.facts.deadlines = deadlines;
        self.wrapper.lock().facts.kill_at = micros(deadlines.kill_at.0);
        self.leftovers.on_renewed(micros(self.host.now().0), micros(deadlines.kill_at.0));
    }
}
