//! What `pull` and `env` bring keys to: the files of a directory, or the variables of a program.

use std::collections::BTreeMap;
use std::ffi::OsString;

use crate::client::watch::KeySet;
use crate::common::services::ReportedState;
use crate::tools::deliver::rules::{Fault, FaultKind};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;

pub(super) type Variables = BTreeMap<String, OsString>;

/// The receiver of keys: the files of `keva pull`, or the program of `keva env`.
///
/// A change is first *placed*, and then *kept* or rolled back. A reload or a restart *activates* it, either before or
/// after it is kept.
pub(super) trait Target {
    /// The word for what the keys become, in messages: "files" or "variables".
    const NOUN: &'static str;
    /// The start of the warning that the target could not be updated.
    const OUTDATED_WARNING: &'static str;
    /// Whether the target is a running program. Its exit fails a trial, and it keeps running if a node refuses the
    /// token.
    const IS_PROGRAM: bool;

    /// Accepts the keys as current if they would change no file or variable. Returns whether it has accepted them.
    fn adopt(&mut self, set: &KeySet) -> bool;

    /// Writes the files or prepares the variables, so that `--validate` sees them. Returns whether anything has
    /// changed. If not, no further step is needed.
    fn place(&mut self, set: &KeySet) -> Result<bool, Failure>;

    /// Whether the last [`Target::place`] has failed with an I/O error, and not because of the keys.
    fn has_io_error(&self) -> bool {
        false
    }

    /// Schedules a reload or a restart, which [`Target::advance`] carries out.
    fn activate(&mut self);

    fn keep(&mut self) -> Result<(), Failure>;

    /// Rolls back a change that was placed but not kept. Returns whether that has scheduled another reload or restart.
    fn go_back(&mut self) -> Result<bool, Setback>;

    /// Does the next step that is due, such as a reload. A long reload is aborted once `has_given_up` returns true.
    fn advance(&mut self, has_given_up: &dyn Fn() -> bool) -> Result<Activity, Setback>;

    /// Sleeps until `until`, or until an event wakes the thread: see
    /// [`Job::wait`](crate::tools::process::job::Job::wait).
    fn wait(&mut self, until: BootTime);

    /// The environment variables for the `--validate` and `--check` scripts.
    fn variables(&self) -> Variables;

    /// Why the program is not running, if it has exited or could not start. No check can pass then. This state lasts
    /// while `keva env` waits for its first result in a rollout.
    fn outage(&self) -> Option<Fault> {
        None
    }

    /// Whether no start, reload or shutdown is under way. Only then is the periodic check meaningful.
    fn is_steady(&self) -> bool;

    /// The state to report for `--service`. It ignores failed changes, which the caller adds.
    fn service_state(&self) -> ReportedState;

    /// Tells the target that the host has reached its first result in a rollout, so it need not wait for newer keys.
    fn on_first_result(&mut self) {}
}

/// The result of [`Target::advance`].
#[derive(Clone, Copy)]
pub(super) struct Activity {
    pub(super) is_activating: bool,
    /// When the next step is due.
    pub(super) due_at: BootTime,
}

/// Why the delivery of a change has failed or was interrupted.
#[derive(Debug)]
pub(super) enum Setback {
    /// The keys could not be turned into files or variables. A retry may succeed.
    Unplaced(Failure),
    /// An I/O error has prevented a trial.
    Io(Failure),
    /// The validation of the change has failed, so it was never active.
    Invalid(Fault),
    /// An activation or a check has failed.
    Fault(Fault),
    /// This process must end.
    Exit(Failure),
}

impl Setback {
    /// The setback that aborts a trial after a signal. The signal itself ends the process when the trial is over.
    pub(super) fn by_signal() -> Setback {
        Setback::Fault(Fault::new("a signal has stopped keva"))
    }

    /// Converts the setback into the fault that a host reports. `Err` means that this process must exit.
    pub(super) fn into_fault(self) -> Result<Fault, Failure> {
        match self {
            Setback::Unplaced(failure) => {
                Ok(Fault { kind: FaultKind::BeforeActivation, ..Fault::new(failure) })
            }
            Setback::Io(failure) => Ok(Fault { kind: FaultKind::Io, ..Fault::new(failure) }),
            Setback::Invalid(fault) => Ok(Fault { kind: FaultKind::BeforeActivation, ..fault }),
            Setback::Fault(fault) => Ok(fault),
            Setback::Exit(failure) => Err(failure),
        }
    }

    pub(super) fn into_failure(self) -> Failure {
        match self {
            Setback::Unplaced(failure) | Setback::Io(failure) | Setback::Exit(failure) => failure,
            Setback::Invalid(fault) | Setback::Fault(fault) => Failure::failed(fault.reason),
        }
    }
}
