//! The processes of this host, as `/proc` shows them, and a mark that they inherit.

use std::fs::{self, DirEntry, File};
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, getpid, getrlimit, prlimit, set_child_subreaper, setrlimit};

use crate::common::os::records::{Mark, Process};

/// The shell script that kills the user's command when the script's input ends, as when `keva` dies. It kills the
/// processes that it was told about, and those that have inherited the command's `Mark`.
pub(crate) const GUARD_SCRIPT: &str = include_str!("guard.sh");
/// Whether a daemon stays among the descendants of this process.
pub(crate) const FINDS_DAEMONS: bool = true;
/// The part of `/proc/PID/status` that names the parent.
const STATUS_HEAD_BYTES: usize = 512;

/// A path with which a child can run the program of this process, even after an upgrade has replaced its file.
pub(crate) fn running_image() -> String {
    format!("/proc/{}/exe", getpid())
}

/// From now on, orphans become children of this process instead of children of process 1.
pub(crate) fn adopt_orphans() {
    // It cannot fail on Linux.
    let _ = set_child_subreaper(Some(getpid()));
}

/// Does nothing on Linux: the kernel follows the descendants of a new command by itself.
pub(crate) fn follow(_command: Pid) {}

/// Does nothing on Linux: listing processes waits for no other program, so it needs no deadline.
pub(crate) fn answer_by(_deadline: Duration) {}

/// Does nothing on Linux: this back end remembers no processes from earlier lists.
pub(crate) fn kill_known(_unrelated: &[Pid]) {}

/// Always false on Linux: orphans become real children of this process, so none needs to be tracked.
pub(crate) fn has_followed_orphans() -> bool {
    false
}

pub(crate) fn has_process_list() -> bool {
    Path::new("/proc/self").exists()
}

/// Whether the list also has the processes of other users. The mount option `hidepid` hides them.
pub(crate) fn lists_all_processes() -> bool {
    File::open("/proc/1/status").is_ok()
}

/// The processes that have a parent. Empty if `/proc` is missing.
pub(crate) fn list() -> Vec<Process> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    entries.flatten().filter_map(|entry| read_process(&entry)).collect()
}

/// Reads a process from its entry in `/proc`. `None` if the entry is not a process, has no parent, or is gone.
fn read_process(entry: &DirEntry) -> Option<Process> {
    let number = entry.file_name().to_str()?.parse().ok()?;
    let pid = Pid::from_raw(number)?;
    Some(Process { pid, parent: parent_of(pid)? })
}

/// The children of the main thread, which also adopts the orphans. This reads only one file.
pub(crate) fn own_children() -> Vec<Pid> {
    let list = fs::read_to_string(format!("/proc/self/task/{}/children", getpid())).unwrap_or_default();
    parse_children(&list).collect()
}

/// Whether each child of this process is certainly among `known`. Some kernels do not list children.
pub(crate) fn has_only_children(known: &[Pid]) -> bool {
    let Ok(threads) = fs::read_dir("/proc/self/task") else { return false };
    for thread in threads {
        let Ok(list) = thread.and_then(|thread| fs::read_to_string(thread.path().join("children"))) else {
            return false;
        };
        if !parse_children(&list).all(|child| known.contains(&child)) {
            return false;
        }
    }
    true
}

fn parse_children(list: &str) -> impl Iterator<Item = Pid> {
    list.split_whitespace().filter_map(|number| Pid::from_raw(number.parse().ok()?))
}

pub(crate) fn parent_of(pid: Pid) -> Option<Pid> {
    // A read of the shorter file `stat` would wait for a process that hangs in its `exec`.
    let mut status = [0; STATUS_HEAD_BYTES];
    let length = File::open(format!("/proc/{pid}/status")).ok()?.read(&mut status).ok()?;
    // The kernel truncates process names, even in the middle of a UTF-8 character.
    parent(&String::from_utf8_lossy(&status[..length]))
}

/// The parent process ID in `/proc/PID/status`. The kernel escapes a newline in the name of the process.
fn parent(status: &str) -> Option<Pid> {
    let number = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    Pid::from_raw(number.trim().parse().ok()?)
}

/// Whether the arguments of the process `pid` begin with `words`. This reads the memory of that process, so it can
/// block on a disk.
pub(crate) fn has_arguments(pid: Pid, words: &[&str]) -> bool {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let arguments = line.split(|byte| *byte == 0).skip(1).take(words.len());
    arguments.eq(words.iter().map(|word| word.as_bytes()))
}

/// Whether the process `pid` belongs to the same service as this process, so that a service manager's signal to the
/// whole service reaches it too.
pub(crate) fn is_in_own_service(pid: Pid) -> bool {
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let other = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    is_in_control_group(&other, &own)
}

/// Compares two files `/proc/PID/cgroup`. systemd does not signal a process that `su` has moved into a session.
fn is_in_control_group(other: &str, own: &str) -> bool {
    other.lines().zip(own.lines()).all(|(other, own)| Path::new(other).starts_with(own))
}

/// Marks this process with a number that its descendants inherit, so that they can be found later. Call it between
/// `fork` and `exec`. The number is kept in the soft `RLIMIT_LOCKS`, which Linux stores but does not enforce.
pub(crate) fn set_mark(mark: Mark) {
    let inherited = getrlimit(Resource::Locks);
    let current = match mark {
        Mark::Inherited => return,
        Mark::None => inherited.maximum,
        Mark::New(number) => Some(number),
    };
    // With a low hard limit there is no mark.
    let _ = setrlimit(Resource::Locks, Rlimit { current, ..inherited });
}

/// Undoes `set_mark` for the process `pid`: it gets the mark that this process has inherited, or none.
pub(crate) fn restore_mark(pid: Pid) {
    // It may have just exited.
    let _ = prlimit(Some(pid), Resource::Locks, getrlimit(Resource::Locks));
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_control_group_includes_those_below_it() {
        let own = "1:cpu:/\n0::/system.slice/a.service\n";
        assert!(is_in_control_group(own, own));
        assert!(is_in_control_group("1:cpu:/slow\n0::/system.slice/a.service/worker\n", own));
        assert!(!is_in_control_group("1:cpu:/\n0::/system.slice/a.service2\n", own));
        assert!(!is_in_control_group("1:cpu:/\n0::/user.slice/session-1.scope\n", own));
    }

    #[test]
    fn nothing_is_suspended_while_the_parent_is_still_exiting() {
        let stubs = r#"kill() { echo "kill $1"; }; sleep() { echo sleep; parent=gone; }"#;
        let script = format!("{stubs}; parent={} mark=none rounds=100\n{GUARD_SCRIPT}", getpid());
        let output = Command::new("/bin/sh").args(["-c", &script]).output().expect("a shell");
        assert_eq!(String::from_utf8_lossy(&output.stdout), "sleep\nkill -STOP\nkill -KILL\n");
    }

    #[test]
    fn names_do_not_hide_parents() {
        assert_eq!(parent("Name:\tPPid:\t3\nPid:\t12\nPPid:\t7\n"), Pid::from_raw(7));
        assert_eq!(parent("Name:\tinit\nPid:\t1\nPPid:\t0\n"), None);
        assert_eq!(parent(""), None);
    }
}
