//! Requests to systemd, the service manager of the host.

pub(super) mod systemctl;
pub(super) mod unit;

use std::path::{Path, PathBuf};

/// The directory for the administrator's units.
pub(super) const UNIT_DIRECTORY: &str = "/etc/systemd/system";

/// The path of a unit or a drop-in in the administrator's directory.
pub(super) fn unit_path(name: &str) -> PathBuf {
    Path::new(UNIT_DIRECTORY).join(name)
}
