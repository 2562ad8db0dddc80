//! Notices that `keva delete` would remove fewer keys than the user probably means.

use std::io::{IsTerminal as _, stderr};

use crate::client::history::{Previous, Query, Scope};
use crate::client::listing::Listing;
use crate::client::{Client, Error};
use crate::tools::failure::Failure;
use crate::tools::mistakes::lookup::look_before;
use crate::tools::mistakes::names::{comparable_prefix, most_similar};
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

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
    let mistake = format!(
        "{} names one key, so keys such as {} would stay; to delete those, use --prefix {}",
        quoted(key),
        quoted(&listed.key),
        quoted(&prefix)
    );
    Ok(unless_repeated(client, Scope::Key(&listed.key), mistake))
}

/// Describes a typo after `--forget`: the user would believe that a secret is gone. An unknown name without a similar
/// one only gets a warning, because each second run has one.
pub(super) fn mistyped_name(client: &mut Client, scope: Scope<'_>) -> Result<Option<String>, Failure> {
    let (Scope::Key(name) | Scope::Prefix(name)) = scope else { return Ok(None) };
    if is_known(client, scope)? {
        return Ok(None);
    }

    let problem = format!("neither the keys nor the history have {}", quoted(name));
    let Some(meant) = meant_name(client, name)? else {
        warn(&format!("{problem}; if the nodes still have an old value of it, they erase that"));
        return Ok(None);
    };
    let neighbour = if meant.ends_with('/') { Scope::Prefix(&meant) } else { Scope::Key(&meant) };
    Ok(unless_repeated(client, neighbour, format!("{problem}; did you mean {}?", quoted(&meant))))
}

/// Returns the `mistake` about an unknown name if the history would show an earlier deletion of that name. Otherwise it
/// only warns, because this may be the second run of a right command.
fn unless_repeated(client: &mut Client, neighbour: Scope<'_>, mistake: String) -> Option<String> {
    if has_whole_history(client, neighbour) == Ok(true) {
        return Some(mistake);
    }
    warn(&mistake);
    None
}

/// Whether the history has dropped no deletion, as far as a client can see: it is far from full, and reaches back to
/// the creation of the `neighbour`.
fn has_whole_history(client: &mut Client, neighbour: Scope<'_>) -> Result<bool, Error> {
    let status = client.call().cluster()?.history;
    if status.bytes >= status.budget / 2 {
        return Ok(false);
    }
    let query = Query { scope: neighbour, revision: None, limit: Some(SEARCHED_MAX), with_values: false };
    let changes = client.call().history(&query)?.changes;
    Ok(changes.iter().any(|change| matches!(change.previous, Previous::Absent)))
}

/// Whether the keys or the history have this key or prefix.
fn is_known(client: &mut Client, scope: Scope<'_>) -> Result<bool, Failure> {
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
fn meant_name(client: &mut Client, name: &str) -> Result<Option<String>, Failure> {
    let mut folder = name;
    let mut neighbours = Vec::new();
    while neighbours.is_empty() && !folder.is_empty() {
        folder = parent_of(folder);
        neighbours = names_in(client, folder)?;
    }

    let beginnings = neighbours.iter().map(|key| comparable_prefix(key, name));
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
