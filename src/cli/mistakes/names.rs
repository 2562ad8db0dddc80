//! Notices mistakes in the names of keys, prefixes and tokens.

use crate::cli::terminal::output::warn;
use crate::cli::terminal::table::quoted;
use crate::config::pattern_hint;

/// The maximum number of wrong, missing or swapped characters in a typo.
const TYPO_DISTANCE_MAX: usize = 2;

/// Whether `typed` may be a typo for `known`.
pub(crate) fn is_similar(typed: &str, known: &str) -> bool {
    if typed == known || typed.len().abs_diff(known.len()) > TYPO_DISTANCE_MAX {
        return false;
    }
    let distance = strsim::osa_distance(&typed.to_lowercase(), &known.to_lowercase());
    distance <= TYPO_DISTANCE_MAX && 3 * distance <= known.len()
}

/// Suggests the known name that is closest to `typed`, as the end of a message: `; did you mean web?`. The text is
/// empty if no name is similar.
pub(crate) fn suggestion<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let similar = known.into_iter().filter(|name| is_similar(typed, name));
    match similar.min_by_key(|name| strsim::osa_distance(typed, name)) {
        Some(name) => format!("; did you mean {}?", quoted(name)),
        None => String::new(),
    }
}

/// Whether the prefix may end in the middle of a name, as `app` does in `apple`.
pub(crate) fn ends_in_word(prefix: &str) -> bool {
    prefix.ends_with(char::is_alphanumeric)
}

/// Whether the key has the prefix, but is in a folder with a longer name, as `app-prod/db` for `app`.
pub(crate) fn is_in_other_folder(key: &str, prefix: &str) -> bool {
    let Some(rest) = key.strip_prefix(prefix) else { return false };
    ends_in_word(prefix) && rest.contains('/') && !rest.starts_with('/') && !continues_date(prefix, rest)
}

/// Whether `rest` continues a date at the end of `prefix`, as `-31` does for `log/2026-01`. Such a prefix is meant to
/// select all days of the month.
fn continues_date(prefix: &str, rest: &str) -> bool {
    let Some(next) = rest.strip_prefix('-') else { return false };
    prefix.ends_with(char::is_numeric) && next.starts_with(char::is_numeric)
}

pub(crate) fn warn_of_missing_slash(prefix: &str, other_key: &str) {
    warn(&format!(
        "the prefix {} has no slash at its end, so it also selects {}; for the folder alone, write {}",
        quoted(prefix),
        quoted(other_key),
        quoted(&format!("{prefix}/"))
    ));
}

/// Warns if the key ends with a slash, as `jobs/$NAME` does if the variable is not set.
pub(crate) fn warn_of_unfinished_key(key: &str) {
    if key.ends_with('/') {
        warn(&format!("the key {} ends with a slash; is a variable empty?", quoted(key)));
    }
}

/// Warns if the prefix is empty or only a slash, as `$NAME` and `$NAME/` are if the variable is not set.
pub(crate) fn warn_of_empty_prefix(prefix: &str) {
    if prefix.is_empty() {
        warn("the prefix is empty, which is the same as no --prefix; is a variable empty?");
    } else if prefix == "/" {
        warn("the prefix is only a slash; is a variable empty?");
    }
}

/// Warns if the prefix looks like a pattern, as in `--prefix 'app/*'`. Prefixes are taken literally.
pub(crate) fn warn_of_pattern(prefix: &str) {
    if let Some(hint) = pattern_hint(prefix) {
        warn(&hint);
    }
}
