//! What the user has asked to install.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use crate::common::services::Kind;
use crate::tools::duration::exact_text;
use crate::tools::failover::install::calendar::{ANALYZER, Calendar};
use crate::tools::failover::install::names::ServiceName;
use crate::tools::failover::install::options::InstallOptions;
use crate::tools::failover::install::schedule::Schedule;
use crate::tools::failover::install::wrapper::Wrapper;
use crate::tools::failure::Failure;
use crate::tools::mistakes::force::Force;
use crate::tools::process::signals::Signals;
use crate::tools::reporting::program::can_execute;
use crate::tools::time_zone::{local_zone, system_zone};

/// A command line of `keva service install` whose options fit together.
pub(super) struct InstallRequest {
    pub(super) name: ServiceName,
    pub(super) options: InstallOptions,
    pub(super) wrapper: Wrapper,
    pub(super) force: Force,
    /// The path of this program, which the unit runs too.
    pub(super) keva: PathBuf,
}

impl InstallRequest {
    /// Parses and checks the command line of `keva service install`. `words` are its rest, after `name` and `options`.
    pub(super) fn parse(
        name: &ServiceName,
        options: &InstallOptions,
        force: Force,
        words: &[OsString],
    ) -> Result<InstallRequest, Failure> {
        let (wrapper, later_options) = Wrapper::parse(name.as_str(), words)?;
        let options = options.clone().join(later_options)?;
        let force = if force.is_given() { force } else { wrapper.force_of_install };
        let request = InstallRequest { name: name.clone(), options, wrapper, force, keva: own_path()? };
        request.check_combination().map_err(Failure::usage)?;
        Ok(request)
    }

    /// Fits the timer and the limit of a job to the starts that systemd announces, and refuses what does not fit. `words`
    /// are those that [`InstallRequest::parse`] has got.
    pub(super) fn fit_schedule(&mut self, words: &[OsString], signals: &Signals) -> Result<(), Failure> {
        let (Some(job), Some(event)) = (self.wrapper.once(), &mut self.options.at) else { return Ok(()) };
        // The printed command also serves other init systems.
        if self.options.print && !can_execute(&[ANALYZER.into()]) {
            return Ok(());
        }
        let period = job.every.expect("--service requires --every");
        // The printed units may be meant for a host in the zone of TZ.
        let zone = if self.options.print { local_zone() } else { system_zone() };
        let Some(calendar) = Calendar::read(event, signals)? else { return Ok(()) };
        let schedule = Schedule::new(&calendar, job, period, &zone);
        self.force.refuse(schedule.doubts)?;

        if schedule.needs_utc {
            *event += " UTC";
        }
        if let Some(limit) = schedule.late_after {
            let mut words = words.to_vec();
            words.insert(1, format!("--late-after={}", exact_text(limit)).into());
            (self.wrapper, _) = Wrapper::parse(self.name.as_str(), &words)?;
        }
        Ok(())
    }

    fn check_combination(&self) -> Result<(), &'static str> {
        if self.is_job() && self.options.at.is_none() {
            return Err("once needs the time at which the job starts; add an option such as --at 04:30");
        }
        if !self.is_job() && self.options.at.is_some() {
            return Err("--at is only for a job; write --at TIME once KEY --every PERIOD -- PROGRAM");
        }
        if self.wrapper.key().is_empty() {
            return Err("the key is empty; check the variable that it comes from");
        }
        if self.wrapper.lock().is_some_and(|lock| lock.wait.is_some()) {
            return Err("a standby must wait for its lock without a limit; omit --wait");
        }
        if self.is_group() && !self.options.runs_as_root() {
            return Err("only root can start units, and each unit has its own User=; omit --user");
        }
        if self.is_group() && !self.options.before.is_empty() {
            return Err("--before does not work with --unit; list the units in the order of their start");
        }
        Ok(())
    }

    /// Whether a timer starts the service.
    pub(super) fn is_job(&self) -> bool {
        self.wrapper.kind() == Kind::Once
    }

    /// Whether the service consists of other units.
    pub(super) fn is_group(&self) -> bool {
        !self.wrapper.units().is_empty()
    }

    /// The unit that starts at boot.
    pub(super) fn enabled_unit(&self) -> String {
        if self.is_job() { self.name.timer() } else { self.name.unit() }
    }
}

fn own_path() -> Result<PathBuf, Failure> {
    let path = env::current_exe().map_err(|error| {
        Failure::failed(format!("cannot find the path of this program: {error}; run it outside a chroot"))
    })?;
    let is_special = |character: char| character.is_control() || "\"'\\$*?[".contains(character);
    if path.to_str().is_none_or(|text| text.contains(is_special)) {
        return Err(Failure::usage(format!(
            "systemd cannot start {} because of a character in that path; copy keva to /usr/local/bin",
            path.display()
        )));
    }
    Ok(path)
}
