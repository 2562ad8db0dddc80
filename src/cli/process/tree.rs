//! Finds the processes below another one.

use std::fs::{self, DirEntry};
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Pid, WaitId, WaitIdOptions, getpid, waitid};

/// The highest process ID that Linux can be set to use: see `pid_max` in proc(5).
const PID_MAX: i32 = 1 << 22;

pub(super) fn has_process_list() -> bool {
    Path::new("/proc/self").exists()
}

/// It needs no `/proc`.
pub(super) fn has_children() -> bool {
    has_child(WaitId::All)
}

pub(super) fn has_child_in_group(group: Pid) -> bool {
    has_child(WaitId::Pgid(Some(group)))
}

/// Without `/proc`: any child of this process, even one that has left its process group. Linux is asked about each
/// process ID, from `first` on. That can take a second, so it is only for the last step of a stop.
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

/// The children of the main thread, which also adopts the orphans. This reads only one file.
pub(super) fn own_children(unrelated: &[Pid]) -> Vec<Pid> {
    let list = fs::read_to_string(format!("/proc/self/task/{}/children", getpid())).unwrap_or_default();
    let children = list.split_whitespace().filter_map(|number| Pid::from_raw(number.parse().ok()?));
    children.filter(|pid| !unrelated.contains(pid)).collect()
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
/// their descendants. Empty if `/proc` is missing.
pub(crate) fn descendants(ancestor: Pid, unrelated: &[Pid]) -> Vec<Pid> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let mut processes: Vec<Process> = entries.flatten().filter_map(|entry| Process::read(&entry)).collect();
    processes.retain(|process| !unrelated.contains(&process.pid));

    let mut process_tree = vec![ancestor];
    let mut next = 0;
    while let Some(parent) = process_tree.get(next).copied() {
        for process in &processes {
            if process.parent == parent {
                process_tree.push(process.pid);
            }
        }
        next += 1;
    }
    process_tree.split_off(1)
}

/// A process of this host.
struct Process {
    pid: Pid,
    parent: Pid,
}

impl Process {
    /// Reads an entry of `/proc`. `None` if it is not a process, has no parent, or is gone.
    fn read(entry: &DirEntry) -> Option<Process> {
        let number = entry.file_name().to_str()?.parse().ok()?;
        let pid = Pid::from_raw(number)?;
        Some(Process { pid, parent: parent_of(pid)? })
    }
}

pub(super) fn parent_of(pid: Pid) -> Option<Pid> {
    // The kernel truncates process names, even in the middle of a UTF-8 character.
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    parent(&String::from_utf8_lossy(&stat))
}

/// The parent process ID in `/proc/PID/stat`. It follows the process ID, the name (which may contain any
/// character) and the state.
fn parent(stat: &str) -> Option<Pid> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let number = rest.split(' ').nth(1)?.parse().ok()?;
    Pid::from_raw(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel truncates this name in the middle of its last character.
    #[test]
    fn names_do_not_hide_processes() {
        let directory = tempfile::tempdir().expect("a scratch directory");
        let program = directory.path().join("fourteen-bytesé");
        std::os::unix::fs::symlink("/bin/sleep", &program).expect("a name that is free");

        let mut child = std::process::Command::new(&program).arg("60").spawn().expect("it starts");
        assert!(descendants(getpid(), &[]).contains(&Pid::from_child(&child)));

        child.kill().expect("it can be killed");
        child.wait().expect("it ends");
    }

    #[test]
    fn names_do_not_hide_parents() {
        assert_eq!(parent("12 (a) R 3) S 7 12 12 0"), Pid::from_raw(7));
        assert_eq!(parent("1 (init) S 0 1 1 0"), None);
        assert_eq!(parent(""), None);
    }
}
