//! Reads the records and reports of one service, and edits the operator's marks in the records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::client::call::Call;
use crate::client::error::{Error, if_condition_met};
use crate::client::listing::{Listing, PageJson};
use crate::client::transaction::{Condition, Operation, transaction};
use crate::common::services::{
    FOLDER, Fact, HostRuns, KEYS_MAX, Marks, RECORD_TTL, Rank, Record, Report, ReportedState, Unfitness,
    check_fitness, counts_failed_start, folder_of, host_of, split_key,
};

/// A key in the folder of a service, as a listing has it.
#[derive(Deserialize)]
pub(super) struct KeyJson {
    pub(super) key: String,
    pub(super) revision: u64,
    value: Option<String>,
}

/// The hosts of one service, as they were at one revision.
#[derive(Default, Debug)]
pub(crate) struct Roster {
    pub(crate) folder: String,
    /// The wall clock of the node that has answered, in seconds since 1970.
    pub(crate) now: u64,
    pub(crate) hosts: BTreeMap<String, RosterHost>,
}

/// The record of one host, and the reports of its processes.
#[derive(Debug)]
pub(crate) struct RosterHost {
    pub(crate) record: Record,
    /// The revision of the record.
    pub(crate) revision: u64,
    pub(crate) reports: Vec<Report>,
}

impl KeyJson {
    pub(super) fn fact(&self) -> Option<Fact> {
        Fact::parse(&self.key, self.value.as_deref()?.as_bytes())
    }
}

/// Keys of a service, and the node that has listed them.
pub(super) struct FactListing {
    pub(super) keys: Vec<KeyJson>,
    /// The node's wall clock, in seconds since 1970.
    pub(super) now: u64,
    /// The node's identity. It is empty behind a proxy that removes it.
    pub(super) node: String,
}

/// Lists the keys with a prefix, up to the number that a node judges.
pub(super) fn list_facts(call: &mut Call<'_>, prefix: &str) -> Result<FactListing, Error> {
    let listing = Listing { with_values: true, ..Listing::limited(prefix, KEYS_MAX) };
    let reply = call.execute(listing.request().header("Accept", "application/json"))?;
    Ok(FactListing {
        keys: reply.parse::<PageJson<KeyJson>>()?.keys,
        now: reply.date()?.as_secs(),
        node: reply.head.header("keva-node").unwrap_or_default().to_owned(),
    })
}

impl Call<'_> {
    /// The names of all services that have a wrapper, each with the number of its keys. Unlike an overview, this has
    /// no limit.
    pub(crate) fn wrapped_services(&mut self) -> Result<BTreeMap<String, usize>, Error> {
        let mut key_counts = BTreeMap::new();
        let mut wrapped = BTreeSet::new();
        let listing = Listing { with_values: true, ..Listing::limited(FOLDER, KEYS_MAX) };
        self.each_page(&listing.request(), None, |page: PageJson<KeyJson>| {
            for listed in &page.keys {
                let Some((name, _)) = split_key(&listed.key) else { continue };
                *key_counts.entry(name.to_owned()).or_default() += 1;
                if matches!(listed.fact(), Some(Fact::Record(_) | Fact::Report(_))) {
                    wrapped.insert(name.to_owned());
                }
            }
            Ok::<(), Error>(())
        })?;
        key_counts.retain(|name, _| wrapped.contains(name));
        Ok(key_counts)
    }

    /// Renews a record that was just written. Until then, the leader logs the time each minute. That does little harm,
    /// and the next wrapper renews the record too, so a failure is ignored.
    pub(super) fn renew_record(&mut self, key: &str) {
        let _ = self.renew(key, RECORD_TTL, None);
    }
}

/// Builds the transaction operation that writes a host's record or a process's report. Fails if the nodes would
/// consider the value invalid.
pub(crate) fn put_fact(key: &str, value: &impl Serialize, ttl: Duration) -> Result<Operation, Error> {
    let json = serde_json::to_vec(value).expect("it has only text and numbers");
    if Fact::parse(key, &json).is_none() {
        return Err(Error::invalid(
            "the report is not valid; use a shorter key for the lock, or give this host a name",
        ));
    }
    Ok(Operation::put(key, &json, Some("application/json"), Some(ttl)))
}

impl RosterHost {
    fn runs(&self) -> HostRuns<'_> {
        let active = self.reports.iter().find(|report| report.state == ReportedState::Active);
        HostRuns { record: &self.record, active_since: active.map(|report| report.since) }
    }
}

impl Roster {
    pub(crate) fn read(call: &mut Call<'_>, service: &str) -> Result<Roster, Error> {
        let folder = folder_of(service);
        let FactListing { keys, now, .. } = list_facts(call, &folder)?;
        let mut hosts = BTreeMap::new();
        // The key of a record sorts before the keys of its reports.
        for listed in keys {
            let Some(name) = listed.key.strip_prefix(&folder).map(host_of) else { continue };
            match listed.fact() {
                Some(Fact::Record(record)) => {
                    let host = RosterHost { record: *record, revision: listed.revision, reports: Vec::new() };
                    hosts.insert(name.to_owned(), host);
                }
                Some(Fact::Report(report)) if let Some(host) = hosts.get_mut(name) => {
                    host.reports.push(report);
                }
                _ => {}
            }
        }
        Ok(Roster { folder, now, hosts })
    }

    /// Checks that the process of `report` could take the service over. `record` is the record of its host, whose
    /// failures before `count_from` cause no wait.
    pub(crate) fn check_fitness(
        &self,
        report: &Report,
        record: &Record,
        rank: Rank,
        count_from: u64,
    ) -> Result<(), Unfitness> {
        check_fitness(report, record, self.counts_failed_start(record), rank, count_from, self.now)
    }

    /// Whether the last start of the host with this record has failed, and the cause may still exist.
    pub(crate) fn counts_failed_start(&self, record: &Record) -> bool {
        counts_failed_start(record, self.hosts.values().map(RosterHost::runs), self.now)
    }

    /// The operator's marks for a host. A host without a record has none.
    pub(crate) fn marks_of(&self, host: &str) -> Marks {
        self.hosts.get(host).map(|host| host.record.marks.clone()).unwrap_or_default()
    }

    /// Each report, with the name and the record of its host.
    pub(crate) fn processes(&self) -> impl Iterator<Item = (&str, &Record, &Report)> {
        self.hosts
            .iter()
            .flat_map(|(name, host)| host.reports.iter().map(|report| (name.as_str(), &host.record, report)))
    }

    /// Makes the hosts that are in a crash loop report at once.
    pub(crate) fn ask_for_reports(&self, call: &mut Call<'_>) -> Result<(), Error> {
        self.edit_records(call, |_, record| record.on_operator_action(self.now)).map(drop)
    }

    /// Lets `edit` change each host's record, and writes the changes in one transaction. Returns `false`, and writes
    /// nothing, if any record has changed since it was read.
    pub(crate) fn edit_records(
        &self,
        call: &mut Call<'_>,
        edit: impl Fn(&str, &mut Record),
    ) -> Result<bool, Error> {
        let mut conditions = Vec::new();
        let mut operations = Vec::new();
        for (name, host) in &self.hosts {
            let key = format!("{}{name}", self.folder);
            conditions.push(Condition::Revision(host.revision).to_json(&key));
            let mut record = host.record.clone();
            edit(name, &mut record);
            if record != host.record {
                operations.push(put_fact(&key, &record, RECORD_TTL)?);
            }
        }
        if operations.is_empty() {
            return Ok(true);
        }
        if if_condition_met(call.apply(transaction(conditions, &Vec::from_iter(&operations))))?.is_none() {
            return Ok(false);
        }

        for operation in &operations {
            call.renew_record(&operation.key);
        }
        Ok(true)
    }
}
