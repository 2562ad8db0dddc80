//! Gives a hint if the user names a folder where `keva get` expects one key.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use crate::client::Client;
use crate::client::listing::Listing;
use crate::tools::mistakes::spelling::written_folder;
use crate::tools::terminal::table::quoted;

/// The timeout of the lookup for a hint. The node has just answered, and a hint is not worth a longer wait.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The folder `app/` for the key `app`, if it has keys.
fn existing_folder(client: &mut Client, key: &str) -> Option<String> {
    let folder = format!("{key}/");
    let listing = Listing { is_stale: true, ..Listing::limited(&folder, 1) };
    let keys = client.call().within(LOOKUP_TIMEOUT).single_round().first_page(listing).ok()?;
    if keys.is_empty() { None } else { Some(folder) }
}

/// The hint to append to the "no key" error of `keva get` if the key is a folder, or else an empty string. The cluster
/// is asked only for a user at a terminal, so that a script sends no second request.
pub(crate) fn folder_hint(client: &mut Client, key: &str) -> String {
    let folder = match written_folder(key) {
        Some(folder) => Some(folder.to_owned()),
        None if stderr().is_terminal() => existing_folder(client, key),
        None => None,
    };
    match folder {
        Some(folder) => format!("; for the keys in that folder, use keva get --prefix {}", quoted(&folder)),
        None => String::new(),
    }
}
