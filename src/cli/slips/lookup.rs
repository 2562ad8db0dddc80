//! Reads keys in order to warn.
//!
//! An error reply counts as no keys: the command's own request reports its cause.

use crate::cli::client::Client;
use crate::cli::client::request::{KEYS_PATH, Request};
use crate::cli::failure::Failure;
use crate::cli::keys::listing::{ListedJson, PageJson};

/// Most keys that are searched for one that the user may have meant.
pub(crate) const NEIGHBOURS_MAX: usize = 100;

/// The request for the first keys with a prefix.
pub(crate) fn first_keys(prefix: &str, limit: usize) -> Request {
    let request = Request::get(KEYS_PATH).parameter("prefix", prefix).parameter("limit", limit);
    request.header("Accept", "application/json")
}

/// Before the command's write. Fails only if no node can answer, so that an outage costs one timeout.
pub(crate) fn look_before(client: &mut Client, request: &Request) -> Result<Vec<ListedJson>, Failure> {
    let reply = client.fetch(request)?;
    match reply.parse::<PageJson<ListedJson>>() {
        Ok(page) => Ok(page.keys),
        Err(_) => Ok(Vec::new()),
    }
}

/// After the command's write, which has succeeded whatever happens here. The node has applied that write, so
/// it need not ask the others.
pub(crate) fn look_after(client: &mut Client, request: Request) -> Vec<ListedJson> {
    let was_single_round = client.is_single_round;
    client.is_single_round = true;
    let keys = look_before(client, &request.consistency(true));
    client.is_single_round = was_single_round;
    keys.unwrap_or_default()
}

/// The key among `listed`, if it never expires.
pub(crate) fn find_permanent<'a>(listed: &'a [ListedJson], key: &str) -> Option<&'a ListedJson> {
    listed.iter().find(|listed| listed.key == key && listed.ttl.is_none())
}
