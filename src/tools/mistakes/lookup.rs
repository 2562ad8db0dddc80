//! The extra reads with which a command finds out whether it suspects a mistake.
//!
//! An error reply counts as no keys: the command's own request reports its cause.

use crate::client::listing::{ListedKey, Listing};
use crate::client::{Call, Client, Error};

/// Lists one page of keys, before the command's write. Fails only if no node can answer, so that an
/// outage costs one timeout.
pub(crate) fn look_before(call: &mut Call<'_>, listing: Listing<'_>) -> Result<Vec<ListedKey>, Error> {
    match call.first_page(listing) {
        Ok(keys) => Ok(keys),
        Err(error) if error.is_unanswered() => Err(error),
        Err(_) => Ok(Vec::new()),
    }
}

/// Lists one page of keys for a warning, after the command's write. Errors are ignored, because the write has
/// succeeded. A stale read is enough, because the node has applied that write.
pub(crate) fn look_after(client: &mut Client, listing: Listing<'_>) -> Vec<ListedKey> {
    client.call().single_round().first_page(Listing { is_stale: true, ..listing }).unwrap_or_default()
}

/// Finds `key` among `listed`, unless it has a time to live.
pub(crate) fn find_permanent<'a>(listed: &'a [ListedKey], key: &str) -> Option<&'a ListedKey> {
    listed.iter().find(|listed| listed.key == key && listed.ttl.is_none())
}
