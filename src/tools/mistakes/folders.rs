//! Notices when the user mistypes a folder, or names one where `keva get` and `keva watch` expect one key.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use crate::client::Client;
use crate::client::listing::Listing;
use crate::tools::mistakes::names::most_similar;
use crate::tools::process::worker::start_thread;
use crate::tools::terminal::output::{is_attended, warn};
use crate::tools::terminal::table::quoted;

/// The timeout of the lookup for a hint. The node has just answered, and a hint is not worth a longer wait.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The folder that the key is spelled like, if any: `app/` for both `app/` and `app/*`.
pub(crate) fn written_folder(key: &str) -> Option<&str> {
    let folder = key.strip_suffix('*').unwrap_or(key);
    if folder.ends_with('/') { Some(folder) } else { None }
}

/// The folder `app/` for the key `app`, if it has keys.
fn existing_folder(client: &mut Client, key: &str) -> Option<String> {
    let folder = format!("{key}/");
    let listing = Listing { is_stale: true, ..Listing::limited(&folder, 1) };
    let keys = client.call().within(LOOKUP_TIMEOUT).single_round().first_page(listing).ok()?;
    if keys.is_empty() { None } else { Some(folder) }
}

/// The neighbour of a folder without keys that its name is probably a typo for. A token may not see the neighbours.
pub(crate) fn similar_folder(client: &mut Client, folder: &str) -> Option<String> {
    let parent = folder.trim_end_matches('/').trim_end_matches(|character| character != '/');
    let neighbours = client.call().first_folders(parent).ok()?;
    let name = most_similar(&folder[parent.len()..], neighbours.iter().map(|other| &other[parent.len()..]))?;
    Some(format!("{parent}{name}"))
}

fn advice(command: &str, folder: &str) -> String {
    format!("; for the keys in that folder, use keva {command} --prefix {}", quoted(folder))
}

/// The hint to append to the "no key" error of `keva get` if the key is a folder, or else an empty string. The cluster
/// is asked only for a user at a terminal, so that a script sends no second request.
pub(crate) fn folder_hint(client: &mut Client, key: &str) -> String {
    if let Some(folder) = written_folder(key) {
        return advice("get", folder);
    }
    if stderr().is_terminal()
        && let Some(folder) = existing_folder(client, key)
    {
        return advice("get", &folder);
    }
    String::new()
}

/// Warns if a command waits for a key that is probably a folder. The lookup runs in its own thread, so the command
/// starts at once.
pub(crate) fn warn_of_awaited_folder(client: &Client, command: &'static str, key: &str) {
    // A script may well wait for `user/1` beside `user/1/name`.
    if written_folder(key).is_none() && !is_attended() {
        return;
    }

    let mut client = client.another();
    let key = key.to_owned();
    // If the thread cannot start, only the warning is lost.
    let _ = start_thread(move || {
        if let Some(folder) = folder_instead_of(&mut client, &key) {
            warn(&format!(
                "waiting for the key {}, which does not exist{}",
                quoted(&key),
                advice(command, &folder)
            ));
        }
    });
}

/// The folder that the user probably means by `key`. There is none if the key exists, because even the name of a real
/// key may end with a slash.
fn folder_instead_of(client: &mut Client, key: &str) -> Option<String> {
    let first = client.call().first_page(Listing::limited(key, 1)).ok()?;
    if first.iter().any(|listed| listed.key == key) {
        return None;
    }
    match written_folder(key) {
        Some(folder) => Some(folder.to_owned()),
        None => existing_folder(client, key),
    }
}
