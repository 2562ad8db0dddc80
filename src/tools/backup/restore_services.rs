//! How a restore treats the keys of services.
//!
//! A restore skips the status that wrappers such as `keva lock --service` have reported, because that would bring
//! retired hosts back. A ping, the key with which a script reports that it has run, looks like a user's setting. So a
//! ping is restored, but never over a newer one.

use std::collections::BTreeSet;

use crate::client::listing::{ListedKey, Listing};
use crate::client::{Client, Error};
use crate::common::services::{KEYS_MAX, split_key};
use crate::tools::bulk::origin::Origin;
use crate::tools::terminal::output::warn;

/// The page size of the search for a user's key. It is small, because the first key usually decides.
const PAGE_KEYS: usize = 100;

/// The jobs whose results a restore skips. Other services need no warning, because they report again within seconds.
#[derive(Default)]
pub(super) struct SkippedJobs(BTreeSet<String>);

impl SkippedJobs {
    pub(super) fn add(&mut self, key: &str, origin: Origin) {
        if let Origin::Service { is_job: true } = origin
            && let Some((service, _)) = split_key(key)
            && self.0.len() < KEYS_MAX
        {
            self.0.insert(service.to_owned());
        }
    }

    pub(super) fn warn(&self) {
        for job in &self.0 {
            warn(&format!(
                "skipping the results of the job {job}; in a new cluster, that job is not watched until its next run"
            ));
        }
    }
}

/// Whether a restore writes keys of this origin.
pub(super) fn is_restored(origin: Origin) -> bool {
    !matches!(origin, Origin::Service { .. })
}

/// Whether the cluster has a user's key with this prefix.
pub(super) fn has_data(client: &mut Client, prefix: &str) -> Result<bool, Error> {
    let mut after = None;
    loop {
        let page = client
            .call()
            .first_page(Listing { after: after.take(), ..Listing::limited(prefix, PAGE_KEYS) })?;
        if page.is_empty() {
            return Ok(false);
        }
        for listed in page {
            if needs_merge(client, &listed)? {
                return Ok(true);
            }
            after = Some(listed.key);
        }
    }
}

fn needs_merge(client: &mut Client, listed: &ListedKey) -> Result<bool, Error> {
    let mut is_gone = false;
    let origin = Origin::of::<Error>(&listed.key, listed.ttl.is_some(), || {
        let item = client.call().get(&listed.key)?;
        is_gone = item.is_none();
        Ok(item.map(|item| item.value).unwrap_or_default())
    })?;
    // The stop key of a rollout holds a bad change back. An older one must not silently replace it.
    let is_stop = origin == Origin::Rollout && listed.ttl.is_none();
    Ok((origin == Origin::User || is_stop) && !is_gone)
}
