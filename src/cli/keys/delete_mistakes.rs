//! Notices that `keva delete` would remove fewer keys than the user probably means.

use std::io::{IsTerminal as _, stderr};

use crate::cli::failure::Failure;
use crate::cli::mistakes::lookup::look_before;
use crate::cli::mistakes::names::most_similar;
use crate::cli::terminal::table::quoted;
use crate::client::Client;
use crate::client::history::{Query, Scope};
use crate::client::listing::Listing;

/// The maximum number of keys, and of changes, that are searched for a name that the user may have meant.
const SEARCHED_MAX: usize = 1000;

/// Describes the mistake if the key is only the name of a folder. None of `rm app`, `rm app/` and `rm 'app/*'` deletes
/// the keys in `app/`.
pub(super) fn folder_as_key(client: &mut Client, key: &str) -> Result<Option<String>, Failure> {
    let prefix = if key.ends_with(['*', '/']) {
        key.trim_end_matches('*').to_owned()
    } else if stderr().is_terminal() {
        format!("{key}/")
    } else {
        // A script may well delete `user/1` again and again, and keep `user/1/name`.
        return Ok(None);
    };

    let inside = Listing { after: Some(prefix.clone()), ..Listing::limited(&prefix, 1) };
    let Some(listed) = look_before(&mut client.call(), inside)?.pop() else { return Ok(None) };
    if is_known(client, Scope::Key(key))? {
        return Ok(None);
    }
    Ok(Some(format!(
        "{} names one key, so keys such as {} would stay; to delete those, use --prefix {}",
        quoted(key),
        quoted(&listed.key),
        quoted(&prefix)
    )))
}

/// Whether the keys or the history have this key or prefix.
pub(super) fn is_known(client: &mut Client, scope: Scope<'_>) -> Result<bool, Failure> {
    let (Scope::Key(name) | Scope::Prefix(name)) = scope else { return Ok(true) };
    let is_prefix = matches!(scope, Scope::Prefix(_));
    let first = look_before(&mut client.call(), Listing::limited(name, 1))?;
    if first.iter().any(|listed| is_prefix || listed.key == name) {
        return Ok(true);
    }
    // A client that cannot read the history gets no refusal: its deletion reports a missing right.
    Ok(client.call().has_changes(scope) != Ok(false))
}

/// Finds the name that the user probably means by an unknown key or prefix. It searches the keys and the history of
/// the innermost folder of `name` that has any.
pub(super) fn meant_name(client: &mut Client, name: &str) -> Result<Option<String>, Failure> {
    let mut folder = name;
    let mut neighbours = Vec::new();
    while neighbours.is_empty() && !folder.is_empty() {
        folder = parent_of(folder);
        neighbours = names_in(client, folder)?;
    }

    // A prefix is compared with as many parts of each key as it has itself.
    let depth = name.split_inclusive('/').count();
    let mut beginnings = Vec::new();
    for key in &neighbours {
        let length = key.split_inclusive('/').take(depth).map(str::len).sum();
        beginnings.push(&key[..length]);
    }
    Ok(most_similar(name, beginnings).map(String::from))
}

/// The folder that contains a key or a folder. It is empty at the top.
fn parent_of(name: &str) -> &str {
    let name = name.strip_suffix('/').unwrap_or(name);
    name.trim_end_matches(|character| character != '/')
}

/// The first keys of a folder, and the keys of its last changes. A leaked password is often deleted already.
fn names_in(client: &mut Client, folder: &str) -> Result<Vec<String>, Failure> {
    let listed = look_before(&mut client.call(), Listing::limited(folder, SEARCHED_MAX))?;
    let mut names: Vec<String> = listed.into_iter().map(|listed| listed.key).collect();

    let scope = if folder.is_empty() { Scope::All } else { Scope::Prefix(folder) };
    let query = Query { scope, revision: None, limit: Some(SEARCHED_MAX), with_values: false };
    if let Ok(history) = client.call().history(&query) {
        names.extend(history.changes.into_iter().map(|change| change.key));
    }
    Ok(names)
}
