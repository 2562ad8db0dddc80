//! What an installation changes on the host.
//!
//! It can be interrupted at any step. A service that needs a restart stops before the first file is replaced, so if a
//! later run finds all files current, no process has the old ones. Every run repeats the steps that follow the files.

use std::time::Duration;

use crate::common::util::shell::shell_word;
use crate::tools::failover::group::inspection::Inspection;
use crate::tools::failover::install::files::{self, PlannedFile, PreparedFile, Update};
use crate::tools::failover::install::guards::warn_of_leftover_guards;
use crate::tools::failover::install::request::InstallRequest;
use crate::tools::failover::install::unit_text::{service_text, timer_text};
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit_path;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;

/// How long to wait for a service to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The changes that `keva service install` makes on this host: the files to write, and the units to stop, disable and
/// enable.
pub(super) struct InstallPlan<'a> {
    request: &'a InstallRequest,
    /// What is known about the systemd units that `--unit` names. It is empty for a service without that option.
    group: Inspection,
    /// The files to install, in the order in which they are written. The service's unit is the last, because it needs
    /// the others.
    files: Vec<PlannedFile>,
}

impl<'a> InstallPlan<'a> {
    pub(super) fn new(
        request: &'a InstallRequest,
        has_access_file: bool,
        systemctl: Systemctl<'_>,
    ) -> Result<InstallPlan<'a>, Failure> {
        let name = &request.name;
        let mut group = Inspection::default();
        if let Some(lock) = request.wrapper.lock()
            && request.is_group()
        {
            group = lock.group(name.as_str()).inspect(lock.has_check(), systemctl)?;
        }

        let mut files = Vec::new();
        for (path, text) in &group.guards {
            files.push(PlannedFile::public(path.clone(), text.clone()));
        }
        if let Some(time) = &request.options.at {
            files.push(PlannedFile::public(unit_path(&name.timer()), timer_text(request, time)));
        }
        let text = service_text(request, &group, has_access_file);
        files.push(PlannedFile::public(unit_path(&name.unit()), text));
        Ok(InstallPlan { request, group, files })
    }

    /// Adds a file that is replaced before the others.
    pub(super) fn add_first(&mut self, file: PlannedFile) {
        self.files.insert(0, file);
    }

    /// The text of each file after a comment with its path, as `systemctl cat` prints them.
    pub(super) fn listing(&self) -> String {
        let mut parts = Vec::new();
        for file in &self.files {
            parts.push(format!("# {}\n{}", file.path.display(), String::from_utf8_lossy(&file.content)));
        }
        parts.join("\n")
    }

    /// What it takes to give the host all the files.
    pub(super) fn needed_update(&self) -> Update {
        self.files.iter().map(PlannedFile::needed_update).max().unwrap_or(Update::Nothing)
    }

    /// Whether the service is enabled and runs, and none of its members is enabled.
    pub(super) fn is_in_effect(&self, systemctl: Systemctl<'_>) -> Result<bool, Failure> {
        let unit = systemctl.show(&self.request.enabled_unit())?;
        Ok(unit.text("UnitFileState") == "enabled" && !unit.is_down() && self.group.start_links.is_empty())
    }

    /// Installs and enables the service, but does not start it. For a restart, the old service is stopped first.
    pub(super) fn apply(&self, update: Update, systemctl: Systemctl<'_>) -> Result<(), Failure> {
        let mut prepared = Vec::new();
        if update != Update::Nothing {
            // A full disk must not leave the service stopped.
            for file in &self.files {
                prepared.push(file.prepare()?);
            }
        }
        if update == Update::Restart {
            self.announce_group();
            stop(&self.request.enabled_unit(), systemctl)?;
        }
        self.complete(&prepared, systemctl).map_err(|failure| {
            Failure::failed(format!(
                "{failure}. The installation is incomplete, so {} may stay stopped on this host; correct the cause, \
                 and run the same command again",
                self.request.name
            ))
        })
    }

    /// Replaces the files, and enables the service instead of the units of its group.
    fn complete(&self, prepared: &[PreparedFile<'_>], systemctl: Systemctl<'_>) -> Result<(), Failure> {
        prepared.iter().try_for_each(PreparedFile::commit)?;
        for link in &self.group.start_links {
            files::remove(link)?;
        }
        if self.request.is_job() {
            unload_if_down(&self.request.enabled_unit(), systemctl)?;
        }
        // This also reloads the units.
        systemctl.run(&["enable", &self.request.enabled_unit()])?;
        Ok(())
    }

    pub(super) fn warn_of_dangers(&self) {
        for danger in &self.group.dangers {
            warn(danger);
        }
    }

    fn announce_group(&self) {
        let Inspection { units, warnings, mount_points, running, .. } = &self.group;
        for warning in warnings {
            warn(warning);
        }
        warn_of_leftover_guards(&self.request.name, units);
        for mount_point in mount_points {
            warn(&format!(
                "if processes use {mount_point} when the service stops or moves, keva will kill them"
            ));
        }
        if !running.is_empty() {
            warn(&format!(
                "stopping {}; the group starts again when this host has the lock",
                running.join(", ")
            ));
        }
    }

    /// The advice for a service that was installed but has failed to start: how to retry, or to undo the installation.
    pub(super) fn way_back(&self) -> String {
        let name = &self.request.name;
        if self.request.is_job() {
            return format!(
                "Correct that, and install again. To go back, run: keva service uninstall {name}"
            );
        }
        let mut advice = format!(
            "The unit is installed, and keeps trying; see journalctl -u keva-{name}. If an option is wrong, install \
             again with the right one. After any other repair, run: systemctl restart keva-{name}. To go back, run: \
             keva service uninstall {name}"
        );
        if self.request.is_group() {
            let units: Vec<String> = self.group.units.iter().map(|unit| shell_word(unit)).collect();
            advice += &format!(
                "; then delete the guards that uninstall lists, and enable and start the units that ran before: {}",
                units.join(" ")
            );
        }
        advice
    }
}

/// Makes systemd forget a stopped timer. Otherwise its next start would run the job at once, if a scheduled time has
/// passed since its previous start. systemd forgets only a unit that is not enabled.
fn unload_if_down(timer: &str, systemctl: Systemctl<'_>) -> Result<(), Failure> {
    if systemctl.show(timer)?.is_down() {
        turn_off(timer, systemctl)?;
        systemctl.run(&["daemon-reload"])?;
    }
    Ok(())
}

/// Disables and stops one of Keva's units. It does not reload systemd.
pub(super) fn turn_off(unit: &str, systemctl: Systemctl<'_>) -> Result<(), Failure> {
    // systemd refuses a reload if /run is full, and the unit must not keep running while it is disabled.
    systemctl.run(&["disable", "--no-reload", unit])?;
    stop(unit, systemctl)?;
    // systemd would list a failed unit even after its removal.
    if systemctl.show(unit)?.text("ActiveState") == "failed" {
        systemctl.run(&["reset-failed", unit])?;
    }
    Ok(())
}

/// Stops one of Keva's units, if it runs.
fn stop(unit: &str, systemctl: Systemctl<'_>) -> Result<(), Failure> {
    if systemctl.show(unit)?.is_down() {
        return Ok(());
    }
    warn(&format!("stopping {unit}"));
    match systemctl.run_within(&["stop", unit], STOP_TIMEOUT) {
        Ok(_) => Ok(()),
        Err(failure) => Err(Failure::failed(format!("{failure}; see journalctl -u {unit}, and try again"))),
    }
}
