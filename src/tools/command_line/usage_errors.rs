//! Turns an error of the command line's parser into a message with advice, and an exit code.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::tools::failure::Failure;
use crate::tools::options::ACCESS_OPTIONS;
use crate::tools::terminal::parser_error::{describe_unexpected_value, one_line};

/// The wrappers that exit with the code of the user's command, which they run.
const WRAPPERS: [&str; 4] = ["lock", "once", "hold", "env"];

/// Command names that users know from other tools, for "did you mean" hints.
const OTHER_NAMES: [(&str, &[&str]); 18] = [
    ("keva put", &["write", "create", "store", "add", "incr"]),
    ("keva get", &["read", "cat", "fetch", "show"]),
    ("keva delete", &["del", "unset"]),
    ("keva renew", &["lease", "keepalive", "touch", "expire"]),
    ("keva keys", &["list", "scan", "count"]),
    ("keva watch", &["subscribe", "follow", "tail"]),
    ("keva txn", &["transaction", "multi", "cas"]),
    ("keva history", &["log", "blame", "versions", "audit"]),
    ("keva undo", &["revert", "rollback", "undelete"]),
    ("keva status", &["health", "info", "cluster", "members", "nodes"]),
    ("keva access", &["auth", "acl", "user", "users", "tokens", "grant", "revoke"]),
    ("keva backup", &["snapshot", "save", "dump"]),
    ("keva diff", &["compare", "cmp"]),
    ("keva grep", &["search", "find"]),
    ("keva restore", &["load"]),
    ("keva lock", &["exec", "flock", "with", "semaphore"]),
    ("keva without a command, for a node", &["start", "run", "serve", "server", "node", "agent"]),
    ("keva --version", &["version"]),
];

/// How the program exits after the parser has stopped. The parser also stops for `--help` and `--version`.
pub(super) fn parser_exit(error: &clap::Error, words: &[OsString], parser: &clap::Command) -> Failure {
    let is_mistake = error.use_stderr();
    if !is_mistake && asks_for_help(words) {
        // The reader may have closed the pipe already, as in `keva --help | head -1`.
        let _ = error.print();
        return Failure::Done;
    }

    let first_word = words.get(1).and_then(|word| word.to_str()).unwrap_or_default();
    let failure = if !is_mistake {
        // The parser reads "-hello" as -h. Printing help and exiting with 0 would look like success to a
        // script.
        Failure::usage("use --help for help; put -- before keys and values that begin with a dash")
    } else if has_space_in_hosts(words) {
        Failure::usage("write the hosts without spaces, as in --join host1,host2,host3")
    } else {
        Failure::usage(usage_line(error, first_word, parser))
    };
    if WRAPPERS.contains(&first_word) { failure.of_wrapper() } else { failure }
}

/// Whether a whole word before `--` asks for help or for the version.
pub(super) fn asks_for_help(words: &[OsString]) -> bool {
    let mut options = words.iter().take_while(|word| *word != "--");
    options.any(|word| matches!(word.to_str(), Some("-h" | "--help" | "-V" | "--version")))
}

/// Whether the list of hosts has a space after a comma, as in `--join host1, host2`.
fn has_space_in_hosts(words: &[OsString]) -> bool {
    words.windows(2).any(|pair| pair[0] == "--join" && pair[1].as_encoded_bytes().ends_with(b","))
}

/// Formats a usage error and its hints as one line, without the usage summary. `word` is the first argument,
/// which may be a subcommand with its own help.
fn usage_line(error: &clap::Error, word: &str, parser: &clap::Command) -> String {
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some((meant, _)) = OTHER_NAMES.iter().find(|(_, names)| names.contains(&word))
    {
        return format!("there is no command '{word}'; did you mean {meant}? See keva --help");
    }

    if word == "service"
        && let Some(ContextValue::String(action)) = error.get(ContextKind::InvalidSubcommand)
        && matches!(action.as_str(), "list" | "ls" | "show" | "status")
    {
        return format!("there is no command 'service {action}'; keva services shows the services");
    }
    if error.kind() == ErrorKind::InvalidSubcommand && word == "move" {
        return format!(
            "there is no command '{word}'; keva rename renames a key or a folder, and keva service move moves a service"
        );
    }

    let command = parser.find_subcommand(word).map(clap::Command::get_name);
    let help = match command {
        Some(name) => format!("keva {name} --help"),
        None => String::from("keva --help"),
    };
    if let Some(text) = describe_unexpected_value(error, command) {
        return format!("{text}; see {help}");
    }
    if error.kind() == ErrorKind::UnknownArgument
        && let Some(ContextValue::String(surplus)) = error.get(ContextKind::InvalidArg)
        && let Some(advice) = position_advice(surplus, command)
    {
        return format!("unexpected argument '{surplus}' found; {advice}; see {help}");
    }

    // The words of a command without `--` are taken for layers.
    if error.kind() == ErrorKind::MissingRequiredArgument
        && command == Some("env")
        && let Some(ContextValue::Strings(missing)) = error.get(ContextKind::InvalidArg)
        && missing.iter().all(|name| name.contains("COMMAND"))
    {
        return format!("the command is missing; put -- before the command to run; see {help}");
    }
    if error.kind() == ErrorKind::ArgumentConflict && command == Some("watch") {
        let forms = "name a key, or use --prefix with or without --all, and put -- before a command to run";
        return format!("{}; {forms}; see {help}", one_line(error));
    }

    format!("{}; see {help}", one_line(error))
}

/// Advice for an argument in the wrong position, or from another tool.
fn position_advice(word: &str, command: Option<&str>) -> Option<&'static str> {
    let is_recursive = matches!(word, "-r" | "-R" | "--recursive" | "--recurse");
    match command {
        Some("env" | "push" | "pull" | "rollout" | "diff" | "copy" | "export" | "tree" | "grep")
            if word == "--prefix" =>
        {
            Some("give the prefix without an option")
        }
        Some("import") if !word.starts_with('-') => Some("give one file, and a prefix with --prefix"),
        Some("keys") if word == "--values" => Some("keva get --prefix prints keys with their values"),
        Some(command) if (WRAPPERS.contains(&command) || command == "pull") && !word.starts_with('-') => {
            Some("put -- before the command to run")
        }
        Some("keys") if is_recursive => Some("it lists the keys of all folders without an option"),
        Some("copy" | "rename" | "diff" | "grep") if is_recursive => Some("a folder needs no option"),
        Some("delete" | "get" | "watch") if is_recursive => Some("for all keys of a folder, use --prefix"),
        None if word == "--endpoints" => Some("the option is --endpoint"),
        None if ACCESS_OPTIONS.contains(&word) => {
            Some("it needs a command, as in keva status --endpoint host1:8380")
        }
        _ => None,
    }
}
