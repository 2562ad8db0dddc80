//! The facts of one service, sorted by host.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::services::facts::{Kind, LockUse, Ping, Record, Report, ReportedState, is_ahead};
use crate::services::keys::{Fact, host_of};

/// All that a verdict depends on, from one revision.
pub trait Cluster {
    /// The wall clock, in seconds since 1970.
    fn now(&self) -> u64;

    /// The name of the node whose clock that is.
    fn node_name(&self) -> &str;

    /// The first keys with this prefix, in order.
    fn keys(&self, prefix: &str, limit: usize) -> Vec<ServiceKey<'_>>;

    /// It only compares, because the reader may have no right to the lock.
    fn position(&self, lock: &LockUse) -> LockPosition;

    /// Whether reads and writes would survive the loss of a node.
    fn tolerates_failure(&self) -> bool;

    /// Whether the cluster has lost its reserve.
    fn is_degraded(&self) -> bool;

    fn refuses_writes(&self) -> bool;
}

#[derive(Clone, Debug)]
pub struct ServiceKey<'a> {
    pub key: &'a str,
    pub value: Arc<[u8]>,
    pub revision: u64,
    pub written_at: Option<u64>,
}

/// Where the value of a report is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockPosition {
    Holds,
    Waits,
    Absent,
}

/// Why a key gives no fact.
#[derive(Clone, Copy)]
pub(super) enum Defect {
    Unreadable,
    BeyondLimit,
}

#[derive(Default)]
pub(super) struct Folder<'a> {
    pub(super) hosts: BTreeMap<&'a str, HostFacts<'a>>,
    pub(super) pings: Vec<DatedPing<'a>>,
    pub(super) defects: Vec<(&'a str, Defect)>,
    /// The revision and the kind of the record that was written last.
    newest_record: Option<(u64, Kind)>,
}

pub(super) struct HostFacts<'a> {
    pub(super) record: Record,
    pub(super) processes: Vec<Process<'a>>,
}

pub(super) struct Process<'a> {
    pub(super) name: &'a str,
    pub(super) report: Report,
    pub(super) position: LockPosition,
}

pub(super) struct DatedPing<'a> {
    pub(super) name: &'a str,
    pub(super) ping: Ping,
    pub(super) at: u64,
}

impl<'a> Folder<'a> {
    /// `name` is the last part of the key.
    pub(super) fn add(
        &mut self,
        name: &'a str,
        key: &ServiceKey<'_>,
        cluster: &dyn Cluster,
    ) -> Result<(), Defect> {
        match Fact::parse(key.key, &key.value).ok_or(Defect::Unreadable)? {
            Fact::Record(record) => {
                let kind = record.kind;
                if self.newest_record.is_none_or(|(revision, _)| revision < key.revision) {
                    self.newest_record = Some((key.revision, kind));
                }
                self.host(name, kind).record = *record;
            }
            Fact::Report(report) => {
                let position =
                    report.lock.as_ref().map_or(LockPosition::Absent, |lock| cluster.position(lock));
                self.host(host_of(name), report.kind).processes.push(Process { name, report, position });
            }
            Fact::Ping(ping) => {
                let at = key.written_at.ok_or(Defect::Unreadable)?;
                self.pings.push(DatedPing { name, ping, at });
            }
        }
        Ok(())
    }

    fn host(&mut self, name: &'a str, kind: Kind) -> &mut HostFacts<'a> {
        self.hosts.entry(name).or_insert(HostFacts { record: Record::new(kind), processes: Vec::new() })
    }

    /// Draws the conclusions that a dead process could not write.
    pub(super) fn account_for_dead_processes(&mut self) {
        for HostFacts { record, processes } in self.hosts.values_mut() {
            if processes.iter().any(Process::uses_lock) {
                processes.retain(Process::uses_lock);
            }
            let is_reported =
                |name: &str| processes.iter().any(|process| process.name == name && !process.has_lost_lock());
            if let Some(run) = record.open_run.take_if(|run| !is_reported(&run.process)) {
                record.on_vanished(run);
            }
        }
    }

    pub(super) fn processes(&self) -> impl Iterator<Item = &Process<'a>> {
        self.hosts.values().flat_map(|host| &host.processes)
    }

    /// Whether a job or a ping has a time in the future, so that it cannot be judged. A daemon needs no date.
    pub(super) fn is_job_ahead(&self, now: u64) -> bool {
        let mut jobs = self.hosts.values().filter(|host| host.record.job.is_some());
        jobs.any(|host| host.record.is_ahead(now)) || self.pings.iter().any(|ping| is_ahead(ping.at, now))
    }

    /// `None` if no wrapper has reported.
    pub(super) fn kind(&self) -> Option<Kind> {
        let live = self.processes().next().map(|process| process.report.kind);
        live.or(self.newest_record.map(|(_, kind)| kind))
    }
}

impl Process<'_> {
    fn has_lost_lock(&self) -> bool {
        self.report.lock.is_some() && self.report.state == ReportedState::Active && !self.uses_lock()
    }

    pub(super) fn uses_lock(&self) -> bool {
        self.position != LockPosition::Absent
    }
}
