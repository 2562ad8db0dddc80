//! Starts a real node with a disk in memory and without a network.

use keva::common::config::Config;
use keva::common::util::time::Millis;
use keva::node::replica::replica::{Replica, ReplicaConfig};
use keva::node::server::node::Node;
use keva::node::server::{BatchSizes, NodeSetup};

use crate::memory_storage::MemoryStorage;
use crate::pipe::Pipe;

/// The most client connections of such a node.
pub const CONNECTIONS_MAX: usize = 100;

/// The server takes its settings from the first node of `settings`. The replica is made from `config` instead,
/// which can name the founders of the cluster.
pub fn start(
    now: Millis,
    settings: &Config,
    config: ReplicaConfig,
    storage: MemoryStorage,
) -> Node<MemoryStorage> {
    let own = &config.bootstrap.own;
    let setup = NodeSetup {
        config: settings,
        node: &settings.nodes[0],
        storage: MemoryStorage::default(),
        id: own.id,
        process_id: own.process_id,
        has_lost_data: false,
        seed: own.id.0,
        batch_sizes: BatchSizes::default(),
    };
    let mut node = Node::new(now, setup, Box::new(Pipe::default()), CONNECTIONS_MAX).expect("memory works");
    node.replica = Replica::new(config, storage, now).expect("memory works");
    node
}
