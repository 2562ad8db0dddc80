//! Refuses a request that is meant for another cluster. Checking the token is not enough for that, because a restored
//! copy of a cluster has the same secret and the same tokens.

use crate::common::limits::revisions::RECOVERY_LEAP;
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::raft::members::Membership;
use crate::node::raft::types::ClusterId;

const OTHER_CLUSTER: &str = "other-cluster";

/// The header `Keva-Cluster` of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ExpectedCluster {
    /// The client accepts any cluster, and only asks for its ID.
    Any,
    Only(ClusterId),
}

impl ExpectedCluster {
    pub(crate) fn of(head: &RequestHead<'_, '_>) -> Result<Option<ExpectedCluster>, Problem> {
        let Some(value) = head.single("keva-cluster")? else { return Ok(None) };
        let text = String::from_utf8_lossy(value);
        if text == "?1" {
            return Ok(Some(ExpectedCluster::Any));
        }
        match u64::from_str_radix(&text, 16) {
            Ok(id) => Ok(Some(ExpectedCluster::Only(ClusterId(id)))),
            // A typo must not turn the check off.
            Err(_) => {
                let detail = "Keva-Cluster must be ?1, or one ID, as in the field cluster of /v1/cluster";
                Err(Problem::bad_request("bad-cluster", detail))
            }
        }
    }
}

/// The cluster of this node, once it has one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnCluster(pub(crate) Option<Membership>);

impl OwnCluster {
    /// This cluster, if it is not the one that the client expects. A cluster that was recovered from `expected` counts
    /// as the expected one.
    fn other_than(self, expected: ClusterId) -> Option<Membership> {
        let own = self.0?;
        if own.cluster == expected || own.before == Some(expected) { None } else { Some(own) }
    }

    /// Refuses a request that names another cluster. The refusal has a revision of this cluster, from which the client
    /// can tell whether it was restored.
    pub(crate) fn check(self, expected: ClusterId) -> Result<(), Problem> {
        let Some(Membership { cluster, listed, .. }) = self.other_than(expected) else { return Ok(()) };
        let advice = if listed.0 >= RECOVERY_LEAP {
            "such as a restored copy; to use that one, name the node with --endpoint"
        } else {
            "which was neither restored nor recovered; start your cluster, or see keva help backup. If you have \
             started from scratch, delete the client's folder ~/.cache/keva, and start the client again"
        };
        let detail = format!("this node is in another cluster ({cluster}, not {expected}), {advice}");
        Err(Problem::new(Status::MISDIRECTED_REQUEST, OTHER_CLUSTER, detail).at(listed))
    }

    /// Refuses a request if this node has no cluster yet. If the request waited instead, it might run in a newly
    /// founded cluster, and not in the one that its client expects.
    pub(crate) fn check_exists(self) -> Result<(), Problem> {
        if self.0.is_some() {
            return Ok(());
        }
        let detail = "this node has no cluster yet, so the request had no effect; try another node, or try \
                      again later";
        Err(Problem::new(Status::SERVICE_UNAVAILABLE, "no-cluster", detail))
    }

    /// Refuses a request whose header `Keva-Members` names another cluster: the client has learned this address from
    /// that cluster. Root's token is valid in each cluster with the same secret, so it does not show that this one is
    /// meant. A stored token does, because a cluster that was restored from a backup has it too.
    pub(crate) fn check_learned(
        self,
        head: &RequestHead<'_, '_>,
        client_rights: &ClientRights,
    ) -> Result<(), Problem> {
        let value = head.values("keva-members").next().unwrap_or_default();
        let Ok(expected) = String::from_utf8_lossy(value).parse().map(ClusterId) else { return Ok(()) };
        if self.other_than(expected).is_none() || client_rights.stored_name().is_some() {
            return Ok(());
        }
        let detail = "the client has learned this address from another cluster; update the nodes in the access \
                      file, or name the node with --endpoint";
        Err(Problem::new(Status::MISDIRECTED_REQUEST, OTHER_CLUSTER, detail))
    }

    /// The header `Keva-Cluster` with its line end. Empty if this node has no cluster yet.
    pub(crate) fn header_line(self) -> String {
        match self.0 {
            Some(Membership { cluster, before: Some(before), .. }) => {
                format!("Keva-Cluster: {cluster} {before}\r\n")
            }
            Some(Membership { cluster, .. }) => format!("Keva-Cluster: {cluster}\r\n"),
            None => String::new(),
        }
    }
}
