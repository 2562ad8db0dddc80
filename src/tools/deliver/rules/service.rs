//! The files or the program of a host, as a rollout sees them.

use std::time::Duration;

use crate::client::error::Error;
use crate::client::lock::{Deadlines, Holder};
use crate::client::watch::{KeySet, Values};
use crate::tools::deliver::rules::lock::{ROLLOUT_LOCK_TTL, RolloutLock};
use crate::tools::deliver::rules::report::{Fault, RolloutReport};

/// What a host does to its files or its program.
#[derive(Clone, Debug)]
pub enum ServiceStep {
    /// Accepts these keys without a trial. Fails if they would change the host's files or variables.
    Adopt(KeySet),
    /// Tests the service with the configuration that it already has.
    Test(Test),
    /// Runs a trial: places, validates, activates and checks the keys. After a failure, the host has rolled back.
    Try(KeySet),
    /// Commits the change of a trial that has passed. If that fails, the host has rolled back.
    Keep,
    /// Aborts a trial for this reason, even if it is still running, and rolls back. The result is always an error.
    GoBack(Fault),
}

/// A test of the service with the configuration that it already has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Test {
    /// The service is healthy: `--check` passes, or `--validate` if there is no check.
    Serves,
    /// The `--validate` script passes. A healthy service can still have files that it could not load again, for example
    /// after a certificate has moved.
    IsValid,
    /// The program starts, and passes the same checks as in a trial.
    Starts,
}

/// The files or the program that a rollout updates on one host. Steps run in the background, because they can take
/// long, and the caller must renew the rollout lock meanwhile.
pub trait Service {
    /// Starts a step, and returns at once. An unfinished earlier step is abandoned, and gives no result.
    fn begin(&mut self, step: ServiceStep);

    /// Waits up to `time` for the result of the last step.
    fn await_result(&mut self, time: Duration) -> Option<Result<(), Fault>>;

    /// Waits up to `time` for the keys to change, after the rollout lock was released. Returns whether the host's watch
    /// shows other keys than `known`.
    fn await_other_keys(&mut self, known: &Values, time: Duration) -> bool;

    /// Publishes the host's report, without waiting for the cluster.
    fn report(&mut self, report: &RolloutReport);

    /// Handles a failed request or a lost rollout lock. After each such error, the host takes the lock again.
    fn on_error(&mut self, error: &Error);
}

/// Runs a step to its end while renewing the rollout lock. The inner result is that of the step. The outer error means
/// that the lock is lost, and the step may still be running.
pub(super) fn perform(
    service: &mut dyn Service,
    turn: &mut RolloutLock<'_>,
    step: ServiceStep,
) -> Result<Result<(), Fault>, Error> {
    service.begin(step);
    let mut running = RunningStep { service, result: None };
    turn.hold(&mut running)?;
    Ok(running.result.expect("the turn is held until there is a result"))
}

/// Runs a step to its end. Unlike [`perform`], it neither needs nor renews the rollout lock.
pub(super) fn finish(service: &mut dyn Service, step: ServiceStep) -> Result<(), Fault> {
    service.begin(step);
    loop {
        if let Some(result) = service.await_result(ROLLOUT_LOCK_TTL) {
            return result;
        }
    }
}

/// A step in progress. As a `Holder`, it has the rollout lock renewed until the step has a result.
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
