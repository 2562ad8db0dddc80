//! Decides which units can form a group. It does no I/O.

use std::path::PathBuf;

use crate::tools::failover::group::directory::DIRECTORY_PREFIX;
use crate::tools::failover::group::disks::mount_reserved_by;
use crate::tools::failover::systemd::unit::{Unit, kind_of};
use crate::tools::failover::systemd::unit_file::{UnitFile, last_value};

/// The kinds of units whose state shows whether their work has stopped.
const KINDS: [&str; 5] = ["service", "mount", "socket", "timer", "path"];
/// The units that a standby needs too, without their instance and suffix.
const ESSENTIAL_UNITS: [&str; 15] = [
    "-",
    "keva",
    "ssh",
    "sshd",
    "dropbear",
    "dbus",
    "dbus-broker",
    "network",
    "networking",
    "ifup",
    "dhcpcd",
    "wpa_supplicant",
    "NetworkManager",
    "systemd-networkd",
    "systemd-resolved",
];
/// The directories of the units that packages bring.
const PACKAGE_DIRECTORIES: [&str; 2] = ["/lib/", "/usr/lib/"];
/// The end of the path of the guard that users of `packaged.service` write by hand.
const HANDWRITTEN_GUARD: &str = "/keva.conf";

/// Why units cannot form a group, and the remedy.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum GroupRefusal {
    #[error(
        "{0} cannot be in a group; list the services, mounts, sockets, timers or paths that it stands for"
    )]
    Kind(String),
    #[error("a standby needs {0} too; remove it from the list")]
    Essential(String),
    #[error("systemd knows no unit {0}; check the name, and install its package on this host")]
    Missing(String),
    #[error(
        "systemd has no settings for {0}; add the mount point to /etc/fstab with the option noauto, and run \
         systemctl daemon-reload (the path must not contain a symbolic link)"
    )]
    MissingMount(String),
    #[error("{0} is masked or invalid; see systemctl status '{0}'")]
    NotLoaded(String),
    #[error("{0} is listed twice; list it once")]
    Repeated(String),
    #[error("{unit} starts after {later}; list {later} first")]
    Order { unit: String, later: String },
    #[error("{0} ends right after its start; give it RemainAfterExit=yes, or run it with keva once")]
    Oneshot(String),
    #[error(
        "{0} is the job of a timer, and cannot be in a group; disable that timer, and run the job with keva once: \
         see keva help 'nightly job'"
    )]
    TimerJob(String),
    #[error(
        "keva cannot find the disk of {0} by a tag; in its unit, write a path such as /dev/disk/by-label/NAME"
    )]
    TaggedDisk(String),
    #[error(
        "{0} has no guard, so it could start without the lock; set the group up with keva service install: see \
         keva help groups"
    )]
    Unguarded(String),
    #[error(
        "{unit} belongs to the service {service}; uninstall that service, delete '{path}', and run \
         systemctl daemon-reload"
    )]
    ForeignGuard { unit: String, service: String, path: String },
    #[error(
        "{unit} is guarded for the copied unit {service}.service; run systemctl disable --now {service}, delete \
         that unit's file and '{path}', and run systemctl daemon-reload: see keva help groups"
    )]
    HandwrittenGuard { unit: String, service: String, path: String },
    #[error("{0} is mounted at boot; give it the option noauto in /etc/fstab, or disable its unit")]
    MountedAtBoot(String),
    #[error(
        "{unit} needs {mount_point}, which would stay mounted after a move; put --unit {mount_point} before it"
    )]
    UnlistedMount { unit: String, mount_point: String },
    #[error(
        "{0} is mounted on demand; remove x-systemd.automount from /etc/fstab, and stop its automount unit"
    )]
    Automount(String),
    #[error("{0} would count as unmounted while it is still in use; remove LazyUnmount= from its unit")]
    LazyUnmount(String),
    #[error(
        "a standby could run fsck on {0} while another host uses it; set its last field in /etc/fstab to 0"
    )]
    Fsck(String),
    #[error("{trigger} can start {unit}; put --unit {trigger} before it")]
    UnlistedTrigger { unit: String, trigger: String },
    #[error("keva itself would keep {0} busy; its working directory and its program must be elsewhere")]
    InsideMount(String),
    #[error(
        "{0} matches no listed mount; after the @, write what systemd-escape --path prints for the mount point, in \
         single quotes"
    )]
    UnmatchedReserver(String),
    #[error("--unfenced {0} matches no listed mount; give it the mount point of a --unit")]
    UnmatchedUnfenced(String),
    #[error(
        "{0} is on DRBD 8, where the service can start on a stale copy and lose writes; keep Pacemaker, or see keva \
         help groups"
    )]
    Drbd(String),
}

/// A drop-in that ties a unit to the lock of a service.
pub(super) struct GuardFile<'a> {
    path: &'a str,
    service: &'a str,
}

/// A listed unit.
pub(super) struct Member {
    pub(super) unit: Unit,
    pub(super) own_file: UnitFile,
    /// The drop-ins that systemd has loaded, in the order in which it applies them.
    pub(super) drop_ins: Vec<UnitFile>,
    /// Whether the unit mounts a device of DRBD 8.
    pub(super) is_on_drbd_8: bool,
    /// The mounts that systemd starts for this unit.
    pub(super) required_mounts: Vec<Unit>,
}

impl Member {
    /// The guards among the drop-ins. `systemctl show` cannot print conditions.
    pub(super) fn guards(&self) -> Vec<GuardFile<'_>> {
        let mut guards = Vec::new();
        for file in &self.drop_ins {
            for service in file.values("ConditionPathExists").filter_map(guarding_service) {
                guards.push(GuardFile { path: &file.path, service });
            }
        }
        guards
    }

    /// Whether the unit has `KillMode=none`, apart from its guards. Its stop then leaves even the main process running.
    pub(super) fn is_never_killed(&self) -> bool {
        let guards = self.guards();
        let others = self.drop_ins.iter().filter(|file| guards.iter().all(|guard| guard.path != file.path));
        self.unit.is_service() && last_value("KillMode", &self.own_file, others) == Some("none")
    }
}

/// What is known about a group on this host.
pub(super) struct GroupFacts {
    pub(super) service: String,
    pub(super) members: Vec<Member>,
    /// The mount points of `--unfenced`.
    pub(super) unfenced: Vec<PathBuf>,
    /// The working directory and the program of this process.
    pub(super) own_paths: Vec<PathBuf>,
}

impl GroupFacts {
    /// Applies the rules without which `keva lock` must not touch the units.
    pub(super) fn check_runnable(&self) -> Result<(), GroupRefusal> {
        for member in &self.members {
            self.check_member(member)?;
            if member.guards().is_empty() {
                return Err(GroupRefusal::Unguarded(member.unit.name().to_owned()));
            }
        }
        Ok(())
    }

    /// Applies all rules, except that the guards need not exist yet.
    pub(super) fn check_installable(&self) -> Result<(), GroupRefusal> {
        for (position, member) in self.members.iter().enumerate() {
            self.check_member(member)?;
            check_order(&member.unit, &self.members[position + 1..])?;
            check_mount(&member.unit)?;
            self.check_dependencies(member)?;
            if member.is_on_drbd_8 {
                return Err(GroupRefusal::Drbd(member.unit.text("Where").to_owned()));
            }
        }
        let mounts = self.mounts();
        for path in &self.unfenced {
            if !mounts.iter().any(|mount| mount.mount_point == *path) {
                return Err(GroupRefusal::UnmatchedUnfenced(path.display().to_string()));
            }
        }
        Ok(())
    }

    fn check_member(&self, member: &Member) -> Result<(), GroupRefusal> {
        check_unit(&member.unit)?;
        for guard in member.guards() {
            let unit = member.unit.name().to_owned();
            let service = guard.service.to_owned();
            let path = guard.path.to_owned();
            if path.ends_with(HANDWRITTEN_GUARD) {
                return Err(GroupRefusal::HandwrittenGuard { unit, service, path });
            }
            if service != self.service {
                return Err(GroupRefusal::ForeignGuard { unit, service, path });
            }
        }
        if let Some(mount_point) = member.unit.mount_point()
            && self.own_paths.iter().any(|path| path.starts_with(mount_point))
        {
            return Err(GroupRefusal::InsideMount(mount_point.to_owned()));
        }
        Ok(())
    }

    /// Refuses related units that are not listed. A guard holds back only its own unit.
    fn check_dependencies(&self, member: &Member) -> Result<(), GroupRefusal> {
        let unit = member.unit.name().to_owned();
        if mount_reserved_by(&unit).is_some_and(|mount| !self.lists(&mount)) {
            return Err(GroupRefusal::UnmatchedReserver(unit));
        }
        for mount in &member.required_mounts {
            if !self.lists(mount.name()) && !belongs_to_host(mount) {
                return Err(GroupRefusal::UnlistedMount {
                    unit,
                    mount_point: mount.text("Where").to_owned(),
                });
            }
        }
        for trigger in member.unit.list("TriggeredBy") {
            if matches!(kind_of(&trigger), "socket" | "path") && !self.lists(&trigger) {
                return Err(GroupRefusal::UnlistedTrigger { unit, trigger });
            }
        }
        Ok(())
    }

    pub(super) fn lists(&self, name: &str) -> bool {
        self.members.iter().any(|member| member.unit.name() == name)
    }
}

/// The file name of the guards of a service.
pub(super) fn guard_name(service: &str) -> String {
    format!("keva-{service}.conf")
}

/// The service to whose lock the path of a condition ties its unit.
fn guarding_service(path: &str) -> Option<&str> {
    path.strip_prefix(DIRECTORY_PREFIX)?.strip_suffix("/held")
}

/// The instances of its own name for which a unit stands, as `postfix.service` does for `postfix@-.service`.
pub(super) fn own_instances(unit: &Unit) -> Vec<String> {
    let Some(stem) = unit.name().strip_suffix(".service") else { return Vec::new() };
    let mut instances = [unit.list("Wants"), unit.list("Requires"), unit.list("ConsistsOf")].concat();
    instances.retain(|name| name.starts_with(&format!("{stem}@")) && kind_of(name) == "service");
    instances
}

pub(super) fn has_timer(unit: &Unit) -> bool {
    unit.list("TriggeredBy").iter().any(|name| kind_of(name) == "timer")
}

/// Whether a unit is an instance of a template that Keva ships for groups. No installed service has `@` in its name.
pub(super) fn is_helper(unit: &Unit) -> bool {
    unit.name().starts_with("keva-") && unit.name().contains('@')
}

fn check_unit(unit: &Unit) -> Result<(), GroupRefusal> {
    let name = unit.name().to_owned();
    let stem = unit.name().split(['@', '.']).next().unwrap_or_default();
    if !KINDS.contains(&kind_of(&name)) {
        return Err(GroupRefusal::Kind(name));
    }
    if ESSENTIAL_UNITS.contains(&stem) || (unit.is_service() && stem.starts_with("keva-") && !is_helper(unit))
    {
        return Err(GroupRefusal::Essential(name));
    }
    // A mount that was made by hand has a unit only until it is unmounted.
    if unit.mount_point().is_some() && unit.text("FragmentPath").is_empty() {
        return Err(GroupRefusal::MissingMount(name));
    }
    if unit.text("Type") == "oneshot" && unit.text("RemainAfterExit") != "yes" {
        return Err(if has_timer(unit) { GroupRefusal::TimerJob(name) } else { GroupRefusal::Oneshot(name) });
    }
    match unit.text("LoadState") {
        "loaded" => Ok(()),
        "not-found" => Err(GroupRefusal::Missing(name)),
        _ => Err(GroupRefusal::NotLoaded(name)),
    }
}

fn check_order(unit: &Unit, later_members: &[Member]) -> Result<(), GroupRefusal> {
    for member in later_members {
        let later = member.unit.name().to_owned();
        if later == unit.name() {
            return Err(GroupRefusal::Repeated(later));
        }
        // `After` lacks the units that systemd has not loaded, such as a new instance of a template.
        if unit.list("After").contains(&later) || mount_reserved_by(&later).as_deref() == Some(unit.name()) {
            return Err(GroupRefusal::Order { unit: unit.name().to_owned(), later });
        }
    }
    Ok(())
}

fn check_mount(unit: &Unit) -> Result<(), GroupRefusal> {
    let Some(mount_point) = unit.mount_point().map(String::from) else { return Ok(()) };
    if has_automount(unit) {
        return Err(GroupRefusal::Automount(mount_point));
    }
    if starts_at_boot(unit) {
        return Err(GroupRefusal::MountedAtBoot(mount_point));
    }
    // systemd replaces the tags in /etc/fstab with paths, but not those in a handwritten unit.
    if matches!(unit.text("What").split_once('='), Some(("LABEL" | "UUID" | "PARTLABEL" | "PARTUUID", _))) {
        return Err(GroupRefusal::TaggedDisk(mount_point));
    }
    if unit.text("LazyUnmount") == "yes" {
        return Err(GroupRefusal::LazyUnmount(mount_point));
    }
    if [unit.list("Requires"), unit.list("Wants")]
        .concat()
        .iter()
        .any(|name| name.starts_with("systemd-fsck@"))
    {
        return Err(GroupRefusal::Fsck(mount_point));
    }
    Ok(())
}

/// Whether a mount is meant to be on every host. Packages bring only mounts without a disk, such as the NFS server's.
fn belongs_to_host(mount: &Unit) -> bool {
    let file = mount.text("FragmentPath");
    let is_packaged = PACKAGE_DIRECTORIES.iter().any(|directory| file.starts_with(directory));
    mount.mount_point() == Some("/") || is_packaged || starts_at_boot(mount) || has_automount(mount)
}

fn starts_at_boot(mount: &Unit) -> bool {
    [mount.list("RequiredBy"), mount.list("WantedBy")].concat().iter().any(|name| kind_of(name) == "target")
}

fn has_automount(mount: &Unit) -> bool {
    mount.list("TriggeredBy").iter().any(|name| kind_of(name) == "automount")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::tools::failover::group) const MOUNT: &str = "Id=data.mount Where=/data";
    pub(in crate::tools::failover::group) const APP: &str = "Id=app.service";
    pub(in crate::tools::failover::group) const RESERVER: &str =
        "Id=keva-scsi@data.service Type=oneshot RemainAfterExit=yes";

    /// A loaded unit with these properties, which have spaces between them.
    fn unit(properties: &str) -> Unit {
        let text = format!("ActiveState=inactive LoadState=loaded FragmentPath=/etc/unit {properties}");
        Unit::parse(&text.replace(' ', "\n")).expect("it has a state")
    }

    /// The service `a.service`, with these commands in `ExecStart=`.
    pub(in crate::tools::failover::group) fn service(commands: &[&str], properties: &str) -> Unit {
        let mut text = format!("Id=a.service ActiveState=active {properties}").replace(' ', "\n");
        for command in commands {
            let program = command.split(' ').next().unwrap_or_default();
            text +=
                &format!("\nExecStart={{ path={program} ; argv[]={command} ; ignore_errors=no ; pid=0 }}");
        }
        Unit::parse(&text).expect("it has a state")
    }

    pub(in crate::tools::failover::group) fn group(units: &[&str]) -> GroupFacts {
        let member = |properties: &&str| {
            let unit = unit(properties);
            Member {
                unit,
                own_file: UnitFile::parse("", &properties.replace(' ', "\n")),
                is_on_drbd_8: false,
                drop_ins: vec![],
                required_mounts: vec![],
            }
        };
        GroupFacts {
            service: "web".into(),
            members: units.iter().map(member).collect(),
            unfenced: vec![],
            own_paths: vec![],
        }
    }

    #[test]
    fn a_unit_that_cannot_move_is_refused() {
        for (name, properties, refusal) in [
            ("app.target", "", GroupRefusal::Kind as fn(String) -> GroupRefusal),
            ("ssh.socket", "", GroupRefusal::Essential),
            ("ifup@eth0.service", "", GroupRefusal::Essential),
            ("keva-web.service", "", GroupRefusal::Essential),
            ("-.mount", "", GroupRefusal::Essential),
            ("app.service", "LoadState=not-found", GroupRefusal::Missing),
            ("app.service", "LoadState=masked", GroupRefusal::NotLoaded),
            ("app.service", "Type=oneshot", GroupRefusal::Oneshot),
            ("app.service", "Type=oneshot TriggeredBy=app.timer", GroupRefusal::TimerJob),
            ("data.mount", "FragmentPath=", GroupRefusal::MissingMount),
        ] {
            let facts = group(&[&format!("Id={name} {properties}")]);
            assert_eq!(facts.check_installable(), Err(refusal(name.into())));
            assert_eq!(facts.check_runnable(), Err(refusal(name.into())));
        }
        assert_eq!(
            group(&["Id=sshguard.service", "Id=postgresql@15-main.service"]).check_installable(),
            Ok(())
        );
    }

    #[test]
    fn a_mount_that_a_standby_could_touch_is_refused() {
        for (property, refusal) in [
            ("RequiredBy=local-fs.target", GroupRefusal::MountedAtBoot as fn(String) -> GroupRefusal),
            ("What=LABEL=data", GroupRefusal::TaggedDisk),
            ("WantedBy=remote-fs.target", GroupRefusal::MountedAtBoot),
            ("TriggeredBy=data.automount", GroupRefusal::Automount),
            ("LazyUnmount=yes", GroupRefusal::LazyUnmount),
            ("Requires=systemd-fsck@dev-sdb.service", GroupRefusal::Fsck),
        ] {
            assert_eq!(
                group(&[&format!("{MOUNT} {property}")]).check_installable(),
                Err(refusal("/data".into()))
            );
        }

        let mut facts = group(&[&format!("{MOUNT} RequiredBy=app.service")]);
        facts.own_paths.push("/database".into());
        assert_eq!(facts.check_installable(), Ok(()));
        facts.own_paths.push("/data/base".into());
        assert_eq!(facts.check_installable(), Err(GroupRefusal::InsideMount("/data".into())));
    }

    #[test]
    fn an_opt_out_must_name_a_listed_mount() {
        let mut facts = group(&[MOUNT, APP]);
        facts.unfenced.push("/data/".into());
        assert_eq!(facts.check_installable(), Ok(()));
        facts.unfenced.push("/date".into());
        assert_eq!(facts.check_installable(), Err(GroupRefusal::UnmatchedUnfenced("/date".into())));
    }

    #[test]
    fn a_required_mount_is_listed_or_belongs_to_the_host() {
        let check = |units: &[&str], property: &str| {
            let mut facts = group(units);
            let app = facts.members.last_mut().expect("the group has units");
            app.required_mounts.push(unit(&format!("{MOUNT} {property}")));
            facts.check_installable()
        };
        assert!(matches!(check(&[APP], ""), Err(GroupRefusal::UnlistedMount { .. })));
        assert_eq!(check(&[MOUNT, APP], ""), Ok(()));
        for property in
            ["RequiredBy=local-fs.target", "Where=/", "FragmentPath=/lib/a", "TriggeredBy=a.automount"]
        {
            assert_eq!(check(&[APP], property), Ok(()), "{property}");
        }
    }

    #[test]
    fn a_socket_is_listed_once_and_before_its_service() {
        let app = "Id=app.service TriggeredBy=app.socket After=app.socket";
        let socket = "Id=app.socket";
        assert_eq!(group(&[socket, app]).check_installable(), Ok(()));
        assert!(matches!(group(&[app]).check_installable(), Err(GroupRefusal::UnlistedTrigger { .. })));
        assert!(matches!(group(&[app, socket]).check_installable(), Err(GroupRefusal::Order { .. })));
        assert!(matches!(group(&[socket, socket, app]).check_installable(), Err(GroupRefusal::Repeated(_))));
    }

    #[test]
    fn a_unit_runs_only_with_the_guard_of_its_own_service() {
        let check = |path: &str, service: &str| {
            let mut facts = group(&[APP]);
            let text = format!("ConditionPathExists={DIRECTORY_PREFIX}{service}/held");
            facts.members[0].drop_ins.push(UnitFile::parse(path, &text));
            facts.check_runnable()
        };
        assert_eq!(check("/a/keva-web.conf", "web"), Ok(()));
        assert!(matches!(check("/a/keva-web2.conf", "web2"), Err(GroupRefusal::ForeignGuard { .. })));
        assert!(matches!(check("/a/keva.conf", "web"), Err(GroupRefusal::HandwrittenGuard { .. })));
        assert!(matches!(group(&[APP]).check_runnable(), Err(GroupRefusal::Unguarded(_))));
    }

    #[test]
    fn a_reservation_needs_its_mount_and_gets_no_warning() {
        let facts = group(&[RESERVER, MOUNT]);
        assert_eq!((facts.check_installable(), facts.warnings(false)), (Ok(()), vec![]));
        assert!(matches!(group(&[MOUNT, RESERVER]).check_installable(), Err(GroupRefusal::Order { .. })));
        let result = group(&[RESERVER, "Id=date.mount Where=/date"]).check_installable();
        assert_eq!(result, Err(GroupRefusal::UnmatchedReserver("keva-scsi@data.service".into())));
    }
}
