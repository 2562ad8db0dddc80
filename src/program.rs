//! The `keva` program: it parses the command line, and runs a node or a command. [`start`] leads to the poll loop.

use std::env;
use std::process::ExitCode;

use crate::cli::{self, AnyCommand, Command, Failure, Invocation, Signals};
use crate::{logging, os, start, stopped};

/// Runs the program, and prints the reason for a failure to standard error. Printing must not panic if standard error
/// is closed, or block if it is full, because a supervisor waits for the exit to restart the process. Only a log file
/// on a hanging disk delays the exit.
#[must_use]
pub fn run_program() -> ExitCode {
    let result = run();
    cli::flush_warnings();
    if let Err(failure) = result {
        if !failure.reason.is_empty() {
            logging::write_final_message(&format!("keva: {failure}"));
        }
        return ExitCode::from(failure.code);
    }
    ExitCode::SUCCESS
}

fn run() -> Result<(), Failure> {
    os::memory::fit_allocator_to_address_space();
    logging::set_panic_hook();
    match Invocation::read(env::args_os())? {
        Invocation::Node(arguments) => start::run_node(&arguments),
        Invocation::Command(command) => run_command(&command, &Signals::take_over()?),
    }
}

fn run_command(command: &AnyCommand, signals: &Signals) -> Result<(), Failure> {
    match command {
        AnyCommand::Later(command) => command.run(signals),
        AnyCommand::Group(words) => cli::lock::group::command::run(words, signals),
        AnyCommand::Released(command) => match &**command {
            Command::Client(command) => command.run(signals, &stopped::Files),
            Command::Check { node, verbose } => stopped::check_files(&node.working_directory, *verbose),
            Command::Recover { node, yes, force } => {
                stopped::recover::recover_data(&node.working_directory, *yes, *force)
            }
            Command::CheckConfig(arguments) => start::check_configuration(arguments),
            Command::Help { topic } => cli::print_help(topic.as_deref()),
            Command::Manual { command } => cli::print_manual(command.as_deref()),
            Command::Completions { shell } => cli::print_completions(*shell),
            Command::Secret { file, rotate, force } => cli::write_secret(file, *rotate, *force),
            Command::Token(arguments) => arguments.run(),
            #[cfg(feature = "tls")]
            Command::Ca(files) => files.print_authority(),
        },
    }
}
