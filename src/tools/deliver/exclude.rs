//! The patterns of `--exclude`.

use std::path::Path;

use glob::{MatchOptions, Pattern};

use crate::tools::terminal::table::quoted;

const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// One pattern of `--exclude`. As in `.gitignore`, a plain name matches at any depth, and a pattern with a slash before
/// its end matches a path from the top.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Exclude {
    pub(crate) text: String,
    pattern: Pattern,
}

impl Exclude {
    pub(crate) fn parse(text: &str) -> Result<Exclude, String> {
        let name = text.trim_end_matches('/');
        if name.is_empty() {
            return Err(String::from("it must not be empty"));
        }

        let path = if name.contains('/') { without_root(name).to_owned() } else { format!("**/{name}") };
        let pattern = Pattern::new(&path).map_err(|error| error.msg)?;
        Ok(Exclude { text: text.to_owned(), pattern })
    }

    /// Whether the pattern matches the path, or a folder that contains it.
    pub(super) fn matches(&self, path: &Path) -> bool {
        path.ancestors().any(|path| self.pattern.matches_with(&path.to_string_lossy(), OPTIONS))
    }

    /// Like [`Exclude::matches`], for the name of a key below a folder.
    pub(crate) fn matches_name(&self, name: &str) -> bool {
        self.matches(Path::new(name))
    }

    /// Describes the mistake if the pattern matches no key. `place` says where the command has looked.
    pub(crate) fn describe_miss(&self, place: &str) -> String {
        format!(
            "--exclude {} matches no key {place}; a pattern matches names such as db/url, in the same case",
            quoted(&self.text)
        )
    }

    /// Whether the pattern is a path from the top, and not a name at any depth.
    pub(super) fn is_path(&self) -> bool {
        self.text.trim_end_matches('/').contains('/')
    }

    pub(super) fn has_wildcard(&self) -> bool {
        self.text.contains(['*', '?', '['])
    }
}

/// Whether one of the patterns matches the name of a key below a folder.
pub(crate) fn is_excluded(patterns: &[Exclude], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches_name(name))
}

/// The path without a leading `./` or `/`.
pub(super) fn without_root(path: &str) -> &str {
    path.trim_start_matches("./").trim_start_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_matches_at_any_depth_and_a_path_from_the_top() {
        let rows = [
            ("*.key", "a/.b.key", "a.key.pub"),
            ("cache/", "a/cache/b", "a/cached"),
            (".*", ".env", "a.env"),
            ("/a", "a/b", "b/a"),
            ("./a/*.c", "a/b.c", "a/b/d.c"),
            ("a/**/d", "a/b/c/d", "b/a/d"),
        ];
        for (text, matching, other) in rows {
            let exclude = Exclude::parse(text).expect("a pattern");
            assert!(exclude.matches(Path::new(matching)), "{text}");
            assert!(!exclude.matches(Path::new(other)), "{text}");
        }
    }
}
