//! Waits for the disks of real nodes.
//!
//! A node applies an entry as soon as any majority has synced it. So its answers do not prove what its own directory has.

use super::cluster::{Cluster, wait_until};
use super::metrics::Metrics;

/// Waits until each node's disk has all entries that any node has by now.
pub fn wait_all_synced(cluster: &Cluster) {
    let mut last_index = f64::INFINITY;
    wait_until("the disks of all nodes", || {
        let pages: Vec<Metrics> = (0..cluster.len()).map(|node| scrape(cluster, node)).collect();
        let longest = pages.iter().map(|page| page.value("keva_log_last_index")).fold(0.0, f64::max);
        // A new leader may drop entries that were not committed.
        last_index = last_index.min(longest);
        pages.iter().all(|page| page.value("keva_synced_index") >= last_index)
    });
}

fn scrape(cluster: &Cluster, node: usize) -> Metrics {
    let answer = cluster.client(node).request("GET", "/metrics", &[], b"").expect("the node answers");
    assert_eq!(answer.status, 200, "{}", answer.text());
    Metrics::parse(&answer.text())
}
