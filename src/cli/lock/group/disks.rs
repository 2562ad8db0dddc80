//! The block devices of a group's mounts, and what can protect each kind.
//!
//! A lock does not protect a shared disk: a host that was cut off or paused sends its pending writes when it returns.
//! Only the storage can refuse them. The unit `keva-scsi@.service` arranges that, and this program knows only its name.

use std::path::{Path, PathBuf};

use crate::cli::systemd::unit::Unit;
use crate::cli::terminal::table::shell_word;

/// The name of the unit that reserves the disk of a mount, without its instance.
const RESERVER_PREFIX: &str = "keva-scsi@";

/// The mount unit whose disk this unit reserves. `None` if it reserves no disk.
pub(super) fn mount_reserved_by(unit: &str) -> Option<String> {
    let instance = unit.strip_prefix(RESERVER_PREFIX)?.strip_suffix(".service")?;
    Some(format!("{instance}.mount"))
}

/// The block device of a mount unit, without symbolic links if it exists. `None` for other units and sources.
///
/// The unit's files have the source as it was configured. While a directory or an image file is mounted, the unit's
/// property names the device below it instead.
pub(super) fn device_of(unit: &Unit, configured_source: Option<&str>) -> Option<PathBuf> {
    unit.mount_point()?;
    let source = Path::new(configured_source.unwrap_or(unit.text("What")));
    // Other sources are not touched: any access to a dead NFS mount hangs.
    if !source.starts_with("/dev") || source.is_dir() {
        return None;
    }
    Some(source.canonicalize().unwrap_or(source.to_owned()))
}

/// The warning for a mount whose device is not reserved, with the remedy for that kind of device.
pub(super) fn unprotected_warning(mount: &Unit, device: &Path) -> String {
    let device = device.to_string_lossy();
    let is_any_of = |prefixes: &[&str]| prefixes.iter().any(|prefix| device.starts_with(prefix));
    let subject = format!("keva does not protect {} ({device})", mount.text("Where"));
    if is_any_of(&["/dev/drbd"]) {
        return format!(
            "{subject}: the service can start on a stale copy; keep Pacemaker, unless this is DRBD 9 with its own \
             quorum: see keva help groups"
        );
    }

    let instance = mount.name().strip_suffix(".mount").unwrap_or_default();
    let option = format!("--unit {}", shell_word(&format!("{RESERVER_PREFIX}{instance}")));
    let remedy = if is_any_of(&["/dev/sd"]) {
        format!("put {option} before the mount")
    } else if is_any_of(&["/dev/dm-", "/dev/mapper/", "/dev/md"]) {
        format!("move the data to a SCSI disk without LVM, multipath, RAID or encryption, and add {option}")
    } else {
        format!("use a SCSI disk, as on iSCSI, and put {option} before the mount")
    };
    format!(
        "{subject}: if hosts share it, one pulled cable or paused host can destroy its data; {remedy}: see keva help \
         iscsi"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(properties: &str) -> Unit {
        Unit::parse(&format!("ActiveState=active\nId=my\\x2ddata.mount\n{properties}"))
            .expect("it has a state")
    }

    #[test]
    fn each_kind_of_device_has_its_remedy() {
        for (device, remedy) in [
            ("/dev/sdb1", r"data; put --unit 'keva-scsi@my\x2ddata' before"),
            ("/dev/drbd0", "keep Pacemaker"),
            ("/dev/dm-3", "without LVM"),
            ("/dev/vdb", "use a SCSI disk"),
        ] {
            let warning = unprotected_warning(&mount(""), Path::new(device));
            assert!(warning.contains(remedy), "{warning}");
        }
    }

    #[test]
    fn the_configured_source_decides_whether_a_mount_has_a_device() {
        let unit = mount("What=/dev/sda1");
        for (source, device) in [
            ("/dev/missing", Some("/dev/missing")),
            ("/dev/../dev/null", Some("/dev/null")),
            ("/srv/bound", None),
            ("/dev", None),
            ("server:/share", None),
        ] {
            assert_eq!(device_of(&unit, Some(source)), device.map(PathBuf::from), "{source}");
        }
    }
}
