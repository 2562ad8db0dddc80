//! Finds the processes below another one.

use rustix::io::Errno;
use rustix::process::{Pid, WaitId, WaitIdOptions, getpid, waitid};

use crate::os::processes::{self, has_process_list};
use crate::os::records::descendants_among;

/// The highest process ID that Linux can be set to use: see `pid_max` in proc(5).
const PID_MAX: i32 = 1 << 22;

/// Whether this process has any children. This works even where processes cannot be listed.
pub(super) fn has_children() -> bool {
    has_child(WaitId::All) || processes::has_followed_orphans()
}

pub(super) fn has_child_in_group(group: Pid) -> bool {
    has_child(WaitId::Pgid(Some(group)))
}

/// Finds a child of this process where processes cannot be listed, even one that has left its process group. The system
/// is asked about each process ID, from `first` on. That can take a second, so it is only for the last step of a stop.
pub(super) fn find_unlisted_child(first: Pid) -> Option<Pid> {
    if has_process_list() || !has_children() {
        return None;
    }
    let first = first.as_raw_nonzero().get();
    let numbers = (first..=PID_MAX).chain(1..first);
    numbers.filter_map(Pid::from_raw).find(|pid| has_child(WaitId::Pid(*pid)))
}

fn has_child(which: WaitId<'_>) -> bool {
    let only_look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    !matches!(waitid(which, only_look), Err(Errno::CHILD))
}

pub(super) fn own_children(unrelated: &[Pid]) -> Vec<Pid> {
    let mut children = processes::own_children();
    children.retain(|pid| !unrelated.contains(pid));
    children
}

/// The [`descendants`] of this process, with the children that the mount option `hidepid` hides.
pub(super) fn own_descendants(unrelated: &[Pid]) -> Vec<Pid> {
    if !has_children() {
        return Vec::new();
    }

    let mut process_tree = descendants(getpid(), unrelated);
    for child in own_children(unrelated) {
        if !process_tree.contains(&child) {
            process_tree.push(child);
        }
    }
    process_tree
}

/// All descendants of `ancestor`, parents first, in any process group or session. Skips `unrelated` and
/// their descendants. Empty without a list of processes.
pub(crate) fn descendants(ancestor: Pid, unrelated: &[Pid]) -> Vec<Pid> {
    let mut others = processes::list();
    others.retain(|process| !unrelated.contains(&process.pid));
    descendants_among(&others, ancestor)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A child process must be found even if its name is not valid UTF-8. The kernel truncates the name in this test in
    /// the middle of its last character.
    #[test]
    fn names_do_not_hide_processes() {
        let directory = tempfile::tempdir().expect("a scratch directory");
        let program = directory.path().join("fourteen-bytesé");
        std::os::unix::fs::symlink("/bin/sleep", &program).expect("a name that is free");

        let mut child = std::process::Command::new(&program).arg("60").spawn().expect("it starts");
        processes::follow(Pid::from_child(&child));
        assert!(descendants(getpid(), &[]).contains(&Pid::from_child(&child)));

        child.kill().expect("it can be killed");
        child.wait().expect("it ends");
    }
}
