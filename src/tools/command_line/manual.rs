//! `keva manual`. The pages are generated from the `clap` definitions.

use clap::Command;
use clap_mangen::Man;

use crate::tools::command_line::arguments::command_line;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::print;

/// Prints the manual page of the program, or of one of its commands.
///
/// # Errors
/// The command does not exist, or the output is closed.
pub(super) fn print_manual(name: Option<&str>) -> Result<(), Failure> {
    let mut program = command_line();
    program.build();
    let page = match name {
        None => &program,
        Some(name) => program
            .find_subcommand(name)
            .ok_or_else(|| Failure::usage(format!("there is no command '{name}'; see keva --help")))?,
    };

    let mut rendered = Vec::new();
    Man::new(page.clone()).render(&mut rendered).map_err(Failure::failed)?;
    let mut text = String::from_utf8_lossy(&rendered).into_owned();

    // Nested subcommands, such as `access add`, have no pages of their own.
    let mut sections = String::new();
    if let Some(name) = name {
        for command in page.get_subcommands() {
            let word = command.get_name();
            let reference = format!("keva\\-{name}\\-{word}(1)");
            text = text.replace(&reference, &format!("\\fBkeva {name} {word}\\fR"));
            let heading = format!(".SS keva {name} {word}");
            sections += &options_section(command)?.replace(".SH OPTIONS", &heading);
        }
    }

    // Users copy commands from the examples, so turn hyphenation and justification off.
    let text = text.replace("\n.SH EXTRA\n", &format!("\n{sections}.SH NOTES\n.nh\n.ad l\n"));
    print(text.as_bytes())
}

/// The section with the arguments of a command, without those that it inherits.
fn options_section(command: &Command) -> Result<String, Failure> {
    let options =
        command.get_arguments().filter(|option| !option.is_global_set() && option.get_id() != "help");
    let bare_command = Command::new("").disable_help_flag(true).args(options);

    let mut text = Vec::new();
    Man::new(bare_command).render_options_section(&mut text).map_err(Failure::failed)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}
