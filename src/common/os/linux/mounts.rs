//! The mounts of all namespaces, and the processes that use them.
//!
//! Apart from the mount in question, this touches only `/proc`, `/sys` and `/dev`: any access to a dead NFS mount hangs.

use std::collections::BTreeSet;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{Mode, OFlags, major, minor, open};
use rustix::io::Errno;
use rustix::process::Pid;

use crate::common::os::linux::mount_table::Mount;
use crate::common::os::records::NamedProcess;

impl Mount {
    /// Whether this is the other mount, or its copy in another namespace.
    fn is_copy_of(&self, other: &Mount) -> bool {
        self.mount_point == other.mount_point && self.device == other.device && self.root == other.root
    }

    /// Whether its file system is on this block device, or in this image file.
    fn is_on(&self, disk: &Path) -> bool {
        // Btrfs has numbers of its own, so only the source names its device.
        let devices = [Some(self.device.clone()), block_device_number(&self.source)];
        match block_device_number(disk) {
            Some(number) => devices.contains(&Some(number)),
            None => devices.iter().flatten().any(|device| image_file_of(device).as_deref() == Some(disk)),
        }
    }
}

fn block_device_number(path: &Path) -> Option<String> {
    if !path.starts_with("/dev") {
        return None;
    }
    let metadata = fs::metadata(path).ok()?;
    if !metadata.file_type().is_block_device() {
        return None;
    }
    Some(format!("{}:{}", major(metadata.rdev()), minor(metadata.rdev())))
}

/// The file that a loop device presents.
fn image_file_of(device: &str) -> Option<PathBuf> {
    let line = fs::read_to_string(format!("/sys/dev/block/{device}/loop/backing_file")).ok()?;
    Some(PathBuf::from(line.trim_end_matches('\n')))
}

/// The mounts that a process sees. `process` is its number, or `self`.
fn read_mounts(process: &str) -> io::Result<Vec<Mount>> {
    let bytes = fs::read(format!("/proc/{process}/mountinfo"))?;
    Ok(String::from_utf8_lossy(&bytes).lines().filter_map(Mount::parse).collect())
}

/// The mounts of all namespaces that have a process, each with the first process that sees it.
fn read_all_mounts() -> Vec<(Mount, Pid)> {
    let mut known_views = BTreeSet::new();
    let mut all_mounts = Vec::new();
    for pid in all_processes() {
        // A process sees only the mounts below its root directory.
        let view = ["ns/mnt", "root"].map(|link| fs::read_link(format!("/proc/{pid}/{link}")).ok());
        if !known_views.contains(&view)
            && let Ok(mounts) = read_mounts(&pid.to_string())
        {
            known_views.insert(view);
            all_mounts.extend(mounts.into_iter().map(|mount| (mount, pid)));
        }
    }
    all_mounts
}

fn entries_of(directory: &str) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().map_while(Result::ok)
}

fn all_processes() -> impl Iterator<Item = Pid> {
    entries_of("/proc").filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
}

fn with_name(pid: Pid) -> NamedProcess {
    let name = fs::read(format!("/proc/{pid}/comm")).unwrap_or_default();
    NamedProcess { pid, name: name.trim_ascii_end().escape_ascii().to_string() }
}

/// Whether this process sees a mount at that directory.
pub(crate) fn is_mounted(mount_point: &Path) -> io::Result<bool> {
    Ok(read_mounts("self")?.iter().any(|mount| mount.mount_point == mount_point))
}

/// Where a block device or an image file is mounted in any namespace, each time with a process of that namespace.
/// It is empty for other sources, such as the directory of a bind mount.
pub(crate) fn mounts_of_disk(disk: &Path) -> Vec<(PathBuf, NamedProcess)> {
    let mounts = read_all_mounts().into_iter().filter(|(mount, _)| mount.is_on(disk));
    mounts.map(|(mount, pid)| (mount.mount_point, with_name(pid))).collect()
}

/// Whether the kernel uses a block device, as it does for a file system. That use outlasts the mount after a lazy
/// unmount, or during one that hangs. It is false for other sources.
pub(crate) fn is_disk_busy(disk: &Path) -> bool {
    if block_device_number(disk).is_none() {
        return false;
    }
    let flags = OFlags::RDONLY | OFlags::EXCL | OFlags::NONBLOCK | OFlags::CLOEXEC;
    matches!(open(disk, flags, Mode::empty()), Err(Errno::BUSY))
}

/// The kernel's entry for the whole disk of a block device or a partition. `None` if the kernel has no such device.
pub(crate) fn disk_of_device(device: &Path) -> Option<PathBuf> {
    let entry = Path::new("/sys/class/block").join(device.file_name()?);
    let disk = if entry.join("partition").exists() { entry.join("..") } else { entry };
    disk.canonicalize().ok()
}

/// The version of the kernel's DRBD. It is empty unless that is loaded.
pub(crate) fn drbd_version() -> String {
    fs::read_to_string("/sys/module/drbd/version").unwrap_or_default()
}

/// The processes that have a directory, an open file or a mapped file in a mount. It is empty if nothing is mounted there.
pub(crate) fn users_of(mount_point: &Path) -> Vec<NamedProcess> {
    let own_mounts = read_mounts("self").unwrap_or_default();
    let Some(target) = own_mounts.iter().rfind(|mount| mount.mount_point == mount_point) else {
        return Vec::new();
    };
    // A service with a setting such as PrivateTmp= uses a copy of the mount, and that blocks the unmount too.
    let copies = read_all_mounts().into_iter().filter(|(mount, _)| mount.is_copy_of(target));
    let ids: Vec<u64> = copies.map(|(mount, _)| mount.id).collect();

    let leads_into_mount = |link: PathBuf| {
        // Reading a link touches no file system, but following it may.
        let is_below = fs::read_link(&link).is_ok_and(|path| path.starts_with(mount_point));
        is_below && mount_id_of(&link).is_some_and(|id| ids.contains(&id))
    };
    all_processes().filter(|pid| links_of(*pid).any(leads_into_mount)).map(with_name).collect()
}

/// The links in `/proc` to all files and directories that a process uses.
fn links_of(pid: Pid) -> impl Iterator<Item = PathBuf> {
    let single_links = ["cwd", "root", "exe"].map(|name| PathBuf::from(format!("/proc/{pid}/{name}")));
    let files =
        ["fd", "map_files"].into_iter().flat_map(move |name| entries_of(&format!("/proc/{pid}/{name}")));
    single_links.into_iter().chain(files.map(|entry| entry.path()))
}

fn mount_id_of(link: &Path) -> Option<u64> {
    let file = open(link, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()?;
    let details = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).ok()?;
    details.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_may_have_spaces_and_backslashes() {
        let line = r"36 35 98:0 /a /my\040-\040data\134040 rw shared:1 master:2 - ext4 /dev/sdb rw";
        let expected = Mount {
            id: 36,
            device: "98:0".into(),
            root: "/a".into(),
            mount_point: r"/my - data\040".into(),
            kind: "ext4".into(),
            source: "/dev/sdb".into(),
            options: "rw".into(),
        };
        assert_eq!(Mount::parse(line), Some(expected));
    }
}
