//! Collects what the rules for groups need to know, and describes the guards.

use std::env;
use std::path::{Path, PathBuf};

use crate::common::util::shell::shell_word;
use crate::tools::failover::group::directory::{GroupDirectory, Marker};
use crate::tools::failover::group::disks::{awaited_mount_points, is_drbd_8};
use crate::tools::failover::group::hazards::find_hazards;
use crate::tools::failover::group::order::{WrapperOrder, describe_boot_cycles};
use crate::tools::failover::group::rules::{GroupFacts, Member, guard_name};
use crate::tools::failover::systemd::start_links::start_links;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit::kind_of;
use crate::tools::failover::systemd::unit_path;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;

/// What the command line says about a group.
pub(super) struct GroupSpec {
    pub(super) service: String,
    /// The units, in the order in which they start.
    pub(super) units: Vec<String>,
    /// The mount points of `--unfenced`.
    pub(super) unfenced: Vec<PathBuf>,
}

/// What the installation of a group must do, and tell the user.
#[derive(Default, Debug)]
pub(in crate::tools) struct Inspection {
    /// The full names of the units, in order. An alias could be deleted later.
    pub(in crate::tools) units: Vec<String>,
    /// The path and the text of each guard.
    pub(in crate::tools) guards: Vec<(PathBuf, String)>,
    /// Likely mistakes, which are shown when the service changes.
    pub(in crate::tools) warnings: Vec<String>,
    /// What can lose data, run the service on two hosts, or break the boot. It is shown at every installation.
    pub(in crate::tools) dangers: Vec<String>,
    /// The directories whose users are killed if they block a stop.
    pub(in crate::tools) mount_points: Vec<String>,
    /// The units that run now. `keva lock` stops them at its start.
    pub(in crate::tools) running: Vec<String>,
    /// The links with which the units start at boot.
    pub(in crate::tools) start_links: Vec<PathBuf>,
    pub(in crate::tools) order: WrapperOrder,
}

/// The file of the guard that a service gives to a unit.
pub(in crate::tools) fn guard_path(service: &str, unit: &str) -> PathBuf {
    unit_path(&format!("{unit}.d/{}", guard_name(service)))
}

/// A failed condition is no error for systemd. So on a standby, `systemctl restart` succeeds and starts
/// nothing, and a tool such as Ansible can run it on all hosts.
fn guard_text(service: &str, member: &Member) -> String {
    let mut text = format!(
        "# Written by keva service install. This unit starts only where the service {service} is active.\n\
         [Unit]\nConditionPathExists={}\n",
        GroupDirectory::of(service).path_of(Marker::Held).display()
    );
    if member.unit.is_service() {
        text += "\n[Service]\nRestart=no\n";
    }
    // This is systemd's default. It affects only the processes that `ExecStop=` has left.
    if member.is_never_killed() {
        text += "KillMode=control-group\n";
    }
    text
}

/// The check before an installation. It fails with the first refusal.
pub(super) fn inspect(
    group: &GroupSpec,
    has_check: bool,
    systemctl: Systemctl<'_>,
) -> Result<Inspection, Failure> {
    let facts = read_facts(group, systemctl)?;
    facts.check_installable().map_err(Failure::usage)?;

    let mut inspection = Inspection {
        warnings: facts.warnings(has_check),
        dangers: awaited_mount_points(&facts.mounts()).into_iter().map(describe_unfenced).collect(),
        order: WrapperOrder::read(&facts, systemctl)?,
        ..Inspection::default()
    };
    for member in &facts.members {
        for hazard in find_hazards(&facts, member, has_check) {
            if member.guards().is_empty() {
                return Err(Failure::usage(hazard));
            }
            inspection.dangers.push(hazard.to_string());
        }

        let unit = &member.unit;
        let name = unit.name();
        inspection.units.push(name.to_owned());
        inspection.guards.push((guard_path(&group.service, name), guard_text(&group.service, member)));
        inspection.mount_points.extend(unit.mount_point().map(String::from));
        if !unit.is_down() {
            inspection.running.push(name.to_owned());
        }
        inspection.start_links.extend(start_links(unit, systemctl)?);
    }
    if inspection.order.is_late {
        inspection.dangers.extend(describe_boot_cycles(&facts, systemctl)?);
    }
    Ok(inspection)
}

/// Says why a service with this mount will not survive the loss of a host.
fn describe_unfenced(mount_point: &Path) -> String {
    let path = shell_word(&mount_point.to_string_lossy());
    format!(
        "{path} has no reservation, so after the loss of a host, the service waits until that host returns or you \
         confirm that it is off. For an automatic takeover, see keva help iscsi; if hosts do not share this disk, add \
         --unfenced {path}"
    )
}

/// The check at each start of `keva lock`. Most refusals are only warnings here: an upgrade of a package can cause
/// one on all hosts, and must not keep the service down.
pub(super) fn check_installed(group: &GroupSpec, systemctl: Systemctl<'_>) -> Result<GroupFacts, Failure> {
    let facts = read_facts(group, systemctl)?;
    facts.check_runnable().map_err(Failure::usage)?;
    if let Err(refusal) = facts.check_installable() {
        warn(&refusal.to_string());
    }
    Ok(facts)
}

fn read_facts(group: &GroupSpec, systemctl: Systemctl<'_>) -> Result<GroupFacts, Failure> {
    let mut members = Vec::new();
    for name in &group.units {
        let unit = systemctl.show(name)?;
        let mut required_mounts = Vec::new();
        for required in [unit.list("Requires"), unit.list("BindsTo")].concat() {
            if kind_of(&required) == "mount" {
                required_mounts.push(systemctl.show(&required)?);
            }
        }
        let own_file = unit.read_own_file();
        let drop_ins = unit.read_drop_ins();
        let mut member = Member { unit, own_file, drop_ins, is_on_drbd_8: false, required_mounts };
        member.is_on_drbd_8 = is_drbd_8(Path::new(member.mount_setting("What")));
        members.push(member);
    }
    let own_paths = [env::current_dir(), env::current_exe()].into_iter().flatten().collect();
    Ok(GroupFacts { service: group.service.clone(), members, unfenced: group.unfenced.clone(), own_paths })
}
