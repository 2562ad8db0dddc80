//! The processes of this host, as `/proc` shows them, and a mark that they inherit.

use std::fs::{self, DirEntry};
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, getpid, getrlimit, prlimit, set_child_subreaper, setrlimit};

use crate::os::records::Process;

/// Kills the listed and the marked processes when its input ends.
pub(crate) const GUARD_SCRIPT: &str = include_str!("guard.sh");
/// Whether a daemon stays among the descendants of this process.
pub(crate) const FINDS_DAEMONS: bool = true;

/// From now on, orphans become children of this process instead of children of process 1.
pub(crate) fn adopt_orphans() {
    // It cannot fail on Linux.
    let _ = set_child_subreaper(Some(getpid()));
}

/// The kernel follows the descendants of a new command by itself.
pub(crate) fn follow(_command: Pid) {}

/// A list needs no wait.
pub(crate) fn answer_by(_deadline: Duration) {}

/// No process is known without a list.
pub(crate) fn kill_known(_unrelated: &[Pid]) {}

/// All orphans are real children.
pub(crate) fn has_followed_orphans() -> bool {
    false
}

pub(crate) fn has_process_list() -> bool {
    Path::new("/proc/self").exists()
}

/// The processes that have a parent. Empty if `/proc` is missing.
pub(crate) fn list() -> Vec<Process> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    entries.flatten().filter_map(|entry| read_process(&entry)).collect()
}

/// `None` if the entry is not a process, has no parent, or is gone.
fn read_process(entry: &DirEntry) -> Option<Process> {
    let number = entry.file_name().to_str()?.parse().ok()?;
    let pid = Pid::from_raw(number)?;
    Some(Process { pid, parent: parent_of(pid)? })
}

/// The children of the main thread, which also adopts the orphans. This reads only one file.
pub(crate) fn own_children() -> Vec<Pid> {
    let list = fs::read_to_string(format!("/proc/self/task/{}/children", getpid())).unwrap_or_default();
    list.split_whitespace().filter_map(|number| Pid::from_raw(number.parse().ok()?)).collect()
}

pub(crate) fn parent_of(pid: Pid) -> Option<Pid> {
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

/// Whether these words follow the name of its program.
pub(crate) fn has_arguments(pid: Pid, words: &[&str]) -> bool {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let arguments = line.split(|byte| *byte == 0).skip(1).take(words.len());
    arguments.eq(words.iter().map(|word| word.as_bytes()))
}

/// Whether a service manager that signals all of this process's service reaches that process.
pub(crate) fn is_in_own_service(pid: Pid) -> bool {
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let other = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    is_in_control_group(&other, &own)
}

/// Compares two files `/proc/PID/cgroup`. systemd does not signal a process that `su` has moved into a session.
fn is_in_control_group(other: &str, own: &str) -> bool {
    other.lines().zip(own.lines()).all(|(other, own)| Path::new(other).starts_with(own))
}

/// The processes that `spawn` starts inherit this mark, or none. It is their soft `RLIMIT_LOCKS`, which Linux stores
/// but does not enforce.
pub(crate) fn with_mark<T>(mark: Option<u64>, spawn: impl FnOnce() -> T) -> T {
    let inherited = getrlimit(Resource::Locks);
    // With a low hard limit there is no mark.
    let _ = setrlimit(Resource::Locks, Rlimit { current: mark.or(inherited.maximum), ..inherited });
    let spawned = spawn();
    let _ = setrlimit(Resource::Locks, inherited);
    spawned
}

/// Gives a process the mark that this one has inherited, or none.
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
        assert_eq!(parent("12 (a) R 3) S 7 12 12 0"), Pid::from_raw(7));
        assert_eq!(parent("1 (init) S 0 1 1 0"), None);
        assert_eq!(parent(""), None);
    }
}
