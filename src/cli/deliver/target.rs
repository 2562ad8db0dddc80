//! What `pull` and `env` bring keys to: the files of a directory, or the variables of a program.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use rustix::process::{Pid, WaitStatus};

use crate::cli::failure::Failure;
use crate::client::rollout::Fault;
use crate::client::watch::KeySet;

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

    /// Makes a reload or a restart due. [`Target::advance`] does it.
    fn activate(&mut self);

    fn keep(&mut self) -> Result<(), Failure>;

    /// Takes back what is placed and not kept. Returns whether that has made another activation due.
    fn go_back(&mut self) -> Result<bool, Setback>;

    /// Does one step of what is due. Only one place may reap child processes, so it does that for its caller too.
    fn advance(&mut self, caller: &mut Caller<'_>) -> Result<Activity, Setback>;

    /// What a validation or a check gets.
    fn variables(&self) -> Variables;

    /// This child process is the caller's.
    fn exclude(&mut self, pid: Pid);
}

/// What [`Target::advance`] must do for its caller.
pub(super) struct Caller<'a> {
    pub(super) on_exit: &'a mut dyn FnMut(Pid, WaitStatus),
    /// An activation that takes long must be given up.
    pub(super) has_given_up: &'a dyn Fn() -> bool,
}

/// The result of [`Target::advance`].
#[derive(Clone, Copy)]
pub(super) struct Activity {
    pub(super) is_activating: bool,
    /// Until the next step is due.
    pub(super) time_left: Duration,
}

/// Why a target does not have a change.
#[derive(Debug)]
pub(super) enum Setback {
    /// The keys cannot become files or variables, or not now.
    Unplaced(Failure),
    /// A validation, an activation or a check has failed.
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
            Setback::Unplaced(failure) => Ok(Fault::new(failure)),
            Setback::Fault(fault) => Ok(fault),
            Setback::Exit(failure) => Err(failure),
        }
    }

    pub(super) fn into_failure(self) -> Failure {
        match self {
            Setback::Unplaced(failure) | Setback::Exit(failure) => failure,
            Setback::Fault(fault) => Failure::failed(fault.reason),
        }
    }
}
