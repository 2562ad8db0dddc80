//! Keva next to other stores. One generator sends the same requests to each in turn, so that all see the same noise.

use std::time::Duration;

use super::Options;
use super::generator::{Keys, Kind, Plan, percentile};
use super::protocol::ETCD_VALUE_BYTES_MAX;
use super::store::{Links, Other, Store};
use super::table::{Table, microseconds};
use super::usage::Usage;
use support::launch;

/// Turns of each store for each load. An odd number has a median.
pub const ROUNDS: usize = 7;
/// Keys that are written and read.
pub const KEYS: usize = 10_000;
/// Unmeasured load before each turn.
const WARM_UP: Duration = Duration::from_millis(500);
/// The columns of a [`row`].
pub const COLUMNS: [&str; 7] =
    ["", "per second", "Keva / this", "lowest ratio", "highest ratio", "p99", "CPU/request"];

/// What one turn of one store has shown.
pub struct Turn {
    rate: f64,
    p99: Duration,
    processor: Duration,
}

/// Starts Keva and then the stores that it is compared with, and writes all keys to each.
pub fn start_stores(options: &Options, links: Links) -> Vec<Store> {
    let is_too_long = options.beside.contains(&Other::Etcd) && options.value_bytes > ETCD_VALUE_BYTES_MAX;
    assert!(!is_too_long, "beside etcd, --value-bytes is {ETCD_VALUE_BYTES_MAX} at most");
    let mut stores = vec![Store::start_keva(&launch::program(), links, options)];
    if let Some(program) = &options.beside_keva {
        let mut other = Store::start_keva(program, links, options);
        other.name = "the other Keva";
        stores.push(other);
    }
    for other in &options.beside {
        if links == Links::Plain || *other == Other::Etcd {
            stores.push(Store::start(*other, links, options));
        }
    }

    for store in &stores {
        let fill = options.plan(store.nodes.clone(), Kind::Write, Keys::Each(KEYS));
        store.run(&Plan { duration: Duration::MAX, ..fill });
    }
    stores
}

/// All stores run side by side, and only one has requests at a time.
pub fn throughput(options: &Options, links: Links) {
    let stores = start_stores(options, links);
    let set_up = if links == Links::Encrypted {
        " with TLS, encryption between the nodes and Keva's token"
    } else {
        ""
    };
    for (name, kind) in [("Writes", Kind::Write), ("Linearizable reads", Kind::Read)] {
        let round = |_| stores.iter().map(|store| turn(store, options, kind)).collect();
        let Options { connections, value_bytes, seconds, .. } = options;
        let title = format!(
            "{name}{set_up}: {connections} connections over all nodes, {KEYS} keys with {value_bytes}-byte values; \
             medians of {ROUNDS} rounds of {seconds} s"
        );
        let rounds: Vec<Vec<Turn>> = (0..ROUNDS).map(round).collect();
        let mut table = Table::new(&title, &COLUMNS);
        for (position, store) in stores.iter().enumerate() {
            table.row(row(store.name.to_owned(), position, &rounds));
        }
        table.print();
    }
}

/// Compares the store at `position` with Keva, which is the first in each round.
pub fn row(name: String, position: usize, rounds: &[Vec<Turn>]) -> Vec<String> {
    let sorted = |figure: &dyn Fn(&Turn, &Turn) -> f64| {
        let mut figures: Vec<f64> = rounds.iter().map(|turns| figure(&turns[position], &turns[0])).collect();
        figures.sort_by(f64::total_cmp);
        figures
    };
    let median_time = |figure: fn(&Turn) -> Duration| {
        let seconds = sorted(&|turn, _| figure(turn).as_secs_f64());
        microseconds(Duration::from_secs_f64(percentile(&seconds, 0.5)))
    };
    let rates = sorted(&|turn, _| turn.rate);
    let ratios = sorted(&|turn, keva| keva.rate / turn.rate);

    let mut row = vec![name, format!("{:.0}", percentile(&rates, 0.5))];
    row.extend([0.5, 0.0, 1.0].map(|part| format!("{:.2}", percentile(&ratios, part))));
    row.extend([median_time(|turn| turn.p99), median_time(|turn| turn.processor)]);
    row
}

pub fn turn(store: &Store, options: &Options, kind: Kind) -> Turn {
    let plan = options.plan(store.nodes.clone(), kind, Keys::Shared(KEYS));
    let processor = || store.pids.iter().map(|pid| Usage::of(*pid).processor).sum::<Duration>();
    store.run(&Plan { duration: WARM_UP, ..plan.clone() });
    let before = processor();
    let outcome = store.run(&plan);
    let processor = (processor() - before).div_f64(outcome.latencies.len() as f64);
    Turn { rate: outcome.rate(), p99: outcome.percentile(0.99), processor }
}
