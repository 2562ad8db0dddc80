//! Detects shell syntax in settings that no shell has processed: in `keva.toml`, a container's environment file, or a
//! systemd unit.

use std::env;
use std::path::Path;

/// Straight quotes, and the curly ones that word processors put in their place.
pub(super) const QUOTES: [char; 8] = ['"', '\'', '‘', '’', '‚', '“', '”', '„'];

/// Syntax in a value that only a shell would expand or remove.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShellSyntax {
    /// The description, worded to follow the setting's name.
    pub problem: &'static str,
    /// The intended value, if it is known.
    pub meant: Option<String>,
}

impl ShellSyntax {
    /// Looks for quotes around a value and, if it is a path, for other shell syntax. A file or directory with exactly
    /// this name is taken to be intended.
    #[must_use]
    pub fn find(text: &str, is_path: bool) -> Option<ShellSyntax> {
        let (trimmed, unquoted) = (text.trim(), text.trim().trim_matches(QUOTES));
        let is_variable = |rest: &str| rest.starts_with(|c: char| c == '{' || c.is_ascii_alphabetic());
        let (problem, meant) = if unquoted != trimmed {
            ("has quotes in its value, which only a shell removes", Some(unquoted.into()))
        } else if !is_path {
            return None;
        } else if trimmed != text {
            ("has a space or a line end before or after the path", Some(trimmed.into()))
        } else if let Some((path, _)) = text.split_once(" # ") {
            ("has a comment after the path, which only a shell removes", Some(path.trim_end().into()))
        } else if let Some(rest) = text.strip_prefix('~') {
            let home = env::var("HOME").ok().filter(|_| rest.is_empty() || rest.starts_with('/'));
            ("begins with ~, which only a shell replaces", home.map(|home| home + rest))
        } else {
            text.split('$').skip(1).find(|rest| is_variable(rest))?;
            ("has a variable, which only a shell replaces", None)
        };
        (!Path::new(text).exists()).then_some(ShellSyntax { problem, meant })
    }
}
