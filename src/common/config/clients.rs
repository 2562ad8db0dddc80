//! What an access file tells a client about the nodes: where they are, and how to verify them.

use std::net::IpAddr;

use super::node::{host_and_port, parse_host_and_port};
use crate::common::limits::USER_PORT_DEFAULT;
use crate::common::secrets::{Keyring, Pin, split_name};
use crate::common::util::loopback::is_localhost;

/// How clients verify the nodes.
#[derive(Clone, Default, Debug)]
pub(crate) struct Trust {
    /// The secrets from which the nodes' keys and their CAs are derived.
    pub secrets: Keyring,
    /// The nodes show the operator's certificate.
    pub has_own_certificate: bool,
    /// Clients can use `https://`.
    pub offers_tls: bool,
}

impl Trust {
    /// The keys to pin. There are none for the operator's own certificate, which has another key.
    #[must_use]
    pub(crate) fn pins(&self) -> Vec<Pin> {
        if self.has_own_certificate { Vec::new() } else { self.secrets.pins() }
    }
}

/// The `host:port` at which clients reach a member. A node that learns its address from its peers has none until one
/// has seen it. The node's name is used then, because such a node is named after its host.
#[must_use]
pub(crate) fn member_address(name: &str, address: &str, user_port: u16) -> String {
    let is_unknown = address.parse().is_ok_and(|address: IpAddr| address.is_unspecified());
    let host = if is_unknown { name } else { address };
    host_and_port(host, user_port)
}

/// The addresses of `members` that a client can use. `answered` is the address at which the cluster was reached. If
/// that is remote and not a member's, it is put first: it may be a proxy, or the only address that is valid outside the
/// nodes' own network.
#[must_use]
pub(crate) fn nodes_for_clients(
    answered: &str,
    members: impl Iterator<Item = String>,
    leads_to: impl Fn(&str) -> bool,
) -> Vec<String> {
    let mut nodes: Vec<String> = Vec::new();
    for address in members {
        let is_valid = parse_host_and_port(&address, USER_PORT_DEFAULT).is_some();
        let means_another_host = is_local(&address) && !is_local(answered);
        // A lost node and its replacement have the same address.
        if is_valid && !means_another_host && !nodes.contains(&address) {
            nodes.push(address);
        }
    }

    let is_member = nodes.iter().any(|address| leads_to(address));
    if !is_member && !is_local(answered) {
        nodes.insert(0, answered.to_owned());
    }
    nodes
}

/// Inserts host names before the members' addresses in `nodes`, the node list of an access file without pinned keys.
/// Its clients compare the host that they dial with the node's certificate, which often has only names. The addresses
/// stay in the list, in case the certificate has only addresses.
///
/// `given` are further names, each with its port. They come before the members' own names.
pub(crate) fn put_names_first(nodes: &mut Vec<String>, given: Vec<String>, is_member: impl Fn(&str) -> bool) {
    let mut names = given;
    for node in nodes.iter() {
        if let (address, Some(name)) = split_name(node)
            && let Some((_, port)) = parse_host_and_port(address, USER_PORT_DEFAULT)
        {
            names.push(host_and_port(name, port));
        }
    }

    let mut position = nodes.iter().take_while(|node| !is_member(split_name(node).0)).count();
    for name in names {
        let is_valid = parse_host_and_port(&name, USER_PORT_DEFAULT).is_some();
        if is_valid && !is_local(&name) && !nodes.contains(&name) {
            nodes.insert(position, name);
            position += 1;
        }
    }
}

fn is_local(address: &str) -> bool {
    let parsed = parse_host_and_port(address, USER_PORT_DEFAULT);
    parsed.is_some_and(|(host, _)| is_localhost(&host))
}
