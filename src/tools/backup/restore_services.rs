//! How a restore treats the keys of services.
//!
//! Afterwards the cluster expects the hosts of each service in the backup, so that a monitor notices one that does not
//! come back. But a cluster that continues the backup's own keeps the services that it has, because their records would
//! bring retired hosts back. Reports are never restored: they say that a process lives. A ping, the key with which a
//! script reports that it has run, looks like a user's setting. So a ping is restored, but never over a newer one.

use std::collections::BTreeSet;

use crate::client::listing::{ListedKey, Listing};
use crate::client::transaction::Operation;
use crate::client::{Client, Error};
use crate::common::services::{Fact, KEYS_MAX, RECORD_TTL, folder_of, split_key};
use crate::tools::bulk::origin::Origin;

/// The page size of the search for a user's key. It is small, because the first key usually decides.
const PAGE_KEYS: usize = 100;

/// The services of a backup. Each set has at most [`KEYS_MAX`] names, as many as a node judges.
#[derive(Default)]
pub(super) struct SavedServices {
    /// The services that have a record among the selected keys.
    selected: BTreeSet<String>,
    /// The selected services that the cluster has already, and that the restore leaves alone.
    kept: BTreeSet<String>,
    /// The keys of the reports, which show the processes that were alive.
    reports: BTreeSet<String>,
}

impl SavedServices {
    pub(super) fn add(&mut self, line: &Operation, is_selected: bool) {
        let Some((service, _)) = split_key(&line.key) else { return };
        let (names, name) = match Origin::of_line(line) {
            Origin::Record if is_selected => (&mut self.selected, service),
            Origin::Report => (&mut self.reports, line.key.as_str()),
            _ => return,
        };
        if names.len() < KEYS_MAX {
            names.insert(name.to_owned());
        }
    }

    /// Leaves out of the restore each service that the cluster has.
    pub(super) fn keep_existing(&mut self, client: &mut Client) -> Result<(), Error> {
        for service in &self.selected {
            if client.call().probe(&folder_of(service))?.has_keys {
                self.kept.insert(service.clone());
            }
        }
        Ok(())
    }

    /// What a restore writes for a line of the backup, if anything.
    pub(super) fn restored(&self, line: Operation) -> Option<Operation> {
        let Some((service, _)) = split_key(&line.key) else { return Some(line) };
        let fact = line.decode_put().ok().and_then(|fields| Fact::parse(&line.key, &fields.value));
        match fact {
            None | Some(Fact::Ping(_)) => Some(line),
            Some(Fact::Report(_)) => None,
            Some(Fact::Record(_)) if self.kept.contains(service) => None,
            Some(Fact::Record(record)) => {
                let record =
                    record.restored(|process| self.reports.contains(&(folder_of(service) + process)));
                let json = serde_json::to_vec(&record).expect("it has only text and numbers");
                Some(Operation::put(&line.key, &json, Some("application/json"), Some(RECORD_TTL)))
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
