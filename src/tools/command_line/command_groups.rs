//! The list of commands in `keva --help`.

use textwrap::Options;

/// All commands, the everyday ones first.
pub const COMMAND_GROUPS: [(&str, &[&str]); 8] = [
    ("Keys", &["get", "put", "delete", "keys", "watch", "edit", "rename", "history", "undo", "renew", "txn"]),
    ("Folders", &["tree", "grep", "diff", "copy", "export", "import"]),
    ("Applications and jobs", &["env", "pull", "push", "rollout", "lock", "once", "hold"]),
    ("Services", &["service", "services", "drain", "undrain"]),
    (
        "Run a cluster",
        &["status", "access", "whoami", "backup", "restore", "secret", "init", "remove", "upgrade"],
    ),
    ("Check and repair", &["check-config", "check", "recover", "bench"]),
    ("Credentials without a running cluster", &["token", "ca"]),
    ("Documentation", &["help", "manual", "completions"]),
];

/// The width of `keva --help`, and of its column of names.
const HELP_COLUMNS: usize = 100;
const NAME_COLUMNS: usize = 14;

/// The layout of `keva --help`. The parser alone would list the commands without groups.
pub(super) fn help_template(program: &clap::Command) -> String {
    let style = program.get_styles().get_header();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    for (title, names) in COMMAND_GROUPS {
        template += &format!("{style}{title}:{style:#}\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            template += &command_line(command);
        }
        template += "\n";
    }
    template + &format!("{style}Options of a node:{style:#}\n{{options}}{{after-help}}")
}

fn command_line(command: &clap::Command) -> String {
    let names: Vec<&str> = [command.get_name()].into_iter().chain(command.get_visible_aliases()).collect();
    let first_indent = format!("  {:NAME_COLUMNS$}", names.join(", "));
    let later_indent = " ".repeat(first_indent.len());

    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let options = Options::new(HELP_COLUMNS).initial_indent(&first_indent).subsequent_indent(&later_indent);
    textwrap::fill(&about, options) + "\n"
}
