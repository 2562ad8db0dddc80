//! Stops the units of a group in reverse order, and verifies each stop before the next.

use std::thread;
use std::time::Duration;

use rustix::process::Signal;

use crate::tools::failover::group::directory::{GroupDirectory, Marker};
use crate::tools::failover::group::oneshots::check_stop_commands;
use crate::tools::failover::group::unmount::{StopMode, check_unmounted, signal_users};
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit::Unit;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::signals::{Signals, signal_text};
use crate::tools::terminal::output::warn;

/// How often the stop of one unit is tried. After that, the failure is logged, and the stop of the group begins again.
const ATTEMPTS_MAX: u32 = 8;
/// The pause between two attempts.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(300);
/// After this many failed unmounts, the users of the mount get SIGKILL. They get SIGTERM after the first.
const UNMOUNTS_BEFORE_KILL: u32 = 4;
/// How long a stop may stay in systemd's queue until it is requested again. A busy systemd answers questions first.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(5);
/// How long the processes that a service has left may take to exit, if the service has no limit. It is systemd's default.
const LEFTOVER_TIME_MAX: Duration = Duration::from_secs(90);
/// The shortest pause between two questions about a unit that is starting or stopping.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest such pause.
const POLL_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The pause before the next question about a start or a stop. It grows with the time that has passed.
pub(super) fn poll_pause(began_at: BootTime) -> Duration {
    (began_at.elapsed() / 4).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX)
}

/// The stop command. It does nothing while the runner lives: `keva lock` counts only a run that begins later.
pub(super) fn clean_up(
    directory: &GroupDirectory,
    units: &[String],
    signals: &Signals,
) -> Result<(), Failure> {
    let Some(_exclusion) = directory.exclude_runner()? else { return Ok(()) };
    directory.clear(Marker::Held)?;
    directory.clear(Marker::Started)?;
    let mut mode = StopMode::Orderly;
    if directory.has(Marker::Unfinished) {
        mode = StopMode::Urgent;
        kill_services(units, Systemctl::new(signals));
    }
    stop_units(units, &[], mode, signals)?;
    directory.clear(Marker::Unfinished)
}

fn kill_services(units: &[String], systemctl: Systemctl<'_>) {
    for name in units.iter().rev() {
        if let Ok(unit) = systemctl.show(name)
            && needs_kill(&unit)
        {
            warn(&format!("killing {}, because the group was not stopped in order", unit.name()));
            // It may have just ended. The stop that follows finds out.
            let _ = systemctl.run(&["kill", "--signal=KILL", "--", name]);
        }
    }
}

/// Whether SIGKILL speeds up the stop of a unit. For a mount, a oneshot service, or a service that runs its
/// `ExecStopPost=`, the signal would hit the very command that stops the unit.
fn needs_kill(unit: &Unit) -> bool {
    unit.is_service()
        && unit.text("Type") != "oneshot"
        && unit.text("SubState") != "stop-post"
        && !unit.has_stopped()
}

/// Stops all units. It ends at the first one that does not stop, because that one may still need the earlier ones.
/// `crashed` names the oneshot services whose `ExecStop=` may fail.
pub(super) fn stop_units(
    units: &[String],
    crashed: &[&str],
    mode: StopMode,
    signals: &Signals,
) -> Result<(), Failure> {
    let systemctl = Systemctl::new(signals);
    let mut result = Ok(());
    for (position, name) in units.iter().enumerate().rev() {
        let unit = UnitStop {
            name,
            all_units: units,
            earlier_units: &units[..position],
            mode,
            systemctl,
            failed_unmounts: 0,
            has_sent_term: false,
        }
        .run()?;
        if let Err(failure) = check_stop_commands(&unit, crashed, systemctl) {
            // An urgent stop cannot wait for the operator, because the next host may soon mount the disk.
            if mode == StopMode::Orderly {
                return Err(failure);
            }
            result = Err(failure);
        }
    }
    result
}

/// The stop of one unit.
struct UnitStop<'a> {
    name: &'a str,
    all_units: &'a [String],
    /// The units that start before this one, and so still run.
    earlier_units: &'a [String],
    systemctl: Systemctl<'a>,
    mode: StopMode,
    failed_unmounts: u32,
    /// Whether the processes that the service has left have got SIGTERM, and their time to exit.
    has_sent_term: bool,
}

impl UnitStop<'_> {
    /// Returns the state of the unit after its stop.
    fn run(mut self) -> Result<Unit, Failure> {
        for _ in 1..ATTEMPTS_MAX {
            if let Ok(unit) = self.attempt() {
                return Ok(unit);
            }
            thread::sleep(ATTEMPT_PAUSE);
        }
        self.attempt()
    }

    fn attempt(&mut self) -> Result<Unit, Failure> {
        let request = self.request();
        let mut unit = self.await_end()?;
        if has_leftovers(&unit) {
            unit = self.end_leftovers(unit)?;
        }
        if unit.has_stopped() {
            check_unmounted(&unit, self.earlier_units, self.all_units, self.systemctl)?;
            return Ok(unit);
        }

        request?;
        if let Some(mount_point) = unit.mount_point()
            && !unit.has_job()
        {
            self.on_failed_unmount(mount_point);
        }
        Err(Failure::failed(format!("{0} has not stopped; see systemctl status '{0}'", unit.name())))
    }

    /// Asks systemd twice. The first request also stops the units that depend on this one. The second one lifts the
    /// order of jobs: otherwise this stop would wait for the stop of Keva's own unit, which waits for this one.
    fn request(&self) -> Result<String, Failure> {
        let with_dependents = self.systemctl.run(&["stop", "--no-block", "--", self.name]);
        self.systemctl.run(&["stop", "--no-block", "--job-mode=ignore-dependencies", "--", self.name])?;
        with_dependents
    }

    /// Waits while the stop is queued, and while the unit is stopping. Its own `TimeoutStopSec=` limits that.
    fn await_end(&self) -> Result<Unit, Failure> {
        let began_at = BootTime::now();
        loop {
            let unit = self.systemctl.show(self.name)?;
            let is_queued = unit.has_job() && began_at.elapsed() < QUEUE_TIME_MAX;
            if !is_queued && unit.text("ActiveState") != "deactivating" {
                return Ok(unit);
            }
            thread::sleep(poll_pause(began_at));
        }
    }

    /// Ends the processes that a service has left, as `KillMode=control-group` would: with SIGTERM at the first attempt,
    /// and with SIGKILL after the service's `TimeoutStopSec=`. Returns the new state of the unit.
    fn end_leftovers(&mut self, mut unit: Unit) -> Result<Unit, Failure> {
        if self.has_sent_term || self.mode == StopMode::Urgent {
            self.signal_leftovers(Signal::KILL);
            return self.systemctl.show(self.name);
        }

        self.has_sent_term = true;
        self.signal_leftovers(Signal::TERM);
        let time_limit = unit.duration("TimeoutStopUSec").unwrap_or(LEFTOVER_TIME_MAX);
        let began_at = BootTime::now();
        while has_leftovers(&unit) && began_at.elapsed() < time_limit {
            thread::sleep(poll_pause(began_at));
            unit = self.systemctl.show(self.name)?;
        }
        Ok(unit)
    }

    fn signal_leftovers(&self, signal: Signal) {
        let name = signal_text(signal);
        warn(&format!("{} has left processes running; sending them {name}", self.name));
        // They may have just ended. The next question finds out.
        let _ = self.systemctl.run(&["kill", &format!("--signal={name}"), "--", self.name]);
    }

    fn on_failed_unmount(&mut self, mount_point: &str) {
        self.failed_unmounts += 1;
        if self.mode == StopMode::Urgent || self.failed_unmounts >= UNMOUNTS_BEFORE_KILL {
            signal_users(mount_point, Signal::KILL, self.mode);
        } else if self.failed_unmounts == 1 {
            signal_users(mount_point, Signal::TERM, self.mode);
        }
    }
}

/// Whether a service has processes, although systemd has finished its stop.
fn has_leftovers(unit: &Unit) -> bool {
    unit.is_service() && unit.is_down() && !unit.has_stopped()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_services_with_processes_of_their_own_are_killed() {
        for (properties, is_stopped, is_killed) in [
            ("Id=a.service ActiveState=deactivating", false, true),
            ("Id=a.service ActiveState=deactivating Type=oneshot", false, false),
            ("Id=a.service ActiveState=deactivating SubState=stop-post", false, false),
            ("Id=a.mount ActiveState=deactivating", false, false),
            ("Id=a.service ActiveState=failed TasksCurrent=1", false, true),
            ("Id=a.service ActiveState=failed TasksCurrent=1 KillMode=process", false, true),
            ("Id=a.service ActiveState=failed TasksCurrent=0", true, false),
            ("Id=a.mount ActiveState=failed TasksCurrent=1", true, false),
            // Older versions of systemd print this number for "unknown".
            ("Id=a.service ActiveState=inactive TasksCurrent=18446744073709551615", true, false),
        ] {
            let unit = Unit::parse(&properties.replace(' ', "\n")).expect("it has a state");
            assert_eq!((unit.has_stopped(), needs_kill(&unit)), (is_stopped, is_killed), "{properties}");
        }
    }
}
