//! Notices mistakes in the names of keys, prefixes and tokens.

use crate::common::config::pattern_hint;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// The maximum number of wrong, missing or swapped characters in a typo.
const TYPO_DISTANCE_MAX: usize = 2;

/// Whether the names are close enough for a hint in an error message.
fn is_close(typed: &str, known: &str) -> bool {
    if typed == known || typed.len().abs_diff(known.len()) > TYPO_DISTANCE_MAX {
        return false;
    }
    let distance = strsim::osa_distance(&typed.to_lowercase(), &known.to_lowercase());
    distance <= TYPO_DISTANCE_MAX && 3 * distance <= known.len()
}

/// Whether `typed` is so likely a typo for `known` that a command refuses. Members of a series are not similar: names
/// that differ only in digits, or in a short word as `db-eu` and `db-us` do. So a script can handle one of them while
/// the others exist.
pub(crate) fn is_similar(typed: &str, known: &str) -> bool {
    if !is_close(typed, known) || without_digits(typed) == without_digits(known) {
        return false;
    }
    let typed = typed.to_lowercase();
    let known = known.to_lowercase();
    3 * strsim::osa_distance(&typed, &known) <= differing_bytes(&typed, &known)
}

/// The beginning of `key` that has as many parts as `prefix`. A mistyped prefix is compared with it.
pub(crate) fn comparable_prefix<'key>(key: &'key str, prefix: &str) -> &'key str {
    let depth = prefix.split_inclusive('/').count();
    let length = key.split_inclusive('/').take(depth).map(str::len).sum();
    &key[..length]
}

fn without_digits(name: &str) -> String {
    name.replace(|character: char| character.is_ascii_digit(), "")
}

/// The length of the words of `known` that `typed` lacks.
fn differing_bytes(typed: &str, known: &str) -> usize {
    let is_separator = |character: char| !character.is_alphanumeric();
    let typed_words: Vec<&str> = typed.split(is_separator).collect();
    let known_words: Vec<&str> = known.split(is_separator).collect();
    // The names differ in their separators.
    if typed_words.len() != known_words.len() || typed_words == known_words {
        return known.len();
    }

    let mut bytes = 0;
    for (typed_word, known_word) in typed_words.into_iter().zip(known_words) {
        if typed_word != known_word {
            bytes += known_word.len();
        }
    }
    bytes
}

/// The known name that is closest to `typed`, if any is similar.
pub(crate) fn most_similar<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let similar = known.into_iter().filter(|name| is_similar(typed, name));
    similar.min_by_key(|name| strsim::osa_distance(typed, name))
}

/// Suggests the known name that is closest to `typed`, as the end of a message: `; did you mean web?`. The text is
/// empty if no name is close. It is only a hint: a refusal needs [`most_similar`].
pub(crate) fn suggestion<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let close = known.into_iter().filter(|name| is_close(typed, name));
    match close.min_by_key(|name| strsim::osa_distance(typed, name)) {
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

/// Describes the mistake if the key ends with a slash, as `jobs/$NAME` does if the variable is not set.
pub(crate) fn unfinished_key(key: &str) -> Option<String> {
    if !key.ends_with('/') {
        return None;
    }
    Some(format!("the key {} ends with a slash; is a variable empty?", quoted(key)))
}

/// Reports an [`unfinished_key`] at the start of a wrapper. A refusal could stop a service at its next boot, so only
/// `keva service install` refuses it.
pub(crate) fn warn_of_unfinished_key(key: &str) {
    if let Some(suspicion) = unfinished_key(key) {
        warn(&suspicion);
    }
}

/// Describes the mistake if the prefix is empty or only a slash, as `$NAME` and `$NAME/` are if the variable is not set.
pub(crate) fn empty_prefix(prefix: &str) -> Option<String> {
    match prefix {
        "" => {
            Some(String::from("the prefix is empty, which is the same as no --prefix; is a variable empty?"))
        }
        "/" => Some(String::from("the prefix is only a slash; is a variable empty?")),
        _ => None,
    }
}

/// The end of the message of a command that has found nothing, if its prefix looks like a pattern. Otherwise it is empty.
pub(crate) fn pattern_advice(prefix: &str) -> String {
    match pattern_hint(prefix) {
        Some(hint) => format!("; {hint}"),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_is_similar() {
        for (typed, known) in [
            ("wbe", "web"),
            ("Web", "web"),
            ("db/pasword", "db/password"),
            ("db_password", "db-password"),
            ("tls/sever.key", "tls/server.key"),
            ("hots1", "host1"),
        ] {
            assert!(is_similar(typed, known), "{typed}");
        }
    }

    #[test]
    fn the_members_of_a_series_are_not_similar() {
        for (typed, known) in [
            ("web", "web"),
            ("host1", "host2"),
            ("worker", "worker2"),
            ("secrets/2026-01-31", "secrets/2026-02-01"),
            ("secrets/db-eu", "secrets/db-us"),
            ("secrets/a", "secrets/b"),
        ] {
            assert!(!is_similar(typed, known), "{typed}");
        }
    }
}
