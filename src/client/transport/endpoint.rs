//! The address of a node, and how to connect to it.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::client::error::Error;
use crate::client::host::{Host, NodeIdentity, Socket};
use crate::common::config::{host_and_port, parse_host_and_port};
use crate::common::limits::USER_PORT_DEFAULT;
use crate::common::secrets::AccessFile;
use crate::common::util::loopback::is_localhost;

/// The node to use if neither `--endpoint` nor the access file names any.
pub(crate) const ENDPOINT_DEFAULT: &str = "127.0.0.1:8380";

/// Where the client got an endpoint from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum EndpointSource {
    /// The user or the access file has named the endpoint.
    Listed,
    /// The endpoint comes from the member list of this cluster. The node must prove a TLS key that the access file
    /// pins, and must still be in that cluster.
    Learned { cluster: u64 },
    /// The access file lists the endpoint, but the cluster no longer does. A restored copy of the cluster may run
    /// there, so the client asks it only after half of the timeout, or when the members refuse.
    Former,
    /// The default local address, which the access file does not list, but where something listens. That may be a
    /// tunnel to the client's cluster, or another cluster.
    Guessed,
}

/// A host and its client port (`user_port`). A host name may have several addresses, each of which may be a different
/// node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Endpoint {
    /// A host name or an IP address, without IPv6 brackets.
    host: String,
    port: u16,
    /// Whether the user gave `https://` rather than `http://`. `None`: use TLS if there is a token, even on this host,
    /// where another user could listen on the port of a stopped node.
    is_encrypted: Option<bool>,
    /// The client's token and the nodes' pinned keys. Without pins, the node's certificate must be signed by
    /// a CA that the system trusts or that is in the file `SSL_CERT_FILE`.
    pub(crate) access: Option<AccessFile>,
    /// The hosts that the node's certificate may name instead of `host`, if no keys are pinned. The client would send
    /// its token to each of them anyway. An operator's certificate rarely has both the name and the address of a node.
    pub(crate) other_names: Vec<String>,
    /// Which of the host's addresses is tried next.
    pub(crate) address_index: usize,
    /// The result of the last successful name lookup.
    addresses: Vec<SocketAddr>,
    pub(super) source: EndpointSource,
    /// Whether requests ask the node to add the cluster's member list to its reply.
    pub(super) asks_for_members: bool,
    /// Whether this endpoint is the host name of the previous endpoint in the client's list. It counts as a separate
    /// node only while the name resolves to a different address.
    pub(super) is_alias: bool,
    /// The cluster ID that requests carry, so that other clusters refuse them. `None`: any cluster may answer.
    pub(super) expected_cluster: Option<u64>,
    /// Whether the other cluster that last refused a request here has a member on a host that the client knows, as from
    /// its access file.
    pub(super) lists_known_host: bool,
    /// The ID of the other cluster that last refused a request here, if the client may switch to it.
    pub(super) other_cluster: Option<u64>,
}

impl Endpoint {
    /// Parses `host`, `host:port`, `http://host:port` or `https://host:port`. IPv6 addresses need brackets.
    pub(crate) fn parse(text: &str, access: Option<AccessFile>) -> Result<Endpoint, Error> {
        let url = text.trim();
        let (is_encrypted, address) = match url.split_once("://") {
            Some(("https", address)) => (Some(true), address),
            Some(("http", address)) => (Some(false), address),
            _ => (None, url),
        };
        if cfg!(not(feature = "tls")) && is_encrypted == Some(true) {
            return Err(Error::invalid(format!("{url}: keva was built without TLS; use http://")));
        }

        let address = address.trim_end_matches('/');
        let Some((host, port)) = parse_host_and_port(address, USER_PORT_DEFAULT) else {
            let advice = "write host:port, with commas between several";
            return Err(Error::invalid(format!("\"{text}\" is not a valid endpoint; {advice}")));
        };
        Ok(Endpoint {
            host,
            port,
            is_encrypted,
            access,
            other_names: Vec::new(),
            address_index: 0,
            addresses: Vec::new(),
            source: EndpointSource::Listed,
            asks_for_members: false,
            is_alias: false,
            expected_cluster: None,
            lists_known_host: false,
            other_cluster: None,
        })
    }

    /// The resolved address at this index, which wraps around. `None` before the first lookup.
    pub(crate) fn address(&self, address_index: usize) -> Option<SocketAddr> {
        let position = address_index.checked_rem(self.addresses.len())?;
        Some(self.addresses[position])
    }

    /// Whether another cluster at this endpoint may have replaced the client's cluster, as after a restore. Test
    /// restores often run at the default local address. So if the client has only guessed that address, the cluster
    /// there must also have a member on a host that the client knows.
    pub(super) fn may_be_successor(&self) -> bool {
        self.source != EndpointSource::Guessed || self.lists_known_host
    }

    pub(crate) fn is_local(&self) -> bool {
        is_localhost(&self.host)
    }

    /// Whether `http://` was chosen.
    pub(crate) fn is_plain(&self) -> bool {
        self.is_encrypted == Some(false)
    }

    /// Whether `other` has this host and port, or one of the addresses that were looked up.
    pub(crate) fn leads_to(&self, other: &Endpoint) -> bool {
        let other = other.to_string();
        self.to_string() == other || self.addresses.iter().any(|address| address.to_string() == other)
    }

    /// Whether traffic crosses the network in plaintext by choice: the user gave `http://` for a remote host, although
    /// this build supports TLS.
    pub(crate) fn is_exposed(&self) -> bool {
        cfg!(feature = "tls") && self.is_plain() && !self.is_local()
    }

    /// Connects to the first of the host's addresses that accepts, starting with the current one.
    pub(super) fn connect_to_any(&self, host: &dyn Host, timeout: Duration) -> io::Result<Box<dyn Socket>> {
        let mut endpoint = self.clone();
        endpoint.look_up(host, timeout)?;
        let connect =
            |step: usize| host.finish_connect(endpoint.dial(host, self.address_index + step)?, timeout);
        let last = endpoint.address_count().saturating_sub(1);
        for step in 0..last {
            if let Ok(socket) = connect(step) {
                return Ok(socket);
            }
        }
        connect(last)
    }

    /// Begins to connect to one of the addresses that were looked up.
    pub(super) fn dial(&self, host: &dyn Host, address_index: usize) -> io::Result<Box<dyn Socket>> {
        let Some(address) = self.address(address_index) else {
            return Err(io::Error::new(ErrorKind::NotFound, "the host name has no IP address"));
        };
        if !matches!(self.source, EndpointSource::Learned { .. }) {
            return match self.identity() {
                Some(identity) => host.dial_with_names(address, identity, &self.other_names),
                None => host.dial(address, None),
            };
        }

        // Any host can get a certificate from a CA that the system trusts.
        let pins = self.access.as_ref().map(AccessFile::node_keys).unwrap_or_default();
        if pins.is_empty() {
            return Err(io::Error::other(
                "the access file has no pinned key to verify this node; name the node with --endpoint",
            ));
        }
        host.dial(address, Some(NodeIdentity { name: &self.host, pins: &pins }))
    }

    /// Whether this is the default address, which neither the user nor the access file has named.
    pub(crate) fn is_guessed(&self) -> bool {
        self.source == EndpointSource::Guessed
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.identity().is_some()
    }

    /// Whether the user or the access file has named this endpoint, and a CA must have signed its certificate.
    pub(crate) fn needs_signed_certificate(&self) -> bool {
        self.source == EndpointSource::Listed
            && self.identity().is_some_and(|identity| identity.pins.is_empty())
    }

    /// The current addresses of the host. Empty if the lookup fails.
    pub(crate) fn resolve(&self, host: &dyn Host, timeout: Duration) -> Vec<SocketAddr> {
        host.look_up(&self.host, self.port, timeout).unwrap_or_default()
    }

    /// The identity that the node must prove in the TLS handshake. `None` without TLS.
    fn identity(&self) -> Option<NodeIdentity<'_>> {
        let is_encrypted = cfg!(feature = "tls") && self.is_encrypted.unwrap_or(self.access.is_some());
        if !is_encrypted {
            return None;
        }
        let pins = match &self.access {
            Some(access) => access.pins.as_slice(),
            None => &[],
        };
        Some(NodeIdentity { name: &self.host, pins })
    }

    /// Creates the endpoint of another node, with the same credentials and scheme. Exception: `http://` for a local
    /// node does not carry over to a remote node.
    pub(crate) fn for_node(&self, address: &str) -> Result<Endpoint, Error> {
        let mut other = Endpoint::parse(address, self.access.clone())?;
        let leaves_host = self.is_local() && !other.is_local();
        if self.is_plain() && leaves_host {
            other.is_encrypted = None;
        } else {
            other.is_encrypted = self.is_encrypted;
        }
        Ok(other)
    }

    /// How many nodes the endpoint stands for: one for each known address, and one before its first lookup.
    pub(crate) fn address_count(&self) -> usize {
        if self.is_alias { self.addresses.len() } else { self.addresses.len().max(1) }
    }

    /// Whether the name has resolved to more than one host. One host may have an IPv4 and an IPv6 address.
    pub(super) fn has_several_hosts(&self) -> bool {
        let ipv4_count = self.addresses.iter().filter(|address| address.is_ipv4()).count();
        ipv4_count > 1 || self.addresses.len() - ipv4_count > 1
    }

    /// Creates an endpoint with the same port and scheme at another host, without credentials.
    pub(super) fn with_host(&self, host: &str) -> Result<Endpoint, Error> {
        let other = Endpoint::parse(&host_and_port(host, self.port), None)?;
        Ok(Endpoint { is_encrypted: self.is_encrypted, ..other })
    }

    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(super) fn is_at(&self, other: &Endpoint) -> bool {
        self.host == other.host && self.port == other.port
    }

    pub(super) fn is_default(&self) -> bool {
        self.to_string() == ENDPOINT_DEFAULT
    }

    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Whether two endpoints are the same entry of a node list. Credentials and lookup results are ignored.
    pub(super) fn is_same_entry(&self, other: &Endpoint) -> bool {
        let entry = |node: &Endpoint| {
            (node.port, node.is_encrypted, node.source, node.asks_for_members, node.is_alias)
        };
        self.host == other.host && entry(self) == entry(other)
    }

    /// Resolves this endpoint, which is the host name of the node at `ip`, to find out whether that node has moved. If
    /// the name still leads to `ip`, its addresses are discarded, so that the node is not tried twice.
    pub(super) fn look_up_alias(&mut self, host: &dyn Host, ip: IpAddr, timeout: Duration) {
        // The nodes may use names that this host does not know.
        let _ = self.look_up(host, timeout);
        if self.addresses.iter().any(|address| address.ip() == ip) {
            self.addresses.clear();
        }
    }

    /// Waits up to `timeout` for the name lookup. Returns whether it has finished, so that [`Endpoint::look_up`] will
    /// not block.
    pub(super) fn await_lookup(&self, host: &dyn Host, timeout: Duration) -> bool {
        host.await_lookup(&self.host, self.port, timeout)
    }

    /// Resolves the host name. If the lookup fails or times out, the previous result is used.
    pub(super) fn look_up(&mut self, host: &dyn Host, timeout: Duration) -> io::Result<()> {
        match host.look_up(&self.host, self.port, timeout) {
            Ok(found) => update_addresses(&mut self.addresses, found),
            Err(error) if self.addresses.is_empty() => return Err(error),
            Err(_) => {}
        }
        Ok(())
    }

    /// An endpoint whose name has these addresses, whatever a name server says.
    #[cfg(test)]
    pub(crate) fn with_addresses(addresses: Vec<SocketAddr>) -> Endpoint {
        let endpoint = Endpoint::parse("name", None).expect("a name");
        // The C library refuses this name without asking a name server.
        Endpoint { host: String::from("no name"), addresses, ..endpoint }
    }
}

/// The hosts of these endpoints that a certificate may name, for [`Endpoint::other_names`]. Local hosts are left out,
/// because `localhost` identifies no remote node. Addresses learned from the cluster are left out, because only a
/// pinned key can verify them.
pub(crate) fn remote_hosts<'a>(endpoints: impl IntoIterator<Item = &'a Endpoint>) -> Vec<String> {
    let remote = endpoints.into_iter().filter(|endpoint| {
        !endpoint.is_local() && !matches!(endpoint.source, EndpointSource::Learned { .. })
    });
    remote.map(|endpoint| endpoint.host.clone()).collect()
}

/// Replaces `known` with the addresses `found` by a lookup. Known addresses keep their order, so that each is tried
/// even if a name server rotates them.
fn update_addresses(known: &mut Vec<SocketAddr>, found: Vec<SocketAddr>) {
    known.retain(|address| found.contains(address));
    for address in found {
        if !known.contains(&address) {
            known.push(address);
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&host_and_port(&self.host, self.port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::error::Refusal;
    use crate::client::system::System;

    /// The client keeps working while name servers are down.
    #[test]
    fn resolved_addresses_are_cached() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut endpoint = Endpoint::parse("http://name.invalid", None).expect("a name");
        assert!(endpoint.connect_to_any(&System::default(), Duration::from_millis(1)).is_err());
        let address = listener.local_addr().expect("it has one");
        endpoint.addresses.push(address);
        endpoint.connect_to_any(&System::default(), Duration::from_secs(5)).expect("it connects");
    }

    #[test]
    fn a_lookup_keeps_the_order_of_known_addresses() {
        let addresses = |ports: [u16; 3]| ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port))).to_vec();
        let mut known = addresses([1, 2, 3]);
        update_addresses(&mut known, addresses([4, 3, 1]));
        assert_eq!(known, addresses([1, 3, 4]));
    }

    #[test]
    fn forms_of_endpoints() {
        let rows = [
            ("host1", "host1:8380"),
            ("host1:80", "host1:80"),
            (" http://192.0.2.1:8381/ ", "192.0.2.1:8381"),
            ("[::1]", "[::1]:8380"),
            ("http://[::1]:81", "[::1]:81"),
            #[cfg(feature = "tls")]
            ("https://host1/", "host1:8380"),
        ];
        for (text, expected) in rows {
            let shown = Endpoint::parse(text, None).map(|endpoint| endpoint.to_string());
            assert_eq!(shown, Ok(expected.to_owned()));
        }
        for bad in
            ["", "host:", "host:0", "host:x", "host:99999", "::1", "[::1", "[::1]80", "a b", "u@h", "h/p"]
        {
            assert!(
                Endpoint::parse(bad, None).is_err_and(|error| error.is_refused(Refusal::Invalid)),
                "{bad}"
            );
        }
        assert_eq!(Endpoint::parse("https://h", None).is_ok(), cfg!(feature = "tls"));
    }
}
