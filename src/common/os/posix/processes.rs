//! Lists the processes of this host, and tracks the descendants of this process. Unlike Linux, POSIX does not let a
//! process adopt its orphaned descendants, so this module emulates that.
//!
//! An orphan counts as a descendant if it is in the process group of the latest command, or if an earlier list has shown it
//! among the descendants. So a daemon escapes if it leaves both its group and its parent between two lists.

use std::collections::BTreeSet;
use std::iter;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpgid, getpid, kill_process, test_kill_process};

use crate::common::os::posix::clock::uptime;
use crate::common::os::posix::process_list::{Row, read_rows};
use crate::common::os::records::{Mark, Process, descendants_among};

/// The shell script that kills the user's command when the script's input ends, as when `keva` dies. It kills the
/// processes that it was told about.
pub(crate) const GUARD_SCRIPT: &str = include_str!("guard.sh");
/// Whether a daemon stays among the descendants of this process.
pub(crate) const FINDS_DAEMONS: bool = false;

/// How long the process list from `ps` is reused. Without that, `ps` would run in a loop, because its own exit wakes
/// this process, which then asks for a new list.
const LIST_AGE_MAX: Duration = Duration::from_millis(100);
/// How long a list of processes is reused for the frequent checks while a command runs.
const IDLE_LIST_AGE_MAX: Duration = Duration::from_millis(900);
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

static FOLLOWER: Mutex<DescendantTracker> = Mutex::new(DescendantTracker::new());

/// Tracks the descendants of this process from one list of `ps` to the next.
#[derive(Debug)]
struct DescendantTracker {
    /// The latest list, in which each orphan has its nearest ancestor as its parent. Empty if `ps` has failed.
    rows: Vec<Row>,
    listed_at: Option<Duration>,
    /// The descendants in the latest list that `ps` has given.
    descendants: Vec<Row>,
    /// The command's process group, until it is empty: its ID may be reused then.
    group: Option<Pid>,
    /// The uptime after which no call waits for `ps`: see [`answer_by`].
    deadline: Duration,
}

impl DescendantTracker {
    const fn new() -> DescendantTracker {
        DescendantTracker {
            rows: Vec::new(),
            listed_at: None,
            descendants: Vec::new(),
            group: None,
            deadline: Duration::MAX,
        }
    }

    fn is_current(&self, age_max: Duration) -> bool {
        let Some(listed_at) = self.listed_at else { return false };
        // A descendant that has exited may have forked after the list was made.
        let has_exit = self.descendants.iter().any(|row| !exists(row.pid));
        uptime() - listed_at < age_max && (self.rows.is_empty() || !has_exit)
    }

    /// Runs `ps`, and runs it again if the command's group seems empty. A list is not made in one instant: if a process
    /// forks and exits meanwhile, the list has neither that process nor its child.
    fn read_list(&self, deadline: Duration) -> Option<Vec<Row>> {
        let rows = read_rows(deadline)?;
        if self.group.is_some_and(|group| !has_group(&rows, group)) {
            return read_rows(deadline);
        }
        Some(rows)
    }

    fn update(&mut self, mut rows: Vec<Row>, own_pid: Pid) {
        self.group = self.group.filter(|group| has_group(&rows, *group));
        let mut followed = BTreeSet::new();
        for row in &rows {
            let is_known =
                self.descendants.iter().any(|old| old.pid == row.pid && old.start_time == row.start_time);
            if is_known || Some(row.group) == self.group {
                followed.insert(row.pid.as_raw_pid());
            }
        }
        let is_followed = |pid: Pid| followed.contains(&pid.as_raw_pid());
        for row in &mut rows {
            if is_followed(row.pid) && !is_followed(row.parent) {
                // That may be an inner `keva`, which still looks after the orphan.
                let ancestor = self.former_ancestors(row.pid).find(|ancestor| is_followed(*ancestor));
                row.parent = ancestor.unwrap_or(own_pid);
            }
        }

        self.rows = rows;
        let descendants = descendants_among(&processes(&self.rows), own_pid);
        self.descendants = self.rows.iter().filter(|row| descendants.contains(&row.pid)).cloned().collect();
    }

    /// The ancestors that a process had in the previous list, the nearest first.
    fn former_ancestors(&self, pid: Pid) -> impl Iterator<Item = Pid> {
        let parent_of = |pid: &Pid| self.descendants.iter().find(|row| row.pid == *pid).map(|row| row.parent);
        iter::successors(parent_of(&pid), parent_of).take(self.descendants.len())
    }

    fn row(&self, pid: Pid) -> Option<&Row> {
        self.rows.iter().find(|row| row.pid == pid)
    }
}

fn has_group(rows: &[Row], group: Pid) -> bool {
    rows.iter().any(|row| row.group == group)
}

fn exists(pid: Pid) -> bool {
    test_kill_process(pid) != Err(Errno::SRCH)
}

fn processes(rows: &[Row]) -> Vec<Process> {
    let with_parent = rows.iter().filter(|row| row.pid != row.parent);
    with_parent.map(|row| Process { pid: row.pid, parent: row.parent }).collect()
}

fn lock() -> MutexGuard<'static, DescendantTracker> {
    FOLLOWER.lock().unwrap_or_else(PoisonError::into_inner)
}

fn follower(age_max: Duration) -> MutexGuard<'static, DescendantTracker> {
    let mut follower = lock();
    if follower.is_current(age_max) {
        return follower;
    }

    let now = uptime();
    if now >= follower.deadline {
        follower.rows.clear();
        follower.listed_at = None;
        return follower;
    }
    match follower.read_list(follower.deadline.min(now + LIST_TIMEOUT)) {
        Some(rows) => follower.update(rows, getpid()),
        None => follower.rows.clear(),
    }
    follower.listed_at = Some(uptime());
    follower
}

/// Sets the [`uptime`] beyond which no call waits for `ps`, because a command must be stopped then. A call that reaches
/// this deadline gets no list.
pub(crate) fn answer_by(deadline: Duration) {
    lock().deadline = deadline;
}

/// Kills the descendants that the last run of `ps` has shown, without running it again. The processes in `unrelated`
/// and their descendants are spared.
pub(crate) fn kill_known(unrelated: &[Pid]) {
    let mut rows = lock().descendants.clone();
    rows.retain(|row| !unrelated.contains(&row.pid));
    let known = descendants_among(&processes(&rows), getpid());
    for row in rows.iter().filter(|row| known.contains(&row.pid)) {
        // The list may be old, and the ID reused.
        if getpgid(Some(row.pid)) == Ok(row.group) {
            let _ = kill_process(row.pid, Signal::KILL);
        }
    }
}

/// The path of this process's program. POSIX has no name for a file that an upgrade has replaced.
pub(crate) fn running_image() -> String {
    std::env::current_exe().unwrap_or_default().to_string_lossy().into_owned()
}

/// Does nothing, because POSIX cannot adopt orphans: see [`follow`].
pub(crate) fn adopt_orphans() {}

/// Takes note of a command that has just started.
pub(crate) fn follow(command: Pid) {
    let mut follower = lock();
    follower.group = Some(command);
    follower.listed_at = None;
}

/// Whether any tracked descendant still runs. `wait` cannot tell, because orphans are not children of this process.
pub(crate) fn has_followed_orphans() -> bool {
    let is_following = {
        let follower = lock();
        follower.group.is_some() || !follower.descendants.is_empty()
    };
    if !is_following {
        return false;
    }
    let follower = follower(LIST_AGE_MAX);
    follower.descendants.iter().any(|row| exists(row.pid))
}

pub(crate) fn has_process_list() -> bool {
    !follower(LIST_AGE_MAX).rows.is_empty()
}

/// Whether the list also has the processes of other users.
pub(crate) fn lists_all_processes() -> bool {
    has_process_list()
}

/// The processes that have a parent. Empty if `ps` has failed.
pub(crate) fn list() -> Vec<Process> {
    processes(&follower(LIST_AGE_MAX).rows)
}

/// Always false: only a list of all processes shows the orphans.
pub(crate) fn has_only_children(_known: &[Pid]) -> bool {
    false
}

pub(crate) fn own_children() -> Vec<Pid> {
    let follower = follower(IDLE_LIST_AGE_MAX);
    let children = follower.descendants.iter().filter(|row| row.parent == getpid());
    children.map(|row| row.pid).filter(|pid| exists(*pid)).collect()
}

pub(crate) fn parent_of(pid: Pid) -> Option<Pid> {
    follower(LIST_AGE_MAX).row(pid).map(|row| row.parent)
}

/// Whether the command line of the process has these words after the program's name.
pub(crate) fn has_arguments(pid: Pid, words: &[&str]) -> bool {
    follower(LIST_AGE_MAX).row(pid).is_some_and(|row| row.arguments.starts_with(&words.join(" ")))
}

/// Always true. Without control groups, only a system shutdown signals several process groups, and it reaches every
/// process.
pub(crate) fn is_in_own_service(_pid: Pid) -> bool {
    true
}

/// Does nothing: this back end cannot mark processes.
pub(crate) fn set_mark(_mark: Mark) {}

pub(crate) fn restore_mark(_pid: Pid) {}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: i32 = 10;

    fn pid(number: i32) -> Pid {
        Pid::from_raw(number).unwrap()
    }

    /// Gives the follower a new list. Each process is its ID, its parent, its group and its start time. Returns the
    /// descendants.
    fn see(follower: &mut DescendantTracker, listed: &[[i32; 4]]) -> Vec<i32> {
        let row = |&[number, parent, group, start_time]: &[i32; 4]| Row {
            pid: pid(number),
            parent: pid(parent),
            group: pid(group),
            start_time: start_time.to_string(),
            arguments: String::new(),
        };
        follower.update(listed.iter().map(row).collect(), pid(OWN));
        descendants_among(&processes(&follower.rows), pid(OWN)).into_iter().map(Pid::as_raw_pid).collect()
    }

    #[test]
    fn an_orphan_is_followed_until_its_id_is_reused() {
        let mut follower = DescendantTracker::new();
        assert_eq!(see(&mut follower, &[[20, OWN, OWN, 0], [21, 20, 21, 0], [30, 1, OWN, 0]]), [20, 21]);
        assert_eq!(see(&mut follower, &[[21, 1, 21, 0], [22, 21, 21, 5]]), [21, 22]);
        assert_eq!(see(&mut follower, &[[21, 1, 21, 9], [22, 1, 21, 5]]), [22]);
    }

    #[test]
    fn an_orphan_stays_below_its_nearest_ancestor() {
        let mut follower = DescendantTracker::new();
        see(&mut follower, &[[20, OWN, 20, 0], [21, 20, 21, 0], [22, 21, 21, 0]]);
        see(&mut follower, &[[20, OWN, 20, 0], [22, 1, 21, 0]]);
        assert_eq!(follower.row(pid(22)).unwrap().parent, pid(20));
        see(&mut follower, &[[22, 1, 21, 0]]);
        assert_eq!(follower.row(pid(22)).unwrap().parent, pid(OWN));
    }

    #[test]
    fn the_group_of_the_command_is_followed_until_it_is_empty() {
        let mut follower = DescendantTracker { group: Some(pid(20)), ..DescendantTracker::new() };
        assert_eq!(see(&mut follower, &[[21, 1, 20, 0], [22, 21, 22, 0], [30, 1, 30, 0]]), [21, 22]);
        assert_eq!(see(&mut follower, &[[30, 1, 30, 0]]), [0; 0]);
        assert_eq!(see(&mut follower, &[[20, 1, 20, 9]]), [0; 0]);
    }
}
