//! How many bytes the nodes write in a day while clients only renew: for one held lock, and for three idle Patronis.

use std::time::{Duration, Instant};

use super::Options;
use super::lock_client::LockClient;
use super::patroni::{EtcdPatronis, KevaPatronis};
use super::store::{Links, Other, Store};
use super::table::Table;
use super::usage::{Usage, device_bytes};

/// Between two renewals, as with the defaults of `keva lock` and of Patroni.
const CYCLE_SECONDS: u64 = 10;
const LOCK_TTL_SECONDS: u64 = 30;
/// Keva logs a renewal of each key once in this time.
const HORIZON_SECONDS: u64 = 600;
/// That is the renewal at the end of this time or the next one, so a period is sure to include it.
pub const PERIOD_SECONDS: u64 = HORIZON_SECONDS + CYCLE_SECONDS;
/// The most that a day can have.
const PERIODS_PER_DAY: u64 = 24 * 3_600 / HORIZON_SECONDS;
/// Unmeasured cycles: they create the keys, and renew them for the first time.
const WARM_UP_CYCLES: u64 = 2;

/// Totals of one store since its start.
pub struct Totals {
    commit_index: u64,
    /// For each node.
    bytes: Vec<u64>,
}

impl Totals {
    pub fn of(store: &Store) -> Totals {
        let bytes = store.pids.iter().map(|pid| Usage::of(*pid).dirtied_bytes).collect();
        Totals { commit_index: store.commit_index(), bytes }
    }
}

/// Four clusters run side by side, in real time.
pub fn wear(options: &Options) {
    let periods = options.wear_seconds / PERIOD_SECONDS;
    let seconds = if periods == 0 { options.wear_seconds } else { periods * PERIOD_SECONDS };
    let cycles = seconds / CYCLE_SECONDS;
    let stores = [
        ("one held lock", Store::keva(options.cluster(3, ""))),
        ("one held lock", Store::start(Other::Etcd, Links::Plain, options)),
        ("three idle Patronis", Store::keva(options.cluster(3, ""))),
        ("three idle Patronis", Store::start(Other::Etcd, Links::Plain, options)),
    ];
    let mut locks =
        [0, 1].map(|number: usize| LockClient::new(&stores[number].1, 0, "lock", LOCK_TTL_SECONDS));
    for lock in &mut locks {
        lock.lock("holder");
    }
    let mut keva_patronis = KevaPatronis::start(&stores[2].1.nodes);
    let mut etcd_patronis = EtcdPatronis::start(&stores[3].1.nodes);
    let mut renew_all = || {
        for lock in &mut locks {
            lock.renew();
        }
        keva_patronis.cycle();
        etcd_patronis.cycle();
    };

    run_cycles(WARM_UP_CYCLES, &mut renew_all);
    let before: Vec<Totals> = stores.iter().map(|(_, store)| Totals::of(store)).collect();
    let device_before = device_bytes(&options.directory);
    run_cycles(cycles, &mut renew_all);
    let device_after = device_bytes(&options.directory);

    let title = format!(
        "Bytes that a node has written (/proc/PID/io) in {} s, with a renewal of each key every {CYCLE_SECONDS} s",
        cycles * CYCLE_SECONDS
    );
    let mut table = Table::new(&title, &["", "entries", "bytes of each node", "MB a day, each node"]);
    for ((load, store), totals) in stores.iter().zip(&before) {
        table.row(row(&format!("{}, {load}", store.name), totals, &Totals::of(store), periods));
    }
    if let Some((first, last)) = device_before.zip(device_after) {
        let name = "device: all 12 nodes and other processes".to_owned();
        table.row(vec![name, String::new(), last.saturating_sub(first).to_string(), String::new()]);
    }
    table.print();
    print_method(periods);
}

/// Each cycle has its renewals in the middle, so that their writes are finished at its end.
fn run_cycles(count: u64, renew_all: &mut impl FnMut()) {
    let cycle = Duration::from_secs(CYCLE_SECONDS);
    let mut end = Instant::now();
    for _ in 0..count {
        end += cycle;
        std::thread::sleep((end - cycle / 2).saturating_duration_since(Instant::now()));
        renew_all();
    }
    std::thread::sleep(end.saturating_duration_since(Instant::now()));
}

pub fn row(name: &str, before: &Totals, after: &Totals, periods: u64) -> Vec<String> {
    let mut written = Vec::new();
    let mut daily = Vec::new();
    for (first, last) in before.bytes.iter().zip(&after.bytes) {
        let bytes = last - first;
        written.push(bytes.to_string());
        daily.push(match (bytes * PERIODS_PER_DAY).checked_div(periods) {
            Some(bytes) => format!("{:.1}", bytes as f64 / 1e6),
            None => "-".to_owned(),
        });
    }
    let entries = after.commit_index - before.commit_index;
    vec![name.to_owned(), entries.to_string(), written.join(" / "), daily.join(" / ")]
}

fn print_method(periods: u64) {
    println!(
        "  Keva logs one renewal of each key in {HORIZON_SECONDS} to {PERIOD_SECONDS} s. etcd keeps leases \
         alive (API v3)."
    );
    if periods == 0 {
        println!(
            "  This time may include none of them. A figure for a day needs --wear-seconds {PERIOD_SECONDS}."
        );
    } else {
        println!(
            "  A day is extrapolated as {PERIODS_PER_DAY} times the bytes of {PERIOD_SECONDS} s, without the start and \
             the first renewal."
        );
    }
    println!(
        "  The kernel counts the pages that a node has changed. The file system's journal is only in the device's \
         bytes.\n  A snapshot or a new log file is too rare to be included."
    );
}
