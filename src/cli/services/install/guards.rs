//! The guards that a service leaves on units that it no longer runs.
//!
//! Keva never deletes a guard. Without it, the unit could mount a shared disk here while another host uses that.

use std::fs;

use crate::cli::lock::group::inspection::guard_path;
use crate::cli::services::install::names::{ServiceName, UNIT_DIRECTORY};
use crate::cli::terminal::output::warn;
use crate::cli::terminal::table::shell_word;

/// The units that have a guard of the service.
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

/// Says how to free the units that have a guard of the service, except its present `members`.
pub(super) fn warn_of_leftover_guards(service: &ServiceName, members: &[String]) {
    let mut units = guarded_units(service);
    units.retain(|unit| !members.contains(unit));
    let mut paths = Vec::new();
    for unit in &units {
        paths.push(shell_word(&guard_path(service.as_str(), unit).to_string_lossy()));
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
