//! A list of the cluster's members, as a node sends it and the cache holds it.

use std::fmt;

use crate::client::transport::endpoint::Endpoint;
use crate::limits::MEMBERS_MAX;

/// An address and a name for each member, and a proxy.
const ENTRIES_MAX: usize = 2 * MEMBERS_MAX + 1;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Members {
    cluster: u64,
    /// The list was current at this revision.
    revision: u64,
    /// Each is `host:port`.
    pub(super) nodes: Vec<String>,
}

impl Members {
    /// Parses `CLUSTER REVISION HOST:PORT,...`. A later release may add words.
    pub(super) fn parse(text: &str) -> Option<Members> {
        let mut words = text.split_ascii_whitespace();
        let cluster = words.next()?.parse().ok()?;
        let revision = words.next()?.parse().ok()?;
        let nodes: Vec<String> = words.next()?.split(',').map(String::from).collect();

        // This excludes a scheme, so no list can turn TLS off.
        let are_plain = plain_form(&nodes) == nodes;
        if !are_plain || nodes.len() > ENTRIES_MAX {
            return None;
        }
        Some(Members { cluster, revision, nodes: joined(&nodes, &[]) })
    }

    /// The revisions of a cluster that was restored or recovered cannot be compared with the earlier ones.
    pub(super) fn is_older_than(&self, other: &Members) -> bool {
        self.cluster == other.cluster && self.revision < other.revision
    }

    /// Turns the list of the node that has `answered` into the one to try. `known` is the client's list so far.
    ///
    /// Known members keep their order, and a name that this node does not know. If the address that has worked
    /// is no member's, it comes first: the members may be out of reach behind it.
    pub(super) fn arrange(&mut self, answered: &Endpoint, known: &[String]) {
        let known_hosts = by_host(known);
        let mut hosts = by_host(&self.nodes);
        hosts.retain(|host| answered.is_local() || !endpoint(&host[0]).is_local());
        for host in &mut hosts {
            if let Some(known) = known_hosts.iter().find(|known| known.starts_with(host)) {
                *host = known;
            }
        }
        hosts.sort_by_key(|host| known.iter().position(|node| *node == host[0]).unwrap_or(usize::MAX));

        let is_member = hosts.iter().any(|host| answered.leads_to(&endpoint(&host[0])));
        let mut nodes = Vec::new();
        if !is_member && known.contains(&answered.to_string()) {
            nodes.push(answered.to_string());
        }
        self.nodes = joined(&nodes, &hosts.concat());
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.cluster, self.revision, self.nodes.join(","))
    }
}

/// Each valid node as `host:port`.
pub(super) fn plain_form(nodes: &[String]) -> Vec<String> {
    nodes.iter().filter_map(|node| Endpoint::parse(node, None).ok()).map(|node| node.to_string()).collect()
}

/// Both lists, with each node once.
pub(super) fn joined(first: &[String], second: &[String]) -> Vec<String> {
    let mut nodes = Vec::new();
    for node in first.iter().chain(second) {
        if !nodes.contains(node) {
            nodes.push(node.clone());
        }
    }
    nodes
}

/// Groups each IP address with the name that follows it.
fn by_host(nodes: &[String]) -> Vec<&[String]> {
    nodes.chunk_by(|first, second| endpoint(second).may_name(&endpoint(first))).collect()
}

fn endpoint(node: &str) -> Endpoint {
    Endpoint::parse(node, None).expect("it has its plain form")
}
