//! Counts the elections of clusters whose disks, links or hosts are slow, but have not failed.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use rustix::process::Signal;

use super::Options;
use super::delay_line::Delay;
use super::generator::percentile;
use super::network::{PacketRules, RateLimit};
use super::renewals::{SYNC_DELAY, preload_slow_syncs};
use super::store::{DEFAULT_LIMITS, Links, Store};
use super::table::{Table, milliseconds};
use super::threads::{Repeater, side_by_side};
use support::cluster::Cluster;
use support::http_client::HttpClient;
use support::launch;

const LONG_DELAY: Delay =
    Delay { round_trip: Duration::from_millis(300), jitter: Duration::from_millis(100) };
const LOSS_PERCENT: u32 = 10;
const LARGE_VALUE_BYTES: usize = 1 << 20;
const BITS_PER_SECOND: u64 = 20_000_000;
const STALL: Duration = Duration::from_secs(1);
const STALL_INTERVAL_SECONDS: u64 = 10;
const BUSY_THREADS_PER_CORE: usize = 4;
/// The mean time from a client's response to its next request.
const CLIENT_PAUSE: Duration = Duration::from_millis(100);
/// The nodes get used to a healthy cluster before a condition begins.
const HEALTHY_TIME: Duration = Duration::from_secs(5);
/// The table has the times of so many elections.
const ELECTIONS_SHOWN_MAX: usize = 8;

/// What a cluster has to bear.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Condition {
    Syncs,
    Delay,
    Loss,
    Rate,
    Stalls,
    Busy,
}

impl Condition {
    fn name(self) -> String {
        match self {
            Condition::Syncs => format!("syncs of {}", milliseconds(SYNC_DELAY)),
            Condition::Delay => {
                format!(
                    "round trip of {} ± {}",
                    milliseconds(LONG_DELAY.round_trip),
                    milliseconds(LONG_DELAY.jitter)
                )
            }
            Condition::Loss => format!("{LOSS_PERCENT} % packet loss"),
            Condition::Rate => {
                format!("{} MiB values at {} Mbit/s", LARGE_VALUE_BYTES >> 20, BITS_PER_SECOND / 1_000_000)
            }
            Condition::Stalls => {
                format!("leader stalls {} s every {STALL_INTERVAL_SECONDS} s", STALL.as_secs())
            }
            Condition::Busy => format!("{BUSY_THREADS_PER_CORE} busy threads for each core"),
        }
    }
}

pub fn steadiness(options: &Options) {
    let is_chosen =
        |condition: &Condition| options.conditions.is_empty() || options.conditions.contains(condition);
    let chosen = Condition::value_variants().iter().copied().filter(is_chosen);
    // Busy processors would affect the other clusters too.
    let (alone, together): (Vec<_>, Vec<_>) = chosen.partition(|condition| *condition == Condition::Busy);

    let title = format!(
        "Elections in {} s: three nodes with default settings, and a writer and a reader at each",
        options.steady_seconds
    );
    let columns = [
        "",
        "elections",
        "writes",
        "median",
        "longest",
        "reads",
        "median",
        "longest",
        "errors",
        "elections at",
    ];
    let mut table = Table::new(&title, &columns);
    for conditions in [together, alone] {
        for row in side_by_side(conditions, |condition| measure(condition, options)) {
            table.row(row);
        }
    }
    table.print();
    println!("  Each new term counts as an election.");
}

fn measure(condition: Condition, options: &Options) -> Vec<String> {
    let mut store = start(condition, options);
    store.writer(0).write("bench/read", "value");
    sleep(HEALTHY_TIME);
    let first_term = term(&store);

    let _cause = begin(condition, &store);
    let value_bytes = if condition == Condition::Rate { LARGE_VALUE_BYTES } else { options.value_bytes };
    let writers =
        store.nodes.iter().map(|node| start_client(*node, "PUT", "bench/written", value_bytes)).collect();
    let readers = store.nodes.iter().map(|node| start_client(*node, "GET", "bench/read", 0)).collect();

    let start = Instant::now();
    let mut elections = Vec::new();
    for second in 1..=options.steady_seconds {
        if condition == Condition::Stalls && second % STALL_INTERVAL_SECONDS == 2 {
            stall_leader(&mut store);
        }
        sleep(Duration::from_secs(second).saturating_sub(start.elapsed()));
        elections.resize(term(&store) - first_term, second);
    }
    row(condition, &elections, side_by_side([writers, readers], Repeater::stop_all))
}

fn start(condition: Condition, options: &Options) -> Store {
    if condition == Condition::Syncs {
        let mut cluster = Cluster::create(&options.cluster_options(3, DEFAULT_LIMITS));
        let switch = cluster.directory().join("slow");
        preload_slow_syncs(&mut cluster, &switch);
        cluster.start_all();
        return Store::keva(cluster);
    }
    let links = if condition == Condition::Delay { Links::Slow(LONG_DELAY) } else { Links::Plain };
    Store::start_keva(&launch::program(), links, options)
}

/// What keeps a condition up until it is dropped.
#[derive(Default)]
struct Cause {
    loss: Option<PacketRules>,
    rate_limit: Option<RateLimit>,
    busy_threads: Vec<Repeater<()>>,
}

fn begin(condition: Condition, store: &Store) -> Cause {
    let mut cause = Cause::default();
    match condition {
        Condition::Syncs => {
            std::fs::write(store.directory().join("slow"), "").expect("a file in the scratch directory");
        }
        Condition::Loss => cause.loss = Some(PacketRules::lose(LOSS_PERCENT, &store.peers)),
        Condition::Rate => cause.rate_limit = Some(RateLimit::start(BITS_PER_SECOND, &store.peers)),
        Condition::Busy => {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            for _ in 0..cores * BUSY_THREADS_PER_CORE {
                cause.busy_threads.push(Repeater::start(Duration::ZERO, compute));
            }
        }
        Condition::Delay | Condition::Stalls => {}
    }
    cause
}

fn compute() {
    let start = Instant::now();
    while start.elapsed() < Duration::from_millis(200) {
        std::hint::black_box(fastrand::u64(..));
    }
}

fn stall_leader(store: &mut Store) {
    let leader = store.leader();
    store.signal(leader, Signal::STOP);
    sleep(STALL);
    store.signal(leader, Signal::CONT);
}

fn term(store: &Store) -> usize {
    store.highest_metric("keva_term") as usize
}

/// Each result is the time of a request, or `None` if it has failed.
fn start_client(
    node: SocketAddr,
    method: &'static str,
    key: &str,
    body_bytes: usize,
) -> Repeater<Option<Duration>> {
    let mut client = HttpClient::new(node);
    let target = format!("/v1/storage/key/{key}");
    let body = vec![b'v'; body_bytes];
    Repeater::start(CLIENT_PAUSE, move || {
        let start = Instant::now();
        match client.request(method, &target, &[], &body) {
            Ok(answer) if answer.status == 200 => Some(start.elapsed()),
            _ => None,
        }
    })
}

fn row(condition: Condition, elections: &[u64], writes_and_reads: Vec<Vec<Option<Duration>>>) -> Vec<String> {
    let mut row = vec![condition.name(), elections.len().to_string()];
    let mut errors = 0;
    for requests in writes_and_reads {
        let mut times: Vec<Duration> = requests.iter().flatten().copied().collect();
        times.sort_unstable();
        errors += requests.len() - times.len();
        row.push(times.len().to_string());
        row.extend([0.5, 1.0].map(|part| milliseconds(percentile(&times, part))));
    }
    let seconds =
        Vec::from_iter(elections.iter().take(ELECTIONS_SHOWN_MAX).map(|second| format!("{second} s")));
    row.extend([errors.to_string(), seconds.join(", ")]);
    row
}
