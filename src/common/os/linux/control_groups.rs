//! The processes that are left in a control group. Each function takes the group's path as systemd shows it.

use std::fs;

use crate::common::os::linux::signals::has_survived_kill;

/// Where systemd mounts control groups of version 2: alone, or beside those of version 1.
const ROOTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// Whether the group, or one below it, has a process.
pub(crate) fn is_populated(group: &str) -> bool {
    read_file(group, "cgroup.events").contains("populated 1")
}

/// Whether the group has a process that SIGKILL has not ended.
pub(crate) fn has_stuck_process(group: &str) -> bool {
    read_file(group, "cgroup.procs").lines().any(has_survived_kill)
}

/// The text of one of the group's files. It is empty if the group does not exist.
fn read_file(group: &str, name: &str) -> String {
    // systemd shows an empty path for a unit without a group. That path would lead to the root group.
    if group.is_empty() {
        return String::new();
    }
    let read = |root| fs::read_to_string(format!("{root}{group}/{name}")).ok();
    ROOTS.into_iter().find_map(read).unwrap_or_default()
}
