//! Finds the guard drop-ins that a service leaves on systemd units that it no longer runs. A guard drop-in lets its
//! unit start only on the host that holds the lock.
//!
//! Keva never deletes a guard drop-in. Without it, the unit could mount a shared disk that another host is using.

use std::fs;

use crate::common::util::shell::shell_word;
use crate::tools::failover::group::inspection::guard_path;
use crate::tools::failover::install::names::ServiceName;
use crate::tools::failover::systemd::UNIT_DIRECTORY;
use crate::tools::terminal::output::warn;

/// The systemd units that have a guard drop-in of the service, which lets them start only on the lock's holder.
pub(super) fn guarded_units(service: &ServiceName) -> Vec<String> {
    let mut units = Vec::new();
    for entry in fs::read_dir(UNIT_DIRECTORY).into_iter().flatten().flatten() {
        if let Some(unit) = entry.file_name().to_string_lossy().strip_suffix(".d")
            && guard_path(service.as_str(), unit).exists()
        {
            units.push(unit.to_owned());
        }
    }
    units
}

/// Warns of systemd units that a guard drop-in of the service still blocks, although they are no longer among its
/// `members`. The warning says how to unblock them.
pub(super) fn warn_of_leftover_guards(service: &ServiceName, members: &[String]) {
    let mut units = guarded_units(service);
    units.retain(|unit| !members.contains(unit));
    let mut paths = Vec::new();
    for unit in &units {
        paths.push(shell_word(&guard_path(service.as_str(), unit).to_string_lossy()));
    }
    if !units.is_empty() {
        warn(&format!(
            "these units stay disabled and blocked, because another host may run them: {}. To use them without \
             Keva, free them, start their mounts, and enable their services. To free them, run as root: rm {} && \
             systemctl daemon-reload",
            units.join(", "),
            paths.join(" ")
        ));
    }
}
