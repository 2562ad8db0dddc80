//! Finds the name that the user may have meant.

use crate::tools::terminal::table::quoted;

/// The maximum number of wrong, missing or swapped characters in a typo.
const TYPO_DISTANCE_MAX: usize = 2;

/// Whether `typed` may be a typo for `known`.
fn is_close(typed: &str, known: &str) -> bool {
    if typed == known || typed.len().abs_diff(known.len()) > TYPO_DISTANCE_MAX {
        return false;
    }
    let distance = strsim::osa_distance(&typed.to_lowercase(), &known.to_lowercase());
    distance <= TYPO_DISTANCE_MAX && 3 * distance <= known.len()
}

/// The known name that is closest to `typed`, if any is close.
pub(crate) fn closest<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let close = known.into_iter().filter(|name| is_close(typed, name));
    close.min_by_key(|name| strsim::osa_distance(typed, name))
}

/// Suggests the [`closest`] name, as the end of a message: `; did you mean web?`. The text is empty if there is none.
pub(crate) fn suggestion<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    match closest(typed, known) {
        Some(name) => format!("; did you mean {}?", quoted(name)),
        None => String::new(),
    }
}

/// The beginning of `key` that has as many parts as `prefix`. A mistyped prefix is compared with it.
pub(crate) fn comparable_prefix<'key>(key: &'key str, prefix: &str) -> &'key str {
    let depth = prefix.split_inclusive('/').count();
    let length = key.split_inclusive('/').take(depth).map(str::len).sum();
    &key[..length]
}
