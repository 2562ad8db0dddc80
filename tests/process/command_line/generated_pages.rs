//! The pages `commands` and `settings` are generated from the program's arguments and from keva.toml. After a
//! change, run `UPDATE_GOLDENFILES=1 cargo test --test process generated_pages`.

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Arg, Command};
use keva::tools::{COMMAND_GROUPS, command_line};

use crate::program::{read, write};

/// Most commands have these. The page describes them once.
const SHARED_OPTIONS: [&str; 5] = ["endpoint", "timeout", "access-file", "detailed-exit-codes", "force"];
const SHARED_OWNER: &str = "all client commands";

fn check_page(name: &str, generated: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("src/help/{name}.md"));
    let generated = format!("{}\n", generated.trim_end());
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() && read(&path) != generated {
        write(&path, &generated);
    }
    assert!(read(&path) == generated, "{name}.md is outdated: run this test with UPDATE_GOLDENFILES=1");
}

/// Text that Markdown shows as it is.
fn escaped(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").replace('*', "\\*").replace('<', "\\<")
}

fn is_shared(option: &Arg) -> bool {
    option.get_long().is_some_and(|name| SHARED_OPTIONS.contains(&name))
}

/// The item of an option in a list.
fn option_line(option: &Arg) -> String {
    let mut meaning = escaped(&option.get_help().expect("each option has a text").to_string());
    if option.get_action().takes_values()
        && let [default] = option.get_default_values()
        && !default.is_empty()
    {
        meaning += &format!(" [default: {}]", default.display());
    }
    if let Some(variable) = option.get_env() {
        meaning += &format!(" [`${}`]", variable.display());
    }
    format!("- `{option}`: {meaning}\n")
}

/// The page `commands`. It describes each option once, and later commands refer to that place.
#[derive(Default)]
struct CommandsPage {
    text: String,
    /// For the line of each option, the command that has it first.
    owners: BTreeMap<String, String>,
}

impl CommandsPage {
    fn add_options<'a>(&mut self, owner: &str, options: impl Iterator<Item = &'a Arg>) {
        let mut repeated: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for option in options {
            if option.is_hide_set() || matches!(option.get_id().as_str(), "help" | "version") {
                continue;
            }
            let line = option_line(option);
            let first = self.owners.entry(line.clone()).or_insert_with(|| owner.to_owned());
            match option.get_long() {
                _ if first == SHARED_OWNER && owner != SHARED_OWNER => {}
                Some(name) if first != owner => {
                    repeated.entry(first.clone()).or_default().push(format!("`--{name}`"));
                }
                _ => self.text += &line,
            }
        }
        for (first, names) in repeated {
            self.text += &format!("- {}: see {first}\n", names.join(", "));
        }
        if !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }

    fn add_command(&mut self, words: &str, command: &Command) {
        let about = escaped(&command.get_about().expect("each command has a text").to_string());
        self.text += &format!("### keva {words}\n\n{about}.");
        for alias in command.get_visible_aliases() {
            self.text += &format!(" Alias: `{alias}`.");
        }
        self.text += "\n\n";

        let is_inherited = |option: &Arg| option.is_global_set() && !command.has_subcommands();
        let options = command.get_arguments().filter(|option| !is_inherited(option));
        self.add_options(&format!("`{words}`"), options);
        for subcommand in command.get_subcommands().filter(|subcommand| subcommand.get_name() != "help") {
            self.add_command(&format!("{words} {}", subcommand.get_name()), subcommand);
        }
    }
}

#[test]
fn the_page_of_commands_is_current() {
    let mut program = command_line();
    program.build();
    let command = |name| program.find_subcommand(name).expect("a command");

    let mut page = CommandsPage::default();
    page.text += "# Commands\n\n`keva COMMAND --help` adds examples and exit codes. `$NAME` marks a variable that sets an option.\n\n";
    page.text += "## Options of a node\n\nWithout a command, `keva` runs a node.\n\n";
    page.add_options("the options of a node", program.get_arguments());
    page.text +=
        "## Options of all client commands\n\nOnly the commands that look for mistakes have `--force`.\n\n";
    page.add_options(SHARED_OWNER, command("get").get_arguments().filter(|option| is_shared(option)));
    for (title, names) in COMMAND_GROUPS {
        page.text += &format!("## {title}\n\n");
        for name in names {
            match *name {
                "check-config" => page.add_command(name, &without_options(command(name))),
                _ => page.add_command(name, command(name)),
            }
        }
    }
    check_page("commands", &page.text);
}

/// For a command that has the options of a node.
fn without_options(command: &Command) -> Command {
    let about = command.get_about().expect("each command has a text");
    Command::new("").about(format!("{about}. It takes the options of a node"))
}

/// The name that a line of keva.toml sets or shows, and the Markdown for that line.
fn setting_in(line: &str) -> Option<(&str, String)> {
    if line.starts_with('[') {
        return Some((line, String::new()));
    }
    let (label, assignment) = if let Some(example) = line.strip_prefix("# Example: ") {
        ("Example", example)
    } else if line.starts_with("# ") {
        return None;
    } else if let Some(default) = line.strip_prefix('#') {
        ("Default", default)
    } else {
        ("Required. Example", line)
    };

    let (name, value) = assignment.split_once(" = ")?;
    let shown = if label == "Default" { value } else { assignment };
    Some((name, format!("{label}: `{shown}`\n\n")))
}

/// Comment lines as paragraphs, and those that are indented as code.
fn comments_as_markdown(comments: &[&str]) -> String {
    let mut text = String::new();
    for lines in comments.chunk_by(|line, next| line.starts_with("#   ") == next.starts_with("#   ")) {
        if lines[0].starts_with("#   ") {
            let code: Vec<&str> = lines.iter().map(|line| &line["#   ".len()..]).collect();
            text += &format!("\n```text\n{}\n```\n\n", code.join("\n"));
            continue;
        }
        for line in lines {
            let line = escaped(&line[1..]).replace("Danger:", "\n**Danger:**");
            text += &format!("{line}\n");
        }
    }
    text + "\n"
}

#[test]
fn the_page_of_settings_is_current() {
    // The first paragraph is about the file as an example.
    let (_, file) =
        include_str!("../../../keva.toml").split_once("# All nodes can use").expect("a paragraph");
    let file = format!("# All nodes can use{file}");

    let mut page = String::from("# Settings of keva.toml\n\n");
    let mut comments = Vec::new();
    let mut names = Vec::new();
    for line in file.lines().chain([""]) {
        if line.starts_with("# A line with '#'") {
            continue;
        }
        if line.is_empty() {
            if comments.iter().any(|line: &&str| line.ends_with("[anonymous]")) {
                page += "## [anonymous] and [[token]]\n\n";
            }
            page += &comments_as_markdown(&comments);
            comments.clear();
        } else if let Some((name, shown)) = setting_in(line) {
            // The other nodes repeat the settings of the first.
            if !names.contains(&name) {
                names.push(name);
                let level = if name.starts_with('[') || names.len() <= 3 { "##" } else { "###" };
                page += &format!("{level} {name}\n\n{}{shown}", comments_as_markdown(&comments));
            }
            comments.clear();
        } else {
            comments.push(line);
        }
    }

    while page.contains("\n\n\n") {
        page = page.replace("\n\n\n", "\n\n");
    }
    check_page("settings", &page);
}
