//! What both back ends report about processes.

use std::time::Duration;

use rustix::process::Pid;

/// A process of this host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    pub(crate) parent: Pid,
}

/// A number that a new process passes on to all its descendants, so that they can be found without their parents.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mark {
    Inherited,
    None,
    New(u64),
}

/// All descendants of `ancestor`, parents first.
pub(crate) fn descendants_among(processes: &[Process], ancestor: Pid) -> Vec<Pid> {
    let mut process_tree = vec![ancestor];
    let mut next = 0;
    while let Some(parent) = process_tree.get(next).copied() {
        for process in processes {
            if process.parent == parent {
                process_tree.push(process.pid);
            }
        }
        next += 1;
    }
    process_tree.split_off(1)
}

/// The standard process metrics of Prometheus.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ProcessUse {
    /// The CPU time of all threads.
    pub(crate) cpu: Duration,
    /// Resident memory.
    pub(crate) resident_bytes: u64,
    /// Virtual memory. Mapped files count in full.
    pub(crate) virtual_bytes: u64,
    /// The start time, since 1970.
    pub(crate) started: Duration,
    /// Open files and sockets.
    pub(crate) descriptors: u64,
    /// The limit on open files and sockets.
    pub(crate) descriptors_max: u64,
}

/// A process with the name of its program, for a message.
#[derive(Debug)]
pub(crate) struct NamedProcess {
    pub(crate) pid: Pid,
    pub(crate) name: String,
}
