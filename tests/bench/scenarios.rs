//! The default parts of the report.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::Options;
use super::disk::sync_times;
use super::generator::{Keys, Kind, Outcome, Plan, REQUESTS_PER_CONNECTION, percentile, run_without_errors};
use super::setup::{Cost, addresses, measure, role, usages, used_since, warm_up};
use super::table::{Table, mebibytes, microseconds, milliseconds};
use super::usage::peer_total;
use support::failover::{StopMethod, describe, run_round};
use support::launch;

/// The latency is measured in this many slices, each with its own measurement of the disk.
const LATENCY_SLICES: u32 = 5;
/// Keys that the latency part writes and reads.
const LATENCY_KEYS: usize = 64;
/// Syncs that measure the disk before each slice.
const DISK_SYNCS_PER_SLICE: usize = 200;

pub fn throughput(options: &Options) {
    let mut cluster = options.cluster(3, "");
    let leader = cluster.leader();
    let everywhere: Vec<SocketAddr> = addresses(&cluster);
    let one_follower = cluster.others(leader)[0];
    let targets = [
        ("all nodes", everywhere),
        ("leader only", vec![cluster.client_address(leader)]),
        ("one follower", vec![cluster.client_address(one_follower)]),
    ];
    let title = format!(
        "{} keep-alive connections, {}-byte values, {} s each; processor and disk of all three nodes together \
         (device: everything that was written to the disk, by any process)",
        options.connections, options.value_bytes, options.seconds
    );
    let columns = [
        "",
        "per second",
        "p50",
        "p99",
        "max",
        "CPU/request",
        "CPU busy",
        "device bytes/request",
        "dirtied bytes/request",
        "RSS per node",
    ];
    // On a slow machine, the measured writes do not reach every key that is read.
    let keys = options.connections * REQUESTS_PER_CONNECTION;
    let fill = options.plan(addresses(&cluster), Kind::Write, Keys::Each(keys));
    run_without_errors(&Plan { duration: Duration::MAX, ..fill });

    let mut table = Table::new(&title, &columns);
    for (name, nodes) in targets {
        for kind in [Kind::Write, Kind::Read] {
            let plan = options.plan(nodes.clone(), kind, Keys::Shared(keys));
            warm_up(&plan, 1);
            let (outcome, cost) = measure(&mut cluster, &plan);
            let what = if kind == Kind::Write { "writes" } else { "reads" };
            table.row(throughput_row(&format!("{what}, {name}"), &outcome, &cost));
        }
    }
    table.print();
}

fn throughput_row(name: &str, outcome: &Outcome, cost: &Cost) -> Vec<String> {
    let requests = u32::try_from(outcome.latencies.len()).expect("fewer than four billion").max(1);
    let processor: Duration = cost.nodes.iter().map(|one| one.processor).sum();
    let dirtied: u64 = cost.nodes.iter().map(|one| one.dirtied_bytes).sum();
    let memory: Vec<String> = cost.nodes.iter().map(|one| mebibytes(one.memory_bytes)).collect();
    let device =
        cost.device_bytes.map_or("unknown".to_owned(), |bytes| (bytes / u64::from(requests)).to_string());
    vec![
        name.to_owned(),
        format!("{:.0}", outcome.rate()),
        microseconds(outcome.percentile(0.5)),
        microseconds(outcome.percentile(0.99)),
        microseconds(outcome.percentile(1.0)),
        microseconds(processor / requests),
        format!("{:.0} %", 100.0 * processor.as_secs_f64() / outcome.elapsed.as_secs_f64()),
        device,
        (dirtied / u64::from(requests)).to_string(),
        memory.join(" "),
    ]
}

/// The disk and the nodes are measured in turns, because the disk's speed changes with other load on the machine.
pub fn latency(options: &Options) {
    let mut cluster = options.cluster(3, "");
    let leader = cluster.leader();
    let follower = cluster.others(leader)[0];
    let directory = cluster.directory().to_owned();
    let mut disk = Vec::new();
    let mut rows = [
        ("write through the leader", leader, Kind::Write, Vec::new()),
        ("read through the leader", leader, Kind::Read, Vec::new()),
        ("write through a follower", follower, Kind::Write, Vec::new()),
        ("read through a follower", follower, Kind::Read, Vec::new()),
    ];
    // A short slice on a slow machine does not write every key that the next slice reads.
    let fill = options.plan(vec![cluster.client_address(leader)], Kind::Write, Keys::Each(LATENCY_KEYS));
    run_without_errors(&Plan { connections: 1, duration: Duration::MAX, ..fill });
    for _ in 0..LATENCY_SLICES {
        for (_, position, kind, latencies) in &mut rows {
            let times = sync_times(&directory, DISK_SYNCS_PER_SLICE);
            disk.extend(times.unwrap_or_else(|error| panic!("{}: {error}", directory.display())));
            let plan =
                options.plan(vec![cluster.client_address(*position)], *kind, Keys::Shared(LATENCY_KEYS));
            let plan = Plan { connections: 1, duration: plan.duration / LATENCY_SLICES, ..plan };
            let outcome = run_without_errors(&plan);
            latencies.extend(outcome.latencies);
        }
    }
    let title = format!(
        "One connection, {}-byte values, one request after the other, {} s each",
        options.value_bytes, options.seconds
    );
    let mut table = Table::new(&title, &["", "p10", "p50", "p99", "max", "p50 / disk p50"]);
    disk.sort_unstable();
    let disk_p50 = percentile(&disk, 0.5);
    let mut row = |name: &str, latencies: &mut Vec<Duration>| {
        latencies.sort_unstable();
        let p50 = percentile(latencies, 0.5);
        table.row(vec![
            name.to_owned(),
            microseconds(percentile(latencies, 0.1)),
            microseconds(p50),
            microseconds(percentile(latencies, 0.99)),
            microseconds(percentile(latencies, 1.0)),
            format!("{:.2}", p50.as_secs_f64() / disk_p50.as_secs_f64()),
        ]);
    };
    row("disk: write 4 KiB, fdatasync", &mut disk.clone());
    for (name, _, _, mut latencies) in rows {
        row(name, &mut latencies);
    }
    table.print();
}

pub fn idle(options: &Options) {
    let mut cluster = options.cluster(3, "");
    let peers: Vec<SocketAddr> = (0..3).map(|position| cluster.peer_address(position)).collect();
    let segments = || peer_total(&peers, "data_segs_out:");
    // Waits for the work that follows a start.
    std::thread::sleep(Duration::from_secs(2));
    let (before, segments_before) = (usages(&mut cluster), segments());
    let start = Instant::now();
    std::thread::sleep(Duration::from_secs(options.idle_seconds));
    let seconds = start.elapsed().as_secs_f64();
    let (used, segments_after) = (used_since(&mut cluster, before), segments());

    let title = format!("Idle for {seconds:.0} s");
    let mut table = Table::new(&title, &["", "CPU", "dirtied bytes", "RSS"]);
    let leader = cluster.leader();
    for (position, used) in used.into_iter().enumerate() {
        table.row(vec![
            role(position, leader),
            format!("{:.3} %", 100.0 * used.processor.as_secs_f64() / seconds),
            used.dirtied_bytes.to_string(),
            mebibytes(used.memory_bytes),
        ]);
    }
    table.print();
    match segments_before.zip(segments_after) {
        Some((before, after)) => {
            let rate = after.saturating_sub(before) as f64 / seconds;
            println!(
                "  messages between the nodes, all together: {rate:.1} per second (TCP segments with data)"
            );
        }
        None => {
            println!("  messages between the nodes: not counted, because `ss` (iproute2) is not installed");
        }
    }
}

pub fn failover(options: &Options) {
    let mut cluster = options.cluster(3, "");
    let title = "Leader gone while clients write through every node, default settings: the longest pause that a client \
                 of another node saw, and its errors";
    let mut table = Table::new(title, &["", "errors", "pauses"]);
    for (name, stop_method) in [("kill -9", StopMethod::Kill), ("SIGTERM", StopMethod::Terminate)] {
        let mut gaps = Vec::new();
        let mut errors = 0;
        for number in 0..options.rounds {
            let round = run_round(&mut cluster, stop_method, &format!("{stop_method:?}/{number}"));
            errors += round.bystander_failures().count();
            gaps.push(round.longest_gap());
        }
        if gaps.is_empty() {
            continue;
        }
        let each: Vec<String> = gaps.iter().map(|gap| milliseconds(*gap)).collect();
        table.row(vec![name.to_owned(), errors.to_string(), describe(gaps)]);
        println!("\n{name}, round by round: {}", each.join(", "));
    }
    table.print();
}

pub fn size(options: &Options) {
    let program = launch::program();
    let bytes = std::fs::metadata(program).map_or(0, |metadata| metadata.len());
    let mut cluster = options.cluster(3, "");
    std::thread::sleep(Duration::from_secs(2));
    let memory: Vec<String> = usages(&mut cluster).iter().map(|used| mebibytes(used.memory_bytes)).collect();
    let mut table = Table::new("Size", &["of", "is"]);
    table.row(vec!["program".to_owned(), format!("{bytes} bytes ({})", mebibytes(bytes))]);
    table.row(vec!["memory of an idle node (RSS)".to_owned(), memory.join(" ")]);
    table.print();
}
