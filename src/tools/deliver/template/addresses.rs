//! The template test `is address`, and the search for servers that it has kept out of the result.
//!
//! The test accepts only `IP:PORT`. A host name or a final newline could make the whole file invalid.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use minijinja::{Error, State, Value};

use crate::tools::deliver::prefix::Entry;
use crate::tools::deliver::template::filters::require_defined;

/// The longest text that may still be a host name with a port.
const SERVER_BYTES_MAX: usize = 300;

/// The texts of the form `HOST:PORT` that have failed `is address`. The template's work limit, `FUEL`, bounds their
/// number.
#[derive(Default)]
struct Rejected(BTreeSet<String>);

pub(super) fn is_address(state: &mut State<'_, '_>, value: &Value) -> Result<bool, Error> {
    // Otherwise a mistyped name would empty the list.
    require_defined(state, value)?;
    let Some(text) = value.as_str() else { return Ok(false) };
    if is_socket_address(text) {
        return Ok(true);
    }
    if text.len() <= SERVER_BYTES_MAX && looks_like_server(text.trim()) {
        state.get_or_insert_extension_with(Rejected::default).0.insert(text.trim().to_owned());
    }
    Ok(false)
}

fn is_socket_address(text: &str) -> bool {
    let Ok(address) = text.parse::<SocketAddr>() else { return false };
    let has_zone = text.contains('%');
    // The parser takes any number of zeros before a port, but the program that reads the file may not.
    let has_plain_port = text.ends_with(&format!(":{}", address.port()));
    address.port() != 0 && has_plain_port && !has_zone
}

fn looks_like_server(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    !host.is_empty() && !text.contains(ends_server) && port.parse::<u16>().is_ok()
}

fn ends_server(character: char) -> bool {
    !character.is_ascii_alphanumeric() && !"._-:[]%".contains(character)
}

/// Finds the keys with a `HOST:PORT` that `is address` has rejected, and that appears nowhere in the output.
pub(super) fn skipped_keys(state: &State<'_, '_>, output: &str, entries: &[Entry<'_>]) -> BTreeSet<String> {
    let Some(Rejected(rejected)) = state.get_extension() else { return BTreeSet::new() };
    let mut missing = rejected.clone();
    for word in output.split(ends_server) {
        missing.remove(word);
    }

    let mut keys = BTreeSet::new();
    for entry in entries {
        if String::from_utf8_lossy(entry.value).split(ends_server).any(|word| missing.contains(word)) {
            keys.insert(entry.key.to_owned());
        }
    }
    keys
}
