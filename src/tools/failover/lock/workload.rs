//! What `keva lock` runs while it has the lock.

use std::ffi::OsString;
use std::time::Duration;

use crate::tools::failover::group::Group;
use crate::tools::failover::rules::ADDRESS_TTL_MIN;

/// The default of `--ttl` with a command or a group.
const PROGRAM_TTL: Duration = Duration::from_secs(30);

/// The three modes of `keva lock`. A command and a group may have floating addresses too.
pub(super) enum Workload {
    /// The floating addresses of `--address`, with no program beside them.
    Addresses,
    /// The user's command with its arguments, and the shell command of `--stop`.
    Command { words: Vec<OsString>, stop_script: Option<String> },
    /// The units of `--unit`.
    Group(Group),
}

impl Workload {
    pub(super) fn has_program(&self) -> bool {
        !matches!(self, Workload::Addresses)
    }

    pub(super) fn default_ttl(&self) -> Duration {
        if self.has_program() { PROGRAM_TTL } else { ADDRESS_TTL_MIN }
    }

    /// The command line of the process that runs under the lock. It is empty for addresses.
    pub(super) fn command(&self) -> Vec<OsString> {
        match self {
            Workload::Addresses => Vec::new(),
            Workload::Command { words, .. } => words.clone(),
            Workload::Group(group) => group.runner_command(),
        }
    }

    /// The command line that must succeed before the lock is released.
    pub(super) fn stop_command(&self) -> Option<Vec<String>> {
        match self {
            Workload::Addresses => None,
            Workload::Command { stop_script, .. } => {
                Some(["sh", "-c", stop_script.as_ref()?].map(String::from).to_vec())
            }
            Workload::Group(group) => Some(group.stop_command()),
        }
    }

    pub(super) fn group(&self) -> Option<&Group> {
        if let Workload::Group(group) = self { Some(group) } else { None }
    }
}
