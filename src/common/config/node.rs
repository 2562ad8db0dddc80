//! One node as the configuration describes it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::common::limits::{
    ADDRESS_UNKNOWN, ELECTION_TIMEOUT_MS_DEFAULT, KEVA_PORT_DEFAULT, USER_PORT_DEFAULT,
};
use crate::common::util::loopback::is_loopback;

/// A validated `[[node]]` table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeConfig {
    /// The unique name: 1 to `IDENTITY_BYTES_MAX` letters, digits, dots, dashes and underscores.
    pub identity: String,
    /// The IP address or host name at which nodes and clients reach it. `localhost` is stored as `127.0.0.1`.
    /// It is a wildcard only for a node that learns its address from its peers: see [`ADDRESS_UNKNOWN`].
    pub address: String,
    /// The addresses to listen on, tried in order until one works. The second one is for hosts without IPv6.
    pub bind_addresses: Vec<IpAddr>,
    /// The addresses to listen on for clients, tried in the same way as `bind_addresses`.
    pub user_bind_addresses: Vec<IpAddr>,
    /// The port for the other nodes.
    pub keva_port: u16,
    /// The port for HTTP clients.
    pub user_port: u16,
    /// The base of its election timeout, in milliseconds, between `ELECTION_TIMEOUT_MS_MIN` and
    /// `ELECTION_TIMEOUT_MS_MAX`.
    pub wait_time_ms: u64,
    /// Whether it takes part in early elections. Any `wait_time` in its table turns those off, even the default value.
    pub may_suspect: bool,
    /// Whether it is a voter. Otherwise it is a read-only node, which replicates the data but is not part of
    /// any quorum.
    pub votes: bool,
    /// Whether it keeps leadership. Otherwise it leads only while no other voter can.
    pub leads: bool,
}

impl NodeConfig {
    /// A node without a `[[node]]` table. It listens on all interfaces, and learns its address from its
    /// peers.
    #[must_use]
    pub fn anywhere(identity: &str) -> NodeConfig {
        let everywhere = vec![Ipv6Addr::UNSPECIFIED.into(), Ipv4Addr::UNSPECIFIED.into()];
        NodeConfig {
            identity: identity.into(),
            address: ADDRESS_UNKNOWN.into(),
            bind_addresses: everywhere.clone(),
            user_bind_addresses: everywhere,
            keva_port: KEVA_PORT_DEFAULT,
            user_port: USER_PORT_DEFAULT,
            wait_time_ms: ELECTION_TIMEOUT_MS_DEFAULT,
            may_suspect: true,
            votes: true,
            leads: true,
        }
    }

    /// Whether only processes on its own host can reach it.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        is_loopback(&self.address)
    }

    /// The first bind address that other hosts can reach.
    #[must_use]
    pub(crate) fn open_address(&self) -> Option<IpAddr> {
        let addresses = self.bind_addresses.iter().chain(&self.user_bind_addresses);
        addresses.copied().find(|ip| !ip.is_loopback())
    }

    /// Whether clients on other hosts can reach it.
    #[must_use]
    pub(crate) fn is_open_to_clients(&self) -> bool {
        !self.user_bind_addresses.iter().all(IpAddr::is_loopback)
    }

    /// Address and port for HTTP clients.
    #[must_use]
    pub fn client_address(&self) -> String {
        host_and_port(&self.address, self.user_port)
    }
}

/// Parses `host`, `host:port`, `[::1]` or `[::1]:port`.
#[must_use]
pub fn parse_host_and_port(text: &str, default_port: u16) -> Option<(String, u16)> {
    let (host, port) = split_off_port(text)?;
    let port = match port {
        Some(digits) => digits.parse().ok()?,
        None => default_port,
    };

    let is_odd =
        |character: char| character.is_whitespace() || character.is_control() || "/?#@[]".contains(character);
    let is_valid_host = !host.is_empty() && !host.contains(is_odd);
    if !is_valid_host || port == 0 {
        return None;
    }
    Some((host.to_owned(), port))
}

/// The host without brackets, and the text of the port if there is one. `None` if the brackets are malformed.
fn split_off_port(text: &str) -> Option<(&str, Option<&str>)> {
    if let Some(bracketed) = text.strip_prefix('[') {
        let (host, rest) = bracketed.split_once(']')?;
        if rest.is_empty() {
            return Some((host, None));
        }
        let port = rest.strip_prefix(':')?;
        return Some((host, Some(port)));
    }

    match text.split_once(':') {
        Some((host, port)) => Some((host, Some(port))),
        None => Some((text, None)),
    }
}

/// Formats a host and a port. IPv6 addresses get brackets (RFC 3986 section 3.2.2).
#[must_use]
pub fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
