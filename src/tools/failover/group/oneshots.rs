//! Verifies the stop of a oneshot service.
//!
//! Such a service usually has no process, so an empty control group proves nothing. Only its `ExecStop=` undoes its
//! start. systemd keeps the unit in the state `failed` until the operator resets it, so Keva needs no record of its own,
//! and a restarted `keva` comes to the same result.

use crate::common::os::control_groups::is_populated;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit::Unit;
use crate::tools::failure::Failure;

/// The oneshot services whose start has left a server in their control group.
///
/// An `ExecStop=` such as `pg_ctl stop` fails after the crash of its server, and a crash must not keep the lock.
#[derive(Default)]
pub(super) struct OneshotServers(Vec<Unit>);

impl OneshotServers {
    /// Remembers a unit that has just started, if it is such a service.
    pub(super) fn observe(&mut self, unit: &Unit) {
        if unit.text("Type") == "oneshot" && is_populated(unit.text("ControlGroup")) {
            self.0.push(unit.clone());
        }
    }

    /// The names of the services whose server is gone. Call it before their stop.
    pub(super) fn crashed(&self) -> Vec<&str> {
        self.0.iter().filter(|unit| !is_populated(unit.text("ControlGroup"))).map(Unit::name).collect()
    }
}

/// Fails if a stopped unit is a oneshot service that was up, and whose `ExecStop=` has failed. The units in `crashed`
/// had nothing left to stop.
pub(super) fn check_stop_commands(
    unit: &Unit,
    crashed: &[&str],
    systemctl: Systemctl<'_>,
) -> Result<(), Failure> {
    if !has_failed_in_stop(unit) {
        return Ok(());
    }
    let name = unit.name();
    if crashed.contains(&name) || unit.text("ExecStop").lines().all(has_succeeded) {
        // A later process could not tell that this failure is harmless: a reload erases the results of the commands.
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
