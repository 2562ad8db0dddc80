//! Notices that a command would delete a held lock, or change a Terraform state whose lock is held.

use std::collections::BTreeSet;

use crate::client::Client;
use crate::client::listing::Listing;
use crate::client::scan::key_range;
use crate::common::limits::PAGE_KEYS_MAX;
use crate::tools::bulk::in_use::{Folders, InUse, LockState, guarding_lock, lock_state};
use crate::tools::bulk::usage::Usage;
use crate::tools::failure::Failure;
use crate::tools::terminal::table::quoted;

/// The locks of tools that guard the keys which a command is going to write or delete.
#[derive(Default)]
pub(crate) struct GuardedKeys {
    locks: BTreeSet<String>,
}

impl GuardedKeys {
    /// Counts one key. Only a key such as a state of Terraform costs memory, and a request in `suspicion`.
    pub(crate) fn add(&mut self, key: &str) {
        self.locks.extend(guarding_lock(key));
    }

    /// Describes the first of the locks that is held. Its holder has read the state, and will write it again.
    pub(crate) fn suspicion(&self, client: &mut Client) -> Result<Option<String>, Failure> {
        for lock in &self.locks {
            if lock_state(client, lock)? == LockState::Held {
                return Ok(Some(locked_state(lock)));
            }
        }
        Ok(None)
    }
}

/// Describes the mistake of changing a Terraform state while this lock is held.
pub(crate) fn locked_state(lock: &str) -> String {
    format!(
        "a run of Terraform holds {}, and uses the state beside it; wait until that run ends",
        quoted(lock)
    )
}

/// Describes a held key that the deletion of `prefix` would remove. A second holder could then start beside the first.
/// Calls `visit` with each key that the deletion would remove.
pub(crate) fn held_below(
    client: &mut Client,
    prefix: &str,
    visit: impl FnMut(&str),
) -> Result<Option<String>, Failure> {
    held_in(client, Listing::limited(prefix, PAGE_KEYS_MAX), visit)
}

/// Like [`held_below`], for the deletion of one key.
pub(crate) fn held_key(client: &mut Client, key: &str) -> Result<Option<String>, Failure> {
    held_in(client, key_range(key, key, key), |_| {})
}

fn held_in(
    client: &mut Client,
    listing: Listing<'_>,
    mut visit: impl FnMut(&str),
) -> Result<Option<String>, Failure> {
    let prefix = listing.prefix;
    let mut held = None;
    let mut guarded = GuardedKeys::default();
    let mut has_expiring = false;
    client.call().each_preview(listing, |preview| {
        let usage = Usage::of(&preview);
        has_expiring |= preview.listed.ttl.is_some();
        let key = preview.listed.key;
        visit(&key);
        guarded.add(&key);
        if usage.is_held() {
            held.get_or_insert((key, usage));
        }
    })?;

    if let Some((key, usage)) = held {
        return Ok(Some(format!(
            "{} is in use: {usage}. Without that key, a second holder can start beside the first; stop its \
             holder first",
            quoted(&key)
        )));
    }
    if let Some(suspicion) = guarded.suspicion(client)? {
        return Ok(Some(suspicion));
    }
    if has_expiring
        && let Some(directory) = InUse::within(client, prefix, &Folders::All)?.first_live_directory()
    {
        return Ok(Some(format!(
            "a running Patroni uses the keys in {}; stop Patroni on all hosts first",
            quoted(directory)
        )));
    }
    Ok(None)
}
