//! Measures a cluster on this machine: throughput, latency, idle cost, failover pauses, size.
//!
//! `scripts/bench.sh` builds and runs it. The nodes and the clients share the machine.

#![allow(unreachable_pub, reason = "modules of one program")]

mod amplification;
mod background;
mod beside;
mod busy;
mod delay_line;
mod disk;
mod etcd;
mod generator;
mod growth;
mod hand_overs;
mod listing;
mod lock_client;
mod memory;
mod neighbors;
mod network;
mod patroni;
mod protocol;
mod renewals;
mod report;
mod running_command;
mod scenarios;
mod services;
mod setup;
mod silence;
mod silent_endpoint;
mod silent_leader;
mod silent_locks;
mod slow_disk;
mod slow_link;
mod steadiness;
mod store;
mod swarm;
mod table;
mod threads;
mod transport;
mod usage;
mod watchers;
mod wear;
mod writer;

use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, ValueEnum};

use store::{Links, Other};

/// One part of the report.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Part {
    /// Writes and reads per second over many connections, and what they cost.
    Throughput,
    /// One connection, one write after the other, against the disk's own speed.
    Latency,
    /// Processor, disk and messages without requests.
    Idle,
    /// Pauses of clients when the leader is killed and when it is asked to stop.
    Failover,
    /// The program on disk and in memory.
    Size,
    /// Overwrites for a long time: working directory and memory, and what snapshots cost.
    Growth,
    /// Many keys: snapshot and the longest turns meanwhile, restart, memory, and deleting them all.
    Keys,
    /// A follower loses its disk under load.
    Rejoin,
    /// Bytes written to the disk: by single writes, one per second; under full load; when idle.
    Amplification,
    /// Listing, counting and deleting many keys, and what other clients notice of it.
    Listing,
    /// Very many watchers: memory, processor time, and the latency of events.
    Watchers,
    /// Beside etcd or another Keva: the throughput with TLS, encryption between the nodes, and a stored token.
    Encrypted,
    /// Beside Redis: the memory that many keys take.
    Memory,
    /// Beside etcd: the time of a write and of a read, with slow syncs. It runs only if it is named.
    SlowDisk,
    /// Beside etcd: restoring and listing many keys at a follower, with the nodes 30 ms apart.
    SlowLink,
    /// Beside etcd: many contenders for one lock.
    HandOvers,
    /// Beside etcd: the time of a renewal compared with a read, even with slow syncs.
    Renewals,
    /// Beside etcd: bytes that a held lock and idle Patronis write in a day.
    Wear,
    /// The pause of a write when the leader goes silent; also beside etcd or another Keva.
    SilentLeader,
    /// The delay of commands and watches whose first endpoint is silent.
    SilentEndpoint,
    /// Commands under `keva lock` that a silent leader stops.
    SilentLocks,
    /// Elections while disks, links or hosts are slow.
    Steadiness,
    /// Traffic and disk writes without clients, and with one `keva lock`; also beside another Keva.
    Background,
    /// The time of a verdict on 100 services, and the disk writes of ten idle ones.
    Services,
    /// The throughput while other programs use the processors or the disk.
    Busy,
}

/// The parts that run unless others are named.
const USUAL_PARTS: [Part; 5] = [Part::Throughput, Part::Latency, Part::Idle, Part::Failover, Part::Size];
/// The parts that run only beside etcd.
const ETCD_PARTS: [Part; 4] = [Part::SlowLink, Part::HandOvers, Part::Renewals, Part::Wear];
/// The parts that set packet rules. They run only if they are named, because not every user may create a namespace.
const NAMESPACE_PARTS: [Part; 4] =
    [Part::SilentLeader, Part::SilentEndpoint, Part::SilentLocks, Part::Steadiness];

/// Measures a cluster of three Keva nodes on this machine and prints a report.
#[derive(Clone, Debug, Parser)]
#[command(name = "bench.sh", version)]
struct Options {
    /// Only these parts of the report
    #[arg(long, value_delimiter = ',', value_enum)]
    only: Vec<Part>,
    /// Instead of the report: Keva beside these stores
    #[arg(long, value_delimiter = ',', value_enum)]
    beside: Vec<Other>,
    /// Instead of the report: Keva's throughput beside that of this program
    #[arg(long)]
    beside_keva: Option<PathBuf>,
    /// Seconds per measurement under load
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Seconds per measurement without requests
    #[arg(long, default_value_t = 60)]
    idle_seconds: u64,
    /// Seconds in which the wear, background and services parts count bytes
    #[arg(long, default_value_t = wear::PERIOD_SECONDS)]
    wear_seconds: u64,
    /// Seconds for each condition of the steadiness part
    #[arg(long, default_value_t = 600)]
    steady_seconds: u64,
    /// Only these conditions of the steadiness part
    #[arg(long, value_delimiter = ',', value_enum)]
    conditions: Vec<steadiness::Condition>,
    /// Only these neighbors of the busy part
    #[arg(long, value_delimiter = ',', value_enum)]
    neighbors: Vec<neighbors::Neighbor>,
    /// Commands of the silent-locks part that each hold a lock
    #[arg(long, default_value_t = 60)]
    holders: usize,
    /// Client connections
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Length of the values in bytes
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// How often the leader fails in each way
    #[arg(long, default_value_t = 20)]
    rounds: usize,
    /// Overwrites of the growth part
    #[arg(long, default_value_t = 1_000_000)]
    overwrites: usize,
    /// Keys that the growth part overwrites
    #[arg(long, default_value_t = 1_000)]
    overwritten_keys: usize,
    /// Keys of the keys, memory, rejoin, amplification and listing parts
    #[arg(long, default_value_t = 1_000_000)]
    keys: usize,
    /// Length of their values in bytes
    #[arg(long, default_value_t = 100)]
    key_value_bytes: usize,
    /// Keys of the slow-link part
    #[arg(long, default_value_t = 100_000)]
    slow_link_keys: usize,
    /// Clients of the watchers part that watch unchanging keys
    #[arg(long, default_value_t = 5_000)]
    watchers: usize,
    /// Clients of the watchers part that all see every write
    #[arg(long, default_value_t = 1_000)]
    followers: usize,
    /// The nodes keep their data in a scratch directory in here; its file system is what is measured
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    directory: PathBuf,
    /// Given by cargo
    #[arg(long, hide = true)]
    bench: bool,
}

impl Options {
    /// Whether Keva is compared with another store or program.
    fn is_beside(&self) -> bool {
        !self.beside.is_empty() || self.beside_keva.is_some()
    }
}

fn main() {
    if !std::env::args().any(|argument| argument == "--bench") {
        // `cargo test --all-targets` runs benchmarks too, to see that they start, and with options of its own.
        return;
    }
    let options = Options::parse();
    let parts = parts(&options);
    if parts.iter().any(|part| NAMESPACE_PARTS.contains(part)) {
        support::network::isolate_program();
    }
    println!("{}", machine());
    if let Some(program) = std::env::var_os("KEVA_BIN") {
        println!("Measured instead of that version: {}", program.display());
    }
    for other in &options.beside {
        println!("{}", other.version());
    }

    for part in parts {
        match part {
            Part::Throughput if options.is_beside() => beside::throughput(&options, Links::Plain),
            Part::Throughput => scenarios::throughput(&options),
            Part::Latency => scenarios::latency(&options),
            Part::Idle => scenarios::idle(&options),
            Part::Failover => scenarios::failover(&options),
            Part::Size => scenarios::size(&options),
            Part::Growth => growth::growth(&options),
            Part::Keys => growth::keys(&options),
            Part::Rejoin => growth::rejoin(&options),
            Part::Amplification => amplification::amplification(&options),
            Part::Listing => listing::listing(&options),
            Part::Watchers => watchers::watchers(&options),
            Part::Encrypted => beside::throughput(&options, Links::Encrypted),
            Part::Memory => memory::memory(&options),
            Part::SlowDisk => slow_disk::slow_disk(&options),
            Part::SlowLink => slow_link::slow_link(&options),
            Part::HandOvers => hand_overs::hand_overs(&options),
            Part::Renewals => renewals::renewals(&options),
            Part::Wear => wear::wear(&options),
            Part::SilentLeader => silent_leader::silent_leader(&options),
            Part::SilentEndpoint => silent_endpoint::silent_endpoint(&options),
            Part::SilentLocks => silent_locks::silent_locks(&options),
            Part::Steadiness => steadiness::steadiness(&options),
            Part::Background => background::background(&options),
            Part::Services => services::services(&options),
            Part::Busy => busy::busy(&options),
        }
    }
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    println!("\nMade with: scripts/bench.sh {}", arguments.join(" "));
}

/// The parts to run. Ends the program if one does not go with `--beside`.
fn parts(options: &Options) -> Vec<Part> {
    let is_beside = options.is_beside();
    let has_etcd = options.beside.contains(&Other::Etcd);
    if options.only.is_empty() {
        let mut parts = if is_beside { vec![Part::Throughput] } else { USUAL_PARTS.to_vec() };
        if has_etcd {
            parts.push(Part::Encrypted);
            parts.extend(ETCD_PARTS);
        }
        if options.beside.contains(&Other::Redis) {
            parts.push(Part::Memory);
        }
        return parts;
    }

    for part in &options.only {
        let needs_etcd = ETCD_PARTS.contains(part) || *part == Part::SlowDisk;
        if needs_etcd && !has_etcd {
            let message = "slow-disk, slow-link, hand-overs, renewals and wear need --beside etcd";
            Options::command().error(ErrorKind::MissingRequiredArgument, message).exit();
        }
        if *part == Part::Encrypted && !has_etcd && options.beside_keva.is_none() {
            let message = "encrypted needs --beside etcd or --beside-keva";
            Options::command().error(ErrorKind::MissingRequiredArgument, message).exit();
        }
        if *part == Part::Memory && !options.beside.contains(&Other::Redis) {
            Options::command()
                .error(ErrorKind::MissingRequiredArgument, "memory needs --beside redis")
                .exit();
        }
        let is_compared =
            matches!(part, Part::Throughput | Part::Encrypted | Part::Memory | Part::Background | Part::Busy);
        if is_beside && !needs_etcd && !is_compared && !NAMESPACE_PARTS.contains(part) {
            let message = "with --beside, --only takes the parts that --help lists for it";
            Options::command().error(ErrorKind::ArgumentConflict, message).exit();
        }
    }
    options.only.clone()
}

/// The machine in a line.
fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let system = rustix::system::uname();
    let cpu = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = load.split_whitespace().next().unwrap_or("unknown").to_owned();
    let model = cpu.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or_default();
    format!(
        "Keva {} on {cores} cores ({}), {} {}, load average {load} (a busy machine spoils the figures)",
        env!("KEVA_VERSION"),
        model.trim_start_matches(['\t', ' ', ':']),
        system.sysname().to_string_lossy(),
        system.release().to_string_lossy()
    )
}
