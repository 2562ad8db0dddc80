//! Kills all that ran under a lock if this process dies, even by `kill -9`.
//!
//! The orphans then have another parent, and may have changed their session and overwritten their environment,
//! as daemons do. So they carry a mark that they inherit and have no reason to touch: a random number as their
//! soft `RLIMIT_LOCKS`, which Linux stores but does not enforce. A shell waits for the end of this process, and
//! searches `/proc` for the mark.

use std::io;

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};

use crate::cli::process::helper_shell::{HelperShell, ProcessGroup};
use crate::util::entropy::entropy;

/// A mark is below twice this number, so that it fits the limits of a 32-bit system.
const MARK_MIN: u64 = 1 << 30;
/// Each round of SIGKILL catches the processes that were forked during the one before.
const ROUNDS_MAX: u32 = 100;

/// A line of input calls it off. Zombies stay in `/proc`, so it stops when it finds nothing new. The `/proc` of
/// another namespace would name the wrong processes.
const SCRIPT: &str = r#"
trap '' HUP INT QUIT TERM USR1 USR2
read -r line && exit
[ /proc/self -ef /proc/$$ ] || exit
while [ $((rounds -= 1)) -ge 0 ]; do
    found=$(grep -ls "^Max file locks  *$mark " /proc/[0-9]*/limits)
    [ "$found" = "$killed" ] && exit
    for file in $found; do
        file=${file#/proc/}
        kill -KILL "${file%/limits}"
    done
    killed=$found
done"#;

/// Armed until it is dropped.
#[derive(Debug)]
pub(super) struct Guard {
    shell: HelperShell,
    mark: u64,
}

impl Guard {
    pub(super) fn start() -> io::Result<Guard> {
        let mark = MARK_MIN + (entropy() as u64) % MARK_MIN;
        let script = format!("mark={mark} rounds={ROUNDS_MAX}{SCRIPT}");
        // The guard of an outer lock must kill this process, but not this shell.
        let no_mark = getrlimit(Resource::Locks).maximum;
        let shell = with_limit(no_mark, || HelperShell::start("lock-guard", &script, ProcessGroup::Own))?;
        Ok(Guard { shell, mark })
    }

    pub(super) fn pid(&self) -> Pid {
        self.shell.pid()
    }

    /// Marks the processes that `spawn` starts.
    pub(super) fn mark<T>(&self, spawn: impl FnOnce() -> T) -> T {
        with_limit(Some(self.mark), spawn)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.shell.send_line();
    }
}

/// Gives a process that outlives its lock the mark of the outer lock, or none.
pub(super) fn unmark(pid: Pid) {
    // It may have just exited.
    let _ = prlimit(Some(pid), Resource::Locks, getrlimit(Resource::Locks));
}

fn with_limit<T>(current: Option<u64>, spawn: impl FnOnce() -> T) -> T {
    let inherited = getrlimit(Resource::Locks);
    // With a low hard limit there is no mark, and only the kill switch is left.
    let _ = setrlimit(Resource::Locks, Rlimit { current, ..inherited });
    let spawned = spawn();
    let _ = setrlimit(Resource::Locks, inherited);
    spawned
}
