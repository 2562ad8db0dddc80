//! Parses the address of a node: an IP address or a host name.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Longest host name, in bytes without the trailing dot (RFC 1035 section 2.3.4).
pub(crate) const HOST_NAME_BYTES_MAX: usize = 253;
/// Longest label of a host name, in bytes (RFC 1035 section 2.3.4).
pub(crate) const HOST_LABEL_BYTES_MAX: usize = 63;

/// The error for a wildcard address, to which other nodes cannot connect.
const WILDCARD: &str =
    " is a wildcard; give the address that other nodes connect to (bind_address sets where to listen)";

/// Parses and normalizes an address: an IP address (not wildcard, broadcast or multicast), or a host name,
/// which is returned in lower case without a trailing dot. Equal results mean the same host, but different
/// results may too. The error text is meant to follow the address.
pub(crate) fn parse_address(text: &str) -> Result<String, &'static str> {
    if text == "*" {
        return Err(WILDCARD);
    }
    if let Ok(ip) = text.parse::<IpAddr>() {
        return check_ip(ip.to_canonical());
    }
    if text.contains("://") || has_port(text) {
        return Err(" must have no scheme, port or brackets; ports go into keva_port and user_port");
    }

    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    if !is_host_name(&name) {
        return Err(" is neither an IP address nor a host name; correct it");
    }
    // The resolver might return an address for `localhost` on which the node does not listen.
    if name == "localhost" {
        return Ok(Ipv4Addr::LOCALHOST.to_string());
    }
    Ok(name)
}

/// Formats an IP address, unless it stands for more than one host.
fn check_ip(ip: IpAddr) -> Result<String, &'static str> {
    let is_this_network = matches!(ip, IpAddr::V4(v4) if v4.octets()[0] == 0);
    if ip.is_unspecified() || is_this_network {
        return Err(WILDCARD);
    }
    if ip.is_multicast() || ip == IpAddr::V4(Ipv4Addr::BROADCAST) {
        return Err(" means many hosts; give the address of this one node");
    }
    Ok(ip.to_string())
}

/// The default bind addresses: a loopback address listens only on itself, and any other address on all
/// interfaces.
pub(super) fn default_bind_addresses(address: &str) -> Vec<IpAddr> {
    match address.parse::<IpAddr>() {
        Ok(ip) if ip.is_loopback() => vec![ip],
        Ok(IpAddr::V4(_)) => vec![Ipv4Addr::UNSPECIFIED.into()],
        Ok(IpAddr::V6(_)) => vec![Ipv6Addr::UNSPECIFIED.into()],
        // A name may resolve to IPv4 and IPv6. On Linux the IPv6 wildcard accepts both, if the host has IPv6.
        Err(_) => vec![Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()],
    }
}

/// Matches `host:80`, `10.0.0.1:80` and `[::1]:80`. Brackets alone match too, because they are only needed
/// before a port.
fn has_port(text: &str) -> bool {
    if text.starts_with('[') {
        return true;
    }

    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_ipv6 = host.contains(':');
    let is_number = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    is_number && !is_ipv6
}

/// Whether the text is a host name: dot-separated labels of letters, digits, dashes and underscores (common, although
/// not in RFC 1123). The last label must not be a number, so that a mistyped IPv4 address is refused.
fn is_host_name(name: &str) -> bool {
    let last = name.rsplit('.').next().unwrap_or(name);
    let ends_in_number = last.bytes().all(|byte| byte.is_ascii_digit());
    let has_valid_labels = name.split('.').all(is_label);
    name.len() <= HOST_NAME_BYTES_MAX && has_valid_labels && !ends_in_number
}

fn is_label(label: &str) -> bool {
    let has_valid_length = (1..=HOST_LABEL_BYTES_MAX).contains(&label.len());
    let has_valid_bytes =
        label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    let has_outer_dash = label.starts_with('-') || label.ends_with('-');
    has_valid_length && has_valid_bytes && !has_outer_dash
}
