//! What a silent node costs the commands that have it as their first endpoint.

use std::time::{Duration, Instant};

use super::Options;
use super::generator::percentile;
use super::running_command::RunningCommand;
use super::silence::{Outage, Silence, stagger, wait_at_random};
use super::store::{Links, Store};
use super::table::{Table, milliseconds};
use super::threads::side_by_side;
use support::launch;

const WATCHED_KEY: &str = "bench/files/watched";
const COMMANDS: [&[&str]; 3] =
    [&["get", WATCHED_KEY], &["put", "bench/key", "value"], &["lock", "bench/lock", "--", "true"]];
/// Both print each value of the key.
const WATCHES: [&[&str]; 2] = [
    &["watch", WATCHED_KEY, "--since", "0"],
    &["pull", "--watch", "bench/files/", "files", "--", "grep", "", "files/watched"],
];

#[derive(Clone, Copy)]
struct Case {
    is_leader: bool,
    silence: Silence,
    links: Links,
}

impl Case {
    fn name(self) -> String {
        let role = if self.is_leader { "leader" } else { "follower" };
        format!("{role}, {}, {}", self.silence.name(), self.links.name())
    }
}

/// The times of [`COMMANDS`] before and during the silence, and those of [`WATCHES`].
struct Round {
    usual: [Duration; 3],
    silent: [Duration; 3],
    watches: [Duration; 2],
}

pub fn silent_endpoint(options: &Options) {
    let mut cases = Vec::new();
    for is_leader in [true, false] {
        for silence in Silence::ALL {
            cases.extend([Links::Plain, Links::Encrypted].map(|links| Case { is_leader, silence, links }));
        }
    }
    let results = side_by_side(&cases, |case| {
        let mut store = Store::start_keva(&launch::program(), case.links, options);
        stagger();
        Vec::from_iter((0..options.rounds).map(|_| round(&mut store, *case)))
    });

    let title = format!("Silent first endpoint: median / longest of {} rounds", options.rounds);
    let mut table = Table::new(&title, &["", "get", "put", "lock -- true", "watch", "pull --watch"]);
    for (case, rounds) in cases.iter().zip(&results) {
        table.row(row(*case, rounds));
    }
    table.print();
    println!(
        "  Commands: the time above their median in the healthy cluster. They start after the election."
    );
    println!(
        "  Watches: from the silence until they have a change that was sent to another node at that moment."
    );
}

fn round(store: &mut Store, case: Case) -> Round {
    let leader = store.leader();
    let first = if case.is_leader { leader } else { (leader + fastrand::usize(1..=2)) % 3 };
    let mut writer = store.writer((first + 1) % 3);
    writer.write(WATCHED_KEY, "first-value");
    let usual = COMMANDS.map(|arguments| time_command(store, first, arguments));
    let watches = WATCHES.map(|arguments| RunningCommand::start(store.command(first).args(arguments)));
    for watch in &watches {
        watch.wait_for_output("first-value");
    }
    wait_at_random();

    let outage = Outage::begin(store, first, case.silence, |_| writer.write(WATCHED_KEY, "second-value"));
    let silent = COMMANDS.map(|arguments| time_command(store, first, arguments));
    let watches = watches.map(|watch| watch.wait_for_output("second-value") - outage.start);
    outage.end(store);
    Round { usual, silent, watches }
}

fn time_command(store: &Store, first: usize, arguments: &[&str]) -> Duration {
    let start = Instant::now();
    let output = store.command(first).args(arguments).output().expect("keva starts");
    assert!(output.status.success(), "keva {}: {}", arguments[0], String::from_utf8_lossy(&output.stderr));
    start.elapsed()
}

fn row(case: Case, rounds: &[Round]) -> Vec<String> {
    let median_and_longest = |time: &dyn Fn(&Round) -> Duration| {
        let mut times: Vec<Duration> = rounds.iter().map(time).collect();
        times.sort_unstable();
        [percentile(&times, 0.5), percentile(&times, 1.0)]
    };
    let mut row = vec![case.name()];
    for command in 0..COMMANDS.len() {
        let [usual, _] = median_and_longest(&|round| round.usual[command]);
        let extra = median_and_longest(&|round| round.silent[command].saturating_sub(usual));
        row.push(extra.map(milliseconds).join(" / "));
    }
    for watch in 0..WATCHES.len() {
        row.push(median_and_longest(&|round| round.watches[watch]).map(milliseconds).join(" / "));
    }
    row
}
