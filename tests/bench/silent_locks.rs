//! How many commands under `keva lock` with a short TTL are stopped when the leader goes silent.

use super::Options;
use super::running_command::RunningCommand;
use super::silence::{Outage, Silence, stagger, wait_at_random};
use super::store::{Links, Store};
use super::table::Table;
use super::threads::side_by_side;
use support::node_process::NodeProcess;

/// Shorter than an outage, so the return of the node saves no lock.
const TTL: &str = "3s";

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
    let mut table = Table::new(&title, &["", "stopped", "round by round"]);
    for ((silence, links), rounds) in cases.iter().zip(&results) {
        let total: usize = rounds.iter().map(Vec::len).sum();
        let each: Vec<String> = rounds.iter().map(|stopped| stopped.len().to_string()).collect();
        table.row(vec![format!("{}, {}", silence.name(), links.name()), total.to_string(), each.join(" ")]);
    }
    table.print();
    if let Some(message) = results.iter().flatten().flatten().next() {
        println!("  One of them said: {}", message.trim_end());
    }
}

/// For each round, the messages of the commands that were stopped. Their renewals are the only requests.
fn measure(silence: Silence, links: Links, options: &Options) -> Vec<Vec<String>> {
    let mut store = Store::start_keva(&NodeProcess::program(), links, options);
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
        Outage::begin(&store, leader, silence, |_| {}).end(&mut store);

        let stopped = holders.extract_if(.., RunningCommand::has_ended);
        rounds.push(stopped.map(|holder| holder.errors()).collect());
    }
    rounds
}
