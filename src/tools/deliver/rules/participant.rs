//! One host's part in the rollouts of a prefix.
//!
//! A bad change may cut the host off, or kill it, so that it cannot announce the failure. So the host writes the *stop
//! key*, which halts the rollout, before it touches anything. It deletes that key only after it has kept the change.

use std::time::Duration;

use crate::client::call::{Call, Client};
use crate::client::error::{Error, ErrorKind, Refusal};
use crate::client::host::BootTime;
use crate::client::watch::Values;
use crate::common::rollout::{Member, Suspects, Trial};
use crate::tools::deliver::rules::backoff::TrialBackoff;
use crate::tools::deliver::rules::change::RolloutChange;
use crate::tools::deliver::rules::decision::{
    Owner, RolloutDecision, RolloutFacts, ServiceHealth, StopFacts, decide,
};
use crate::tools::deliver::rules::keys::Rollout;
use crate::tools::deliver::rules::lock::RolloutLock;
use crate::tools::deliver::rules::report::{Fault, FaultKind, HostState, RolloutReport};
use crate::tools::deliver::rules::service::{Service, ServiceStep, Test, finish, perform};
use crate::tools::deliver::rules::stop::{Stop, StopScope};

/// How often a host that has not applied the current change checks whether it may try that change again.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before a host takes the rollout lock again after a request has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The longest pause between retries while the cluster refuses to store the stop key. The pause doubles up to this.
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(30);

const UNFINISHED: &str = "its trial has failed or was interrupted, for example by a reboot; the host has \
                          undone the change, and its log says why";

/// One host in a rollout. It takes the rollout lock, tries each change on its `Service`, and reports the result.
pub struct Participant<S> {
    rollout: Rollout,
    service: S,
    /// The hash of the host's templates, if it has any.
    templates: Option<String>,
    report: RolloutReport,
    /// The keys that the host read when it last held the rollout lock.
    change: RolloutChange,
    /// The keys that the service runs with, if this process knows them.
    kept: Option<Values>,
    /// The host's last failure. It is cleared when a trial or a health check passes.
    fault: Option<Fault>,
    /// A value that this host may have left in the stop key, because its request to write or delete the key failed.
    /// That value would halt the rollout although no change was found bad, so the host deletes it if it finds it.
    void_stop: Option<Stop>,
    /// Values that this host wrote to the stop key, which halts the rollout, for a trial that did not take place. The
    /// host may still run that trial. It must not delete the key, because these values replaced that of an earlier,
    /// failed trial. After a failed write there can be two, because the cluster may have the old value or the new one.
    untried_stops: Vec<Stop>,
    /// The stop key that the host has just failed to write, if the cause may be that the cluster is out of space.
    refused_stop: Option<Stop>,
    /// The next backoff after the cluster has refused to store the stop key. A change of the configuration does not
    /// reset it, because frequent changes would then keep it from growing.
    refused_pause: Duration,
    has_written_stop: bool,
    /// The time until which the program of `keva env` delays its first start, so that it can try the newest keys.
    starts_at: BootTime,
    backoff: TrialBackoff,
}

/// What a host waits for after it has released the rollout lock. A change of the keys always ends the wait.
enum Awaited {
    Nothing,
    /// The host waits for a health check to pass. It has the newest configuration, but has failed before, so it reports
    /// `Current` only after that check.
    Recovery,
    /// The end of the backoff after a failed trial. A sick host also tries again as soon as it is healthy.
    Retry,
    EndOf(Stop),
}

impl<S: Service> Participant<S> {
    pub fn new(
        rollout: Rollout,
        member: Member,
        templates: Option<String>,
        mut service: S,
    ) -> Participant<S> {
        let report = RolloutReport { member, content_hash: None, stop: None, state: HostState::Waiting };
        service.report(&report);
        Participant {
            rollout,
            service,
            templates,
            report,
            change: RolloutChange::default(),
            kept: None,
            fault: None,
            void_stop: None,
            untried_stops: Vec::new(),
            refused_stop: None,
            refused_pause: RETRY_PAUSE,
            has_written_stop: false,
            starts_at: BootTime::default(),
            backoff: TrialBackoff::default(),
        }
    }

    /// Tries the newest keys before a program's first start, if the rollout lock is free. A new version of the program
    /// may need them. Without this, the program starts with the `cached` keys at `starts_at`.
    ///
    /// Returns whether the host has reached a result. Errors are ignored here, because the next `advance` reports them.
    pub fn try_before_start(&mut self, client: &mut Client, cached: Values, starts_at: BootTime) -> bool {
        self.kept = Some(cached);
        self.starts_at = starts_at;
        let result = self.lock_and_act(client, Some(Duration::ZERO));
        self.starts_at = BootTime::default();
        result.is_ok() && !self.report.state.is_pending()
    }

    /// Takes the rollout lock, acts on the current keys, and releases the lock. Then waits until there is a reason to
    /// do that again.
    pub fn advance(&mut self, client: &mut Client) {
        let awaited = match self.lock_and_act(client, None) {
            Ok(awaited) => awaited,
            Err(error) => {
                self.service.on_error(&error);
                return self.pause_after_error(client);
            }
        };

        self.refused_pause = RETRY_PAUSE;
        client.disconnect();
        loop {
            if matches!(awaited, Awaited::Recovery) && self.fault.is_some() {
                self.check_recovery();
            }
            if self.service.await_other_keys(&self.change.set.values, LOOK_INTERVAL)
                || self.may_try_again(client, &awaited)
            {
                return;
            }
        }
    }

    /// Waits before the host takes the rollout lock again. If the cluster has refused the stop key, the wait lasts
    /// until a dry run of that write passes, or the keys change. On full disks, taking the lock uses some of the space
    /// that is reserved for all locks, while a refused dry run uses none.
    fn pause_after_error(&mut self, client: &mut Client) {
        let Some(stop) = &self.refused_stop else { return client.host().sleep(RETRY_PAUSE) };
        loop {
            client.disconnect();
            client.host().sleep(self.refused_pause);
            self.refused_pause = REFUSED_PAUSE_MAX.min(2 * self.refused_pause);
            if self.rollout.check_stop_write(&mut client.call(), stop).is_ok() {
                return;
            }
            // If the operator has undone the change, the host needs no stop key.
            if self.rollout.has_other_keys(&mut client.call(), &self.change) == Ok(true) {
                return;
            }
        }
    }

    fn may_try_again(&mut self, client: &mut Client, awaited: &Awaited) -> bool {
        match awaited {
            Awaited::Nothing | Awaited::Recovery => false,
            Awaited::Retry => {
                if self.backoff.ends_when_healthy()
                    && self.test(Test::Serves).is_ok()
                    && self.test(Test::IsValid).is_ok()
                {
                    self.backoff.end();
                }
                self.backoff.is_over(client.host().now())
            }
            Awaited::EndOf(stop) => {
                let call = &mut client.call();
                let is_replaced =
                    self.rollout.read_stop(call).is_ok_and(|found| found.as_ref() != Some(stop));
                is_replaced || self.read_stop_facts(call, stop).is_ok_and(|facts| facts.owner == Owner::Gone)
            }
        }
    }

    fn check_recovery(&mut self) {
        match self.test(Test::Serves) {
            Ok(()) => {
                self.fault = None;
                self.publish(None, HostState::Current);
            }
            // Report only the first failure: the check's output may differ each time, and each report is a write.
            Err(_) if self.has_failed() => {}
            Err(mut fault) => {
                fault.reason =
                    format!("it has the keys, but is unhealthy since its last trial: {}", fault.reason);
                self.publish(None, HostState::Failed(fault));
            }
        }
    }

    fn has_failed(&self) -> bool {
        matches!(self.report.state, HostState::Failed(_))
    }

    fn lock_and_act(&mut self, client: &mut Client, wait: Option<Duration>) -> Result<Awaited, Error> {
        self.refused_stop = None;
        let mut turn = RolloutLock::take(client, &self.rollout, wait)?;
        let result = self.act_under_lock(&mut turn);
        turn.release();
        result
    }

    fn act_under_lock(&mut self, turn: &mut RolloutLock<'_>) -> Result<Awaited, Error> {
        self.change = self.rollout.read_change(&mut turn.call())?;
        let mut stop = self.rollout.read_stop(&mut turn.call())?;
        if let Some(void) = stop.take_if(|stop| self.void_stop.as_ref() == Some(stop)) {
            turn.delete_own_stop(&void)?;
        }
        if stop.as_ref().is_some_and(|stop| self.is_own(stop)) {
            self.fault.get_or_insert_with(|| Fault::new(UNFINISHED));
        }
        if self.report.content_hash.as_ref() != Some(&self.change.content_hash) {
            self.backoff = TrialBackoff::default();
            self.publish(None, HostState::Trying);
        }

        let mut facts = self.gather_facts(turn, stop.as_ref())?;
        loop {
            let mut take_stop = || stop.take().expect("the decision is about a stop");
            match decide(facts) {
                RolloutDecision::DeleteStop => {
                    turn.delete_outdated_stop(&take_stop())?;
                    facts.stop = None;
                }
                RolloutDecision::Examine => facts.health = self.examine(turn)?,
                RolloutDecision::Conclude => return Ok(self.conclude()),
                RolloutDecision::RespectStop => return Ok(self.respect(take_stop())),
                RolloutDecision::AwaitOwner => return Ok(self.await_end_of(take_stop(), HostState::Waiting)),
                RolloutDecision::BackOff => return Ok(Awaited::Retry),
                RolloutDecision::TryAsOwner => return self.try_as_owner(turn, &take_stop()),
                RolloutDecision::TryWithStop => return self.try_with_stop(turn, facts.health),
                RolloutDecision::TryWithoutStop => return self.try_without_stop(turn),
            }
        }
    }

    fn gather_facts(
        &mut self,
        turn: &mut RolloutLock<'_>,
        stop: Option<&Stop>,
    ) -> Result<RolloutFacts, Error> {
        Ok(RolloutFacts {
            stop: stop.map(|stop| self.read_stop_facts(&mut turn.call(), stop)).transpose()?,
            // Read the clock before the first step, because the program adds the time of steps to its deadline.
            health: if turn.now() < self.starts_at {
                ServiceHealth::Starting
            } else {
                ServiceHealth::Unknown
            },
            has_keys: perform(&mut self.service, turn, ServiceStep::Adopt(self.change.set.clone()))?.is_ok(),
            is_backing_off: self.has_failed()
                && self.report.stop.is_none()
                && !self.backoff.is_over(turn.now()),
        })
    }

    fn read_stop_facts(&self, call: &mut Call<'_>, stop: &Stop) -> Result<StopFacts, Error> {
        let scope = stop.scope(&self.change);
        let has_other_templates = stop.templates().is_some() && stop.templates() != self.templates.as_deref();
        let owner = if self.is_own(stop) {
            // Other templates allow only one more trial, or two hosts with the same name would alternate forever.
            if (has_other_templates && !self.has_written_stop) || self.untried_stops.contains(stop) {
                Owner::ThisHostUntried
            } else {
                Owner::ThisHost
            }
        } else if scope == StopScope::AwaitsOwner && self.rollout.is_owner_gone(call, stop)? {
            Owner::Gone
        } else {
            Owner::Other
        };
        Ok(StopFacts { scope, owner })
    }

    fn is_own(&self, stop: &Stop) -> bool {
        stop.owner() == Some(&self.report.member)
    }

    fn examine(&mut self, turn: &mut RolloutLock<'_>) -> Result<ServiceHealth, Error> {
        self.publish(None, HostState::Trying);
        Ok(if self.passes(turn, Test::Serves)? { ServiceHealth::Serving } else { ServiceHealth::Sick })
    }

    fn respect(&mut self, stop: Stop) -> Awaited {
        let state = match &self.fault {
            Some(fault) if self.has_failed() || self.is_own(&stop) => HostState::Failed(fault.clone()),
            _ => HostState::Stopped,
        };
        self.await_end_of(stop, state)
    }

    fn await_end_of(&mut self, stop: Stop, state: HostState) -> Awaited {
        self.publish(Some(&stop), state);
        Awaited::EndOf(stop)
    }

    fn try_as_owner(&mut self, turn: &mut RolloutLock<'_>, old: &Stop) -> Result<Awaited, Error> {
        // Keep the old suspects. If the keys that changed later were added, the next write to one of them would let
        // other hosts try the bad change.
        let stop = self.write_stop(turn, old.suspects().cloned(), Some(old))?;
        let Err(fault) = self.run_trial(turn, Some(&stop))? else { return Ok(self.conclude()) };
        if fault.kind != FaultKind::Io {
            return Ok(self.respect(stop));
        }

        // The stop key stays, because the keys may still have the earlier mistake.
        self.untried_stops = vec![stop];
        self.back_off(turn, fault);
        Ok(Awaited::Retry)
    }

    fn try_with_stop(&mut self, turn: &mut RolloutLock<'_>, health: ServiceHealth) -> Result<Awaited, Error> {
        let was_valid = self.passes(turn, Test::IsValid)?;
        let suspects = self.kept.as_ref().and_then(|kept| Suspects::new(kept, &self.change));
        let stop = self.write_stop(turn, suspects, None)?;
        let Err(fault) = self.run_trial(turn, Some(&stop))? else { return Ok(self.conclude()) };

        // Such a failure says nothing about the change, and has disturbed no service.
        let is_invalid_anyway = fault.kind == FaultKind::BeforeActivation && !was_valid;
        let is_caused_by_host = fault.kind == FaultKind::Io || is_invalid_anyway;
        if is_caused_by_host || (health == ServiceHealth::Starting && !self.passes(turn, Test::Starts)?) {
            let deleted = self.withdraw(turn, &stop);
            self.back_off(turn, fault);
            return deleted.map(|()| Awaited::Retry);
        }
        Ok(self.respect(stop))
    }

    fn try_without_stop(&mut self, turn: &mut RolloutLock<'_>) -> Result<Awaited, Error> {
        let Err(fault) = self.run_trial(turn, None)? else { return Ok(self.conclude()) };
        self.back_off(turn, fault);
        Ok(Awaited::Retry)
    }

    fn back_off(&mut self, turn: &RolloutLock<'_>, fault: Fault) {
        self.backoff.on_failure(turn.now(), fault.kind);
        self.publish(None, HostState::Failed(fault));
    }

    fn write_stop(
        &mut self,
        turn: &mut RolloutLock<'_>,
        suspects: Option<Suspects>,
        replaced: Option<&Stop>,
    ) -> Result<Stop, Error> {
        let stop = Stop::new(Trial {
            member: self.report.member.clone(),
            hash: self.change.hash.clone(),
            turn: turn.name(),
            suspects,
            templates: self.templates.clone(),
        });
        match turn.write_stop(&stop, replaced) {
            Ok(()) => {
                self.has_written_stop = true;
                Ok(stop)
            }
            // The cluster has a small `max_value_size`.
            Err(error) if error.is_refused(Refusal::ValueTooLarge) && stop.suspects().is_some() => {
                self.write_stop(turn, None, replaced)
            }
            Err(error) => {
                // While a node is down, the refusal of the others is not final, and the request times out.
                if matches!(error.kind, ErrorKind::Refused(Refusal::Full) | ErrorKind::NotApplied) {
                    self.refused_stop = Some(stop.clone());
                }
                if replaced.is_none() {
                    self.void_stop = Some(stop);
                } else {
                    self.untried_stops.retain(|untried| Some(untried) == replaced);
                    self.untried_stops.push(stop);
                }
                Err(error)
            }
        }
    }

    fn withdraw(&mut self, turn: &mut RolloutLock<'_>, stop: &Stop) -> Result<(), Error> {
        turn.delete_own_stop(stop).inspect_err(|_| self.void_stop = Some(stop.clone()))
    }

    /// Tries the change. If it passes, the host keeps it and deletes the stop key; if not, the host rolls back. The
    /// inner error is a failed trial, and the outer one a lost lock or a failed request.
    fn run_trial(
        &mut self,
        turn: &mut RolloutLock<'_>,
        stop: Option<&Stop>,
    ) -> Result<Result<(), Fault>, Error> {
        self.publish(None, HostState::Trying);
        let tried = self.try_and_confirm(turn).inspect_err(|_| self.abandon_trial(turn, stop))?;
        let result = tried.and_then(|()| finish(&mut self.service, ServiceStep::Keep));
        self.fault = result.clone().err();
        if result.is_ok() {
            self.kept = Some(self.change.permanent.clone());
            if let Some(stop) = stop {
                self.withdraw(turn, stop)?;
            }
        }
        Ok(result)
    }

    fn try_and_confirm(&mut self, turn: &mut RolloutLock<'_>) -> Result<Result<(), Fault>, Error> {
        let result = perform(&mut self.service, turn, ServiceStep::Try(self.change.set.clone()))?;
        if result.is_ok() {
            turn.confirm()?;
        }
        Ok(result)
    }

    /// Rolls back and reports a failure after the rollout lock was lost. The change itself may have cut the host off.
    fn abandon_trial(&mut self, turn: &RolloutLock<'_>, stop: Option<&Stop>) {
        let loss = Fault::new("the host lost contact with the cluster during its trial");
        let fault = finish(&mut self.service, ServiceStep::GoBack(loss.clone())).err().unwrap_or(loss);
        self.fault = Some(fault.clone());
        match stop {
            Some(_) => self.publish(stop, HostState::Failed(fault)),
            None => self.back_off(turn, fault),
        }
    }

    /// Records that the host is up to date. After an earlier failure, it must still pass a check to report `Current`.
    fn conclude(&mut self) -> Awaited {
        self.kept = Some(self.change.permanent.clone());
        if self.fault.is_some() {
            self.publish(None, HostState::Trying);
            return Awaited::Recovery;
        }
        self.publish(None, HostState::Current);
        Awaited::Nothing
    }

    fn publish(&mut self, stop: Option<&Stop>, state: HostState) {
        let report = RolloutReport {
            member: self.report.member.clone(),
            content_hash: Some(self.change.content_hash.clone()),
            stop: stop.map(Stop::id),
            state,
        };
        if report != self.report {
            self.service.report(&report);
            self.report = report;
        }
    }

    fn passes(&mut self, turn: &mut RolloutLock<'_>, test: Test) -> Result<bool, Error> {
        Ok(perform(&mut self.service, turn, ServiceStep::Test(test))?.is_ok())
    }

    /// Tests the service while the host does not hold the rollout lock.
    fn test(&mut self, test: Test) -> Result<(), Fault> {
        finish(&mut self.service, ServiceStep::Test(test))
    }
}
