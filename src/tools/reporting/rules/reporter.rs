//! Keeps the record of a host and the report of a process up to date.
//!
//! Each round reads both keys, and then writes or renews them. One transaction changes both, because a job whose report
//! is gone before its record shows the end would look dead. The transaction requires the record's revision to be
//! unchanged, so a delayed duplicate has no effect. A report that is out of date is never renewed.

use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::{Error, if_condition_met};
use crate::client::host::Host;
use crate::client::lock::unique_value;
use crate::client::transaction::{Condition, Operation, transaction};
use crate::common::rollout::REPORT_TTL;
use crate::common::services::{Fact, Kind, Marks, NAME_LEN_MAX, OnlyNode, RECORD_TTL, Record, folder_of};
use crate::common::util::holder_name::{is_same_host, plain_name};
use crate::tools::reporting::rules::own_status::OwnStatus;
use crate::tools::reporting::rules::recording::{NodeClock, Recording};
use crate::tools::reporting::rules::roster::{FactListing, KeyJson, list_facts, put_fact};

/// The pause between two calls of [`Reporter::advance`] while the status does not change, and after an error.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of reports of earlier processes that one write deletes. Any others expire.
const LEFTOVERS_MAX: usize = 16;

/// Writes the status of one wrapper process to two keys: the record of its host, and its own report.
#[derive(Debug)]
pub struct Reporter {
    folder: String,
    host: String,
    /// The name of this process's report, which is the last part of its key.
    process: String,
    /// The status that was last written. `None` before the first write, and while the success of a write is not
    /// confirmed.
    written: Option<OwnStatus>,
    has_written: bool,
    recorded_ends: u64,
    /// The revision that the record had when this process last renewed its time to live.
    renewed_revision: Option<u64>,
}

/// What the caller must do after `Reporter::advance`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Round {
    Again,
    /// Wait until the status changes, but at most for [`REPORT_INTERVAL`].
    Pause,
    /// Stop: the process is exiting, and nothing is left to write.
    Finished,
}

/// The record and the reports of this host, as one read has found them.
struct HostKeys {
    clock: NodeClock,
    record_key: Option<KeyJson>,
    /// The parsed record. `None` if it is missing, invalid, or dated in the future.
    record: Option<Record>,
    /// Whether the operator has drained this host, or moved the service to it. Unlike the rest of the record, this is
    /// kept even if the record has a time in the future.
    marks: Marks,
    has_report: bool,
    /// The names of the reports of this host's other processes.
    others: Vec<String>,
    only_node: Option<OnlyNode>,
}

/// The name under which a host appears in its services.
pub(crate) fn reported_name(host: &dyn Host) -> String {
    let mut name = plain_name(&host.name());
    name.truncate(NAME_LEN_MAX);
    name
}

/// Describes `node`, which has just answered, if the client knows no other.
fn only_node(call: &Call<'_>, node: &str) -> Option<OnlyNode> {
    let endpoint = call.client.nodes.only_endpoint()?;
    let is_local = endpoint.is_local() || is_same_host(endpoint.host(), &call.host().name());
    Some(OnlyNode { checksum: crc32c::crc32c(node.as_bytes()), is_local })
}

impl Reporter {
    #[must_use]
    pub fn new(host: &dyn Host, service: &str) -> Reporter {
        let name = reported_name(host);
        Reporter {
            folder: folder_of(service),
            process: unique_value(host, &name),
            host: name,
            written: None,
            has_written: false,
            recorded_ends: 0,
            renewed_revision: None,
        }
    }

    /// Reads this host's keys, and then writes or renews them. `newest` is called after the read, so that the status is
    /// current when it is sent.
    pub fn advance(&mut self, call: &mut Call<'_>, newest: &dyn Fn() -> OwnStatus) -> Result<Round, Error> {
        let keys = self.read(call)?;
        let status = newest();
        let idle = if status.has_exited() { Round::Finished } else { Round::Pause };
        if !status.has_facts() {
            return Ok(idle);
        }

        // The client can learn of more nodes. Behind a proxy, the name of its only node changes all the time.
        let has_record =
            keys.record.as_ref().is_some_and(|record| record.only_node.is_some() == keys.only_node.is_some());
        let is_intact = has_record && keys.has_report == status.reported_state().is_some();
        let is_unchanged = self.written.as_ref() == Some(&status);
        if is_intact && is_unchanged {
            self.renew(call, &keys)?;
            return Ok(idle);
        }

        let Some(operations) = self.plan_write(&keys, &status)? else { return Ok(idle) };
        let condition = keys.record_key.map_or(Condition::Absent, |key| Condition::Revision(key.revision));
        let conditions = vec![condition.to_json(&self.key(&self.host))];
        self.written = None;
        let write = transaction(conditions, &Vec::from_iter(&operations));
        if let Some(revision) = if_condition_met(call.apply_for_revision(write))? {
            self.has_written = true;
            self.recorded_ends = status.end_count();
            let is_current = newest() == status;
            self.written = Some(status);
            if is_current && let Some(revision) = revision {
                self.renew_record(call, revision)?;
                return Ok(idle);
            }
        }
        // With an unchanged status, the write only repaired the keys. The listing may never show that repair, so an
        // immediate repeat could become a busy loop.
        Ok(if is_unchanged { idle } else { Round::Again })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.folder)
    }

    fn read(&self, call: &mut Call<'_>) -> Result<HostKeys, Error> {
        let record_key = self.key(&self.host);
        let report_prefix = format!("{record_key}:");
        let FactListing { keys: listed_keys, now: second, node } = list_facts(call, &record_key)?;
        let clock = NodeClock { second, read_at: call.now() };

        let mut keys = HostKeys {
            clock,
            record_key: None,
            record: None,
            marks: Marks::default(),
            has_report: false,
            others: Vec::new(),
            only_node: only_node(call, &node),
        };
        for listed in listed_keys {
            match listed.fact() {
                Some(Fact::Record(record)) if listed.key == record_key => {
                    keys.marks = record.marks.clone();
                    if !record.is_ahead(clock.second) {
                        keys.record = Some(*record);
                    }
                }
                Some(Fact::Report(report)) if listed.key == self.key(&self.process) => {
                    keys.has_report = !report.is_ahead(clock.second);
                }
                Some(Fact::Report(_)) if listed.key.starts_with(&report_prefix) => {
                    keys.others.push(listed.key[self.folder.len()..].to_owned());
                }
                _ => {}
            }
            if listed.key == record_key {
                keys.record_key = Some(listed);
            }
        }
        Ok(keys)
    }

    fn renew(&mut self, call: &mut Call<'_>, keys: &HostKeys) -> Result<(), Error> {
        if let Some(record) = &keys.record_key {
            self.renew_record(call, record.revision)?;
        }
        if keys.has_report {
            if_condition_met(call.renew(&self.key(&self.process), REPORT_TTL, None))?;
        }
        Ok(())
    }

    /// Renews each revision of the record once, because the leader logs the time each minute while any key with a time
    /// to live has never been renewed.
    fn renew_record(&mut self, call: &mut Call<'_>, revision: u64) -> Result<(), Error> {
        if self.renewed_revision != Some(revision) {
            if_condition_met(call.renew(&self.key(&self.host), RECORD_TTL, Some(revision)))?;
            self.renewed_revision = Some(revision);
        }
        Ok(())
    }

    /// Builds the operations that update the record and the report. `None` if the write is skipped because of a crash
    /// loop.
    fn plan_write(&mut self, keys: &HostKeys, status: &OwnStatus) -> Result<Option<Vec<Operation>>, Error> {
        let stored = keys.record.clone().filter(|record| record.kind == status.kind);
        let mut record = stored.unwrap_or(Record::new(status.kind));
        // No command could clear the marks of a service that cannot move.
        record.marks = if status.candidacy.yields { keys.marks.clone() } else { Marks::default() };
        record.only_node = keys.only_node;
        if let Some(end) = &record.last_end
            && end.process == self.process
        {
            self.recorded_ends = self.recorded_ends.max(end.number);
        }
        let recording = Recording {
            status,
            process: &self.process,
            clock: keys.clock,
            recorded_ends: self.recorded_ends,
        };
        if recording.is_held_back(&record) {
            return Ok(None);
        }

        // The first write deletes the reports that killed processes have left. A live process writes its report again.
        let mut operations = Vec::new();
        let mut others = keys.others.as_slice();
        if !self.has_written && status.kind != Kind::Once {
            operations
                .extend(others.iter().take(LEFTOVERS_MAX).map(|name| Operation::delete(&self.key(name))));
            others = &[];
        }

        recording.add_to(&mut record, others);
        operations.push(put_fact(&self.key(&self.host), &record, RECORD_TTL)?);
        operations.push(match recording.report() {
            Some(report) => put_fact(&self.key(&self.process), &report, REPORT_TTL)?,
            None => Operation::delete(&self.key(&self.process)),
        });
        Ok(Some(operations))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::fake_host::{A, FakeHost};

    /// A starting wrapper must delete only the old reports of its own host. It lists them by prefix, so the listing for
    /// `host` also has the reports of `host-b` and `host0`.
    #[test]
    fn a_start_deletes_only_the_reports_of_its_own_host() {
        let report = r#"{"kind": "hold", "state": "active", "since": 0}"#;
        let names = ["host-b", "host.example.org", "host0", "host"];
        let key_of = |name| format!("_services/web/{name}:2:{:032x}", 7);
        let keys = names.map(|name| json!({"key": key_of(name), "revision": 1, "value": report}));
        let head =
            "HTTP/1.1 200 OK\r\nConnection: close\r\nKeva-Node: a\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT";
        let host = FakeHost::default();
        host.reply(&[A], &format!("{head}\r\n\r\n{}", json!({"revision": 1, "keys": keys})));

        let status = || OwnStatus::new(host.now(), Kind::Hold, true);
        let round = Reporter::new(&host, "web").advance(&mut host.client(&[A]).call(), &status);
        assert_eq!(round, Ok(Round::Pause));
        let sent = host.world().requests.concat();
        for name in names {
            let deletion = json!({"delete": key_of(name)}).to_string();
            assert_eq!(sent.contains(&deletion), name == "host", "{name} in {sent}");
        }
    }
}
