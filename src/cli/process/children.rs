//! The table of all child processes. Only this file starts and reaps them, apart from the `ps` and the shell of `os/posix`.
//!
//! The thread that reaps a child files its status, and the owner of the [`Child`] looks there. Usually the signal
//! thread reaps, so that process 1 leaves no zombies. During a [`Supervision`] only the main thread does: it sends
//! signals to the IDs that it has listed, and a reaped ID can be reused.

use std::io;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use rustix::io::retry_on_intr;
use rustix::process::{Pid, WaitOptions, WaitStatus, wait, waitpid};

use crate::cli::process::tree::own_descendants;

static CHILDREN: Mutex<Children> = Mutex::new(Children { entries: Vec::new(), is_supervised: false });

/// An orphan that is not in the table counts as the command's, which is the safe side.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Command,
    /// A check, a validation or a stop command.
    Script,
    /// A guard, a witness, or a copier of output.
    Helper,
    /// It was there before the command, such as the daemon of an earlier one.
    Earlier,
}

struct Children {
    /// The processes that are not reaped yet.
    entries: Vec<(Role, Child)>,
    is_supervised: bool,
}

impl Children {
    fn add(&mut self, pid: Pid, role: Role) -> Child {
        let child = Child { pid, status: Arc::default() };
        // An earlier process with this ID may have been reaped by its own parent.
        self.entries.retain(|(_, other)| other.pid != pid);
        self.entries.push((role, child.clone()));
        child
    }

    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = retry_on_intr(|| wait(WaitOptions::NOHANG)) {
            self.file(pid, status);
        }
    }

    fn file(&mut self, pid: Pid, status: WaitStatus) {
        for (_, child) in self.entries.extract_if(.., |(_, child)| child.pid == pid) {
            child.status.get_or_init(|| status);
        }
    }
}

fn table() -> MutexGuard<'static, Children> {
    CHILDREN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Any thread may call this.
pub(super) fn reap_unless_supervised() {
    let mut children = table();
    if !children.is_supervised {
        children.reap();
    }
}

/// A process in the table.
#[derive(Clone, Debug)]
pub(super) struct Child {
    pub(super) pid: Pid,
    status: Arc<OnceLock<WaitStatus>>,
}

impl Child {
    pub(super) fn start(command: &mut Command, role: Role) -> io::Result<Child> {
        // No thread may reap the process before it is in the table.
        let mut children = table();
        let pid = Pid::from_child(&command.spawn()?);
        Ok(children.add(pid, role))
    }

    /// `None` until it is reaped.
    pub(super) fn wait_status(&self) -> Option<WaitStatus> {
        self.status.get().copied()
    }

    /// Calls `act` if the ID still belongs to this process, and keeps it so meanwhile.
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

/// The time in which there is a command. It begins before the command's start.
#[derive(Debug)]
pub(super) struct Supervision(());

impl Supervision {
    pub(super) fn begin() -> Supervision {
        let mut children = table();
        children.is_supervised = true;
        for pid in own_descendants(&[]) {
            if children.entries.iter().all(|(_, child)| child.pid != pid) {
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
        children.entries.retain(|(role, _)| *role != Role::Earlier);
        // The signal thread may have passed over their SIGCHLD.
        children.reap();
    }
}

/// The processes that are not the command's. Neither are their descendants.
pub(super) fn unrelated() -> Vec<Pid> {
    table().entries.iter().filter(|(role, _)| *role != Role::Command).map(|(_, child)| child.pid).collect()
}
