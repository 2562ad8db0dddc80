//! Loopback addresses.

use std::net::IpAddr;

/// Whether `address` is a loopback IP address. Host names never count, because their address may change.
#[must_use]
pub(crate) fn is_loopback(address: &str) -> bool {
    address.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Whether `host` is `localhost` or a loopback address, and so cannot be used to reach another machine.
pub(crate) fn is_localhost(host: &str) -> bool {
    is_loopback(host) || host.eq_ignore_ascii_case("localhost")
}
