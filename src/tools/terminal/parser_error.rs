//! Shows an error of the command line's parser.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// The most characters that the name of a mistyped option is taken to have.
const OPTION_LEN_MAX: usize = 24;

/// Describes an unexpected word that may be a secret value, such as a private key, without repeating it. In a command
/// that stores a value, that is any word but the name of a long option. Elsewhere, it is a word that begins with a dash
/// and has several lines, as a PEM file does. `None` for other errors.
pub(crate) fn describe_unexpected_value(error: &clap::Error, command: Option<&str>) -> Option<String> {
    // `clap` has cut the word of a long option at its first `=`.
    let word = error.get(ContextKind::InvalidArg).map(ContextValue::to_string).unwrap_or_default();
    let advice = match command {
        Some("put") => {
            "quote a value that has spaces; for one that begins with a dash, use --file, or put -- before it and after all options"
        }
        Some("hold") => {
            "quote a value that has spaces, and put -- before the command to run; the value cannot begin with a dash"
        }
        _ if word.starts_with('-') && word.contains('\n') => {
            "it has several lines, like the content of a file"
        }
        _ => return None,
    };
    match error.kind() {
        ErrorKind::TooManyValues => Some(format!("'{word}' takes no value")),
        ErrorKind::UnknownArgument if !looks_like_long_option(&word) => {
            Some(format!("unexpected argument, which is not shown because it may be secret; {advice}"))
        }
        ErrorKind::UnknownArgument => Some(match error.get(ContextKind::SuggestedArg) {
            Some(similar) => {
                format!("unexpected argument '{word}' found; a similar argument exists: '{similar}'")
            }
            None => format!("unexpected argument '{word}' found; {advice}"),
        }),
        _ => None,
    }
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
