//! `keva get --at`: a key or a folder as it was at a revision or a time.
//!
//! A result needs a proof: a present value that is old enough, or a replaced one that the history has kept. Most changes
//! of keys with a time to live leave no history, so a past folder has only the permanent keys.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::client::history::{OldValue, Previous, Query, Scope};
use crate::client::keys::Item;
use crate::client::listing::{Listing, ValuedKey};
use crate::client::value_json::ValueFields;
use crate::client::{Client, Refusal};
use crate::common::limits::PAGE_KEYS_MAX;
use crate::common::mark::is_mark;
use crate::tools::failure::Failure;
use crate::tools::history::rewind::{Rewound, Target, is_covered, rewind, within_large_change};
use crate::tools::terminal::table::{NameList, quoted};

/// The permanent keys of a prefix at a revision.
pub(crate) struct PastFolder {
    pub(crate) revision: u64,
    pub(crate) keys: Vec<PastKey>,
    /// The keys that had a time to live at the revision, or have one now and may have existed then.
    pub(crate) left_out: NameList,
}

/// A key at an earlier revision. Its JSON has the form of a listing.
#[derive(Serialize)]
pub(crate) struct PastKey {
    pub(crate) key: String,
    revision: u64,
    size: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(flatten)]
    pub(crate) value: ValueFields,
}

/// Reads what a key had at `target`. The failure tells a key that did not exist from one whose value is gone.
pub(crate) fn key_at(
    client: &mut Client,
    key: &str,
    target: Target,
    is_stale: bool,
) -> Result<Item, Failure> {
    let revision = match target {
        Target::Revision(revision) => revision,
        Target::Time(moment) => {
            let query = Query { scope: Scope::Key(key), revision: None, limit: None, with_values: false };
            let changes = client.call().history(&query)?.changes;
            moment.revision(client, Scope::Key(key), &changes)?
        }
    };
    match client.call().get_at(key, revision, is_stale) {
        Err(error) if error.is_refused(Refusal::VersionGone) && !is_stale => {
            Err(missing_value(client, key, revision)?)
        }
        result => Ok(result?),
    }
}

/// The failure for a key that has no value at `revision`.
fn missing_value(client: &mut Client, key: &str, revision: u64) -> Result<Failure, Failure> {
    if was_absent(client, key, revision)? {
        return Ok(Failure::no(format!("there was no permanent key {} at revision {revision}", quoted(key))));
    }
    Ok(not_kept(key, revision))
}

/// Whether the history proves that a key without a kept value did not exist at `revision`.
fn was_absent(client: &mut Client, key: &str, revision: u64) -> Result<bool, Failure> {
    let newest = client.call().newest_change(Scope::Key(key))?;
    if newest.changes.is_empty() {
        return is_covered(client, &newest, revision);
    }
    let Rewound { is_covered, changes, .. } = rewind(client, Scope::Key(key), Target::Revision(revision))?;
    match changes.get(key) {
        Some(merged) => Ok(matches!(merged.change.previous, Previous::Absent)),
        None => Ok(is_covered),
    }
}

/// Reads the permanent keys that a prefix had at `target`. Fails unless the history proves each key, and that none is
/// missing.
pub(crate) fn folder_at(client: &mut Client, prefix: &str, target: Target) -> Result<PastFolder, Failure> {
    // The keys come first. The history then has each change that the listing has seen.
    let PresentKeys { permanent, expiring } = present_keys(client, prefix)?;
    let Rewound { revision, is_covered, mut changes, .. } = rewind(client, Scope::Prefix(prefix), target)?;
    if !is_covered {
        return Err(Failure::failed(format!(
            "the history does not reach back to revision {revision}, so keys may be missing; keva status shows how \
             far it reaches, and a backup may be older"
        )));
    }

    let mut left_out = NameList::default();
    for key in expiring {
        if !changes.contains_key(&key) {
            left_out.add(&key);
        }
    }

    let mut keys = BTreeMap::new();
    for key in permanent {
        if key.revision <= revision {
            if is_mark(&key.key, key.content_type.as_deref()) {
                return Err(within_large_change(&key.key, revision));
            }
            changes.remove(&key.key);
            keys.insert(key.key.clone(), key);
        } else if !changes.contains_key(&key.key) {
            return Err(not_kept(&key.key, revision));
        }
    }
    for (key, merged) in changes {
        match merged.change.previous {
            Previous::Absent => {}
            Previous::Kept(OldValue { ttl: Some(_), .. }) => left_out.add(&key),
            Previous::Kept(OldValue { revision, size, content_type, bytes: Some(bytes), .. }) => {
                let value = ValueFields::of(bytes);
                keys.insert(key.clone(), PastKey { key, revision, size, content_type, value });
            }
            _ => return Err(not_kept(&key, revision)),
        }
    }
    Ok(PastFolder { revision, keys: keys.into_values().collect(), left_out })
}

/// The keys that a prefix has now.
#[derive(Default)]
struct PresentKeys {
    permanent: Vec<PastKey>,
    /// The names of the keys with a time to live.
    expiring: Vec<String>,
}

fn present_keys(client: &mut Client, prefix: &str) -> Result<PresentKeys, Failure> {
    let mut keys = PresentKeys::default();
    client.call().each_valued_key::<Failure>(Listing::limited(prefix, PAGE_KEYS_MAX), |valued| {
        let ValuedKey { key, revision, size, ttl, content_type, value } = valued;
        if ttl.is_some() {
            keys.expiring.push(key);
        } else {
            keys.permanent.push(PastKey { key, revision, size, content_type, value });
        }
        Ok(())
    })?;
    Ok(keys)
}

fn not_kept(key: &str, revision: u64) -> Failure {
    Failure::failed(format!(
        "the history does not know what {} was at revision {revision}: the value was dropped or forgotten, had a \
         time to live, or was gone before this token got its right; keva history shows what is kept",
        quoted(key)
    ))
}
