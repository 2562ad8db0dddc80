//! The `keva` program: it parses the command line, and runs a node or a command. [`start`] leads to the poll loop.

use std::env;
use std::path::Path;
use std::process::ExitCode;

use crate::common::config::NodeArguments;
use crate::common::{logging, os};
use crate::start;
use crate::tools::{self, Failure, Invocation, NodeCommands, Signals, stopped};

/// Runs the program, and prints the reason for a failure to standard error. Printing must not panic if standard error
/// is closed, or block if it is full, because a supervisor waits for the exit to restart the process. Only a log file
/// on a hanging disk delays the exit.
pub fn run_program() -> ExitCode {
    let result = run();
    tools::flush_warnings();
    if let Err(failure) = result {
        if matches!(failure, Failure::Reported { .. }) {
            logging::write_final_message(&format!("keva: {failure}"));
        }
        return ExitCode::from(failure.code());
    }
    ExitCode::SUCCESS
}

fn run() -> Result<(), Failure> {
    os::memory::fit_allocator_to_address_space();
    logging::set_panic_hook();
    match Invocation::read(env::args_os())? {
        Invocation::Node(arguments) => start::run_node(&arguments),
        Invocation::Command(command) => command.run(&Signals::take_over()?, &stopped::Files, &LocalNode),
    }
}

/// Runs the commands that work on the settings or the files of a node on this host.
struct LocalNode;

impl NodeCommands for LocalNode {
    fn check(&self, working_directory: &Path, verbose: bool) -> Result<(), Failure> {
        stopped::check_files(working_directory, verbose)
    }

    fn check_config(&self, arguments: &NodeArguments) -> Result<(), Failure> {
        start::check_configuration(arguments)
    }

    fn recover(&self, working_directory: &Path, yes: bool, force: bool) -> Result<(), Failure> {
        stopped::recover::recover_data(working_directory, yes, force)
    }
}
