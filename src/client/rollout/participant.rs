//! One host's part in the rollouts of a prefix.
//!
//! A bad change may cut the host off, or kill it. So the host cannot be trusted to announce a failure: it writes `stop`
//! before it touches anything, and deletes it only after it has kept the change.

use std::time::Duration;

use crate::client::call::Client;
use crate::client::error::Error;
use crate::client::host::BootTime;
use crate::client::lock::{Deadlines, Holder};
use crate::client::rollout::keys::{Rollout, RolloutChange, Stop};
use crate::client::rollout::report::{Fault, HostState, Member, Report};
use crate::client::rollout::turn::{TURN_TTL, Turn};
use crate::client::watch::{KeySet, Values};

/// How often a host without the change looks whether it may try again.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a turn that the cluster has not served.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// A sick host may need the change to become healthy. So it tries again, after a pause that doubles between these limits.
const SICK_PAUSE_MIN: Duration = Duration::from_secs(10);
const SICK_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);

const UNFINISHED: &str = "its trial has failed or was interrupted, for example by a reboot; the host has \
                          undone the change, and its log says why";

/// What a host does to its files or its program.
#[derive(Clone, Debug)]
pub enum Step {
    /// Succeeds if these keys change nothing.
    Adopt(KeySet),
    /// Succeeds if the present state is healthy.
    Examine,
    /// Places, validates, activates and checks the keys. After a failure, the host has gone back.
    Try(KeySet),
    /// Ends a trial that has passed. After a failure, the host has gone back.
    Keep,
    /// Ends a trial for this reason, even before it has a result. It always fails.
    GoBack(Fault),
}

/// The files or the program of a host. Its steps take long, and the turn is renewed meanwhile.
pub trait Service {
    /// Does not wait. The step before it is given up, and has no result.
    fn begin(&mut self, step: Step);

    /// Waits up to `time` for the result of the last step.
    fn await_result(&mut self, time: Duration) -> Option<Result<(), Fault>>;

    /// Waits up to `time` for a change. Returns whether the host's watch shows other keys than `known`.
    fn await_other_keys(&mut self, known: &Values, time: Duration) -> bool;

    /// Does not wait for the cluster.
    fn report(&mut self, report: &Report);

    /// The turn is taken again after each error.
    fn on_error(&mut self, error: &Error);
}

/// What a host remembers between its turns. A restart loses nothing that safety needs.
pub struct Participant<S> {
    rollout: Rollout,
    service: S,
    report: Report,
    /// The keys of the last turn.
    known: Values,
    /// When it tries again, if it has failed while it was sick.
    retry_at: BootTime,
    retry_pause: Duration,
}

impl<S: Service> Participant<S> {
    pub fn new(rollout: Rollout, member: Member, mut service: S) -> Participant<S> {
        let report = Report { member, content_hash: None, stop: None, state: HostState::Waiting };
        service.report(&report);
        Participant {
            rollout,
            service,
            report,
            known: Values::new(),
            retry_at: BootTime::default(),
            retry_pause: SICK_PAUSE_MIN,
        }
    }

    /// Takes a turn, and returns when there is a reason for another one.
    pub fn advance(&mut self, client: &mut Client) {
        if let Err(error) = self.take_turn(client) {
            self.service.on_error(&error);
            return client.host().sleep(RETRY_PAUSE);
        }

        client.disconnect();
        loop {
            if self.service.await_other_keys(&self.known, LOOK_INTERVAL) || self.may_try_again(client) {
                return;
            }
        }
    }

    fn may_try_again(&mut self, client: &mut Client) -> bool {
        if self.report.stop.is_some() {
            let stop = self.rollout.read_stop(&mut client.call());
            return stop.is_ok_and(|stop| stop.as_ref().map(Stop::id) != self.report.stop);
        }
        if !self.has_failed() {
            return false;
        }
        if self.finish(Step::Examine).is_ok() {
            self.retry_at = BootTime::default();
        }
        client.host().has_passed(self.retry_at)
    }

    fn has_failed(&self) -> bool {
        matches!(self.report.state, HostState::Failed(_))
    }

    fn take_turn(&mut self, client: &mut Client) -> Result<(), Error> {
        let mut turn = Turn::take(client, &self.rollout)?;
        let result = self.use_turn(&mut turn);
        turn.release();
        result
    }

    fn use_turn(&mut self, turn: &mut Turn<'_>) -> Result<(), Error> {
        let change = self.rollout.read_change(&mut turn.call())?;
        let mut stop = self.rollout.read_stop(&mut turn.call())?;
        if let Some(outdated) = stop.take_if(|stop| !stop.holds_for(&change.hash)) {
            turn.delete_outdated_stop(&outdated)?;
        }

        if self.report.content_hash.as_ref() != Some(&change.content_hash) {
            self.retry_pause = SICK_PAUSE_MIN;
            self.publish(&change, None, HostState::Trying);
        }
        self.known = change.set.values.clone();
        if self.perform(turn, Step::Adopt(change.set.clone()))?.is_ok() {
            let own_stop = stop.filter(|stop| self.is_own(stop));
            return self.conclude(turn, &change, own_stop.as_ref());
        }
        if let Some(stop) = stop {
            self.respect(&stop, &change);
            return Ok(());
        }

        if self.has_failed() && self.report.stop.is_none() && turn.now() < self.retry_at {
            return Ok(());
        }

        self.publish(&change, None, HostState::Trying);
        if self.perform(turn, Step::Examine)?.is_ok() {
            let stop = turn.write_stop(&self.report.member, &change.hash)?;
            return self.try_change(turn, &change, Some(&stop));
        }

        // The failure of a sick host says nothing about the change, so it stops no other host.
        let result = self.try_change(turn, &change, None);
        self.retry_at = turn.now() + self.retry_pause;
        self.retry_pause = SICK_PAUSE_MAX.min(2 * self.retry_pause);
        result
    }

    fn is_own(&self, stop: &Stop) -> bool {
        stop.writer() == Some(&self.report.member)
    }

    fn respect(&mut self, stop: &Stop, change: &RolloutChange) {
        let state = if self.has_failed() {
            self.report.state.clone()
        } else if self.is_own(stop) {
            HostState::Failed(Fault::new(UNFINISHED))
        } else {
            HostState::Stopped
        };
        self.publish(change, Some(stop), state);
    }

    fn try_change(
        &mut self,
        turn: &mut Turn<'_>,
        change: &RolloutChange,
        stop: Option<&Stop>,
    ) -> Result<(), Error> {
        let (result, loss) = match self.try_and_confirm(turn, change) {
            Ok(Ok(())) => (self.finish(Step::Keep), Ok(())),
            Ok(Err(fault)) => (Err(fault), Ok(())),
            Err(error) => {
                let fault = Fault::new("the host lost contact with the cluster during its trial");
                (self.finish(Step::GoBack(fault)), Err(error))
            }
        };

        let Err(fault) = result else { return self.conclude(turn, change, stop) };
        self.publish(change, stop, HostState::Failed(fault));
        loss
    }

    fn try_and_confirm(
        &mut self,
        turn: &mut Turn<'_>,
        change: &RolloutChange,
    ) -> Result<Result<(), Fault>, Error> {
        let result = self.perform(turn, Step::Try(change.set.clone()))?;
        if result.is_ok() {
            turn.confirm()?;
        }
        Ok(result)
    }

    /// The host has the keys.
    fn conclude(
        &mut self,
        turn: &mut Turn<'_>,
        change: &RolloutChange,
        own_stop: Option<&Stop>,
    ) -> Result<(), Error> {
        if let Some(stop) = own_stop {
            turn.delete_own_stop(stop)?;
        }
        self.publish(change, None, HostState::Current);
        Ok(())
    }

    fn publish(&mut self, change: &RolloutChange, stop: Option<&Stop>, state: HostState) {
        let member = self.report.member.clone();
        let report = Report {
            member,
            content_hash: Some(change.content_hash.clone()),
            stop: stop.map(Stop::id),
            state,
        };
        if report != self.report {
            self.service.report(&report);
            self.report = report;
        }
    }

    /// The outer error means that the turn is lost, and the step may still run.
    fn perform(&mut self, turn: &mut Turn<'_>, step: Step) -> Result<Result<(), Fault>, Error> {
        self.service.begin(step);
        let mut running = RunningStep { service: &mut self.service, result: None };
        turn.hold(&mut running)?;
        Ok(running.result.expect("the turn is held until there is a result"))
    }

    /// Like [`Participant::perform`], for a step that needs no turn.
    fn finish(&mut self, step: Step) -> Result<(), Fault> {
        self.service.begin(step);
        loop {
            if let Some(result) = self.service.await_result(TURN_TTL) {
                return result;
            }
        }
    }
}

struct RunningStep<'a> {
    service: &'a mut dyn Service,
    result: Option<Result<(), Fault>>,
}

impl Holder for RunningStep<'_> {
    fn pause(&mut self, time: Duration) -> Option<Duration> {
        self.result = self.service.await_result(time);
        self.result.as_ref().map(|_| Duration::ZERO)
    }

    fn on_renewed(&mut self, _: Deadlines) {}
}
