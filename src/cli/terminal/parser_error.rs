//! Shows an error of the command line's parser.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// The most characters that the name of a mistyped option is taken to have.
const OPTION_LEN_MAX: usize = 24;

/// Describes an unexpected word in a command that stores a value. That word may be the value, such as a private key, so
/// it is repeated only if it looks like a long option. `None` for other commands, and for other errors.
pub(crate) fn describe_unexpected_value(error: &clap::Error, command: &str) -> Option<String> {
    let advice = match command {
        "put" => "quote a value that has spaces, put -- before one that begins with a dash, or use --file",
        "hold" => {
            "put -- before the command to run; the value must be one word, and cannot begin with a dash"
        }
        _ => return None,
    };
    if error.kind() != ErrorKind::UnknownArgument {
        return None;
    }

    // `clap` has cut the word of a long option at its first `=`.
    let word = error.get(ContextKind::InvalidArg).map(ContextValue::to_string).unwrap_or_default();
    if !looks_like_long_option(&word) {
        return Some(format!("unexpected argument, which is not shown because it may be secret; {advice}"));
    }
    Some(match error.get(ContextKind::SuggestedArg) {
        Some(similar) => {
            format!("unexpected argument '{word}' found; a similar argument exists: '{similar}'")
        }
        None => format!("unexpected argument '{word}' found; if it is no option, {advice}"),
    })
}

fn looks_like_long_option(word: &str) -> bool {
    let Some(name) = word.strip_prefix("--") else { return false };
    name.len() <= OPTION_LEN_MAX
        && name.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && name.chars().all(|letter| letter.is_ascii_alphabetic() || matches!(letter, '-' | '_'))
}

/// Joins the message and the tips of a `clap` error into one line. `clap` offers them only as finished text.
pub(crate) fn one_line(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let mut parts = Vec::new();
    for line in text.lines().map(str::trim) {
        if line.starts_with("Usage:") {
            break;
        }
        if line.is_empty() || line.starts_with("For more information") {
            continue;
        }
        let without_label = line.strip_prefix("error: ").or(line.strip_prefix("tip: "));
        parts.push(without_label.unwrap_or(line));
    }
    parts.join("; ").replace(":; ", ": ")
}
