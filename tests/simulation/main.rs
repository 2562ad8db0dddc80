//! Whole clusters in one thread, with virtual time, bad networks and bad disks: one number decides everything that
//! happens. `scripts/sim.sh --help` says how to use it.

mod answer;
mod arguments;
mod asks;
mod checks;
mod damage;
mod deeds;
mod env;
mod faults;
mod followers;
mod full_disk;
mod hosts;
mod listings;
mod marks;
mod network;
mod node;
mod operators;
mod outages;
mod plan;
mod runner;
mod shrink;
mod sockets;
mod storms;
mod survivor;
mod turn;
mod users;
mod visits;
mod world;

use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments = match arguments::Arguments::parse(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(message) => {
            eprintln!("simulation: {message}; see scripts/sim.sh --help");
            return ExitCode::from(2);
        }
    };
    runner::catch_quietly();
    full_disk::count_lines(arguments.is_tracing);
    runner::main(&arguments)
}
