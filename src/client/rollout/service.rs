//! The files or the program of a host, as a rollout sees them.

use std::time::Duration;

use crate::client::error::Error;
use crate::client::lock::{Deadlines, Holder};
use crate::client::rollout::report::{Fault, Report};
use crate::client::rollout::turn::{TURN_TTL, Turn};
use crate::client::watch::{KeySet, Values};

/// What a host does to its files or its program.
#[derive(Clone, Debug)]
pub enum Step {
    /// Succeeds if these keys change nothing.
    Adopt(KeySet),
    /// Tests what the host has kept.
    Test(Test),
    /// Places, validates, activates and checks the keys. After a failure, the host has gone back.
    Try(KeySet),
    /// Ends a trial that has passed. After a failure, the host has gone back.
    Keep,
    /// Ends a trial for this reason, even before it has a result. It always fails.
    GoBack(Fault),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Test {
    /// The check passes; without one, the validation.
    Serves,
    /// A host can serve with files that it could not load again, as after a certificate has moved.
    IsValid,
    /// The program starts, and passes as in a trial.
    Starts,
}

/// Its steps take long, and the turn is renewed meanwhile.
pub trait Service {
    /// Does not wait. The step before it is given up, and has no result.
    fn begin(&mut self, step: Step);

    /// Waits up to `time` for the result of the last step.
    fn await_result(&mut self, time: Duration) -> Option<Result<(), Fault>>;

    /// After a turn: waits up to `time` for a change. Returns whether the host's watch shows other keys than `known`.
    fn await_other_keys(&mut self, known: &Values, time: Duration) -> bool;

    /// Does not wait for the cluster.
    fn report(&mut self, report: &Report);

    /// The turn is taken again after each error.
    fn on_error(&mut self, error: &Error);
}

/// The outer error means that the turn is lost, and the step may still run.
pub(super) fn perform(
    service: &mut dyn Service,
    turn: &mut Turn<'_>,
    step: Step,
) -> Result<Result<(), Fault>, Error> {
    service.begin(step);
    let mut running = RunningStep { service, result: None };
    turn.hold(&mut running)?;
    Ok(running.result.expect("the turn is held until there is a result"))
}

/// Like [`perform`], for a step that needs no turn.
pub(super) fn finish(service: &mut dyn Service, step: Step) -> Result<(), Fault> {
    service.begin(step);
    loop {
        if let Some(result) = service.await_result(TURN_TTL) {
            return result;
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
