//! One host's part in the rollouts of a prefix.
//!
//! A bad change may cut the host off, or kill it. So the host cannot be trusted to announce a failure: it writes `stop`
//! before it touches anything, and deletes it only after it has kept the change.

use std::time::Duration;

use crate::client::call::Client;
use crate::client::error::Error;
use crate::client::lock::{Deadlines, Holder};
use crate::client::rollout::keys::{Change, Rollout, Stop};
use crate::client::rollout::report::{Fault, HostState, Member, Report};
use crate::client::rollout::turn::{TURN_TTL, Turn};
use crate::client::watch::{KeySet, Values};

/// How often a host without the change looks whether it may try again.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a turn that the cluster has not served.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

const UNFINISHED: &str = "the trial was interrupted, for example by a reboot or an outage";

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
}

impl<S: Service> Participant<S> {
    pub fn new(rollout: Rollout, member: Member, mut service: S) -> Participant<S> {
        let report = Report { member, hash: None, stop: None, state: HostState::Waiting };
        service.report(&report);
        Participant { rollout, service, report, known: Values::new() }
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
        matches!(self.report.state, HostState::Failed(_)) && self.finish(Step::Examine).is_ok()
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

        let is_repeated = self.known == change.set.values && self.report.hash.as_ref() == Some(&change.hash);
        self.known = change.set.values.clone();
        if self.perform(turn, Step::Adopt(change.set.clone()))?.is_ok() {
            let own_stop = stop.filter(|stop| self.is_own(stop));
            return self.conclude(turn, &change, own_stop.as_ref());
        }
        if let Some(stop) = stop {
            self.respect(&stop, &change);
            return Ok(());
        }

        // The failure of a sick host says nothing about the change, so it stops no other host.
        let is_healthy = self.perform(turn, Step::Examine)?.is_ok();
        let has_failed_while_sick =
            self.report.stop.is_none() && matches!(self.report.state, HostState::Failed(_));
        if is_healthy {
            let stop = turn.write_stop(&self.report.member, &change.hash)?;
            self.try_change(turn, &change, Some(&stop))
        } else if is_repeated && has_failed_while_sick {
            Ok(())
        } else {
            self.try_change(turn, &change, None)
        }
    }

    fn is_own(&self, stop: &Stop) -> bool {
        stop.writer() == Some(&self.report.member)
    }

    fn respect(&mut self, stop: &Stop, change: &Change) {
        let is_reported =
            self.report.stop == Some(stop.id()) && self.report.hash.as_ref() == Some(&change.hash);
        if !is_reported {
            let state = if self.is_own(stop) {
                HostState::Failed(Fault::new(UNFINISHED))
            } else {
                HostState::Stopped
            };
            self.publish(change, Some(stop), state);
        }
    }

    fn try_change(&mut self, turn: &mut Turn<'_>, change: &Change, stop: Option<&Stop>) -> Result<(), Error> {
        self.publish(change, None, HostState::Trying);
        let (result, loss) = match self.try_and_confirm(turn, change) {
            Ok(Ok(())) => (self.finish(Step::Keep), Ok(())),
            Ok(Err(fault)) => (Err(fault), Ok(())),
            Err(error) => {
                let fault = Fault::new(format!("the host lost the cluster during its trial ({error})"));
                (self.finish(Step::GoBack(fault)), Err(error))
            }
        };

        let Err(fault) = result else { return self.conclude(turn, change, stop) };
        self.publish(change, stop, HostState::Failed(fault));
        loss
    }

    fn try_and_confirm(&mut self, turn: &mut Turn<'_>, change: &Change) -> Result<Result<(), Fault>, Error> {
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
        change: &Change,
        own_stop: Option<&Stop>,
    ) -> Result<(), Error> {
        if let Some(stop) = own_stop {
            turn.delete_own_stop(stop)?;
        }
        self.publish(change, None, HostState::Current);
        Ok(())
    }

    fn publish(&mut self, change: &Change, stop: Option<&Stop>, state: HostState) {
        self.report.hash = Some(change.hash.clone());
        self.report.stop = stop.map(Stop::id);
        self.report.state = state;
        self.service.report(&self.report);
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
