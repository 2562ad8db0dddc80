//! One node as the configuration describes it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::limits::{ELECTION_TIMEOUT_MS_DEFAULT, KEVA_PORT_DEFAULT, USER_PORT_DEFAULT};
use crate::raft::members::{ADDRESS_UNKNOWN, LEVEL, Member};
use crate::raft::types::{NodeId, ProcessId};
use crate::util::loopback::is_loopback;

/// A member of the cluster: a checked `[[node]]` table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeConfig {
    /// Its name: unique, 1 to `IDENTITY_BYTES_MAX` letters, digits, dots, dashes and underscores.
    pub identity: String,
    /// Where the others and its clients reach it: an IP address or a host name. `localhost` is `127.0.0.1` here. Never a
    /// wildcard, but for a node that hears from others where it is: see [`ADDRESS_UNKNOWN`].
    pub address: String,
    /// Where it listens, to be tried in this order until one works. The second is for hosts without IPv6.
    pub bind_addresses: Vec<IpAddr>,
    /// The same for clients.
    pub user_bind_addresses: Vec<IpAddr>,
    /// The port for the other nodes.
    pub keva_port: u16,
    /// The port for HTTP clients.
    pub user_port: u16,
    /// The base of its election timeout, in milliseconds, between `ELECTION_TIMEOUT_MS_MIN` and
    /// `ELECTION_TIMEOUT_MS_MAX`.
    pub wait_time_ms: u64,
    /// Whether it counts when a leader is elected or a write acknowledged. Otherwise it only has a copy of the data.
    pub votes: bool,
}

impl NodeConfig {
    /// A node that no file describes: it listens everywhere, and others see where it is.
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
            votes: true,
        }
    }

    /// Whether only processes on its own host can reach it.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        is_loopback(&self.address)
    }

    /// The first address that it listens on and other hosts can reach.
    #[must_use]
    pub fn open_address(&self) -> Option<IpAddr> {
        let addresses = self.bind_addresses.iter().chain(&self.user_bind_addresses);
        addresses.copied().find(|ip| !ip.is_loopback())
    }

    /// Whether clients on other hosts can reach it.
    #[must_use]
    pub fn is_open_to_clients(&self) -> bool {
        !self.user_bind_addresses.iter().all(IpAddr::is_loopback)
    }

    /// The node under this number, and its process; the default for one that nobody has met.
    #[must_use]
    pub fn member(&self, id: NodeId, process_id: ProcessId) -> Member {
        Member {
            id,
            name: self.identity.clone(),
            address: self.address.clone(),
            keva_port: self.keva_port,
            user_port: self.user_port,
            wait_time_ms: self.wait_time_ms,
            votes: self.votes,
            may_vote: self.votes,
            process_id,
            level_max: LEVEL,
            is_separate: false,
        }
    }

    /// Address and port for HTTP clients.
    #[must_use]
    pub fn client_address(&self) -> String {
        host_and_port(&self.address, self.user_port)
    }
}

/// Reads `host`, `host:port`, `[::1]` or `[::1]:port`.
#[must_use]
pub fn parse_host_and_port(text: &str, default_port: u16) -> Option<(String, u16)> {
    let (host, port) = match text.strip_prefix('[').map(|rest| rest.split_once(']')) {
        Some(Some((host, ""))) => (host, None),
        Some(Some((host, rest))) => (host, Some(rest.strip_prefix(':')?)),
        Some(None) => return None,
        None => text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let port = port.map_or(Some(default_port), |port| port.parse().ok())?;
    let is_odd = |c: char| c.is_whitespace() || c.is_control() || "/?#@[]".contains(c);
    (!host.is_empty() && !host.contains(is_odd) && port != 0).then(|| (host.to_owned(), port))
}

/// Address and port as people write them. IPv6 addresses need brackets before a port (RFC 3986 section 3.2.2).
#[must_use]
pub fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
