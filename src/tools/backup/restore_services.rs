//! How a restore treats the keys of services.
//!
//! Afterwards the cluster expects the hosts of each service in the backup, so that a monitor notices one that does not
//! come back. But a cluster that continues the backup's own keeps the services that it has, because their records would
//! bring retired hosts back. Reports are never restored: they say that a process lives. A ping, the key with which a
//! script reports that it has run, looks like a user's setting. So a ping is restored, but never over a newer one.
//!
//! A job gets its last result back whether it is installed before the restore or after it.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::error::if_condition_met;
use crate::client::listing::{ListedKey, Listing};
use crate::client::transaction::{Condition, Operation, transaction};
use crate::client::{Client, Error};
use crate::common::services::{Fact, KEYS_MAX, RECORD_TTL, Record, folder_of, split_key};
use crate::tools::bulk::origin::Origin;

/// The page size of the search for a user's key. It is small, because the first key usually decides.
const PAGE_KEYS: usize = 100;

/// The services of a backup. Each collection has at most [`KEYS_MAX`] names, as many as a node judges.
#[derive(Default)]
pub(super) struct SavedServices {
    /// The services that have a record among the selected keys.
    selected: BTreeSet<String>,
    /// The selected services that the cluster has already, and that the restore leaves alone.
    kept: BTreeSet<String>,
    /// The keys of the reports, which show the processes that were alive.
    reports: BTreeSet<String>,
    /// The selected records of jobs, by their keys.
    jobs: BTreeMap<String, Record>,
    /// The keys among `jobs` under which the cluster has only an installation, with the write that adds the past.
    installed: BTreeMap<String, (Condition, Operation)>,
}

impl SavedServices {
    pub(super) fn add(&mut self, line: &Operation, is_selected: bool) {
        let Some((service, _)) = split_key(&line.key) else { return };
        match fact_of(line) {
            Some(Fact::Record(record)) if is_selected => {
                if self.selected.len() < KEYS_MAX {
                    self.selected.insert(service.to_owned());
                }
                if record.job.is_some() && self.jobs.len() < KEYS_MAX {
                    self.jobs.insert(line.key.clone(), *record);
                }
            }
            Some(Fact::Report(_)) if self.reports.len() < KEYS_MAX => {
                self.reports.insert(line.key.clone());
            }
            _ => {}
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

    /// Finds the hosts that have installed their job in the cluster, but have not called it yet.
    pub(super) fn find_installed_jobs(&mut self, client: &mut Client) -> Result<(), Error> {
        for (key, saved) in &self.jobs {
            let Some(saved) = self.restored_record(key, saved.clone()) else { continue };
            let Some(item) = client.call().get(key)? else { continue };
            let Some(Fact::Record(current)) = Fact::parse(key, &item.value) else { continue };
            if let (Some(job), Some(past)) = (current.job, saved.job)
                && job.has_no_past()
            {
                let record = Record { job: Some(job.with_past(past)), ..saved };
                self.installed
                    .insert(key.clone(), (Condition::Revision(item.revision), put_record(key, &record)));
            }
        }
        Ok(())
    }

    /// Gives the installed jobs their past. A record that has changed meanwhile is newer, and stays.
    pub(super) fn complete_installed_jobs(&self, client: &mut Client) -> Result<(), Error> {
        for (key, (condition, write)) in &self.installed {
            if_condition_met(client.call().apply(transaction(vec![condition.to_json(key)], &[write])))?;
        }
        Ok(())
    }

    /// What a restore writes for a line of the backup, together with the other keys.
    pub(super) fn restored(&self, line: Operation) -> Option<Operation> {
        if split_key(&line.key).is_none() {
            return Some(line);
        }
        match fact_of(&line) {
            None | Some(Fact::Ping(_)) => Some(line),
            Some(Fact::Report(_)) => None,
            Some(Fact::Record(_)) if self.installed.contains_key(&line.key) => None,
            Some(Fact::Record(saved)) => {
                Some(put_record(&line.key, &self.restored_record(&line.key, *saved)?))
            }
        }
    }

    /// The record that replaces a `saved` one. `None` if the restore leaves its service alone.
    fn restored_record(&self, key: &str, saved: Record) -> Option<Record> {
        let (service, _) = split_key(key)?;
        if self.kept.contains(service) {
            return None;
        }
        let folder = folder_of(service);
        let has_latest_run = self.key_of_latest_run(&folder).is_some_and(|latest| latest == key);
        Some(self.as_judged(saved, &folder).restored(has_latest_run))
    }

    /// The key of the record whose end was the result of the job in `folder` at the backup.
    fn key_of_latest_run(&self, folder: &str) -> Option<&String> {
        let hosts = self.jobs.iter().filter(|(key, _)| key.starts_with(folder));
        let ends =
            hosts.filter_map(|(key, record)| Some((key, self.as_judged(record.clone(), folder).last_end?)));
        ends.max_by_key(|(_, end)| end.revision).map(|(key, _)| key)
    }

    /// The record as a node has judged it at the backup: a run without a report has ended.
    fn as_judged(&self, mut record: Record, folder: &str) -> Record {
        record.end_dead_run(|process| self.reports.contains(&format!("{folder}{process}")));
        record
    }
}

fn put_record(key: &str, record: &Record) -> Operation {
    let json = serde_json::to_vec(record).expect("it has only text and numbers");
    Operation::put(key, &json, Some("application/json"), Some(RECORD_TTL))
}

fn fact_of(line: &Operation) -> Option<Fact> {
    Fact::parse(&line.key, &line.decode_put().ok()?.value)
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
