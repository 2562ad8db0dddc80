//! The runner: the process that lives as long as the units of a group run.
//!
//! A restart or a reload of a unit does not end the run. A stop does, even one by a package's upgrade.

use std::path::Path;
use std::thread;
use std::time::Duration;

use crate::tools::failover::group::daemons::Daemons;
use crate::tools::failover::group::directory::{GroupDirectory, Marker};
use crate::tools::failover::group::oneshots::OneshotServers;
use crate::tools::failover::group::stop::{poll_pause, stop_units};
use crate::tools::failover::group::unmount::StopMode;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit::Unit;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::job::Job;
use crate::tools::process::signals::Signals;
use crate::tools::terminal::output::warn;

/// How often running units are checked.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
/// How often systemd is asked even about units that seem to run. Each question costs about 10 ms of CPU time.
const QUESTION_INTERVAL: Duration = Duration::from_secs(60);
/// How often a start is requested. systemd drops its connections when it is upgraded.
const START_REQUESTS_MAX: u32 = 3;
/// The pause between those requests.
const START_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pause before a stop of the group that has failed begins again.
const STOP_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Starts the units, and stops them all at a signal or when one has ended. Only a signal leads to success.
pub(super) fn run(
    directory: &GroupDirectory,
    lock_revision: &str,
    units: &[String],
    signals: &Signals,
) -> Result<(), Failure> {
    let _runner_lock = directory.lock_as_runner()?;
    signals.defer().keep_until_exit();
    directory.set(Marker::Unfinished)?;
    directory.set(Marker::Held)?;
    // Most groups do not need the revision, and can start even if /run has no space for it.
    if let Err(failure) = directory.write_revision(lock_revision) {
        warn(&failure.to_string());
    }

    let mut runner = Runner {
        units,
        daemons: Daemons::default(),
        oneshot_servers: OneshotServers::default(),
        systemctl: Systemctl::new(signals),
        signals,
    };
    let result = runner.serve(directory);
    if let Err(failure) = &result {
        warn(&failure.to_string());
    }
    directory.clear(Marker::Held)?;
    directory.clear(Marker::Started)?;
    let crashed = runner.oneshot_servers.crashed();
    // An exit now would make the stop command kill the services. `keva lock` kills this process if the lock is lost.
    while let Err(failure) = stop_units(units, &crashed, StopMode::Orderly, signals) {
        warn(&format!("{failure}; keeping the lock and trying again"));
        thread::sleep(STOP_RETRY_PAUSE);
    }
    directory.clear(Marker::Unfinished)?;
    result.map_err(|_| Failure::failed("stopped the whole group, so that another host can take over"))
}

/// Starts and watches the units. Each of its waits ends at a signal.
struct Runner<'a> {
    units: &'a [String],
    daemons: Daemons,
    oneshot_servers: OneshotServers,
    systemctl: Systemctl<'a>,
    signals: &'a Signals,
}

impl Runner<'_> {
    fn serve(&mut self, directory: &GroupDirectory) -> Result<(), Failure> {
        for name in self.units {
            self.request_start(name)?;
            self.await_start(name)?;
            if self.signals.is_pending() {
                return Ok(());
            }
        }
        // The first unit may have ended while the last one started.
        self.check_units()?;
        directory.set(Marker::Started)?;
        self.watch()
    }

    fn watch(&mut self) -> Result<(), Failure> {
        let mut asked_at = BootTime::now();
        loop {
            self.pause(WATCH_INTERVAL);
            if self.signals.is_pending() {
                return Ok(());
            }
            let seem_to_run = self.units.iter().all(|name| seems_to_run(name)) && self.daemons.seem_to_run();
            if asked_at.elapsed() >= QUESTION_INTERVAL || !seem_to_run {
                self.check_units()?;
                asked_at = BootTime::now();
            }
        }
    }

    fn request_start(&self, name: &str) -> Result<(), Failure> {
        // Earlier failures count against systemd's limit of starts. This fails for a unit that is not loaded.
        let _ = self.systemctl.run(&["reset-failed", "--", name]);
        let mut requests = 0;
        while !self.signals.is_pending() {
            requests += 1;
            match self.systemctl.run(&["start", "--no-block", "--", name]) {
                Ok(_) => break,
                Err(failure) if requests == START_REQUESTS_MAX => return Err(failure),
                Err(_) => self.pause(START_RETRY_PAUSE),
            }
        }
        Ok(())
    }

    /// Waits until the unit is up. Its own `TimeoutStartSec=` limits that.
    fn await_start(&mut self, name: &str) -> Result<(), Failure> {
        let began_at = BootTime::now();
        while !self.signals.is_pending() {
            match self.systemctl.show(name) {
                Ok(unit) if unit.is_up() => {
                    self.daemons.observe(&unit);
                    self.oneshot_servers.observe(&unit);
                    break;
                }
                Ok(unit) if unit.is_down() => return Err(unit_failure(&unit, "did not start")),
                _ => self.pause(poll_pause(began_at)),
            }
        }
        Ok(())
    }

    /// Fails if a unit has ended. Without an answer from systemd, the units most likely still run.
    fn check_units(&mut self) -> Result<(), Failure> {
        if self.daemons.seem_to_run() && self.are_all_active() {
            return Ok(());
        }
        for name in self.units {
            if self.signals.is_pending() {
                break;
            }
            match self.systemctl.show(name) {
                Ok(unit) if unit.is_down() => return Err(unit_failure(&unit, "has ended")),
                Ok(unit) if self.daemons.has_died(&unit) => {
                    return Err(unit_failure(&unit, "has lost its daemon"));
                }
                Ok(unit) => self.daemons.observe(&unit),
                Err(failure) => warn(&format!("{failure}; assuming that {name} still runs")),
            }
        }
        Ok(())
    }

    /// Asks only for the state of each unit, which costs much less than all its properties.
    fn are_all_active(&self) -> bool {
        let mut arguments = vec!["is-active", "--"];
        arguments.extend(self.units.iter().map(String::as_str));
        self.systemctl.run(&arguments).is_ok_and(|states| states.lines().all(|state| state == "active"))
    }

    fn pause(&self, time: Duration) {
        let until = BootTime::now() + time;
        while !until.has_passed() && !self.signals.is_pending() {
            Job::new(self.signals).wait(until);
        }
    }
}

/// Whether a unit has the link that systemd keeps for the journal while a service or a mount is active. systemd does
/// not promise that link, so it only saves questions, and its absence ends no run.
fn seems_to_run(name: &str) -> bool {
    Path::new(&format!("/run/systemd/units/invocation:{name}")).is_symlink()
}

fn unit_failure(unit: &Unit, event: &str) -> Failure {
    let name = unit.name();
    Failure::failed(format!("{name} {event}; for the reason, run journalctl -u '{name}'"))
}
