//! How a restore treats the keys of services.
//!
//! Afterwards the cluster knows each service of the backup, so that a monitor notices one that does not come back. A
//! service that the cluster knows already stays as it is, because its records would bring retired hosts back. Reports
//! are never restored: they say that a process lives. A ping, the key with which a script reports that it has run, looks
//! like a user's setting. So a ping is restored, but never over a newer one.

use std::collections::BTreeSet;

use crate::client::listing::{ListedKey, Listing};
use crate::client::transaction::Operation;
use crate::client::{Client, Error};
use crate::common::services::{FOLDER, Fact, split_key};
use crate::tools::bulk::origin::Origin;
use crate::tools::reporting::rules::{RECORD_TTL, put_fact};

/// The page size of the search for a user's key. It is small, because the first key usually decides.
const PAGE_KEYS: usize = 100;

/// The services for which a wrapper has reported to the cluster. A new cluster has none.
#[derive(Default)]
pub(super) struct KnownServices(BTreeSet<String>);

impl KnownServices {
    /// Reads the services among the keys that begin with `beginning`. The client may have no right to other keys.
    pub(super) fn read(client: &mut Client, beginning: &str) -> Result<KnownServices, Error> {
        let prefix = if FOLDER.starts_with(beginning) { FOLDER } else { beginning };
        if !prefix.starts_with(FOLDER) {
            return Ok(KnownServices::default());
        }
        Ok(KnownServices(client.call().wrapped_services(prefix)?.into_keys().collect()))
    }

    /// What a restore writes for a line of the backup, if anything.
    pub(super) fn restored(&self, line: Operation) -> Option<Operation> {
        let Some((service, _)) = split_key(&line.key) else { return Some(line) };
        let fact = line.decode_put().ok().and_then(|fields| Fact::parse(&line.key, &fields.value));
        match fact {
            None | Some(Fact::Ping(_)) => Some(line),
            Some(Fact::Report(_)) => None,
            Some(Fact::Record(_)) if self.0.contains(service) => None,
            // Only a record that no wrapper has written can be too long now.
            Some(Fact::Record(record)) => {
                Some(put_fact(&line.key, &record.restored(), RECORD_TTL).unwrap_or(line))
            }
        }
    }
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
