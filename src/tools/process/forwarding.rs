//! Decides which processes of a command get a signal that asks them to stop.

use rustix::process::{Pid, Signal, getpgid, getpgrp, getpid, kill_process, kill_process_group};

use crate::common::os::processes::{has_process_list, is_in_own_service, parent_of};
use crate::common::util::signals::IgnoredSignals;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::helper_shell::find_helper_shells;
use crate::tools::process::tree::{descendants, has_child_in_group};
use crate::tools::process::witness::{NO_FURTHER_SIGNAL, Reach};

/// The processes that a forwarded stop signal has reached.
#[derive(Debug, Default)]
pub(super) struct Forwarded {
    /// The processes that were asked to stop, and do not ignore that. They get all the time that they need.
    pub(super) stopping: Vec<Pid>,
    /// The processes that get their SIGTERM from a nested `keva` within the command, and not from this process.
    delegated: Vec<Pid>,
}

impl Forwarded {
    /// Sends the signal to the processes that should get it, except those that the original sender has signalled
    /// already (`reach`). The processes keep at least half of the time until `deadline` to handle it.
    pub(super) fn send(
        signal: Signal,
        reach: Reach,
        command: Pid,
        process_tree: Vec<Pid>,
        deadline: BootTime,
    ) -> Forwarded {
        // SIGHUP may mean "reload", and would kill children that do not handle it. A process that has left the
        // terminal's job wants no Ctrl-C.
        let is_for_children = signal == Signal::TERM || (signal != Signal::HUP && reach != Reach::Job);
        if is_for_children && signal_unlisted_group(command, signal) {
            return Forwarded { stopping: vec![command], delegated: Vec::new() };
        }

        let helper_shells = find_helper_shells(&process_tree, deadline.time_left() / 2);
        let below_keva = below_inner_keva(signal, &process_tree, &helper_shells);
        let mut receivers = Vec::new();
        let mut forwarded = Forwarded::default();
        for pid in process_tree {
            let has_signal = is_within(reach, pid);
            let needs_signal = !has_signal && (is_for_children || pid == command);
            if needs_signal && below_keva.contains(&pid) {
                forwarded.delegate(pid, signal, &helper_shells);
                continue;
            }
            if needs_signal {
                receivers.push(pid);
            }

            // Many handlers of SIGTERM begin by ignoring a second one.
            let may_be_in_handler = has_signal && signal == Signal::TERM;
            let is_asked = has_signal || needs_signal;
            if may_be_in_handler || (is_asked && !IgnoredSignals::of(pid).contains(signal)) {
                forwarded.stopping.push(pid);
            }
        }

        for pid in receivers {
            // The process may have just exited.
            let is_sent = kill_process(pid, signal).is_ok();
            if is_sent && signal == Signal::TERM {
                // A suspended process handles the signal only after SIGCONT.
                let _ = kill_process(pid, Signal::CONT);
            }
        }
        forwarded
    }

    fn delegate(&mut self, pid: Pid, signal: Signal, helper_shells: &[Pid]) {
        if helper_shells.contains(&pid) {
            let _ = kill_process(pid, NO_FURTHER_SIGNAL);
        } else if signal == Signal::TERM {
            self.delegated.push(pid);
        }
    }

    /// Sends SIGTERM to what an inner `keva` has left behind, such as the daemon of an earlier command.
    pub(super) fn terminate_adopted(&mut self, deadline: BootTime) {
        for orphan in self.delegated.clone() {
            if self.delegated.contains(&orphan) && parent_of(orphan) == Some(getpid()) {
                let mut process_tree = vec![orphan];
                process_tree.extend(descendants(orphan, &[]));
                self.delegated.retain(|pid| !process_tree.contains(pid));
                let forwarded =
                    Forwarded::send(Signal::TERM, Reach::ThisProcess, orphan, process_tree, deadline);
                self.stopping.extend(forwarded.stopping);
            }
        }
    }
}

/// Signals the command's process group in place of its descendants, if the system cannot list processes. Returns
/// whether the group has got the signal. In a terminal, the command has no group of its own.
pub(super) fn signal_unlisted_group(command: Pid, signal: Signal) -> bool {
    // While a child is in the group, its ID cannot be reused.
    if has_process_list() || !has_child_in_group(command) {
        return false;
    }

    let is_sent = kill_process_group(command, signal).is_ok();
    if is_sent && signal == Signal::TERM {
        let _ = kill_process_group(command, Signal::CONT);
    }
    is_sent
}

/// The processes below a nested `keva`, which passes the signal on to them. Only that `keva` knows whether it has
/// stopped them already, as when two locks are lost in the same outage.
fn below_inner_keva(signal: Signal, process_tree: &[Pid], helper_shells: &[Pid]) -> Vec<Pid> {
    let mut delegated = Vec::new();
    for pid in helper_shells {
        if !delegated.contains(pid)
            && let Some(keva) = parent_of(*pid)
            && process_tree.contains(&keva)
            && !IgnoredSignals::of(keva).contains(signal)
        {
            delegated.extend(descendants(keva, &[]));
        }
    }
    delegated
}

fn is_within(reach: Reach, pid: Pid) -> bool {
    match reach {
        Reach::ThisProcess => false,
        Reach::Job => getpgid(Some(pid)) == Ok(getpgrp()),
        Reach::All => is_in_own_service(pid),
    }
}
