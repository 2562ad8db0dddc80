//! Tells a client with a token where the members are, so that it can follow its cluster.
//!
//! The list comes with the response to any request that has the header `Keva-Members`, so it costs no round
//! trip. A watch has only one response, and gets each later list as an event.

use serde_json::json;

use crate::node::api::auth::client_rights::ClientRights;
use crate::node::http::head::RequestHead;
use crate::node::raft::types::{ClusterId, Index};

/// The members, as this node has last published them.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberList {
    nodes: Vec<String>,
    /// The value of the header `Keva-Members`. Empty until this node has a cluster.
    text: String,
    /// How often `nodes` has changed.
    pub(crate) changes: u64,
}

impl MemberList {
    /// Whether the request asks for the list of members, and has a token. Any token is enough, as for the status, which
    /// shows the same addresses.
    pub(crate) fn is_asked_for(head: &RequestHead<'_, '_>, client_rights: &ClientRights) -> bool {
        client_rights.has_token() && head.values("keva-members").next().is_some()
    }

    /// Replaces the list. `revision` lets a client ignore a node that is behind. Returns whether the nodes have
    /// changed.
    pub(crate) fn set(&mut self, cluster: ClusterId, revision: Index, nodes: Vec<String>) -> bool {
        self.text = format!("{} {revision} {}", cluster.0, nodes.join(","));
        if nodes == self.nodes {
            return false;
        }
        self.nodes = nodes;
        self.changes += 1;
        true
    }

    /// The header `Keva-Members` with its line end. Empty if there is no list yet.
    pub(crate) fn header_line(&self) -> String {
        if self.text.is_empty() { String::new() } else { format!("Keva-Members: {}\r\n", self.text) }
    }

    /// The list as a line in the stream of a watch.
    pub(crate) fn event_line(&self) -> String {
        format!("{}\n", json!({"event": "members", "members": self.text}))
    }
}
