//! `keva manual` and `keva completions`. Both are generated from the `clap` definitions.

use clap::CommandFactory as _;
use clap_complete::{generate, shells};
use clap_mangen::Man;

use crate::cli::arguments::{Arguments, Shell};
use crate::cli::failure::Failure;
use crate::cli::output::print;

/// Prints the manual page of the program, or of one of its commands.
///
/// # Errors
/// The command does not exist, or the output is closed.
pub fn print_manual(name: Option<&str>) -> Result<(), Failure> {
    let mut program = Arguments::command();
    program.build();
    let page = match name {
        None => &program,
        Some(name) => program
            .find_subcommand(name)
            .ok_or_else(|| Failure::usage(format!("there is no command '{name}'; see keva --help")))?,
    };
    let mut text = Vec::new();
    Man::new(page.clone()).render(&mut text).map_err(Failure::failed)?;
    // Users copy commands from the examples, so turn hyphenation and justification off.
    let text = String::from_utf8_lossy(&text).replace("\n.SH EXTRA\n", "\n.SH NOTES\n.nh\n.ad l\n");
    print(text.as_bytes())
}

/// Prints the completion script for a shell.
///
/// # Errors
/// The output is closed.
pub fn print_completions(shell: Shell) -> Result<(), Failure> {
    let (mut program, mut text) = (Arguments::command(), Vec::new());
    match shell {
        Shell::Bash => generate(shells::Bash, &mut program, "keva", &mut text),
        Shell::Zsh => generate(shells::Zsh, &mut program, "keva", &mut text),
        Shell::Fish => generate(shells::Fish, &mut program, "keva", &mut text),
    }
    print(&text)
}
