//! Paths and other settings that were written for a shell, where none reads them: in `keva.toml`, in a file with variables
//! for a container, in a service's unit.

use std::env;
use std::path::Path;

/// Something in a value that only a shell replaces or removes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShellSyntax {
    /// What it is, to be put behind the setting's name.
    pub problem: &'static str,
    /// What was meant, if that is known.
    pub meant: Option<String>,
}

impl ShellSyntax {
    /// Looks for it in a path. A file or directory of exactly that name is what is meant, if there is one.
    #[must_use]
    pub fn in_path(path: &Path) -> Option<ShellSyntax> {
        let text = path.to_str().filter(|_| !path.exists())?;
        let found = |problem, meant| Some(ShellSyntax { problem, meant });
        if text.trim().len() < text.len() {
            return found("has a space or a line end before or after the path", Some(text.trim().to_owned()));
        }
        if let Some((path, _)) = text.split_once(" # ") {
            return found(
                "has a comment after the path, which only a shell removes",
                Some(path.trim_end().to_owned()),
            );
        }
        if let Some(rest) = text.strip_prefix('~') {
            let home = env::var("HOME").ok().filter(|_| rest.is_empty() || rest.starts_with('/'));
            return found("begins with ~, which only a shell replaces", home.map(|home| home + rest));
        }
        let is_variable =
            |rest: &str| rest.starts_with(|next: char| next == '{' || next.is_ascii_alphabetic());
        let has_variable = text.split('$').skip(1).any(is_variable);
        if has_variable { found("has a variable, which only a shell replaces", None) } else { None }
    }

    /// Looks for quotes around a value, which need not be a path.
    #[must_use]
    pub fn in_quotes(value: &str) -> Option<ShellSyntax> {
        let plain = value.trim().trim_matches([
            '"', '\'', '\u{2018}', '\u{2019}', '\u{201a}', '\u{201c}', '\u{201d}', '\u{201e}',
        ]);
        let has_quotes = plain.len() < value.trim().len() && !Path::new(value).exists();
        let problem = "has quotes in its value, which only a shell removes";
        has_quotes.then(|| ShellSyntax { problem, meant: Some(plain.to_owned()) })
    }
}
