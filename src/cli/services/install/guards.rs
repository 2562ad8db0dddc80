//! The guards that a service leaves on units that it no longer runs.
//!
//! Keva never deletes a guard. Without it, the unit could mount a shared disk here while another host uses that.

use std::fs;

use crate::cli::lock::group::inspection::guard_path;
use crate::cli::services::install::names::{ServiceName, UNIT_DIRECTORY};
use crate::cli::terminal::output::warn;
use crate::cli::terminal::table::shell_word;

/// Says how to free the units that have a guard of the service, except its present `members`.
pub(super) fn warn_of_leftover_guards(service: &ServiceName, members: &[String]) {
    let mut units = Vec::new();
    let mut paths = Vec::new();
    for entry in fs::read_dir(UNIT_DIRECTORY).into_iter().flatten().flatten() {
        let directory = entry.file_name().to_string_lossy().into_owned();
        let Some(unit) = directory.strip_suffix(".d").map(String::from) else { continue };
        let guard = guard_path(service.as_str(), &unit);
        if guard.exists() && !members.contains(&unit) {
            units.push(unit);
            paths.push(shell_word(&guard.to_string_lossy()));
        }
    }
    if !units.is_empty() {
        warn(&format!(
            "these units stay disabled and blocked, because another host may run them: {}. To free them, run as \
             root: rm {} && systemctl daemon-reload",
            units.join(", "),
            paths.join(" ")
        ));
    }
}
