//! Rounds of faults, each with its checks.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use fastrand::Rng;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::fault::FaultKind;

use super::locks::Contenders;
use super::options::{Options, WAIT_TIME_MS};
use super::read_back::Writes;
use super::tally::Tally;
use super::terraform::Runs;
use support::cluster::{Cluster, ClusterOptions, report};
use support::history::{History, Outcome};
use support::history_client::{HistoryClients, is_patroni};
use support::http_client::HttpClient;
use support::workload::Writer;
use support::{linearizability, witness};

/// Clients that share keys, and their keys.
const CLIENTS: u32 = 6;
const KEYS: u32 = 18;
/// Short, so that a paused node delays a writer only briefly.
const SETTINGS: &str = "[limits]\nrequest_timeout = '5s'\n";
/// Faults in a round.
const FAULTS_PER_ROUND: usize = 8;
/// Rounds with the same nodes and data. Then all nodes are killed, every key is read again, and a new cluster starts.
/// This bounds the data, which every start has to read.
const ROUNDS_PER_CLUSTER: u64 = 12;
/// A history must be longer than this to prove anything.
pub const OPERATIONS_MIN: u64 = 500;

/// Runs until the time is over, a signal arrives, or a check fails.
pub fn run(options: &Options) -> Tally {
    let is_over = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&is_over)).expect("a handler can be set");
    }
    let start = Instant::now();
    let goes_on = |total: &Tally| {
        // A busy machine needs more rounds for the same number of operations.
        let has_too_few = total.operations <= OPERATIONS_MIN && total.rounds < ROUNDS_PER_CLUSTER;
        let wants_more = has_too_few || start.elapsed() < options.duration;
        total.rounds < options.rounds_min || (wants_more && !is_over.load(Ordering::Relaxed))
    };
    let mut total = Tally::default();
    let rounds = std::panic::catch_unwind(AssertUnwindSafe(|| {
        while goes_on(&total) {
            let mut series = Series::start(options);
            for _ in 0..ROUNDS_PER_CLUSTER {
                series.round(total.rounds, &mut total);
                if !goes_on(&total) {
                    break;
                }
            }
            series.read_everything_again(&mut total);
        }
    }));
    if let Err(panic) = rounds {
        // A node that ended, or was not ready in time, is a violation too.
        total.violations = total.violations.max(1);
        report(&format!("FAILED: {total}"));
        std::panic::resume_unwind(panic);
    }
    total
}

/// Rounds with one cluster.
pub struct Series<'a> {
    options: &'a Options,
    pub cluster: Cluster,
    earlier: Vec<Writes>,
}

impl Series<'_> {
    fn start(options: &Options) -> Series<'_> {
        let mut cluster_options = ClusterOptions::new(options.nodes).relayed().settings(SETTINGS);
        cluster_options.wait_time = options.wait_time_ms.map(|ms| format!("'{ms}ms'"));
        cluster_options.parent_directory.clone_from(&options.directory);
        Series::new(options, Cluster::start_with(&cluster_options))
    }

    /// For a cluster that runs, and has relays.
    pub fn new(options: &Options, cluster: Cluster) -> Series<'_> {
        Series { options, cluster, earlier: Vec::new() }
    }

    pub fn round(&mut self, number: u64, total: &mut Tally) {
        let start = Instant::now();
        let mut tally = Tally { rounds: 1, ..Tally::default() };
        let seed = round_seed(self.options.seed, number);
        let addresses: Vec<_> =
            (0..self.cluster.len()).map(|node| self.cluster.client_address(node)).collect();
        let shared = format!("r{number}");
        let lines = Contenders::start_all(&shared, &addresses, seed);
        let history_clients = HistoryClients::start(&shared, addresses.clone(), CLIENTS, KEYS, seed);
        let runs = Runs::start(&shared, &addresses);
        let writers: Vec<Writer> = addresses
            .iter()
            .enumerate()
            .map(|(node, address)| Writer::start(*address, format!("w{number}/{node}")))
            .collect();
        self.cause_faults(seed, &mut tally);
        history_clients.assert_working();

        let healed = Instant::now();
        self.cluster.relays().heal();
        self.cluster.wait_all_ready();
        tally.ready = healed.elapsed();
        lines.iter().for_each(Contenders::begin_to_stop);
        let history = history_clients.stop();
        runs.stop(&mut tally);
        let mut writes = Writes::default();
        writers.into_iter().for_each(|writer| writes.add(writer.stop()));
        self.check(&history, &writes, &mut tally);
        for contenders in lines {
            contenders.stop(&mut tally);
        }
        self.earlier.push(writes);
        tally.time = start.elapsed();
        *total += tally;
        report(&format!("round {number} (seed {}): {tally}", self.options.seed));
        self.stop_on_violations(&tally);
    }

    fn cause_faults(&mut self, seed: u64, tally: &mut Tally) {
        let mut rng = Rng::with_seed(seed);
        let wait_time = Duration::from_millis(self.options.wait_time_ms.unwrap_or(WAIT_TIME_MS));
        for _ in 0..FAULTS_PER_ROUND {
            sleep(Duration::from_millis(rng.u64(50..400)));
            let kind = draw(&self.options.faults, &mut rng);
            if kind.is_of_links() {
                // It stays while other faults come, or for some time.
                kind.begin(&self.cluster, &mut rng, wait_time, tally);
                if rng.bool() {
                    sleep(wait_time.mul_f64(rng.f64() * 2.0));
                }
            } else {
                kind.perform(&mut self.cluster, &mut rng, wait_time, tally);
            }
            if rng.u32(..3) == 0 {
                self.cluster.relays().heal();
            }
        }
    }

    fn check(&self, history: &History, writes: &Writes, tally: &mut Tally) {
        let (operations, unknown) = writes.operations();
        tally.operations = operations + history.operations.len() as u64;
        tally.unknown = unknown + history.count(|operation| operation.outcome == Outcome::Unknown) as u64;
        tally.patroni = history.count(|operation| is_patroni(operation.client)) as u64;
        writes.check(&mut self.clients(), tally);
        for result in [witness::check(history), linearizability::check(history)] {
            if let Err(text) = result {
                tally.add_violation(text);
            }
        }
    }

    /// Kills the whole cluster and reads what all rounds have written.
    pub fn read_everything_again(mut self, total: &mut Tally) {
        let start = Instant::now();
        let all: Vec<usize> = (0..self.cluster.len()).collect();
        self.cluster.kill_at_once(&all);
        self.cluster.start_all();
        let mut tally = Tally { kills: all.len() as u64, ready: start.elapsed(), ..Tally::default() };
        let mut clients = self.clients();
        for writes in &self.earlier {
            // Through another node than the first time.
            clients.rotate_left(1);
            writes.check(&mut clients, &mut tally);
        }
        tally.time = start.elapsed();
        report(&format!("all nodes killed, everything read again (seed {}): {tally}", self.options.seed));
        tally.kept = 0;
        *total += tally;
        self.stop_on_violations(&tally);
    }

    /// Panics while the cluster still exists, so that `KEEP_TEST_CLUSTERS` can keep its files.
    fn stop_on_violations(&self, tally: &Tally) {
        assert_eq!(
            tally.violations, 0,
            "{} nodes, seed {}: see above",
            self.options.nodes, self.options.seed
        );
    }

    fn clients(&self) -> Vec<HttpClient> {
        (0..self.cluster.len()).map(|node| self.cluster.client(node)).collect()
    }
}

/// If kills are enabled, they are at least half of all faults, because they can do the most harm.
fn draw(kinds: &[FaultKind], rng: &mut Rng) -> FaultKind {
    if kinds.contains(&FaultKind::Kill) && rng.bool() {
        return FaultKind::Kill;
    }
    kinds[rng.usize(..kinds.len())]
}

/// Rounds differ, and so do the same rounds of runs with neighbouring seeds.
fn round_seed(seed: u64, number: u64) -> u64 {
    Rng::with_seed(seed).u64(..).wrapping_add(number.wrapping_mul(0x9E37_79B9_7F4A_7C15))
}
