//! What the working directories and the memory of the nodes do over a long time, and what snapshots cost.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Options;
use super::generator::{Keys, Kind, Outcome, Plan, run, run_without_errors};
use super::report::{is_making_snapshot, longest_turn, page, wait_while_making};
use super::setup::{addresses, usages};
use super::table::{Table, mebibytes, microseconds, seconds};
use super::usage::{Usage, directory_bytes};
use support::cluster::Cluster;
use support::metrics::Metrics;

/// The load runs in slices. The nodes are sampled between slices.
const SLICE: Duration = Duration::from_secs(2);
/// A node returns free memory to the system at least this often.
const TRIM_PAUSE: Duration = Duration::from_secs(10);
/// Rows of the series that is printed, however long it is.
const SERIES_ROWS: usize = 12;
/// No run here writes this much log, so no snapshot is taken.
const NO_SNAPSHOTS: &str = "[storage]\nsnapshot_log_size = \"64GiB\"\n";

/// The state of all nodes between two slices.
struct Sample {
    requests: usize,
    /// The largest working directory.
    directory_bytes: u64,
    /// The largest resident memory, of which the mapped files are not a part.
    memory_bytes: u64,
}

/// What a number of overwrites did.
struct Run {
    outcome: Outcome,
    series: Vec<Sample>,
}

/// The same overwrites with snapshots and without.
pub fn growth(options: &Options) {
    let title = format!(
        "{} overwrites of {} keys with {} bytes over {} connections; the largest of three nodes each time",
        options.overwrites, options.overwritten_keys, options.value_bytes, options.connections
    );
    let columns =
        ["", "per second", "p50", "p99", "max", "largest directory", "memory at half", "at the end"];
    let mut table = Table::new(&title, &columns);
    let mut series = Table::new("Over time, with snapshots", &["overwrites", "directory", "memory"]);
    // Without snapshots the directory grows all the time, so that run is a tenth of the other one.
    for (name, settings, requests) in
        [("with snapshots", "", options.overwrites), ("without", NO_SNAPSHOTS, options.overwrites / 10)]
    {
        let run = overwrite(options, settings, requests);
        let memory = |position: usize| mebibytes(run.series[position].memory_bytes);
        let largest = run.series.iter().map(|sample| sample.directory_bytes).max().unwrap_or_default();
        table.row(vec![
            name.to_owned(),
            format!("{:.0}", run.outcome.rate()),
            microseconds(run.outcome.percentile(0.5)),
            microseconds(run.outcome.percentile(0.99)),
            microseconds(run.outcome.percentile(1.0)),
            mebibytes(largest),
            memory(run.series.len() / 2),
            memory(run.series.len() - 1),
        ]);
        if settings.is_empty() {
            let step = run.series.len().div_ceil(SERIES_ROWS);
            for sample in run.series.iter().step_by(step) {
                series.row(vec![
                    sample.requests.to_string(),
                    mebibytes(sample.directory_bytes),
                    mebibytes(sample.memory_bytes),
                ]);
            }
        }
    }
    table.print();
    series.print();
}

fn overwrite(options: &Options, settings: &str, requests: usize) -> Run {
    let mut cluster = options.cluster(3, settings);
    let load = options.plan(addresses(&cluster), Kind::Write, Keys::Shared(options.overwritten_keys));
    let plan = Plan { duration: SLICE, ..load };
    let mut total = Outcome::default();
    let mut series = Vec::new();
    while total.latencies.len() < requests {
        let outcome = run_without_errors(&plan);
        total.elapsed += outcome.elapsed;
        total.latencies.extend(outcome.latencies);
        series.push(sample(&mut cluster, total.latencies.len()));
    }
    total.latencies.sort_unstable();
    Run { outcome: total, series }
}

fn sample(cluster: &mut Cluster, requests: usize) -> Sample {
    let directory_bytes = (0..3).map(|position| directory(cluster, position)).max().unwrap_or_default();
    let memory_bytes = usages(cluster).iter().map(|used| used.anonymous_bytes).max().unwrap_or_default();
    Sample { requests, directory_bytes, memory_bytes }
}

/// Many keys: a snapshot of all of them, a restart from it, and their deletion.
pub fn keys(options: &Options) {
    let mut cluster = options.cluster(3, "");
    let leader = cluster.leader();
    let title = format!("{} keys with {} bytes", options.keys, options.key_value_bytes);
    let mut table = Table::new(&title, &["of", "is"]);

    let plan = fill_plan(options, &cluster);
    let outcome = run_without_errors(&plan);
    table.row(vec!["writing them".into(), seconds(outcome.elapsed)]);

    let idle = snapshot_while_idle(options, &cluster, leader);
    let busy = snapshot_under_load(options, &cluster, leader);
    for (name, run) in [("idle", &idle), ("under load", &busy)] {
        table.row(vec![format!("a snapshot on the leader, {name}"), seconds(run.took)]);
        table.row(vec![format!("longest turn in that time, {name}"), run.making.clone()]);
        table.row(vec![format!("longest turn without a snapshot, {name}"), run.plain.clone()]);
    }
    table.row(vec![
        "longest stale read during the snapshot under load".into(),
        microseconds(busy.longest_read),
    ]);
    let memory = Usage::of(cluster.node(leader).pid());
    table.row(vec!["memory of the leader, without mapped files".into(), mebibytes(memory.anonymous_bytes)]);
    table.row(vec!["directory of the leader".into(), mebibytes(directory(&mut cluster, leader))]);

    let follower = cluster.others(leader)[0];
    cluster.node(follower).kill();
    let start = Instant::now();
    cluster.start_node(follower);
    cluster.wait_ready(follower);
    table.row(vec!["restart of a follower until it is ready".into(), seconds(start.elapsed())]);

    delete_all(&mut cluster, leader, &mut table);
    table.print();
}

/// Deletes all keys with one request, and adds what that costs and what is left.
fn delete_all(cluster: &mut Cluster, leader: usize, table: &mut Table) {
    let address = cluster.client_address(leader);
    let before = wait_while_making(address);
    let snapshot = |page: &Metrics| mebibytes(page.value("keva_snapshot_bytes") as u64);
    table.row(vec!["newest snapshot of the leader".into(), snapshot(&before)]);

    let start = Instant::now();
    let answer = cluster.client(leader).ask("DELETE", "/v1/storage/keys?all", &[], b"");
    assert_eq!(answer.status, 200, "{}", answer.text());
    table.row(vec!["deleting all keys at once".into(), seconds(start.elapsed())]);
    table.row(vec!["longest turn in that time".into(), longest_turn(&before, &page(address), "none")]);

    std::thread::sleep(TRIM_PAUSE);
    let after = wait_while_making(address);
    let memory = Usage::of(cluster.node(leader).pid());
    table.row(vec!["afterwards: versions kept".into(), after.value("keva_history_versions").to_string()]);
    table.row(vec!["afterwards: memory of the leader".into(), mebibytes(memory.anonymous_bytes)]);
    table.row(vec!["afterwards: its newest snapshot".into(), snapshot(&after)]);
}

/// One write of every key. The run ends when all keys are written.
pub fn fill_plan(options: &Options, cluster: &Cluster) -> Plan {
    let plan = options.plan(addresses(cluster), Kind::Write, Keys::Each(options.keys));
    Plan { value_bytes: options.key_value_bytes, duration: Duration::MAX, ..plan }
}

/// A snapshot of the leader, watched.
struct SnapshotRun {
    took: Duration,
    /// The longest turn of the leader while it made the snapshot.
    making: String,
    /// The longest turn with the same load and no snapshot.
    plain: String,
    longest_read: Duration,
}

/// Overwrites keys until the leader has begun a snapshot, and then leaves it alone until the snapshot is there.
fn snapshot_while_idle(options: &Options, cluster: &Cluster, leader: usize) -> SnapshotRun {
    let address = cluster.client_address(leader);
    let duration = Duration::from_millis(50);
    let plan = Plan { keys: Keys::Shared(options.keys), duration, ..fill_plan(options, cluster) };
    wait_while_making(address);
    while !is_making_snapshot(&page(address)) {
        run(&plan);
    }
    let before = page(address);
    assert!(is_making_snapshot(&before), "the snapshot was ready before the load had ended: take more keys");
    let start = Instant::now();
    let after = wait_while_making(address);
    let took = start.elapsed();
    std::thread::sleep(Duration::from_secs(options.seconds));
    let making = longest_turn(&before, &after, "making");
    let plain = longest_turn(&after, &page(address), "none");
    SnapshotRun { took, making, plain, longest_read: Duration::ZERO }
}

/// Overwrites keys until the leader has begun and ended a snapshot, and reads from it all the time.
fn snapshot_under_load(options: &Options, cluster: &Cluster, leader: usize) -> SnapshotRun {
    let address = cluster.client_address(leader);
    let plan = Plan { keys: Keys::Shared(options.keys), duration: SLICE, ..fill_plan(options, cluster) };
    let reads = options.plan(vec![address], Kind::StaleRead, Keys::Shared(options.keys));
    let stale = Plan { connections: 1, value_bytes: 0, duration: Duration::from_millis(100), ..reads };

    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            while !done.load(Ordering::SeqCst) {
                run(&plan);
            }
        });
        let before = wait_while_making(address);
        while !is_making_snapshot(&page(address)) {
            run(&stale);
        }
        let start = Instant::now();
        let mut longest_read = Duration::ZERO;
        let after = loop {
            longest_read = longest_read.max(run(&stale).percentile(1.0));
            let page = page(address);
            if !is_making_snapshot(&page) {
                break page;
            }
        };
        let took = start.elapsed();
        done.store(true, Ordering::SeqCst);
        load.join().expect("the load does not fail");
        let longest = |snapshot| longest_turn(&before, &after, snapshot);
        SnapshotRun { took, making: longest("making"), plain: longest("none"), longest_read }
    })
}

fn directory(cluster: &mut Cluster, position: usize) -> u64 {
    directory_bytes(cluster.node(position).working_directory())
}

/// A follower comes back with an empty disk while clients write.
pub fn rejoin(options: &Options) {
    let mut cluster = options.cluster(3, "");
    let leader = cluster.leader();
    let fill = fill_plan(options, &cluster);
    run(&fill);
    let follower = cluster.others(leader)[0];
    let other = cluster.others(leader)[1];
    let plan = Plan {
        nodes: vec![cluster.client_address(leader), cluster.client_address(other)],
        keys: Keys::Shared(options.keys),
        duration: Duration::from_secs(1),
        ..fill
    };

    let _warm_up = run(&plan);
    let normal = run(&Plan { duration: Duration::from_secs(options.seconds), ..plan.clone() });
    cluster.node(follower).kill();
    let two_nodes = run(&Plan { duration: Duration::from_secs(options.seconds), ..plan.clone() });
    std::fs::remove_dir_all(cluster.node(follower).working_directory()).expect("the directory is there");
    let start = Instant::now();
    cluster.start_node(follower);
    let mut meanwhile = Outcome::default();
    loop {
        let outcome = run(&plan);
        meanwhile.elapsed += outcome.elapsed;
        meanwhile.latencies.extend(outcome.latencies);
        if cluster.is_ready(follower) {
            break;
        }
        assert!(
            start.elapsed() < Duration::from_secs(300),
            "the node does not come back: {}",
            cluster.node(follower).log_tail()
        );
    }
    let back = start.elapsed();
    let title = format!(
        "A follower loses its disk with {} keys of {} bytes in the cluster, under full write load through the others",
        options.keys, options.key_value_bytes
    );
    let mut table = Table::new(&title, &["", "writes per second"]);
    table.row(vec!["three nodes".into(), format!("{:.0}", normal.rate())]);
    table.row(vec!["two nodes".into(), format!("{:.0}", two_nodes.rate())]);
    table.row(vec!["while the third is restored".into(), format!("{:.0}", meanwhile.rate())]);
    table.row(vec!["of three nodes".into(), format!("{:.0} %", 100.0 * meanwhile.rate() / normal.rate())]);
    table.row(vec!["back as a voter after".into(), seconds(back)]);
    table.print();
}
