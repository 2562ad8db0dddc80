//! How many bytes the nodes have written to the disk, compared with what they had to write.

use std::time::Duration;

use super::Options;
use super::generator::{Keys, Kind};
use super::report::{is_making_snapshot, page};
use super::setup::{addresses, measure, role, usages, used_since, warm_up};
use super::table::{Table, mebibytes};
use super::usage::{Usage, directory_bytes};
use support::cluster::Cluster;
use support::metrics::Metrics;

/// After a start or a load, a node finishes its snapshot and makes the next file of its log.
const REST: Duration = Duration::from_secs(3);

pub fn amplification(options: &Options) {
    let mut cluster = options.cluster(3, "");
    single_writes(options, &mut cluster);
    under_load(options, &mut cluster);
    idle(options, &mut cluster);
}

/// Writes that come one at a time. Each costs at least one disk block.
fn single_writes(options: &Options, cluster: &mut Cluster) {
    let leader = cluster.leader();
    let title =
        "Bytes that a node has written (/proc/PID/io), per write of a value of 100 bytes, one per second";
    let mut table = Table::new(title, &["node", "bytes per write"]);
    let mut client = cluster.client(leader);
    // Waits for the work that follows a start.
    std::thread::sleep(REST);
    let before: Vec<Usage> = usages(cluster);
    for number in 0..options.idle_seconds {
        let answer = client.request("PUT", &format!("/v1/storage/key/slow/{number}"), &[], &[b'v'; 100]);
        assert_eq!(answer.map(|answer| answer.status).ok(), Some(200));
        std::thread::sleep(Duration::from_secs(1));
    }
    for (position, used) in used_since(cluster, before).into_iter().enumerate() {
        let each = used.dirtied_bytes / options.idle_seconds;
        table.row(vec![role(position, leader), each.to_string()]);
    }
    table.print();
}

/// Bytes of entries and of snapshots that a node has written since its start.
fn content(page: &Metrics) -> (f64, f64) {
    (page.value("keva_log_written_bytes_total"), page.value("keva_snapshot_written_bytes_total"))
}

/// All connections write as fast as they can, to enough keys that snapshots are large.
fn under_load(options: &Options, cluster: &mut Cluster) {
    let nodes = addresses(cluster);
    let plan = options.plan(nodes.clone(), Kind::Write, Keys::Shared(options.keys));
    warm_up(&plan, 2);
    let leader = cluster.leader();
    let pages_before: Vec<Metrics> = nodes.iter().map(|node| page(*node)).collect();
    let (outcome, cost) = measure(cluster, &plan);
    let title = format!(
        "Bytes that a node has written (/proc/PID/io) under full load, {:.0} writes of {} bytes per second for {} s, \
         and per byte of log entries and snapshots",
        outcome.rate(),
        options.value_bytes,
        options.seconds
    );
    let mut table = Table::new(&title, &["node", "entries", "snapshots", "written", "written / content"]);
    let mut total = 0.0;
    for (position, used) in cost.nodes.iter().enumerate() {
        let (log_before, snapshots_before) = content(&pages_before[position]);
        let (log, snapshots) = content(&page(nodes[position]));
        let (log, snapshots) = (log - log_before, snapshots - snapshots_before);
        let written = used.dirtied_bytes;
        total += log + snapshots;
        table.row(vec![
            role(position, leader),
            mebibytes(log as u64),
            mebibytes(snapshots as u64),
            mebibytes(written),
            format!("{:.2}", written as f64 / (log + snapshots)),
        ]);
    }
    if let Some(written) = cost.device_bytes {
        let ratio = format!("{:.2}", written as f64 / total);
        let name = "device, all processes".to_owned();
        table.row(vec![name, String::new(), String::new(), mebibytes(written), ratio]);
    }
    table.print();
}

/// No requests. The nodes are restarted first, so that they scrub their files during the measurement.
fn idle(options: &Options, cluster: &mut Cluster) {
    cluster.kill_at_once(&[0, 1, 2]);
    cluster.start_all();
    while (0..3).any(|position| is_making_snapshot(&page(cluster.client_address(position)))) {
        std::thread::sleep(REST);
    }
    std::thread::sleep(REST);
    let leader = cluster.leader();
    let before = usages(cluster);
    std::thread::sleep(Duration::from_secs(options.idle_seconds));
    let used = used_since(cluster, before);
    let title = format!(
        "Bytes that a node has written (/proc/PID/io) in {} s without a request, while it reads its files again to see \
         whether they are still right",
        options.idle_seconds
    );
    let mut table = Table::new(&title, &["node", "bytes", "directory"]);
    for (position, used) in used.iter().enumerate() {
        let directory = directory_bytes(cluster.node(position).working_directory());
        let written = used.dirtied_bytes;
        table.row(vec![role(position, leader), written.to_string(), mebibytes(directory)]);
    }
    table.print();
}
