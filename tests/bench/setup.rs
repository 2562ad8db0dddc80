//! The clusters and loads that the parts of the report share.

use std::net::SocketAddr;
use std::time::Duration;

use super::Options;
use super::generator::{Keys, Kind, Outcome, Plan, run, run_without_errors};
use super::usage::{Usage, device_bytes};
use support::cluster::{Cluster, ClusterOptions};

impl Options {
    /// Starts a cluster in the directory that is measured.
    pub fn cluster(&self, nodes: usize, settings: &str) -> Cluster {
        Cluster::start_with(&self.cluster_options(nodes, settings))
    }

    /// The options for such a cluster.
    pub fn cluster_options(&self, nodes: usize, settings: &str) -> ClusterOptions {
        let parent_directory = self.directory.clone();
        ClusterOptions { parent_directory, ..ClusterOptions::new(nodes).settings(settings) }
    }

    /// A load with the connections, value size and duration from the command line.
    pub fn plan(&self, nodes: Vec<SocketAddr>, kind: Kind, keys: Keys) -> Plan {
        let duration = Duration::from_secs(self.seconds);
        Plan { nodes, connections: self.connections, kind, keys, value_bytes: self.value_bytes, duration }
    }
}

/// The client addresses of all nodes.
pub fn addresses(cluster: &Cluster) -> Vec<SocketAddr> {
    (0..cluster.len()).map(|position| cluster.client_address(position)).collect()
}

/// The totals of each node since its start.
pub fn usages(cluster: &mut Cluster) -> Vec<Usage> {
    (0..cluster.len()).map(|position| Usage::of(cluster.node(position).pid())).collect()
}

/// What each node has used since `before`.
pub fn used_since(cluster: &mut Cluster, before: Vec<Usage>) -> Vec<Usage> {
    usages(cluster).into_iter().zip(before).map(|(after, before)| after - before).collect()
}

/// A node's name and role, for a table.
pub fn role(position: usize, leader: usize) -> String {
    let role = if position == leader { "leader" } else { "follower" };
    format!("host{} ({role})", position + 1)
}

/// Runs the plan briefly, to warm up connections, the page cache and the processor.
pub fn warm_up(plan: &Plan, seconds: u64) {
    run(&Plan { duration: Duration::from_secs(seconds), ..plan.clone() });
}

/// What a run has cost.
pub struct Cost {
    pub nodes: Vec<Usage>,
    /// Bytes written to the block device that holds the data, if that is known.
    pub device_bytes: Option<u64>,
}

/// Runs the plan, and measures what it costs.
pub fn measure(cluster: &mut Cluster, plan: &Plan) -> (Outcome, Cost) {
    let (before, device_before) = (usages(cluster), device_bytes(cluster.directory()));
    let outcome = run_without_errors(plan);
    let nodes = used_since(cluster, before);
    let device = device_before.zip(device_bytes(cluster.directory()));
    (outcome, Cost { nodes, device_bytes: device.map(|(before, after)| after.saturating_sub(before)) })
}
