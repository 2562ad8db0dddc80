//! `keva lock --unit`: a group of systemd units that behaves like one program.
//!
//! The option expands into a command and a stop command, so the lock needs no rules of its own for groups.
//!
//! | part | what it does |
//! |---|---|
//! | a guard | It is a drop-in of a unit, and lets systemd start the unit only while the file `held` exists |
//! | the runner | It is the lock's command. It creates `held`, and starts, watches and stops the units |
//! | `standby` | It watches that a host without the lock runs nothing, and lets go of its mounts |
//! | `stop`, `unmount` | They stop the units in reverse order, and free the mounts, for the runner and the stop command |
//! | the stop command | It repeats the stop after the runner has exited, and so proves that the lock may be released |
//!
//! Before that, `inspection` reads the units. `rules`, `hazards` and `containers` decide whether they can form a group.
//! `order` places the wrapper's unit among the others, `disks` says which mounts are fenced, and `warnings` advises the
//! user.

pub(crate) mod command;
mod containers;
mod daemons;
mod directory;
mod disks;
mod hazards;
pub(in crate::tools) mod inspection;
mod oneshots;
mod order;
mod returned_containers;
mod rules;
mod runner;
pub(super) mod standby;
mod stop;
mod unmount;
mod warnings;

use std::ffi::OsString;
use std::fs::File;
use std::path::PathBuf;

use crate::client::Client;
use crate::common::os::processes::running_image;
use crate::tools::failover::group::command::COMMAND_NAME;
use crate::tools::failover::group::directory::{GroupDirectory, Marker};
use crate::tools::failover::group::inspection::{GroupSpec, Inspection};
use crate::tools::failover::group::standby::Members;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failure::Failure;
use crate::tools::process::signals::Signals;
use crate::tools::terminal::output::warn;

/// The units of a service, in the order in which they start.
pub(in crate::tools) struct Group(GroupSpec);

impl Group {
    pub(in crate::tools) fn new(service: &str, units: &[String]) -> Group {
        Group(GroupSpec { service: service.to_owned(), units: units.to_vec(), unfenced: Vec::new() })
    }

    pub(super) fn with_unfenced(self, mount_points: &[PathBuf]) -> Group {
        Group(GroupSpec { unfenced: mount_points.to_vec(), ..self.0 })
    }

    /// Checks that the units can form a group, and tells what their installation needs. It changes nothing.
    pub(in crate::tools) fn inspect(
        &self,
        has_check: bool,
        systemctl: Systemctl<'_>,
    ) -> Result<Inspection, Failure> {
        inspection::inspect(&self.0, has_check, systemctl)
    }

    /// The arguments with which the program `keva` is the stop command.
    pub(in crate::tools) fn stop_arguments(&self) -> Vec<String> {
        self.arguments("stop")
    }

    fn arguments(&self, action: &str) -> Vec<String> {
        let mut arguments = [COMMAND_NAME, action, &self.0.service].map(String::from).to_vec();
        arguments.extend_from_slice(&self.0.units);
        arguments
    }

    /// The command line of the runner.
    pub(super) fn runner_command(&self) -> Vec<OsString> {
        let mut command = vec![OsString::from(running_image())];
        command.extend(self.arguments("run").into_iter().map(OsString::from));
        command
    }

    /// The command line of the stop command.
    pub(super) fn stop_command(&self) -> Vec<String> {
        [vec![running_image()], self.stop_arguments()].concat()
    }

    /// Makes this host a standby: checks the guards, and stops the units that run. No other `keva lock` can use the
    /// group while the returned file is open.
    pub(super) fn prepare(
        &self,
        lock: &str,
        client: &Client,
        signals: &Signals,
    ) -> Result<(File, Members), Failure> {
        let facts = inspection::check_installed(&self.0, Systemctl::new(signals))?;
        let directory = GroupDirectory::of(&self.0.service);
        let reservation = directory.reserve()?;
        // The stop command verifies nothing while a runner lives.
        if directory.exclude_runner()?.is_none() {
            warn("waiting until the earlier keva of this service has stopped its units");
            drop(directory.lock_as_runner()?);
        }
        // Unlike a run of the stop command, this call gives a service that still runs all the time that it needs.
        stop::clean_up(&directory, &self.0.units, signals)?;
        returned_containers::stop_containers(&self.0.units, Systemctl::new(signals))?;
        Ok((reservation, Members::new(&self.0.units, facts.mounts(), lock, client)))
    }

    /// Whether the runner has yet to finish the start of the last unit.
    pub(super) fn is_starting(&self) -> bool {
        !GroupDirectory::of(&self.0.service).has(Marker::Started)
    }
}

/// Parses the value of `--unit`. `systemctl` would expand a pattern, and would escape other invalid names.
pub(super) fn unit_or_mount_point(text: &str) -> Result<String, &'static str> {
    if text.contains(['*', '?', '[']) {
        return Err("it must not be a pattern; repeat --unit for each unit");
    }
    if text.starts_with('/') {
        return Ok(text.to_owned());
    }
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || r":-_.\@".contains(character);
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err("it must be the name of one unit, or the absolute path of a mount point");
    }
    if text.ends_with('@') || text.contains("@.") {
        return Err("it is a template; name an instance, such as postgresql@15-main");
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_names_exactly_one_unit() {
        for text in ["app", "postgresql@15-main.service", r"srv-a\x2db.mount", "/srv/my data"] {
            assert_eq!(unit_or_mount_point(text).as_deref(), Ok(text));
        }
        for text in ["", "app*", "/srv/*", "a,b", "a b", "srv/data", "getty@", "getty@.service"] {
            assert!(unit_or_mount_point(text).is_err(), "{text}");
        }
    }
}
