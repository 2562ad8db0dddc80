//! A list of the cluster's members, as a node sends it and the cache holds it.

use crate::client::transport::endpoint::Endpoint;
use crate::limits::MEMBERS_MAX;

/// An address and a name for each member.
const ENTRIES_MAX: usize = 2 * MEMBERS_MAX;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Members {
    pub(super) cluster: u64,
    /// The list was current at this revision.
    revision: u64,
    /// Each is `host:port`.
    nodes: Vec<String>,
    /// The nodes of the access file that were seen to leave this cluster. Any other address of the file may be a
    /// proxy, or the only way to the right cluster.
    former: Vec<String>,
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
        Some(Members { cluster, revision, nodes, former: Vec::new() })
    }

    pub(super) fn to_cache(&self) -> String {
        format!("{} {} {}\n{}\n", self.cluster, self.revision, self.nodes.join(","), self.former.join(" "))
    }

    /// A text that was cut off counts as none.
    pub(super) fn from_cache(text: &str) -> Option<Members> {
        let (list, former) = text.strip_suffix('\n')?.split_once('\n')?;
        let former = former.split_whitespace().map(String::from).collect();
        Some(Members { former, ..Members::parse(list)? })
    }

    /// Whether more than the revision differs.
    pub(super) fn differs_from(&self, other: &Members) -> bool {
        self.cluster != other.cluster || self.nodes != other.nodes || self.former != other.former
    }

    pub(super) fn has_any(&self, nodes: &[String]) -> bool {
        nodes.iter().any(|node| self.nodes.contains(node))
    }

    /// The revisions of a cluster that was restored or recovered cannot be compared with the earlier ones.
    pub(super) fn is_older_than(&self, other: &Members) -> bool {
        self.cluster == other.cluster && self.revision < other.revision
    }

    /// Completes the list of the node that has `answered` with what this client knows. `None` if the client can
    /// use no member.
    pub(super) fn merged(
        &self,
        answered: &Endpoint,
        listed: &[String],
        before: Option<&Members>,
    ) -> Option<Members> {
        let before = before.filter(|before| before.cluster == self.cluster);
        let mut known_hosts = by_host(listed);
        if let Some(before) = before {
            known_hosts.extend(by_host(&before.nodes));
        }

        let mut nodes = Vec::new();
        for host in by_host(&self.nodes) {
            match host {
                // A loopback address would mean the client's host.
                [address, ..] if endpoint(address).is_local() && !answered.is_local() => {}
                // A node that has moved may not know its own address.
                [address, name]
                    if *name == answered.to_string() && !answered.leads_to(&endpoint(address)) =>
                {
                    nodes.push(name.clone());
                }
                // Another node may have known the name.
                [address] => {
                    let named = known_hosts.iter().find(|known| known.len() > 1 && known[0] == *address);
                    nodes.extend_from_slice(named.unwrap_or(&host));
                }
                _ => nodes.extend_from_slice(host),
            }
        }
        if nodes.is_empty() {
            return None;
        }

        let mut former = self.ever_members(listed, before);
        former.retain(|node| !nodes.contains(node));
        Some(Members { nodes, former, ..*self })
    }

    /// The addresses among `listed` that an earlier list had, or whose name is now that of a member.
    fn ever_members(&self, listed: &[String], before: Option<&Members>) -> Vec<String> {
        let names: Vec<&String> = by_host(&self.nodes).iter().filter_map(|host| host.get(1)).collect();
        let mut found = Vec::new();
        for host in by_host(listed) {
            let address = &host[0];
            let was_seen = before
                .is_some_and(|before| before.nodes.contains(address) || before.former.contains(address));
            if was_seen || host.get(1).is_some_and(|name| names.contains(&name)) {
                found.push(address.clone());
            }
        }
        found
    }

    /// The nodes to try: those of the file in their order, without former members, and then the other members.
    pub(super) fn after(&self, listed: &[String]) -> Vec<String> {
        let members = by_host(&self.nodes);
        let mut nodes = Vec::new();
        for host in by_host(listed) {
            if !self.former.contains(&host[0]) {
                let with_name = members.iter().find(|member| member.starts_with(host));
                nodes.extend_from_slice(with_name.unwrap_or(&host));
            }
        }
        joined(&nodes, &self.nodes)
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
