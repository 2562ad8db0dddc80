//! Detects shell syntax in settings that no shell has processed: in `keva.toml`, a container's environment
//! file, or a systemd unit.

use std::env;
use std::path::Path;

/// Straight quotes, and the curly ones that word processors put in their place.
pub(super) const QUOTES: [char; 8] = ['"', '\'', '‘', '’', '‚', '“', '”', '„'];

/// Syntax in a value that only a shell would expand or remove.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ShellSyntax {
    /// The description, worded to follow the setting's name.
    pub problem: &'static str,
    /// The intended value, if it is known.
    pub meant: Option<String>,
}

impl ShellSyntax {
    /// Looks for quotes around a value and, if it is a path, for other shell syntax. A file or directory with
    /// exactly this name is taken to be intended.
    #[must_use]
    pub(crate) fn find(text: &str, is_path: bool) -> Option<ShellSyntax> {
        let syntax = find_in(text, is_path)?;
        if Path::new(text).exists() {
            return None;
        }
        Some(syntax)
    }
}

/// Like [`ShellSyntax::find`], without a look at the file system.
fn find_in(text: &str, is_path: bool) -> Option<ShellSyntax> {
    let trimmed = text.trim();
    let unquoted = trimmed.trim_matches(QUOTES);
    if unquoted != trimmed {
        let problem = "has quotes in its value, which only a shell removes";
        return Some(ShellSyntax { problem, meant: Some(unquoted.into()) });
    }
    if !is_path {
        return None;
    }

    if trimmed != text {
        let problem = "has a space or a newline before or after the path";
        return Some(ShellSyntax { problem, meant: Some(trimmed.into()) });
    }
    if let Some((path, _)) = text.split_once(" # ") {
        let problem = "has a comment after the path, which only a shell removes";
        return Some(ShellSyntax { problem, meant: Some(path.trim_end().into()) });
    }
    if let Some(rest) = text.strip_prefix('~') {
        let problem = "begins with ~, which only a shell replaces";
        return Some(ShellSyntax { problem, meant: expand_home(rest) });
    }
    if has_variable(text) {
        return Some(ShellSyntax { problem: "has a variable, which only a shell replaces", meant: None });
    }
    None
}

/// What a shell makes of `~` and `rest`. `None` for the home directory of another user, as in `~name`.
fn expand_home(rest: &str) -> Option<String> {
    if !rest.is_empty() && !rest.starts_with('/') {
        return None;
    }
    let home = env::var("HOME").ok()?;
    Some(home + rest)
}

/// Matches `$NAME` and `${NAME}`.
fn has_variable(text: &str) -> bool {
    let begins_variable = |character: char| character == '{' || character.is_ascii_alphabetic();
    text.split('$').skip(1).any(|rest| rest.starts_with(begins_variable))
}
