//! A list of the cluster's members, as a node sends it and the cache holds it.

use crate::client::error::Error;
use crate::client::transport::endpoint::Endpoint;
use crate::common::limits::MEMBERS_MAX;
use crate::common::limits::revisions::RECOVERY_LEAP;
use crate::common::secrets::{split_name, with_name};

/// What precedes [`Members::first_cluster`] in the cache.
const FIRST_CLUSTER: &str = "first:";

/// A node in the list of an access file or of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ListedNode {
    /// The node's address, as an endpoint without credentials.
    pub(super) address: Endpoint,
    /// The same endpoint by host name, which stays valid when the address changes.
    pub(super) name: Option<Endpoint>,
}

impl ListedNode {
    /// Parses `ADDRESS` or `ADDRESS=NAME`.
    pub(super) fn parse(text: &str) -> Result<ListedNode, Error> {
        let (address, name) = split_name(text);
        let address = Endpoint::parse(address, None)?;
        // An invalid name is ignored, because the address works without it.
        let name = name.and_then(|name| address.with_host(name).ok());
        Ok(ListedNode { address, name })
    }

    pub(super) fn to_text(&self) -> String {
        with_name(&self.address.to_string(), self.name.as_ref().map(Endpoint::host))
    }

    /// Whether `endpoint` is this node's address or its host name.
    pub(super) fn is_at(&self, endpoint: &Endpoint) -> bool {
        self.address.is_at(endpoint) || self.name.as_ref().is_some_and(|name| name.is_at(endpoint))
    }

    fn is_same_host(&self, other: &ListedNode) -> bool {
        self.is_at(&other.address) || other.name.as_ref().is_some_and(|name| self.is_at(name))
    }
}

/// The node with the address of `wanted`.
pub(super) fn find<'a>(nodes: &'a [ListedNode], wanted: &ListedNode) -> Option<&'a ListedNode> {
    nodes.iter().find(|node| node.address.is_at(&wanted.address))
}

/// The member list of one cluster at one revision, with the client's notes on former members and outages.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Members {
    pub(super) cluster: u64,
    /// The first cluster whose list this client has known. It differs from `cluster` after a switch.
    pub(super) first_cluster: u64,
    /// The list was current at this revision.
    revision: u64,
    nodes: Vec<ListedNode>,
    /// The nodes of the access file that were seen to move or to leave this cluster. The file's other addresses stay in
    /// use, because each may be a proxy, or the only way to the right cluster.
    former: Vec<ListedNode>,
    /// The start of an outage, in Unix milliseconds: since then, this cluster has not replied, while a cluster that may
    /// have replaced it has. The time is cached across commands, because a command that gives up after seconds could
    /// never wait long enough to switch clusters by itself.
    pub(super) silent_since: Option<u64>,
}

impl Members {
    /// Parses `CLUSTER REVISION NODE,...`. A later release may add words.
    pub(super) fn parse(text: &str) -> Option<Members> {
        let mut words = text.split_ascii_whitespace();
        let cluster = words.next()?.parse().ok()?;
        let revision = words.next()?.parse().ok()?;
        let nodes = parse_list(words.next()?)?;
        Some(Members {
            cluster,
            first_cluster: cluster,
            revision,
            nodes,
            former: Vec::new(),
            silent_since: None,
        })
    }

    pub(super) fn to_cache(&self) -> String {
        let mark = self.silent_since.map(|time| format!(" {time}")).unwrap_or_default();
        format!(
            "{} {} {}{mark} {FIRST_CLUSTER}{}\n{}\n",
            self.cluster,
            self.revision,
            list_text(&self.nodes),
            self.first_cluster,
            list_text(&self.former)
        )
    }

    /// Parses a cache entry. `None` if it is truncated or malformed.
    pub(super) fn from_cache(text: &str) -> Option<Members> {
        let (list, former) = text.strip_suffix('\n')?.split_once('\n')?;
        let silent_since = list.split_ascii_whitespace().nth(3).and_then(|word| word.parse().ok());
        let mut members = Members { former: parse_list(former)?, silent_since, ..Members::parse(list)? };
        if let Some((_, first_cluster)) = list.rsplit_once(FIRST_CLUSTER) {
            members.first_cluster = first_cluster.parse().ok()?;
        }
        Some(members)
    }

    /// Whether the two lists differ in anything but their revision.
    pub(super) fn differs_from(&self, other: &Members) -> bool {
        Members { revision: other.revision, ..self.clone() }.to_cache() != other.to_cache()
    }

    /// Whether this is an earlier list of the same cluster than `other`. The revisions of a cluster that was restored
    /// or recovered cannot be compared with the earlier ones.
    pub(super) fn is_older_than(&self, other: &Members) -> bool {
        self.cluster == other.cluster && self.revision < other.revision
    }

    /// Whether this list may take the place of `known`. A cluster that began empty never replaces another one.
    pub(super) fn may_replace(&self, known: &Members) -> bool {
        if self.cluster == known.cluster {
            return !self.is_older_than(known);
        }
        self.revision >= RECOVERY_LEAP || self.cluster == known.first_cluster
    }

    pub(super) fn has_host_of(&self, node: &ListedNode) -> bool {
        self.nodes.iter().any(|member| member.is_same_host(node))
    }

    pub(super) fn is_reached_by(&self, endpoint: &Endpoint) -> bool {
        self.nodes.iter().any(|member| endpoint.leads_to(&member.address))
    }

    /// Merges this list, which the node at `answered` has sent, with the nodes `listed` in the access file and the list
    /// known `before`. `None` if the client can use none of the members.
    pub(super) fn merged(
        &self,
        answered: &Endpoint,
        listed: &[ListedNode],
        before: Option<&Members>,
    ) -> Option<Members> {
        let mut seen = Vec::new();
        if let Some(before) = before
            && before.cluster == self.cluster
        {
            seen = [before.nodes.as_slice(), &before.former].concat();
        }

        let mut nodes = self.nodes.clone();
        // A loopback address would mean the client's host.
        nodes.retain(|node| answered.is_local() || !node.address.is_local());
        for node in &mut nodes {
            // An earlier list or the access file may have the host name that this list lacks.
            if node.name.is_none() {
                node.name = find(&seen, node).or(find(listed, node)).and_then(|known| known.name.clone());
            }
            // This host reaches the node only by its name, not by its listed address, as behind NAT.
            if let Some(name) =
                node.name.take_if(|name| name.is_at(answered) && !answered.leads_to(&node.address))
            {
                node.address = name;
            }
        }
        if nodes.is_empty() {
            return None;
        }

        let mut former = listed.to_vec();
        let has_moved = |node: &ListedNode| node.name.is_some() && self.has_host_of(node);
        former
            .retain(|node| find(&nodes, node).is_none() && (find(&seen, node).is_some() || has_moved(node)));
        let first_cluster = before.unwrap_or(self).first_cluster;
        Some(Members { nodes, former, first_cluster, ..*self })
    }

    /// The nodes to try: those of the access file in their order, without former members, and then the other members.
    pub(super) fn after(&self, listed: &[ListedNode]) -> Vec<ListedNode> {
        let mut nodes = Vec::new();
        let staying = listed.iter().filter(|node| find(&self.former, node).is_none());
        for node in staying.chain(&self.nodes) {
            if find(&nodes, node).is_none() {
                nodes.push(find(&self.nodes, node).unwrap_or(node).clone());
            }
        }
        nodes
    }
}

pub(super) fn list_text(nodes: &[ListedNode]) -> String {
    nodes.iter().map(ListedNode::to_text).collect::<Vec<String>>().join(",")
}

fn parse_list(text: &str) -> Option<Vec<ListedNode>> {
    let mut nodes = Vec::new();
    for entry in text.split_terminator(',') {
        let node = ListedNode::parse(entry).ok()?;
        if node.address.is_plain() || nodes.len() == MEMBERS_MAX {
            return None;
        }
        nodes.push(node);
    }
    Some(nodes)
}
