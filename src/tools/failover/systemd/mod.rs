//! Requests to systemd, the service manager of the host.

pub(super) mod start_links;
pub(super) mod start_order;
pub(super) mod systemctl;
pub(super) mod unit;
pub(super) mod unit_file;

use std::path::{Path, PathBuf};

/// The directory for the administrator's units.
pub(super) const UNIT_DIRECTORY: &str = "/etc/systemd/system";
/// The target that starts the services at boot.
pub(super) const BOOT_TARGET: &str = "multi-user.target";

/// The path of a unit or a drop-in in the administrator's directory.
pub(super) fn unit_path(name: &str) -> PathBuf {
    Path::new(UNIT_DIRECTORY).join(name)
}
