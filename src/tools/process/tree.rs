//! Finds the processes below another one, and kills them.

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, getpid, getsid, kill_process, waitid};

use crate::common::os::processes::{self, has_process_list};
use crate::common::os::records::descendants_among;
use crate::common::util::signals::IgnoredSignals;

/// The highest process ID that Linux can be set to use: see `pid_max` in proc(5).
const PID_MAX: i32 = 1 << 22;
/// How often [`kill_tree`] looks for new processes. One that belongs to another user cannot be kept from forking.
const LISTINGS_MAX: usize = 8;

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
    // A list of all processes is slow on a busy host.
    if !has_children() || processes::has_only_children(unrelated) {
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

/// Leaves out the processes that run under `setsid` or `nohup`, and their descendants. `process_tree` has parents first.
pub(super) fn without_detached(mut process_tree: Vec<Pid>) -> Vec<Pid> {
    // If this process runs under nohup itself, all others have inherited that.
    let shows_nohup = !IgnoredSignals::read().contains(Signal::HUP);
    let mut detached = Vec::new();
    for &pid in &process_tree {
        let has_other_session = getsid(Some(pid)).is_ok_and(|session| Ok(session) != getsid(None));
        let has_nohup = shows_nohup && IgnoredSignals::of(pid).contains(Signal::HUP);
        let has_detached_parent = processes::parent_of(pid).is_some_and(|parent| detached.contains(&parent));
        if has_other_session || has_nohup || has_detached_parent {
            detached.push(pid);
        }
    }
    process_tree.retain(|pid| !detached.contains(pid));
    process_tree
}

/// Kills `root` and its descendants, in any process group or session. Any of them may have just exited.
///
/// All are suspended first. Otherwise one could fork after the listing, and its child would be lost with its death.
pub(super) fn kill_tree(root: Pid) {
    let mut suspended = vec![root];
    let _ = kill_process(root, Signal::STOP);
    for _ in 0..LISTINGS_MAX {
        let mut running = descendants(root, &[]);
        running.retain(|pid| !suspended.contains(pid));
        if running.is_empty() {
            break;
        }
        for pid in running {
            let _ = kill_process(pid, Signal::STOP);
            suspended.push(pid);
        }
    }

    // Children go first: the death of a parent resumes the process groups that it leaves without one.
    for pid in suspended.into_iter().rev() {
        let _ = kill_process(pid, Signal::KILL);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    /// Each process has the pipe, so the output ends only when all have ended. A survivor writes to it after a minute.
    #[test]
    #[cfg_attr(posix_back_end, ignore = "a listing is too slow for so many processes")]
    fn a_tree_that_keeps_forking_is_killed_whole() {
        let script = "for i in $(seq 300); do (sleep 60; echo survived) & echo started; done; wait";
        let mut shell =
            Command::new("sh").args(["-c", script]).stdout(Stdio::piped()).spawn().expect("it starts");
        let mut lines = BufReader::new(shell.stdout.take().expect("a pipe")).lines();
        assert!(lines.nth(20).is_some());

        kill_tree(Pid::from_child(&shell));
        shell.wait().expect("it ends");
        for line in lines {
            assert_eq!(line.expect("a line"), "started");
        }
    }

    /// A child process must be found even if its name is not valid UTF-8. The kernel truncates the name in this test in
    /// the middle of its last character.
    #[test]
    fn names_do_not_hide_processes() {
        let directory = tempfile::tempdir().expect("a scratch directory");
        let program = directory.path().join("fourteen-bytesé");
        std::os::unix::fs::symlink("/bin/sleep", &program).expect("a name that is free");

        let mut child = Command::new(&program).arg("60").spawn().expect("it starts");
        processes::follow(Pid::from_child(&child));
        assert!(descendants(getpid(), &[]).contains(&Pid::from_child(&child)));

        child.kill().expect("it can be killed");
        child.wait().expect("it ends");
    }
}
