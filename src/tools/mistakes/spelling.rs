//! The checks of how a key or a prefix is spelled. They look only at the word, so they answer the same in every cluster.

use std::env;

use crate::common::config::pattern_hint;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// The number of arguments after `--`. A script passes arbitrary names and values there, so their spelling is not checked.
///
/// Not for commands such as `keva edit`, in which `--` begins the user's command.
pub(crate) fn literal_arguments() -> usize {
    env::args_os().skip_while(|word| word != "--").skip(1).count()
}

/// Whether the name has a URL in it. A URL has two slashes in a row, and may end with one.
fn has_url(name: &str) -> bool {
    name.contains("://")
}

/// Describes the mistake in a key that is to be written: it ends with a slash, as `jobs/$NAME` does without `NAME`.
pub(crate) fn unfinished_key(key: &str) -> Option<String> {
    if !key.ends_with('/') || has_url(key) {
        return None;
    }
    Some(format!("the key {} ends with a slash, like a folder; is a variable empty?", quoted(key)))
}

/// Reports an [`unfinished_key`] at the start of a wrapper. A refusal could stop a service at its next boot, so only
/// `keva service install` refuses it.
pub(crate) fn warn_of_unfinished_key(key: &str) {
    if let Some(suspicion) = unfinished_key(key) {
        warn(&suspicion);
    }
}

/// The prefix that the key is spelled like, if any: `app/` for both `app/` and `app/*`.
pub(crate) fn written_folder(key: &str) -> Option<&str> {
    if key.ends_with(['/', '*']) && !has_url(key) { Some(key.trim_end_matches('*')) } else { None }
}

/// Describes the mistake in a key that is to be watched or deleted: it is spelled like a folder.
pub(crate) fn folder_as_key(key: &str) -> Option<String> {
    let folder = quoted(written_folder(key)?);
    Some(format!("{} names one key; for the keys in that folder, use --prefix {folder}", quoted(key)))
}

/// Describes the mistake in a prefix whose keys are to be written or deleted: it lacks a name, or is a pattern.
pub(crate) fn mistaken_prefix(prefix: &str) -> Option<String> {
    if prefix.is_empty() {
        return Some(String::from(
            "the prefix is empty, which is the same as no --prefix; is a variable empty?",
        ));
    }
    if prefix == "/" || (prefix.contains("//") && !has_url(prefix)) {
        return Some(format!("{} has a folder without a name; is a variable empty?", quoted(prefix)));
    }
    pattern_hint(prefix)
}

/// Whether the prefix may end in the middle of a name, as `app` does in `apple`.
pub(crate) fn ends_in_word(prefix: &str) -> bool {
    prefix.ends_with(char::is_alphanumeric)
}

/// The end of the message of a command that has found nothing, if its prefix looks like a pattern. Otherwise it is empty.
pub(crate) fn pattern_advice(prefix: &str) -> String {
    match pattern_hint(prefix) {
        Some(hint) => format!("; {hint}"),
        None => String::new(),
    }
}

/// Checks that the prefix of `--delete` is a folder, so that `app` does not reach `apple/`.
pub(crate) fn check_deleted_prefix(prefix: &str) -> Result<(), String> {
    if prefix.is_empty() {
        return Err(String::from("--delete needs a --prefix that is not empty; is a variable empty?"));
    }
    if !prefix.ends_with('/') {
        let folder = quoted(&format!("{prefix}/"));
        return Err(format!("--delete needs a --prefix that ends with a slash; write {folder}"));
    }
    Ok(())
}
