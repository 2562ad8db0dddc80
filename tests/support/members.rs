//! Configurations for tests: nodes with small IDs, named n1, n2 and so on.

use keva::common::limits::levels::{LEVEL, LEVEL_FIRST};
use keva::node::raft::members::{Configuration, Member, Membership, first_entry};
use keva::node::raft::types::{ClusterId, Incarnation, Index, NodeId, ProcessId};
use keva::node::replica::cluster::bootstrap::{BootstrapConfig, PeerInfo};

/// A node with a vote.
pub fn member(id: NodeId, wait_time_ms: u64) -> Member {
    Member {
        id,
        name: id.to_string(),
        address: format!("host-{id}"),
        keva_port: 1,
        user_port: 2,
        wait_time_ms,
        votes: true,
        may_vote: true,
        leads: true,
        process_id: ProcessId { incarnation: Incarnation(1), process: 1 },
        level_max: LEVEL,
        level_automatic: LEVEL_FIRST,
        is_separate: false,
    }
}

/// A cluster in which the nodes 1 to `count` vote.
pub fn voters(count: u64, wait_time_ms: u64) -> Configuration {
    Configuration::new(ClusterId(7), None, (1..=count).map(|id| member(NodeId(id), wait_time_ms)).collect())
}

/// What a member of this cluster announces.
pub fn membership(cluster: u64) -> Option<Membership> {
    Some(Membership { cluster: ClusterId(cluster), before: None, level: 1, listed: Index(1), list_crc: 0 })
}

/// The greeting of a node that names no cluster, and founds none.
pub fn peer_info(member: Member) -> PeerInfo {
    PeerInfo {
        member,
        seen_at: "here".into(),
        membership: None,
        digest: 0,
        claim: None,
        has_lost_data: false,
    }
}

/// The bootstrap settings of a node of this cluster. It waits for the other nodes without a time limit.
pub fn bootstrap(id: NodeId, configuration: &Configuration) -> BootstrapConfig {
    let (own, others) = configuration.members().iter().cloned().partition::<Vec<Member>, _>(|it| it.id == id);
    BootstrapConfig {
        own: own.into_iter().next().expect("it is one of them"),
        others,
        read_only: Vec::new(),
        join_list: Vec::new(),
        cluster_name: None,
        cluster: configuration.cluster,
        pause_ms: u64::MAX,
        has_lost_data: false,
    }
}

/// The state in a snapshot, which follows the configuration entry.
pub fn state_bytes(snapshot: &[u8]) -> &[u8] {
    &snapshot[first_entry(snapshot).map_or(0, |members| members.bytes().len())..]
}
