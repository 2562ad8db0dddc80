//! Tries a system call in a child process, because a filter may kill the process that makes it.

use std::io;

use crate::common::os::launch::Launch;
use crate::tools::process::children::{Child, Role};

/// A child process that makes one call, and exits.
pub(crate) struct Trial(Child);

impl Trial {
    /// Starts the process. See [`Launch::of_trial`] for what `call` may do.
    pub(crate) fn start(call: fn()) -> io::Result<Trial> {
        Child::start(Launch::of_trial(call), Role::Helper).map(Trial)
    }

    /// Whether the process has survived the call. `None` until it is reaped.
    pub(crate) fn has_survived(&self) -> Option<bool> {
        Some(self.0.wait_status()?.exit_status() == Some(0))
    }
}
