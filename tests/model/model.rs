//! Explores every state that small clusters of Keva's Raft can reach, with a network that loses, repeats and reorders,
//! and checks that no rule of the protocol is ever broken. It checks only safety; the simulator checks liveness.

mod cluster;
mod disk;
mod founding;
#[path = "../support/members.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with tests that need more of it")]
mod members;
mod membership;
mod node;
mod scenarios;
mod wire;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use clap::builder::PossibleValuesParser;
use stateright::{Checker, HasDiscoveries, Model};

use crate::scenarios::{SCENARIOS, Scenario};

/// Explores every state of small clusters. scripts/model.sh builds and runs it.
#[derive(Parser)]
struct Arguments {
    /// Only the smallest scenarios
    #[arg(long)]
    short: bool,
    /// Give up a scenario after this time
    #[arg(long, default_value_t = 3600)]
    seconds: u64,
    /// Only these scenarios
    #[arg(value_parser = PossibleValuesParser::new(SCENARIOS.iter().map(|scenario| scenario.name)))]
    scenarios: Vec<String>,
}

impl Arguments {
    fn includes(&self, scenario: &Scenario) -> bool {
        if self.scenarios.is_empty() {
            return scenario.is_short == self.short;
        }
        self.scenarios.iter().any(|name| name == scenario.name)
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let time_limit = Duration::from_secs(arguments.seconds);

    // What the nodes' assertions say is reported with the path that leads there.
    std::panic::set_hook(Box::new(|_| {}));
    // A planted bug must be found: see scripts/mutants.sh.
    let is_mutant = std::env::var_os("KEVA_MUTANT").is_some();

    let mut is_good = true;
    for scenario in SCENARIOS.iter().filter(|scenario| arguments.includes(scenario)) {
        is_good &= if is_mutant { find(scenario, time_limit) } else { prove(scenario, time_limit) };
    }
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Explores all states. Succeeds if it finishes, no rule is broken, and all required states are reached.
fn prove(scenario: &Scenario, time_limit: Duration) -> bool {
    let cluster = (scenario.cluster)();
    let started = Instant::now();
    let names: Vec<&str> = cluster.properties().iter().map(|property| property.name).collect();
    let checker = cluster
        .checker()
        .threads(scenarios::threads())
        .timeout(time_limit)
        // Do not stop at a discovery: explore all states.
        .finish_when(HasDiscoveries::AllOf(["nothing"].into()))
        .spawn_dfs()
        .join();
    let is_whole = started.elapsed() < time_limit;
    let discoveries = checker.discoveries();
    let broken = discoveries.get("safety");
    let missing: Vec<&str> =
        names.into_iter().filter(|name| *name != "safety" && !discoveries.contains_key(name)).collect();
    println!(
        "{:<18} {:>10} states, depth {:>3}, {:>6.1} s, {}",
        scenario.name,
        checker.unique_state_count(),
        checker.max_depth(),
        started.elapsed().as_secs_f64(),
        if is_whole { "all explored" } else { "NOT all explored" },
    );
    if let Some(path) = broken {
        print_path(scenario, path.clone().into_states().last(), path);
    }
    for name in &missing {
        println!("  never reached: {name}");
    }
    is_whole && broken.is_none() && missing.is_empty()
}

/// Looks for a broken rule. Succeeds if it finds one.
fn find(scenario: &Scenario, time_limit: Duration) -> bool {
    let started = Instant::now();
    let checker = (scenario.cluster)()
        .checker()
        .threads(scenarios::threads())
        .timeout(time_limit)
        .finish_when(HasDiscoveries::AnyOf(["safety"].into()))
        .spawn_bfs()
        .join();
    let states = checker.unique_state_count();
    let seconds = started.elapsed().as_secs_f64();
    match checker.discovery("safety") {
        Some(path) => {
            println!("{:<18} found after {states} states, {seconds:.1} s", scenario.name);
            print_path(scenario, path.clone().into_states().last(), &path);
            true
        }
        None => {
            println!("{:<18} NOT FOUND in {states} states, {seconds:.1} s", scenario.name);
            false
        }
    }
}

fn print_path(
    scenario: &Scenario,
    last: Option<&cluster::State>,
    path: &stateright::Path<cluster::State, cluster::Action>,
) {
    let what = last.and_then(|state| state.observer.broken.as_deref()).unwrap_or("no leader can be elected");
    println!("  {}: {what}", scenario.name);
    for action in path.clone().into_actions() {
        println!("    {action:?}");
    }
}
