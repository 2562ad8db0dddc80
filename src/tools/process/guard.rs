//! The guard process: a shell that kills all that ran under a lock if this process dies, even by `kill -9`.
//!
//! The orphans then have another parent, and may have changed their session and overwritten their environment,
//! as daemons do. A shell waits for the end of this process, and kills these with all their descendants:
//!
//! - The processes with the [`Mark`] of the command, where the system has marks.
//! - The last known children of this process, because `su` removes the mark.
//!
//! The shell may be killed too. So a [`KillSwitch`] kills the command when both this process and the shell have
//! ended. It must not do that earlier, because the shell finds descendants through their parents.
//!
//! The shell needs `/bin/sh` and `grep`. Without them, only the command's process group is killed, and in a
//! terminal only the command.

use std::time::Duration;

use rustix::process::{Pid, getpid};

use crate::common::os::kill_switch::KillSwitch;
use crate::common::os::processes::{GUARD_SCRIPT, has_process_list, restore_mark};
use crate::common::os::records::Mark;
use crate::common::util::entropy::entropy;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::helper_shell::{HelperShell, ProcessGroup};
use crate::tools::process::tree::{own_children, own_descendants};

/// How often [`Guard::follow_children`] is due. The system does not notify a process when it adopts an orphan.
pub(super) const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of children that the guard process is told of. A line with this many IDs is still written in one
/// piece.
const FOLLOWED_MAX: usize = 256;
/// The smallest mark: a number that the command's processes inherit, and by which they are found. All marks are below
/// twice this value, so that they fit the limits of a 32-bit system.
const MARK_MIN: u64 = 1 << 30;
/// The maximum number of rounds in a search for the command's processes. Each round finds those that were forked during
/// the one before.
const ROUNDS_MAX: u32 = 100;

/// The handle to the guard process, a shell that kills the command if `keva` dies. It is armed until it is dropped. A
/// small container or a sandbox may offer neither a shell nor a kill switch.
#[derive(Debug)]
pub(super) struct Guard {
    kill_switch: Option<KillSwitch>,
    shell: Option<HelperShell>,
    mark: u64,
    /// The children of this process, as they were last sent to the guard process.
    children: Vec<Pid>,
}

impl Guard {
    pub(super) fn start() -> Guard {
        let mark = MARK_MIN + (entropy() as u64) % MARK_MIN;
        let script = format!("parent={} mark={mark} rounds={ROUNDS_MAX}\n{GUARD_SCRIPT}", getpid());
        let kill_switch = KillSwitch::unarmed().ok();
        let mut shell = None;
        if has_process_list() {
            // If an outer keva is killed at the same time, its guard process must not kill this shell. So the shell
            // gets no mark.
            shell = HelperShell::start(
                "lock-guard",
                &script,
                ProcessGroup::Own,
                Mark::None,
                kill_switch.as_ref(),
            )
            .ok();
        }
        Guard { kill_switch, shell, mark, children: Vec::new() }
    }

    /// The mark that the command must get, so that the guard process can find it and its descendants.
    pub(super) fn mark(&self) -> Mark {
        Mark::New(self.mark)
    }

    /// Disarms the guard process, and waits for its exit at most until `deadline`.
    pub(super) fn end(mut self, deadline: BootTime) {
        if let Some(shell) = &mut self.shell {
            shell.exit_by = deadline;
        }
    }

    pub(super) fn arm_kill_switch(&self, target: i32) {
        if let Some(kill_switch) = &self.kill_switch {
            // The kill switch is only a last resort, so a failure is ignored.
            let _ = kill_switch.arm(target);
        }
    }

    /// Sends the guard process the current children of this process. Must also be called after a child is reaped,
    /// because its process ID may be reused.
    pub(super) fn follow_children(&mut self, unrelated: &[Pid]) {
        let Some(shell) = &self.shell else { return };
        let mut children = own_children(unrelated);
        children.truncate(FOLLOWED_MAX);
        if children != self.children {
            let numbers: Vec<String> = children.iter().map(Pid::to_string).collect();
            shell.send_line(&numbers.join(" "));
            self.children = children;
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if let Some(shell) = &self.shell {
            shell.send_line("off");
        }
    }
}

/// Removes this lock's mark from the processes that outlive the lock. Under a nested `keva lock`, they get the outer
/// lock's mark.
pub(super) fn unmark(unrelated: &[Pid]) {
    let mut unmarked = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let process_tree = own_descendants(unrelated);
        if process_tree == unmarked {
            return;
        }
        for pid in &process_tree {
            restore_mark(*pid);
        }
        unmarked = process_tree;
    }
}
