//! Keva next to other stores. One generator sends the same requests to each in turn, so that all see the same noise.

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use clap::ValueEnum;

use super::Options;
use super::generator::{Keys, Kind, Outcome, Plan, run_with};
use super::protocol::{ETCD_VALUE_BYTES_MAX, Protocol};
use super::setup::addresses;
use super::table::{Table, microseconds};
use super::usage::Usage;
use support::cluster::wait_for;
use support::loopback::LoopbackAddress;

/// Turns of each store for each load. An odd number has a median.
const ROUNDS: usize = 7;
/// Keys that are written and read.
const KEYS: usize = 10_000;
/// Unmeasured load before each turn.
const WARM_UP: Duration = Duration::from_millis(500);

/// A store to compare with.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Other {
    /// Three nodes with the default settings, but for a larger quota: they keep every revision.
    Etcd,
    /// One node, not replicated, that syncs each write.
    Redis,
}

/// A store that runs. All run side by side, and only one has requests at a time.
struct Store {
    name: &'static str,
    protocol: Protocol,
    nodes: Vec<SocketAddr>,
    pids: Vec<u32>,
    children: Vec<Child>,
}

/// What one turn of one store has shown.
struct Turn {
    rate: f64,
    p99: Duration,
    processor: Duration,
}

pub fn beside(options: &Options) {
    let is_too_long = options.beside.contains(&Other::Etcd) && options.value_bytes > ETCD_VALUE_BYTES_MAX;
    assert!(!is_too_long, "beside etcd, --value-bytes is {ETCD_VALUE_BYTES_MAX} at most");
    let mut cluster = options.cluster(3, "");
    let mut stores = vec![Store {
        name: "Keva",
        protocol: Protocol::Keva,
        nodes: addresses(&cluster),
        pids: (0..3).map(|position| cluster.node(position).pid()).collect(),
        children: Vec::new(),
    }];
    let loopbacks: Vec<LoopbackAddress> = options.beside.iter().map(|_| LoopbackAddress::take()).collect();
    for (other, address) in options.beside.iter().zip(&loopbacks) {
        stores.push(Store::start(*other, address, cluster.directory()));
    }
    for store in &stores {
        let fill = options.plan(store.nodes.clone(), Kind::Write, Keys::Each(KEYS));
        store.run(&Plan { duration: Duration::MAX, ..fill });
    }
    for (name, kind) in [("Writes", Kind::Write), ("Linearizable reads", Kind::Read)] {
        let round = |_| stores.iter().map(|store| store.turn(options, kind)).collect();
        let Options { connections, value_bytes, seconds, .. } = options;
        let title = format!(
            "{name}: {connections} connections over all nodes, {KEYS} keys with {value_bytes}-byte values; medians of \
             {ROUNDS} rounds of {seconds} s"
        );
        print(&title, &stores, &(0..ROUNDS).map(round).collect::<Vec<Vec<Turn>>>());
    }
}

fn print(title: &str, stores: &[Store], rounds: &[Vec<Turn>]) {
    let columns = ["", "per second", "Keva / this", "lowest ratio", "highest ratio", "p99", "CPU/request"];
    let mut table = Table::new(title, &columns);
    for (position, store) in stores.iter().enumerate() {
        let sorted = |figure: &dyn Fn(&Turn, &Turn) -> f64| {
            let mut figures: Vec<f64> =
                rounds.iter().map(|turns| figure(&turns[position], &turns[0])).collect();
            figures.sort_by(f64::total_cmp);
            figures
        };
        let time = |figure: fn(&Turn) -> Duration| {
            microseconds(Duration::from_secs_f64(sorted(&|turn, _| figure(turn).as_secs_f64())[ROUNDS / 2]))
        };
        let ratios = sorted(&|turn, keva| keva.rate / turn.rate);
        let mut row = vec![store.name.to_owned(), format!("{:.0}", sorted(&|turn, _| turn.rate)[ROUNDS / 2])];
        row.extend([ROUNDS / 2, 0, ROUNDS - 1].map(|rank| format!("{:.2}", ratios[rank])));
        row.extend([time(|turn| turn.p99), time(|turn| turn.processor)]);
        table.row(row);
    }
    table.print();
}

impl Store {
    /// Starts the store's processes, and waits until each takes a write.
    fn start(other: Other, address: &LoopbackAddress, directory: &Path) -> Store {
        let (name, program, protocol, count) = match other {
            Other::Etcd => ("etcd", "etcd", Protocol::Etcd, 3),
            Other::Redis => ("Redis, one node", "redis-server", Protocol::Redis, 1),
        };
        let version = Command::new(program).arg("--version").output();
        let version = version.unwrap_or_else(|error| panic!("{program}: {error}")).stdout;
        println!("{}", String::from_utf8_lossy(&version).lines().next().unwrap_or(program));
        let mut store = Store { name, protocol, nodes: Vec::new(), pids: Vec::new(), children: Vec::new() };
        let log_path = directory.join(format!("{program}.log"));
        let log = File::create(&log_path).expect("a log file");
        for position in 0..count {
            let child = Command::new(program)
                .args(arguments(other, address, position).split(' '))
                .current_dir(directory)
                .stdout(log.try_clone().expect("another handle of the log file"))
                .stderr(log.try_clone().expect("another handle of the log file"))
                .spawn()
                .unwrap_or_else(|error| panic!("{program}: {error}"));
            store.nodes.push(SocketAddr::from((address.ip(), address.user_port(position))));
            store.pids.push(child.id());
            store.children.push(child);
        }
        let (nodes, keys) = (store.nodes.clone(), Keys::Each(count));
        let plan =
            Plan { nodes, connections: count, kind: Kind::Write, keys, value_bytes: 1, duration: WARM_UP };
        wait_for(&format!("{program} takes writes"), || {
            let has_ended = store.children.iter_mut().any(|child| !matches!(child.try_wait(), Ok(None)));
            assert!(
                !has_ended,
                "{program} has ended:\n{}",
                std::fs::read_to_string(&log_path).unwrap_or_default()
            );
            run_with(protocol, &plan).ok().filter(|outcome| outcome.refused.is_empty())
        });
        store
    }

    fn run(&self, plan: &Plan) -> Outcome {
        let outcome = run_with(self.protocol, plan).unwrap_or_else(|error| panic!("{}: {error}", self.name));
        assert!(outcome.refused.is_empty(), "{} has refused requests: {:?}", self.name, outcome.refused);
        outcome
    }

    fn turn(&self, options: &Options, kind: Kind) -> Turn {
        let plan = options.plan(self.nodes.clone(), kind, Keys::Shared(KEYS));
        let processor = || self.pids.iter().map(|pid| Usage::of(*pid).processor).sum::<Duration>();
        self.run(&Plan { duration: WARM_UP, ..plan.clone() });
        let before = processor();
        let outcome = self.run(&plan);
        let processor = (processor() - before).div_f64(outcome.latencies.len() as f64);
        Turn { rate: outcome.rate(), p99: outcome.percentile(0.99), processor }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        for child in &mut self.children {
            // It may have ended by itself.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// The command line of one node. Its files go to the current directory.
fn arguments(other: Other, address: &LoopbackAddress, position: usize) -> String {
    let (ip, port) = (address.ip(), address.user_port(position));
    if other == Other::Redis {
        return format!(
            "--bind {ip} --port {port} --protected-mode no --appendonly yes --appendfsync always"
        );
    }
    let peer = |position| format!("http://{ip}:{}", address.keva_port(position));
    let (own, all) =
        (peer(position), [0, 1, 2].map(|other| format!("node{other}={}", peer(other))).join(","));
    format!(
        "--name node{position} --listen-client-urls http://{ip}:{port} --advertise-client-urls http://{ip}:{port} \
         --listen-peer-urls {own} --initial-advertise-peer-urls {own} --initial-cluster {all} \
         --quota-backend-bytes 8589934592"
    )
}
