//! The table of all child processes. Only this file starts and reaps them, apart from the `ps` and the shell of `os/posix`.
//!
//! The thread that reaps a child stores its exit status, and the owner of the [`Child`] looks there. Usually the signal
//! thread reaps, so that process 1 leaves no zombies. During a [`Supervision`] only the main thread does: it sends
//! signals to the IDs that it has listed, and a reaped ID can be reused.

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::{io, mem};

use rustix::io::{Errno, retry_on_intr};
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, kill_process, kill_process_group, wait, waitpid,
};

use crate::common::os::launch::{Launch, PendingExec};
use crate::tools::process::tree::{kill_tree, own_descendants};

static CHILDREN: Mutex<Children> = Mutex::new(Children { entries: Vec::new(), is_supervised: false });

/// The purpose of a child process. An adopted orphan with no recorded role counts as part of the user's command, which
/// is the safer assumption.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Command,
    /// A check, a validation or a stop command.
    Script,
    /// A guard process, a shell that reports signals (a witness), a `cat` that copies output, or a trial.
    Helper,
    /// A process that existed before the command started, such as a daemon that an earlier command has left.
    Earlier,
}

/// The table of this process's children.
struct Children {
    /// The processes that are not reaped yet.
    entries: Vec<Entry>,
    is_supervised: bool,
}

/// A process that is not reaped yet: a child of this process or, with `Role::Earlier`, any descendant.
struct Entry {
    pid: Pid,
    role: Role,
    status: SharedStatus,
}

/// How a process has ended. It is set when the process is reaped.
type SharedStatus = Arc<OnceLock<WaitStatus>>;

impl Children {
    fn add(&mut self, pid: Pid, role: Role) -> SharedStatus {
        let status = SharedStatus::default();
        // An earlier process with this ID may have been reaped by its own parent.
        self.entries.retain(|entry| entry.pid != pid);
        self.entries.push(Entry { pid, role, status: Arc::clone(&status) });
        status
    }

    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = retry_on_intr(|| wait(WaitOptions::NOHANG)) {
            self.file(pid, status);
        }
    }

    fn file(&mut self, pid: Pid, status: WaitStatus) {
        for entry in self.entries.extract_if(.., |entry| entry.pid == pid) {
            entry.status.get_or_init(|| status);
        }
    }
}

fn table() -> MutexGuard<'static, Children> {
    CHILDREN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reaps the children that have exited, unless the main thread supervises a command. Any thread may call this.
pub(super) fn reap_unless_supervised() {
    let mut children = table();
    if !children.is_supervised {
        children.reap();
    }
}

/// Kills all scripts with their descendants, for a process that dies without running destructors. The table stays
/// locked, so that no other thread starts another script meanwhile.
pub(super) fn kill_scripts_before_death() {
    let children = table();
    for entry in &children.entries {
        if entry.role == Role::Script {
            kill_tree(entry.pid);
            // An orphan is no longer in the tree.
            let _ = kill_process_group(entry.pid, Signal::KILL);
        }
    }
    mem::forget(children);
}

/// A handle to a child process.
#[derive(Debug)]
pub(super) struct Child {
    pub(super) pid: Pid,
    status: SharedStatus,
    exec: PendingExec,
    exec_result: Cell<Option<Result<(), Errno>>>,
}

impl Child {
    /// Forks the process, and does not wait for its `exec` to succeed: see [`Child::start_error`].
    pub(super) fn start(launch: Launch, role: Role) -> io::Result<Child> {
        // No thread may reap the process before it is in the table.
        let mut children = table();
        let (pid, exec) = launch.fork()?;
        Ok(Child { pid, status: children.add(pid, role), exec, exec_result: Cell::new(None) })
    }

    /// Whether the process has loaded its program, or was killed before that. No thread is woken when the program is
    /// loaded, so the caller must poll.
    pub(super) fn has_program(&self) -> bool {
        self.exec_result() == Some(Ok(()))
    }

    /// Why the program could not be loaded. It is known once the process has a [`Child::wait_status`].
    pub(super) fn start_error(&self) -> Option<io::Error> {
        self.wait_status()?;
        self.exec_result()?.err().map(io::Error::from)
    }

    fn exec_result(&self) -> Option<Result<(), Errno>> {
        if self.exec_result.get().is_none() {
            self.exec_result.set(self.exec.take_result());
        }
        self.exec_result.get()
    }

    /// Sends a signal, unless the process is reaped. It may fail, because the process may belong to another user.
    pub(super) fn signal(&self, signal: Signal) {
        self.unless_reaped(|pid| {
            let _ = kill_process(pid, signal);
        });
    }

    /// How the process has ended. `None` until it is reaped.
    pub(super) fn wait_status(&self) -> Option<WaitStatus> {
        self.status.get().copied()
    }

    /// Calls `act` with the child's process ID, unless the child is reaped. No thread can reap it during the call, so
    /// the ID cannot be reused.
    pub(super) fn unless_reaped(&self, act: impl FnOnce(Pid)) {
        let _children = table();
        if self.wait_status().is_none() {
            act(self.pid);
        }
    }

    /// Reaps a process that is known to be exiting.
    pub(super) fn await_exit(&self) {
        let mut children = table();
        if self.wait_status().is_none()
            && let Ok(Some((pid, status))) = retry_on_intr(|| waitpid(Some(self.pid), WaitOptions::empty()))
        {
            children.file(pid, status);
        }
    }
}

/// Reserves the reaping of children for the main thread while this value exists. It is created before the user's
/// command starts.
#[derive(Debug)]
pub(super) struct Supervision(());

impl Supervision {
    pub(super) fn begin() -> Supervision {
        let mut children = table();
        children.is_supervised = true;
        for pid in own_descendants(&[]) {
            if children.entries.iter().all(|entry| entry.pid != pid) {
                children.add(pid, Role::Earlier);
            }
        }
        Supervision(())
    }

    #[expect(clippy::unused_self, reason = "only the owner of the supervision may reap")]
    pub(super) fn reap(&self) {
        table().reap();
    }
}

impl Drop for Supervision {
    fn drop(&mut self) {
        let mut children = table();
        children.is_supervised = false;
        children.entries.retain(|entry| entry.role != Role::Earlier);
        // The signal thread has reaped no children during the supervision.
        children.reap();
    }
}

/// The known processes that do not belong to the user's command. Their descendants do not belong to it either.
pub(super) fn unrelated() -> Vec<Pid> {
    table().entries.iter().filter(|entry| entry.role != Role::Command).map(|entry| entry.pid).collect()
}
