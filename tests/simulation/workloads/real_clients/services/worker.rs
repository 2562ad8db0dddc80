//! `keva lock --check ... --service worker -- COMMAND`, as in `cli/lock/holding.rs`.
//!
//! The tenure advances only between two requests, and the command obeys SIGTERM at once. `Failover` has the hard cases.

use std::time::Duration;

use keva::client::Client;
use keva::client::host::{BootTime, Host as _};
use keva::client::lock::{
    Deadlines, Health, Holder, LockKey, RenewerStage, Tenure, TenureFacts, TenureOptions, TenureStep,
};
use keva::client::shutdown::{ExitCause, ExitSignal, Remains};
use keva::services::Reason;

use super::unit::Condition;
use super::wrapper::{Outcome, Wrapper};
use crate::workloads::real_clients::host::{Shared, SimHost, micros};
use crate::workloads::real_clients::jobs::effect_of;

const KEY: &str = "client/worker";
const TTL: Duration = Duration::from_secs(6);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A bad command looks well for this long.
const CRASH_AFTER: Duration = Duration::from_secs(1);
/// By the manual, a failure within this time is a failed start.
const START_TIME: Duration = Duration::from_secs(10);

pub(super) fn serve(host: &SimHost, mut client: Client, wrapper: &Shared<Wrapper>) {
    let mut lock = LockKey::new(host, KEY, TTL);
    wrapper.lock().status.join(host.now(), &lock);
    if let Err(error) = lock.take(&mut client.call(), None, &mut |_| {}) {
        effect_of(host, &error);
        return;
    }

    wrapper.lock().defers_signal = true;
    let mut holding = Holding::new(host, wrapper, &lock, client.timeout());
    let kept = lock.keep_while_needed(&mut client, &mut holding);
    let within = match kept {
        Ok(Some(within)) => within,
        Ok(None) => holding.lose(RenewerStage::Ended),
        Err(_) => holding.lose(RenewerStage::Failed),
    };
    if kept != Ok(None) && (within.is_zero() || lock.release(&mut client.call().within(within)).is_err()) {
        wrapper.lock().exit_by = micros(lock.deadlines().kill_at.0);
    }
}

struct Holding<'a> {
    host: &'a SimHost,
    wrapper: &'a Shared<Wrapper>,
    revision: u64,
    granted_at: BootTime,
    tenure: Tenure,
    facts: TenureFacts,
    health: Health,
    has_passed_check: bool,
    command_end: Option<Reason>,
}

impl<'a> Holding<'a> {
    fn new(
        host: &'a SimHost,
        wrapper: &'a Shared<Wrapper>,
        lock: &LockKey,
        timeout: Duration,
    ) -> Holding<'a> {
        let options = TenureOptions {
            ttl: TTL,
            has_command: true,
            has_stop_command: false,
            may_yield: false,
            timeout,
            release_timeout: None,
        };
        let facts = TenureFacts {
            deadlines: lock.deadlines(),
            renewer: RenewerStage::Renewing,
            are_addresses_settled: true,
            obstacle: None,
            is_sick: false,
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
            health: Health::new(CHECK_INTERVAL, 1, host.now() + CRASH_AFTER),
            has_passed_check: false,
            command_end: None,
        }
    }

    fn lose(&mut self, renewer: RenewerStage) -> Duration {
        self.facts.renewer = renewer;
        self.advance().expect("a tenure ends with its lock")
    }

    /// Does all that is due. Returns the timeout for the release once the tenure is over.
    fn advance(&mut self) -> Option<Duration> {
        let now = self.host.now();
        self.advance_command(now);
        loop {
            let step = self.tenure.next_step(now, &self.facts);
            let is_passing = self.health.is_passing();
            self.wrapper.lock().status.follow(now, &self.tenure, &self.facts, is_passing, self.command_end);
            match step {
                TenureStep::Wait(_) => return None,
                TenureStep::AddAddresses | TenureStep::RemoveAddresses(_) => {}
                TenureStep::StartCommand => self.start_command(now),
                TenureStep::TerminateCommand { .. } => {
                    self.end_command(now, Reason::Signal, self.failure(now));
                }
                TenureStep::StopCommand { .. } => self.end_command(now, Reason::Signal, Outcome::Stopped),
                TenureStep::Release { within } => return Some(within),
                TenureStep::Finish(_) => return Some(Duration::ZERO),
                TenureStep::LookForClaim | TenureStep::RunStop | TenureStep::KillStop => {
                    panic!("no option has asked for {step:?}")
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

    fn on_renewed(&mut self, deadlines: Deadlines) {
        self.facts.deadlines = deadlines;
    }
}
