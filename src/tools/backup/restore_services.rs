//! How a restore treats the keys of services.
//!
//! Afterwards the cluster expects the hosts of each service in the backup, so that a monitor notices one that does not
//! come back. But a cluster that continues the backup's own keeps the services that it has, because their records would
//! bring retired hosts back. Reports are never restored: they say that a process lives. A ping, the key with which a
//! script reports that it has run, looks like a user's setting. So a ping is restored, but never over a newer one.
//!
//! The records of a service are written in one transaction, before all other keys. So an interrupted restore leaves a
//! service with all its hosts or without any key, and a repeat completes it.
//!
//! A job gets its last result back whether it is installed before the restore or after it.
//!
//! A restored host is `gone` until it reports, or installs the job again. A job can be `late` until its next
//! run. The number that the restore prints for scripts does not include hosts.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::batch::Write;
use crate::client::error::if_condition_met;
use crate::client::listing::{ListedKey, Listing};
use crate::client::transaction::{Condition, Operation};
use crate::client::{Client, Error};
use crate::common::services::{Fact, KEYS_MAX, RECORD_TTL, Record, folder_of, split_key};
use crate::tools::bulk::origin::Origin;
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;

/// The page size of the search for a user's key. It is small, because the first key usually decides.
const PAGE_KEYS: usize = 100;
/// The most attempts to write the records of a service while its hosts write their own.
const ATTEMPTS_MAX: u32 = 10;

/// The services of a backup. Each collection has at most [`KEYS_MAX`] names, as many as a node judges.
#[derive(Default)]
pub(super) struct SavedServices {
    /// The selected records, by their services and their keys.
    records: BTreeMap<String, BTreeMap<String, Record>>,
    record_count: usize,
    /// The selected services that the cluster has already, and that the restore leaves alone.
    kept: BTreeSet<String>,
    /// The keys of the selected records that the cluster has.
    existing: BTreeSet<String>,
    /// The keys of the reports, which show the processes that were alive.
    reports: BTreeSet<String>,
}

impl SavedServices {
    pub(super) fn add(&mut self, line: &Operation, is_selected: bool) {
        let Some((service, _)) = split_key(&line.key) else { return };
        match fact_of(line) {
            Some(Fact::Record(record)) if is_selected && self.record_count < KEYS_MAX => {
                self.records.entry(service.to_owned()).or_default().insert(line.key.clone(), *record);
                self.record_count += 1;
            }
            Some(Fact::Report(_)) if self.reports.len() < KEYS_MAX => {
                self.reports.insert(line.key.clone());
            }
            _ => {}
        }
    }

    /// Leaves out of the restore each service that the cluster has.
    pub(super) fn keep_existing(&mut self, client: &mut Client) -> Result<(), Error> {
        for service in self.records.keys() {
            if client.call().probe(&folder_of(service))?.has_keys {
                self.kept.insert(service.clone());
            }
        }
        Ok(())
    }

    /// Writes the missing records, except in a dry run. Then leaves all records that exist out of the other keys.
    pub(super) fn restore_records(&mut self, client: &mut Client, is_dry_run: bool) -> Result<(), Failure> {
        let mut has_written = false;
        for (service, records) in &self.records {
            if !is_dry_run {
                has_written |= self.write_service(client, service)?;
            }
            for key in records.keys() {
                if !is_dry_run || client.call().get(key)?.is_some() {
                    self.existing.insert(key.clone());
                }
            }
        }
        if has_written {
            warn("restored hosts of services; keva services shows those that do not report");
        }
        Ok(())
    }

    /// Fails if the cluster lacks a selected record, because the restore leaves its service alone.
    pub(super) fn check_complete(&self, client: &mut Client) -> Result<(), Failure> {
        for key in self.kept.iter().flat_map(|service| self.records[service].keys()) {
            if client.call().get(key)?.is_none() {
                return Err(Failure::failed(format!(
                    "left out {key}: its service exists, so that host may be retired; if it is not, start the service \
                     there"
                )));
            }
        }
        Ok(())
    }

    /// Writes the records of one service in one transaction. Returns whether any needed that.
    fn write_service(&self, client: &mut Client, service: &str) -> Result<bool, Failure> {
        for _ in 0..ATTEMPTS_MAX {
            let mut writes = Vec::new();
            for (key, saved) in &self.records[service] {
                writes.extend(self.plan_record(client, key, saved)?);
            }
            if writes.is_empty() {
                return Ok(false);
            }
            if if_condition_met(client.call().write_all_or_none(&writes, None))?.is_some() {
                return Ok(true);
            }
        }
        Err(Failure::failed(format!("the hosts of the service {service} keep changing their records")))
    }

    /// The write that creates a missing record, or gives its past to a job that was installed but not called yet. Any
    /// other record of the cluster is newer, and stays.
    fn plan_record(&self, client: &mut Client, key: &str, saved: &Record) -> Result<Option<Write>, Error> {
        let Some(mut record) = self.restored_record(key, saved.clone()) else { return Ok(None) };
        let mut condition = Condition::Absent;
        if let Some(item) = client.call().get(key)? {
            let Some(Fact::Record(current)) = Fact::parse(key, &item.value) else { return Ok(None) };
            match (current.job, record.job) {
                (Some(job), Some(past)) if job.has_no_past() => record.job = Some(job.with_past(past)),
                _ => return Ok(None),
            }
            condition = Condition::Revision(item.revision);
        }
        Ok(Some(Write { operation: put_record(key, &record), condition: Some(condition), lock: None }))
    }

    /// What a restore writes for a line of the backup, together with the other keys.
    pub(super) fn restored(&self, line: Operation) -> Option<Operation> {
        if split_key(&line.key).is_none() {
            return Some(line);
        }
        match fact_of(&line) {
            None | Some(Fact::Ping(_)) => Some(line),
            // A pause would begin again.
            Some(Fact::Report(_) | Fact::Pause { .. }) => None,
            Some(Fact::Record(_)) if self.existing.contains(&line.key) => None,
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
        let has_latest_run = self.key_of_latest_run(service, &folder).is_some_and(|latest| latest == key);
        Some(self.as_judged(saved, &folder).restored(has_latest_run))
    }

    /// The key of the record whose end was the result of the job in `folder` at the backup.
    fn key_of_latest_run(&self, service: &str, folder: &str) -> Option<&String> {
        let hosts = self.records.get(service)?.iter().filter(|(_, record)| record.job.is_some());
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
