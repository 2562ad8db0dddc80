//! How many commands under `keva lock` with a short TTL are stopped when the leader goes silent.

use std::time::{Duration, Instant};

use super::Options;
use super::running_command::RunningCommand;
use super::silence::{Outage, Silence, stagger, wait_at_random};
use super::store::{Links, Store};
use super::table::{Table, milliseconds};
use super::threads::side_by_side;
use support::cluster::wait_until;
use support::launch;

/// Shorter than an outage, so the return of the node saves no lock.
const TTL: &str = "3s";
/// Between two looks for the new leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Round {
    /// From the silence until another node leads. It shows whether the nodes or the commands were too slow.
    election: Duration,
    /// The messages of the commands that were stopped.
    stopped: Vec<String>,
}

pub fn silent_locks(options: &Options) {
    let mut cases = Vec::new();
    for silence in Silence::ALL {
        cases.extend([(silence, Links::Plain), (silence, Links::Encrypted)]);
    }
    let results = side_by_side(&cases, |(silence, links)| measure(*silence, *links, options));

    let title = format!(
        "{} commands under keva lock --ttl {TTL}, and {} silent leaders; a stopped command is replaced",
        options.holders, options.rounds
    );
    let mut table = Table::new(&title, &["", "stopped", "longest election", "stopped by an election of"]);
    for ((silence, links), rounds) in cases.iter().zip(&results) {
        let total: usize = rounds.iter().map(|round| round.stopped.len()).sum();
        let longest = rounds.iter().map(|round| round.election).max().unwrap_or_default();
        let harmful = rounds.iter().filter(|round| !round.stopped.is_empty());
        let each = Vec::from_iter(
            harmful.map(|round| format!("{}: {}", milliseconds(round.election), round.stopped.len())),
        );
        table.row(vec![
            format!("{}, {}", silence.name(), links.name()),
            total.to_string(),
            milliseconds(longest),
            each.join(", "),
        ]);
    }
    table.print();
    if let Some(message) = results.iter().flatten().find_map(|round| round.stopped.first()) {
        println!("  One of them said: {}", message.trim_end());
    }
}

/// The renewals are the only requests for keys.
fn measure(silence: Silence, links: Links, options: &Options) -> Vec<Round> {
    let mut store = Store::start_keva(&launch::program(), links, options);
    stagger();
    let mut holders = Vec::new();
    let mut rounds = Vec::new();
    for round in 0..options.rounds {
        for number in holders.len()..options.holders {
            let keva = store.command(number % store.nodes.len());
            holders.push(RunningCommand::hold_lock(keva, &format!("bench/{round}/{number}"), TTL));
        }
        let leader = store.leader();
        wait_at_random();
        let mut election = Duration::ZERO;
        let outage =
            Outage::begin(&store, leader, silence, |start| election = time_election(&store, leader, start));
        outage.end(&mut store);

        let stopped = holders.extract_if(.., RunningCommand::has_ended);
        rounds.push(Round { election, stopped: stopped.map(|holder| holder.errors()).collect() });
    }
    rounds
}

fn time_election(store: &Store, silent: usize, start: Instant) -> Duration {
    let mut others = store.nodes.clone();
    others.remove(silent);
    wait_until("another node to lead", || {
        std::thread::sleep(POLL_INTERVAL);
        others.iter().any(|node| store.is_leader(*node))
    });
    start.elapsed()
}
