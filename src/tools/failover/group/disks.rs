//! Decides which mounts of a group are *fenced*: safe to mount while their last holder may still run.
//!
//! A lock does not protect a shared disk: a host that was cut off or paused sends its pending writes when it returns.
//! Only the storage can refuse them. The unit `keva-scsi@.service` arranges that, and this program knows only its name.
//! For all other mounts, see `client/lock/mount_key.rs`.
//!
//! NFS is not fenced: a virtual machine that was paused can overwrite its successor's data. By its
//! documentation, DRBD 9 refuses a former holder if it has its own quorum and a tiebreaker. That is not
//! tested with Keva, so the operator must name such a mount with `--unfenced`.

use std::path::{Path, PathBuf};

use crate::common::os::mounts::{disk_of_device, drbd_version};
use crate::tools::failover::group::rules::{GroupFacts, Member};
use crate::tools::failover::systemd::unit_file::last_value;

/// The name of the unit that reserves the disk of a mount, without its instance.
const RESERVER_PREFIX: &str = "keva-scsi@";
/// The file systems that keep their files in memory.
const MEMORY_TYPES: [&str; 2] = ["tmpfs", "ramfs"];

/// A mount of a group, as its unit's files describe it.
#[derive(Clone, Debug)]
pub(super) struct GroupMount {
    pub(super) mount_point: PathBuf,
    /// The device, the directory, the image file or the share.
    pub(super) source: PathBuf,
    /// Whether an earlier member reserves its disk.
    pub(super) is_reserved: bool,
    /// Whether it is read-only or in memory, or `--unfenced` names it.
    is_exempt: bool,
}

/// The mount unit whose disk this unit reserves. `None` if it reserves no disk.
pub(super) fn mount_reserved_by(unit: &str) -> Option<String> {
    let instance = unit.strip_prefix(RESERVER_PREFIX)?.strip_suffix(".service")?;
    Some(format!("{instance}.mount"))
}

impl Member {
    /// A setting of a mount as it was configured. While the unit is mounted, its properties show the kernel's view
    /// instead, such as the device below a bound directory.
    pub(super) fn mount_setting(&self, name: &'static str) -> &str {
        last_value(name, &self.own_file, &self.drop_ins).unwrap_or_default()
    }

    fn writes_to_no_disk(&self) -> bool {
        let access = self.mount_setting("Options").split(',').rfind(|option| matches!(*option, "ro" | "rw"));
        access == Some("ro") || MEMORY_TYPES.contains(&self.mount_setting("Type"))
    }
}

impl GroupFacts {
    /// The mounts among the members, in order.
    pub(super) fn mounts(&self) -> Vec<GroupMount> {
        let mut reserved_units = Vec::new();
        let mut mounts = Vec::new();
        for member in &self.members {
            reserved_units.extend(mount_reserved_by(member.unit.name()));
            let Some(mount_point) = member.unit.mount_point().map(PathBuf::from) else { continue };
            mounts.push(GroupMount {
                source: PathBuf::from(member.mount_setting("What")),
                is_reserved: reserved_units.iter().any(|name| name == member.unit.name()),
                is_exempt: member.writes_to_no_disk() || self.unfenced.contains(&mount_point),
                mount_point,
            });
        }
        mounts
    }
}

/// The mount points for which a new holder must wait until the last one has let go. The answer can change when a
/// device appears.
pub(super) fn awaited_mount_points(mounts: &[GroupMount]) -> Vec<&Path> {
    let mut mount_points = Vec::new();
    for (position, mount) in mounts.iter().enumerate() {
        let is_covered = mounts[..position].iter().any(|earlier| covers(earlier, mount));
        if !mount.is_reserved && !mount.is_exempt && !is_covered {
            mount_points.push(mount.mount_point.as_path());
        }
    }
    mount_points
}

/// Whether `mount` writes only through `earlier`, or to the disk that is reserved for it.
fn covers(earlier: &GroupMount, mount: &GroupMount) -> bool {
    if mount.source.starts_with(&earlier.mount_point) {
        return true;
    }
    earlier.is_reserved && whole_disk(&earlier.source) == whole_disk(&mount.source)
}

/// The block device of a source, without symbolic links. `None` if it is missing, and for other sources: any access to
/// a dead NFS mount hangs.
fn device_of(source: &Path) -> Option<PathBuf> {
    if !source.starts_with("/dev") {
        return None;
    }
    source.canonicalize().ok()
}

/// A path that is equal for all names and partitions of one disk, as far as the kernel knows that disk.
fn whole_disk(source: &Path) -> PathBuf {
    let Some(device) = device_of(source) else { return source.to_owned() };
    disk_of_device(&device).unwrap_or(device)
}

/// Whether a source is a device of DRBD 8. That version lets a stale copy become the primary.
pub(super) fn is_drbd_8(source: &Path) -> bool {
    let device = device_of(source).unwrap_or(source.to_owned());
    device.to_string_lossy().starts_with("/dev/drbd") && drbd_version().starts_with("8.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::failover::group::rules::tests::{APP, RESERVER, group};
    use crate::tools::failover::systemd::unit_file::UnitFile;

    const DATA: &str = "Id=data.mount Where=/data What=/dev/missing";

    fn awaited(facts: &GroupFacts) -> Vec<String> {
        awaited_mount_points(&facts.mounts()).iter().map(|path| path.display().to_string()).collect()
    }

    #[test]
    fn only_an_earlier_reservation_of_its_disk_fences_a_mount() {
        let subvolume = "Id=logs.mount Where=/logs What=/dev/missing";
        for (units, expected) in [
            (&[APP][..], &[][..]),
            (&[DATA], &["/data"]),
            (&["Id=data.mount Where=/data What=server:/share"], &["/data"]),
            (&["Id=data.mount Where=/data What=/srv/bound"], &["/data"]),
            (&[RESERVER, DATA], &[]),
            (&[DATA, RESERVER], &["/data"]),
            (&[RESERVER, DATA, "Id=logs.mount Where=/logs What=/dev/other"], &["/logs"]),
            (&[RESERVER, DATA, subvolume], &[]),
            (&[subvolume, RESERVER, DATA], &["/logs"]),
            (&[RESERVER, DATA, "Id=logs.mount Where=/logs What=/data/logs"], &[]),
            (&[RESERVER, DATA, "Id=logs.mount Where=/logs What=/database"], &["/logs"]),
        ] {
            assert_eq!(awaited(&group(units)), expected, "{units:?}");
        }
    }

    #[test]
    fn a_mount_that_writes_to_no_disk_needs_no_fence() {
        for (setting, is_awaited) in [
            ("Type=tmpfs", false),
            ("Type=ext4", true),
            ("Options=noauto,ro", false),
            ("Options=ro,rw", true),
            ("Options=errors=remount-ro", true),
        ] {
            assert_eq!(!awaited(&group(&[&format!("{DATA} {setting}")])).is_empty(), is_awaited, "{setting}");
        }
    }

    #[test]
    fn the_configured_options_count_and_not_those_after_a_disk_error() {
        let mut facts = group(&[&format!("{DATA} Options=ro")]);
        facts.members[0].own_file = UnitFile::parse("", "");
        assert_eq!(awaited(&facts), ["/data"]);
    }

    #[test]
    fn the_user_opts_out_for_one_mount_at_a_time() {
        let mut facts = group(&[DATA, "Id=logs.mount Where=/logs What=/dev/missing"]);
        facts.unfenced.push("/data/".into());
        assert_eq!(awaited(&facts), ["/logs"]);
    }
}
