//! `keva help`.

use std::io::{Write as _, stdout};

use rustix::termios::tcgetwinsize;

use crate::common::help::lookup::{self, Found};
use crate::common::help::section::Section;
use crate::common::help::{self, HelpPage, PAGES};
use crate::tools::command_line::arguments::command_line;
use crate::tools::command_line::command_groups::COMMAND_GROUPS;
use crate::tools::failure::Failure;
use crate::tools::mistakes::names::suggestion;
use crate::tools::terminal::table::quoted;

/// How many further sections a search names.
const OTHER_SECTIONS_MAX: usize = 8;
const OTHER_SECTIONS_TITLE: &str = "More sections with these words:";

/// `keva help`: prints a page, the help of a command, or the sections that have some words. A terminal gets
/// formatted text, a pipe gets the Markdown.
///
/// # Errors
/// No page, command or section has these words.
pub(crate) fn print_help(query: Option<&str>) -> Result<(), Failure> {
    let columns = tcgetwinsize(stdout()).ok().map(|size| usize::from(size.ws_col));
    let text = match query.map(str::trim).filter(|query| !query.is_empty()) {
        Some(query) => look_up(query, columns)?,
        None => format!(
            "keva help PAGE shows a page, and keva help WORD searches all pages. keva --help lists the \
             commands.\n{}",
            help::list()
        ),
    };

    // The reader may have closed the pipe.
    let _ = stdout().write_all(text.as_bytes());
    Ok(())
}

/// Returns the help text for a page, a command or search words. `columns` is the terminal's width, or `None` for a
/// pipe.
fn look_up(query: &str, columns: Option<usize>) -> Result<String, Failure> {
    let query = &without_link_marks(query);
    if let Some(page) = page_text(&query.to_lowercase(), columns) {
        return Ok(page);
    }

    let found = lookup::look_up(query);
    let sections = found.all();
    let Found { meanings, mentions } = found;
    if let Some(help) = command_help(query) {
        return Ok(help + &name_sections("In the manual:", &sections));
    }
    if meanings.len() > 1 {
        let choice = name_sections("Choose a section:", &meanings);
        return Ok(choice.trim_start().to_owned() + &name_sections(OTHER_SECTIONS_TITLE, &mentions));
    }

    let Some((best, others)) = sections.split_first() else { return Err(not_found(query)) };
    let text = match columns {
        Some(columns) => best.for_terminal(columns),
        None => best.markdown.to_owned(),
    };
    let others = name_sections(OTHER_SECTIONS_TITLE, others);
    Ok(format!("{}\n\nThe whole page: keva help {}\n{others}", text.trim_end(), best.page.name))
}

/// Turns a Markdown link such as `cluster.md#stop-a-node` into search words. Piped help shows links in that form, and
/// readers paste them.
fn without_link_marks(query: &str) -> String {
    match query.split_once(".md") {
        Some((name, anchor)) if let Some(page) = lookup::page_for(name) => {
            format!("{} {}", page.name, anchor.trim_start_matches('#')).trim_end().to_owned()
        }
        _ => query.to_owned(),
    }
}

fn page_text(name: &str, columns: Option<usize>) -> Option<String> {
    match columns {
        Some(columns) => help::for_terminal(name, columns),
        None => help::text(name).map(String::from),
    }
}

/// What `keva COMMAND --help` prints. A command can have several words, as in `access add`.
fn command_help(words: &str) -> Option<String> {
    let mut program = command_line();
    program.build();
    let mut command = &mut program;
    for word in words.split_whitespace() {
        command = command.find_subcommand_mut(word)?;
    }
    Some(command.render_long_help().to_string())
}

/// Lists the `keva help` commands that show the first few `sections`, below `title`.
fn name_sections(title: &str, sections: &[Section]) -> String {
    if sections.is_empty() {
        return String::new();
    }

    let mut text = format!("\n{title}\n");
    for section in sections.iter().take(OTHER_SECTIONS_MAX) {
        text += &format!("  keva help {} '{}'\n", section.page.name, section.title());
    }
    text
}

fn not_found(query: &str) -> Failure {
    let pages = PAGES.iter().map(|HelpPage { name, .. }| *name);
    let commands = COMMAND_GROUPS.iter().flat_map(|(_, names)| names.iter().copied());
    let mut advice = suggestion(query, pages.chain(commands));
    if advice.is_empty() {
        advice = String::from("; try other words; keva help lists the pages");
    }
    Failure::usage(format!("the manual has nothing about {}{advice}", quoted(query)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let program = command_line();
        for command in program.get_subcommands().map(clap::Command::get_name) {
            let names = COMMAND_GROUPS.iter().flat_map(|(_, names)| names.iter());
            assert_eq!(names.filter(|name| **name == command).count(), 1, "{command}");
        }
    }
}
