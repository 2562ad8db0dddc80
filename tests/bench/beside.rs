//! Keva next to other stores. One generator sends the same requests to each in turn, so that all see the same noise.

use std::time::Duration;

use super::Options;
use super::generator::{Keys, Kind, Plan};
use super::protocol::ETCD_VALUE_BYTES_MAX;
use super::store::{Links, Other, Store};
use super::table::{Table, microseconds};
use super::usage::Usage;
use support::launch;

/// Turns of each store for each load. An odd number has a median.
pub const ROUNDS: usize = 7;
/// Keys that are written and read.
const KEYS: usize = 10_000;
/// Unmeasured load before each turn.
const WARM_UP: Duration = Duration::from_millis(500);

/// What one turn of one store has shown.
struct Turn {
    rate: f64,
    p99: Duration,
    processor: Duration,
}

/// All stores run side by side, and only one has requests at a time.
pub fn throughput(options: &Options, links: Links) {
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

    let set_up = if links == Links::Encrypted {
        " with TLS, encryption between the nodes and Keva's token"
    } else {
        ""
    };
    for store in &stores {
        let fill = options.plan(store.nodes.clone(), Kind::Write, Keys::Each(KEYS));
        store.run(&Plan { duration: Duration::MAX, ..fill });
    }
    for (name, kind) in [("Writes", Kind::Write), ("Linearizable reads", Kind::Read)] {
        let round = |_| stores.iter().map(|store| turn(store, options, kind)).collect();
        let Options { connections, value_bytes, seconds, .. } = options;
        let title = format!(
            "{name}{set_up}: {connections} connections over all nodes, {KEYS} keys with {value_bytes}-byte values; \
             medians of {ROUNDS} rounds of {seconds} s"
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

fn turn(store: &Store, options: &Options, kind: Kind) -> Turn {
    let plan = options.plan(store.nodes.clone(), kind, Keys::Shared(KEYS));
    let processor = || store.pids.iter().map(|pid| Usage::of(*pid).processor).sum::<Duration>();
    store.run(&Plan { duration: WARM_UP, ..plan.clone() });
    let before = processor();
    let outcome = store.run(&plan);
    let processor = (processor() - before).div_f64(outcome.latencies.len() as f64);
    Turn { rate: outcome.rate(), p99: outcome.percentile(0.99), processor }
}
