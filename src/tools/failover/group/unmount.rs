//! Frees a busy mount, and verifies that this host has let go of its disk.

use std::path::{Path, PathBuf};

use rustix::process::{Signal, getpid, getppid, kill_process};

use crate::common::os::mounts::{is_disk_busy, is_mounted, mounts_of_disk, users_of};
use crate::common::os::records::NamedProcess;
use crate::tools::failover::systemd::systemctl::Systemctl;
use crate::tools::failover::systemd::unit::{Unit, kind_of};
use crate::tools::failure::Failure;
use crate::tools::process::signals::signal_text;
use crate::tools::terminal::output::warn;

/// How much time the stop of a group has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StopMode {
    /// The lock is kept until the stop has ended.
    Orderly,
    /// The runner was killed, so the lock may be about to expire, and another host may then mount the disk.
    Urgent,
}

/// Sends a signal to the processes that keep a mount busy, and logs each of them.
pub(super) fn signal_users(mount_point: &str, signal: Signal, mode: StopMode) {
    for user in users_of(Path::new(mount_point)) {
        let finding = format!("process {} ({}) keeps {mount_point} busy", user.pid, user.name);
        if is_spared(&user, mode) {
            warn(&format!(
                "{finding}, and keva does not kill it; move its files or its working directory elsewhere"
            ));
        } else if kill_process(user.pid, signal).is_ok() {
            warn(&format!("{finding}; sent it {}", signal_text(signal)));
        }
    }
}

/// Whether a process must not be killed. That is always so for systemd and for this group's own `keva`. Another `keva`
/// may be a node, so it is killed only to prevent a second mount of the disk.
fn is_spared(process: &NamedProcess, mode: StopMode) -> bool {
    let is_own = process.pid == getpid() || Some(process.pid) == getppid();
    process.pid.is_init() || is_own || (process.name == "keva" && mode == StopMode::Orderly)
}

/// Fails if the kernel still has the file system of a mount unit that systemd has stopped. A container keeps its own
/// copy of a mount, even though `umount` succeeds on the host.
pub(super) fn check_unmounted(
    unit: &Unit,
    earlier_units: &[String],
    all_units: &[String],
    systemctl: Systemctl<'_>,
) -> Result<(), Failure> {
    let Some(mount_point) = unit.mount_point() else { return Ok(()) };
    let unreadable =
        |error| Failure::failed(format!("cannot list the mounts: {error}; check that procfs is mounted"));
    if is_mounted(Path::new(mount_point)).map_err(unreadable)? {
        return Err(Failure::failed(format!("{mount_point} is still mounted; unmount it")));
    }

    // Subvolumes of one disk may be listed one after the other. The check of the first one covers them all.
    let mut earlier_mount_points = Vec::new();
    for name in earlier_units {
        earlier_mount_points.extend(systemctl.show(name)?.mount_point().map(PathBuf::from));
    }
    let disk = unit.text("What");
    for (path, holder) in mounts_of_disk(Path::new(disk)) {
        if !earlier_mount_points.contains(&path) {
            return Err(Failure::failed(format!(
                "{disk} is still mounted at {} for process {} ({}); unmount it there, or stop that container",
                path.display(),
                holder.pid,
                holder.name
            )));
        }
    }
    if earlier_mount_points.is_empty() {
        check_disks_unused(all_units, systemctl)?;
    }
    Ok(())
}

/// Fails if the kernel still uses a disk of the group. Call it after the last unmount, because mounts can share disks.
fn check_disks_unused(units: &[String], systemctl: Systemctl<'_>) -> Result<(), Failure> {
    for name in units.iter().filter(|name| name.starts_with('/') || kind_of(name) == "mount") {
        let unit = systemctl.show(name)?;
        let disk = unit.text("What");
        if is_disk_busy(Path::new(disk)) {
            return Err(Failure::failed(format!(
                "{disk} is still in use, although it is not mounted; if it was unmounted with --lazy, end the \
                 processes that have files on it"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rustix::process::Pid;

    use super::*;

    #[test]
    fn another_keva_is_killed_only_in_an_urgent_stop() {
        let other = Pid::from_raw(i32::MAX).expect("it is positive");
        for (pid, name, expected) in [
            (Pid::INIT, "systemd", [true, true]),
            (getpid(), "exe", [true, true]),
            (other, "keva", [true, false]),
            (other, "bash", [false, false]),
        ] {
            let process = NamedProcess { pid, name: name.to_owned() };
            assert_eq!(
                [StopMode::Orderly, StopMode::Urgent].map(|mode| is_spared(&process, mode)),
                expected,
                "{name}"
            );
        }
    }
}
