//! What a starting node learns about its cluster from its working directory, and whether its settings fit that.

use crate::common::util::loopback::is_loopback;
use crate::node::raft::members::Configuration;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::{Index, Term};
use crate::node::replica::cluster::bootstrap::BootstrapConfig;

/// Whether the node has heard from a leader, but has stored none of its entries. The sign is a term without a vote:
/// had the node started that term, it would have voted for itself.
///
/// If such a node's settings list no other node, it has lost its disk and is rejoining its cluster, so it must not
/// found a second one.
pub(crate) fn has_begun_to_join(storage: &impl NodeStorage) -> bool {
    let hard_state = storage.hard_state();
    hard_state.term > Term(0) && hard_state.vote.is_none() && storage.last_index() == Index(0)
}

/// Refuses a working directory whose cluster does not match the settings of this node.
pub(crate) fn check_cluster(
    kept: &Configuration,
    wanted: &BootstrapConfig,
    is_alone: bool,
) -> Result<(), StorageError> {
    // With the options of a single node, the others could not reach it, and it would require no token.
    let is_mistake = is_alone && is_loopback(&wanted.own.address) && kept.members().len() > 1;
    if is_mistake
        && let Some(member) = kept.get(wanted.own.id)
        && !is_loopback(&member.address)
    {
        return Err(StorageError::Refused(format!(
            "{} belongs to a cluster, which knows it at {}: start it with --join or --config-file, as before",
            member.name, member.address
        )));
    }

    if is_alone
        && is_loopback(&wanted.own.address)
        && let [member] = kept.members()
        && !is_loopback(&member.address)
    {
        log::warn!(
            "this node now serves only its own host; if it should serve other hosts, stop it, and start it with \
             --join or --config-file"
        );
    }

    match (&kept.cluster_name, &wanted.cluster_name) {
        (Some(kept), Some(wanted)) if kept != wanted => Err(StorageError::Refused(format!(
            "the working directory holds data of the cluster '{kept}', but the configuration says \
             '{wanted}': use the directory of that cluster or an empty one, or change the name back"
        ))),
        _ => Ok(()),
    }
}
