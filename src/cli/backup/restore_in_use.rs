//! The keys that a restore must not write into a cluster that is in use.
//!
//! Locks, leader keys and heartbeats describe the present. Their old values would hand a lock to a former holder, or make a
//! standby of PostgreSQL believe that it has all commits.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

use crate::cli::admin::founding::fetch_after_founding;
use crate::cli::client::Client;
use crate::cli::client::request::{KEYS_PATH, Request, key_path};
use crate::cli::failure::Failure;
use crate::cli::keys::list::each_page;
use crate::limits::{KEY_BYTES_MAX, PAGE_KEYS_MAX};

/// Patroni's default `namespace`.
const PATRONI_NAMESPACE: &str = "service/";
/// The part of a Patroni directory in which each member keeps a key alive.
const MEMBERS: &str = "members/";

/// Why a key of the backup is not written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Skip {
    TerraformLock,
    /// The key is in this directory, which has a live member.
    Patroni(String),
    /// The key exists, and has a time to live now or in the backup.
    HasTtl,
}

/// A key of a listing.
#[derive(Deserialize)]
struct ListedJson {
    key: String,
    ttl: Option<u64>,
}

/// What uses the keys with a prefix, in a cluster that has keys.
pub(crate) struct InUse {
    prefix: String,
    /// Each ends with a slash.
    patroni_directories: BTreeSet<String>,
}

impl InUse {
    /// Asks the cluster. Returns `None` if it has no keys at all.
    pub(crate) fn find(client: &mut Client, prefix: &str) -> Result<Option<InUse>, Failure> {
        // A token that may not read all keys cannot show that the cluster is empty.
        if may_list(client, "")? && !has_keys(client, "")?.0 {
            return Ok(None);
        }

        let mut members = live_members(client, prefix)?;
        // The prefix may be a part of a directory that does not include the members.
        for (slash, _) in prefix.match_indices('/') {
            let beside = format!("{}{MEMBERS}", &prefix[..=slash]);
            if beside.len() <= KEY_BYTES_MAX && may_list(client, &beside)? {
                members.extend(live_members(client, &beside)?);
            }
        }

        let mut patroni_directories = BTreeSet::new();
        for (directory, member) in members {
            if directory.starts_with(PATRONI_NAMESPACE) || is_patroni_member(client, &member)? {
                patroni_directories.insert(directory);
            }
        }
        Ok(Some(InUse { prefix: prefix.to_owned(), patroni_directories }))
    }

    /// The keys among `keys` that exist now, each with whether it has a time to live.
    pub(crate) fn existing(
        &self,
        client: &mut Client,
        keys: &BTreeSet<&str>,
    ) -> Result<BTreeMap<String, bool>, Failure> {
        let mut existing = BTreeMap::new();
        let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return Ok(existing) };

        let mut request = listing(&self.prefix).parameter("start", first);
        // The end is exclusive, and may be no longer than a key.
        if last.len() < KEY_BYTES_MAX {
            request = request.parameter("end", format!("{last} "));
        }
        each_page(client, request, |page| {
            for ListedJson { key, ttl } in page.keys {
                if keys.contains(key.as_str()) {
                    existing.insert(key, ttl.is_some());
                }
            }
            Ok(())
        })?;
        Ok(existing)
    }

    /// Why this key is never written, whether or not it exists now.
    pub(crate) fn reason_to_skip(&self, key: &str) -> Option<Skip> {
        let terraform_name = key.strip_prefix("terraform/").and_then(|rest| rest.rsplit_once('/'));
        if matches!(terraform_name, Some((_, "lock" | "lock-id"))) {
            return Some(Skip::TerraformLock);
        }

        let mut parents = key.match_indices('/').map(|(slash, _)| &key[..=slash]);
        let directory = parents.find(|parent| self.patroni_directories.contains(*parent))?;
        Some(Skip::Patroni(directory.to_owned()))
    }
}

/// Whether the cluster has a key with this prefix, and its revision.
pub(crate) fn has_keys(client: &mut Client, prefix: &str) -> Result<(bool, u64), Failure> {
    // A restore often follows the start of a new cluster at once.
    let reply = fetch_after_founding(client, &first_key(prefix))?;
    if !reply.is_success() {
        return Err(reply.into_failure());
    }
    Ok((!reply.body.is_empty(), reply.head.number("keva-revision").unwrap_or(0)))
}

fn may_list(client: &mut Client, prefix: &str) -> Result<bool, Failure> {
    Ok(!matches!(client.fetch(&first_key(prefix))?.head.status, 401 | 403))
}

fn first_key(prefix: &str) -> Request {
    Request::get(KEYS_PATH).parameter("prefix", prefix).parameter("limit", 1)
}

fn listing(prefix: &str) -> Request {
    Request::get(KEYS_PATH).parameter("prefix", prefix).parameter("limit", PAGE_KEYS_MAX)
}

/// Each directory that has a key `DIRECTORY/members/NAME` with this prefix and with a time to live, and one such key.
fn live_members(client: &mut Client, prefix: &str) -> Result<BTreeMap<String, String>, Failure> {
    let mut members = BTreeMap::new();
    each_page(client, listing(prefix), |page| {
        for ListedJson { key, ttl } in page.keys {
            let parent = key.trim_end_matches(|character| character != '/');
            if let Some(directory) = parent.strip_suffix(MEMBERS)
                && directory.ends_with('/')
                && ttl.is_some()
            {
                members.insert(directory.to_owned(), key.clone());
            }
        }
        Ok(())
    })?;
    Ok(members)
}

/// Other programs have members too. Those of Patroni publish the addresses of PostgreSQL and of their API.
fn is_patroni_member(client: &mut Client, key: &str) -> Result<bool, Failure> {
    let reply = client.execute(&Request::get(&key_path(key)))?;
    let member: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    Ok(member.get("conn_url").is_some() || member.get("api_url").is_some())
}
