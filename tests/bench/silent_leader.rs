//! The pause of a write when the leader goes silent, beside etcd or another Keva.

use std::path::Path;
use std::time::Duration;

use super::Options;
use super::generator::percentile;
use super::silence::{Outage, Silence, stagger, wait_at_random};
use super::store::{Links, Other, Store};
use super::table::{Table, milliseconds};
use super::threads::{Repeater, side_by_side};
use super::writer::RETRY_INTERVAL;
use support::launch;

/// Of all followers of a cluster together. More would make the clusters compete for the processors.
const WRITES_PER_SECOND: u32 = 30;

/// Each store has one cluster for each of these.
#[derive(Clone, Copy)]
struct Case {
    nodes: usize,
    links: Links,
    has_writes: bool,
}

/// The sorted pauses of one cluster, for each of [`Silence::ALL`].
struct Pauses {
    store: &'static str,
    times: [Vec<Duration>; 2],
}

pub fn silent_leader(options: &Options) {
    let mut cases = Vec::new();
    for nodes in [3, 5] {
        for links in [Links::Plain, Links::Encrypted] {
            cases.extend([false, true].map(|has_writes| Case { nodes, links, has_writes }));
        }
    }

    // No cluster starts, or deletes its files, while another is measured.
    let mut stores = side_by_side(&cases, |case| start_stores(*case, options));
    let results = side_by_side(cases.iter().zip(&mut stores), |(case, stores)| {
        side_by_side(stores, |store| measure(store, *case, options.rounds))
    });
    for (index, silence) in Silence::ALL.into_iter().enumerate() {
        let title = format!(
            "Silent leader, {}: time until a write at a follower succeeds; default settings, {} rounds",
            silence.name(),
            options.rounds
        );
        let mut table = Table::new(&title, &["", "store", "median", "shortest", "longest", "Keva / this"]);
        for (case, stores) in cases.iter().zip(&results) {
            for pauses in stores {
                table.row(row(*case, pauses.store, &pauses.times[index], &stores[0].times[index]));
            }
        }
        table.print();
    }
    if options.beside.contains(&Other::Etcd) {
        println!(
            "  etcd gets the write again every {}, and its first success counts.",
            milliseconds(RETRY_INTERVAL)
        );
    }
}

/// The program under test comes first.
fn start_stores(case: Case, options: &Options) -> Vec<Store> {
    let start_keva = |program: &Path| Store::start_keva_nodes(case.nodes, program, case.links, options);
    let mut stores = vec![start_keva(&launch::program())];
    if let Some(program) = &options.beside_keva {
        let mut other = start_keva(program);
        other.name = "the other Keva";
        stores.push(other);
    }
    if options.beside.contains(&Other::Etcd) {
        stores.push(Store::start_nodes(case.nodes, Other::Etcd, case.links, options));
    }
    stores
}

fn measure(store: &mut Store, case: Case, rounds: usize) -> Pauses {
    stagger();
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..rounds {
        for (silence, times) in Silence::ALL.into_iter().zip(&mut times) {
            times.push(round(store, silence, case.has_writes));
        }
    }
    for times in &mut times {
        times.sort_unstable();
    }
    Pauses { store: store.name, times }
}

fn round(store: &mut Store, silence: Silence, has_writes: bool) -> Duration {
    let leader = store.leader();
    let followers: Vec<usize> = (0..store.nodes.len()).filter(|position| *position != leader).collect();
    let mut load = Vec::new();
    if has_writes {
        let interval = Duration::from_secs(followers.len() as u64) / WRITES_PER_SECOND;
        for follower in &followers {
            let mut writer = store.writer(*follower);
            load.push(Repeater::start(interval, move || writer.write("bench/load", "value")));
        }
    }
    let mut writer = store.writer(followers[fastrand::usize(..followers.len())]);
    wait_at_random();

    let mut pause = Duration::ZERO;
    let outage = Outage::begin(store, leader, silence, |start| {
        writer.write("bench/timed", "value");
        pause = start.elapsed();
    });
    Repeater::stop_all(load);
    outage.end(store);
    pause
}

fn row(case: Case, store: &str, times: &[Duration], keva_times: &[Duration]) -> Vec<String> {
    let load = if case.has_writes { "under writes" } else { "idle" };
    let mut row = vec![format!("{} nodes, {}, {load}", case.nodes, case.links.name()), store.to_owned()];
    row.extend([0.5, 0.0, 1.0].map(|part| milliseconds(percentile(times, part))));
    row.push(format!("{:.2}", percentile(keva_times, 0.5).div_duration_f64(percentile(times, 0.5))));
    row
}
