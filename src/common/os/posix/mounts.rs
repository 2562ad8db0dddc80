//! Stubs for the functions on mounts. POSIX cannot list mounts, so no unmount can be verified.

use std::io;
use std::path::{Path, PathBuf};

use crate::common::os::records::NamedProcess;

pub(crate) fn is_mounted(_mount_point: &Path) -> io::Result<bool> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn mounts_of_disk(_disk: &Path) -> Vec<(PathBuf, NamedProcess)> {
    Vec::new()
}

pub(crate) fn is_disk_busy(_disk: &Path) -> bool {
    false
}

pub(crate) fn disk_of_device(_device: &Path) -> Option<PathBuf> {
    None
}

pub(crate) fn drbd_version() -> String {
    String::new()
}

pub(crate) fn users_of(_mount_point: &Path) -> Vec<NamedProcess> {
    Vec::new()
}
