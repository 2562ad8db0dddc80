//! Converts a node of keva.toml into a member of the Raft configuration.

use crate::common::config::NodeConfig;
use crate::common::limits::levels::{LEVEL, LEVEL_FIRST};
use crate::node::raft::members::Member;
use crate::node::raft::types::{NodeId, ProcessId};

impl NodeConfig {
    /// The node as a member with this node ID and process ID. Pass the default process ID for a node that has
    /// not been contacted yet.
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
            leads: self.leads,
            process_id,
            level_max: LEVEL,
            level_automatic: LEVEL_FIRST,
            is_separate: false,
        }
    }
}
