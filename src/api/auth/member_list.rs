//! Tells a client with a token where the members are, so that it can follow its cluster.
//!
//! The list comes with the response to any request that has the header `Keva-Members`, so it costs no round
//! trip. A watch has only one response, and gets each later list as an event.

use serde_json::json;

use crate::api::auth::grant::Grant;
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::status::Status;
use crate::raft::members::Configuration;
use crate::raft::types::{ClusterId, Index};

/// The members, as this node has last published them.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberList {
    /// This cluster, and the one that it was recovered from.
    clusters: Vec<ClusterId>,
    nodes: Vec<String>,
    /// Empty until this node has a cluster.
    text: String,
    /// How often `nodes` has changed.
    pub(crate) changes: u64,
}

impl MemberList {
    /// The status needs a token too, and shows the same.
    pub(crate) fn is_asked_for(head: &RequestHead<'_, '_>, grant: &Grant) -> bool {
        grant.has_token() && head.values("keva-members").next().is_some()
    }

    /// Refuses a client that has learned this address from another cluster, which may have the same secret. A
    /// stored token shows that this cluster was restored from that one.
    pub(crate) fn check_cluster(&self, head: &RequestHead<'_, '_>, grant: &Grant) -> Result<(), Problem> {
        let value = head.values("keva-members").next().unwrap_or_default();
        let Ok(expected) = String::from_utf8_lossy(value).parse().map(ClusterId) else { return Ok(()) };
        if self.clusters.is_empty() || self.clusters.contains(&expected) || grant.stored_name().is_some() {
            return Ok(());
        }
        let detail = "the client has learned this address from another cluster; update the nodes in the access \
                      file, or name the node with --endpoint";
        Err(Problem::new(Status::MISDIRECTED_REQUEST, "other-cluster", detail))
    }

    /// `revision` lets a client ignore a node that is behind. Returns whether the nodes have changed.
    pub(crate) fn set(&mut self, configuration: &Configuration, revision: Index, nodes: Vec<String>) -> bool {
        let Configuration { cluster, before, .. } = *configuration;
        self.clusters = [cluster].into_iter().chain(before).collect();
        self.text = format!("{} {revision} {}", cluster.0, nodes.join(","));
        if nodes == self.nodes {
            return false;
        }
        self.nodes = nodes;
        self.changes += 1;
        true
    }

    /// The header with its line end, or nothing.
    pub(crate) fn header_line(&self) -> String {
        if self.text.is_empty() { String::new() } else { format!("Keva-Members: {}\r\n", self.text) }
    }

    /// The line for a watch.
    pub(crate) fn event_line(&self) -> String {
        format!("{}\n", json!({"event": "members", "members": self.text}))
    }
}
