//! What `pull` and `env` bring keys to: the files of a directory, or the variables of a program.

use std::collections::BTreeMap;
use std::ffi::OsString;

use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::client::rollout::{Fault, FaultKind};
use crate::client::watch::KeySet;
use crate::services::ReportedState;

pub(super) type Variables = BTreeMap<String, OsString>;

/// A change is placed, and then kept or taken back. It may be activated before or after it is kept.
pub(super) trait Target {
    /// What the keys become, for messages.
    const NOUN: &'static str;
    /// How the warning begins if keys cannot be placed.
    const OUTDATED_WARNING: &'static str;
    /// It is a running program: its exit fails a trial, and it runs on if a node refuses the token.
    const IS_PROGRAM: bool;

    /// Takes the keys if they change nothing, and returns whether it did.
    fn adopt(&mut self, set: &KeySet) -> bool;

    /// Makes the keys visible to a validation. Returns whether anything has changed; if not, nothing is left to do.
    fn place(&mut self, set: &KeySet) -> Result<bool, Failure>;

    /// Whether the last [`Target::place`] has failed with an I/O error, and not because of the keys.
    fn has_io_error(&self) -> bool {
        false
    }

    /// Makes a reload or a restart due. [`Target::advance`] does it.
    fn activate(&mut self);

    fn keep(&mut self) -> Result<(), Failure>;

    /// Takes back what is placed and not kept. Returns whether that has made another activation due.
    fn go_back(&mut self) -> Result<bool, Setback>;

    /// Does one step of what is due. An activation that takes long ends as soon as the caller `has_given_up`.
    fn advance(&mut self, has_given_up: &dyn Fn() -> bool) -> Result<Activity, Setback>;

    /// See [`Job::wait`](crate::cli::process::job::Job::wait).
    fn wait(&mut self, until: BootTime);

    /// What a validation or a check gets.
    fn variables(&self) -> Variables;

    /// Set if the program has exited, and this process stays for its first turn. No check can pass then.
    fn outage(&self) -> Option<Fault> {
        None
    }

    /// Whether no start, reload or stop is under way. Only then does a check between changes say anything.
    fn is_steady(&self) -> bool;

    /// For `--service`, apart from changes that have failed.
    fn service_state(&self) -> ReportedState;

    /// The host has had its first turn in a rollout.
    fn on_first_turn(&mut self) {}
}

/// The result of [`Target::advance`].
#[derive(Clone, Copy)]
pub(super) struct Activity {
    pub(super) is_activating: bool,
    /// When the next step is due.
    pub(super) due_at: BootTime,
}

/// Why a target does not have a change.
#[derive(Debug)]
pub(super) enum Setback {
    /// The keys cannot become files or variables, or not now.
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
    /// The signal ends the process when the trial is over.
    pub(super) fn by_signal() -> Setback {
        Setback::Fault(Fault::new("a signal has stopped keva"))
    }

    /// The error is the end of this process.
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
