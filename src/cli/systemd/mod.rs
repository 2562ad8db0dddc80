//! Requests to systemd, the service manager of the host.

pub(super) mod systemctl;
pub(super) mod unit;
