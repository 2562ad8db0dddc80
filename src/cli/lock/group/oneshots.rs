//! Verifies the stop of a oneshot service.
//!
//! Such a service usually has no process, so an empty control group proves nothing. Only its `ExecStop=` undoes its
//! start. systemd keeps the unit in the state `failed` until the operator resets it, so Keva needs no record of its own,
//! and a restarted `keva` comes to the same result.

use crate::cli::failure::Failure;
use crate::cli::systemd::systemctl::Systemctl;
use crate::cli::systemd::unit::Unit;

/// Fails if a stopped unit is a oneshot service that was up, and whose `ExecStop=` has failed.
pub(super) fn check_stop_commands(unit: &Unit, systemctl: Systemctl<'_>) -> Result<(), Failure> {
    if !has_failed_in_stop(unit) {
        return Ok(());
    }
    let name = unit.name();
    if unit.text("ExecStop").lines().all(has_succeeded) {
        // A reload of systemd erases the results of the commands, so this failure would later look like one of them.
        systemctl.run(&["reset-failed", "--", name])?;
        return Ok(());
    }
    Err(Failure::failed(format!(
        "the ExecStop= of {name} has failed, so what it has started may still run; stop that by hand, and then run \
         systemctl reset-failed '{name}'"
    )))
}

/// Whether a oneshot service with an `ExecStop=` has completed its last start, and has then failed without a kill.
fn has_failed_in_stop(unit: &Unit) -> bool {
    let time_of = |property| unit.text(property).parse::<u64>().unwrap_or_default();
    let began_at = time_of("InactiveExitTimestampMonotonic");
    let up_at = time_of("ActiveEnterTimestampMonotonic");
    unit.text("Type") == "oneshot"
        && !unit.text("ExecStop").is_empty()
        && unit.text("ActiveState") == "failed"
        && unit.text("Result") != "oom-kill"
        && up_at >= began_at
}

/// Whether a command, as `systemctl show` prints it, has exited with 0, or may fail because of the prefix `-`.
fn has_succeeded(command: &str) -> bool {
    command.contains(" ; ignore_errors=yes ; ") || command.ends_with(" ; code=exited ; status=0 }")
}
