//! Sends SIGKILL to the processes of a command, and finds out which of them outlive it.
//!
//! A process that waits in the kernel, as for a hanging disk, ends only when that wait does. But after SIGKILL it never runs
//! its program again, and it cannot fork.
//!
//! If `keva` may not see or signal one of the processes, that is not certain, and `keva lock` keeps its lock.

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};

use crate::common::os::processes::lists_all_processes;
use crate::tools::terminal::output::warn;

/// A warning names at most this many processes.
const NAMED_MAX: usize = 8;

/// The rounds of SIGKILL for one command.
#[derive(Debug, Default)]
pub(super) struct Killing {
    /// The processes that have got SIGKILL in the last round.
    killed: Vec<Pid>,
    /// Whether a kill was refused, because the process belongs to another user.
    pub(super) was_refused: bool,
    has_named_survivors: bool,
}

impl Killing {
    pub(super) fn kill_each(&mut self, processes: impl Iterator<Item = Pid>) {
        self.killed.clear();
        for pid in processes {
            let result = kill_process(pid, Signal::KILL);
            if result.is_ok() {
                self.killed.push(pid);
            } else if result == Err(Errno::PERM) && !self.was_refused {
                self.was_refused = true;
                warn(&format!(
                    "process {pid} belongs to another user and cannot be stopped; waiting (keva can kill it as \
                     root, or with AmbientCapabilities=CAP_KILL in its unit)"
                ));
            }
        }
    }

    /// Whether it is certain that every process has got SIGKILL. `process_tree` must be newer than the last round.
    pub(super) fn has_reached_all(&self, process_tree: &[Pid]) -> bool {
        !self.was_refused && lists_all_processes() && process_tree.iter().all(|pid| self.killed.contains(pid))
    }

    /// Warns once of the processes that have survived SIGKILL.
    pub(super) fn name_survivors(&mut self) {
        if self.has_named_survivors || self.killed.is_empty() {
            return;
        }
        self.has_named_survivors = true;
        let mut names: Vec<String> = self.killed.iter().take(NAMED_MAX).map(Pid::to_string).collect();
        if self.killed.len() > NAMED_MAX {
            names.push(format!("and {} more", self.killed.len() - NAMED_MAX));
        }
        warn(&format!(
            "these processes have not ended after SIGKILL: {}; check the disks and network mounts of this host",
            names.join(", ")
        ));
    }
}
