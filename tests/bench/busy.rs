//! The throughput on a host that also runs other programs.

use clap::ValueEnum;

use super::Options;
use super::beside::{COLUMNS, KEYS, Turn, row, start_stores, turn};
use super::generator::Kind;
use super::neighbors::Neighbor;
use super::store::{Links, Other, Store};
use super::table::Table;

/// Turns of each store for each load. An odd number has a median.
const ROUNDS: usize = 5;
const CONNECTIONS: [usize; 3] = [1, 16, 64];

pub fn busy(options: &Options) {
    let mut options = options.clone();
    if !options.is_beside() {
        println!("\n{}", Other::Etcd.version());
        options.beside.push(Other::Etcd);
    }

    let stores = start_stores(&options, Links::Plain);
    let neighbors =
        if options.neighbors.is_empty() { Neighbor::value_variants() } else { &options.neighbors };
    for neighbor in neighbors {
        if neighbor.is_possible() {
            measure(*neighbor, &stores, &options);
        } else {
            println!("\n{}: NOT measured; set kernel.sched_autogroup_enabled=1", neighbor.describe());
        }
    }
}

fn measure(neighbor: Neighbor, stores: &[Store], options: &Options) {
    let title = format!(
        "{}: {KEYS} keys with {}-byte values; medians of {ROUNDS} rounds of {} s",
        neighbor.describe(),
        options.value_bytes,
        options.seconds
    );
    let mut table = Table::new(&title, &COLUMNS);

    let _running = neighbor.start(&options.directory);
    for (name, kind) in [("writes", Kind::Write), ("reads", Kind::Read)] {
        for connections in CONNECTIONS {
            let load = Options { connections, ..options.clone() };
            let round = |_| stores.iter().map(|store| turn(store, &load, kind)).collect();
            let rounds: Vec<Vec<Turn>> = (0..ROUNDS).map(round).collect();
            for (position, store) in stores.iter().enumerate() {
                table.row(row(format!("{name} at {connections}: {}", store.name), position, &rounds));
            }
        }
    }
    table.print();
}
