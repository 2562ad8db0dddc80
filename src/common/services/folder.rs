//! The facts of one service, sorted by host.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::common::services::facts::{Kind, LockUse, Ping, Record, Report, ReportedState, is_ahead};
use crate::common::services::keys::{Fact, host_of};
use crate::common::services::overview::ServicePause;
use crate::common::services::text::printable;
use crate::common::util::time_text::time_text;

/// The view of the cluster that is needed to judge services. All its data comes from one revision.
pub trait Cluster {
    /// The wall clock, in seconds since 1970.
    fn now(&self) -> u64;

    /// The name of the node whose clock `now` reads.
    fn node_name(&self) -> &str;

    /// The first keys with this prefix, in order.
    fn keys(&self, prefix: &str, limit: usize) -> Vec<ServiceKey<'_>>;

    /// Whether `lock.value` holds the lock, waits for it, or neither. The lock's actual value is not returned, because
    /// the client may have no right to read it.
    fn position(&self, lock: &LockUse) -> LockPosition;

    /// Whether reads and writes would survive the loss of a node.
    fn tolerates_failure(&self) -> bool;

    /// Whether the cluster's health is `degraded`: it still works, but has lost its redundancy.
    fn is_degraded(&self) -> bool;

    fn refuses_writes(&self) -> bool;
}

/// A key below `_services/`, with its value still unparsed.
#[derive(Clone, Debug)]
pub struct ServiceKey<'a> {
    pub key: &'a str,
    pub value: Arc<[u8]>,
    pub revision: u64,
    pub written_at: Option<u64>,
    pub writer: Option<String>,
}

/// Whether a reporting process holds its lock, waits in the lock's queue, or does neither.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockPosition {
    Holds,
    Waits,
    Absent,
}

/// Why a key in the folder of a service could not be used for the verdict.
#[derive(Clone, Copy)]
pub(super) enum Defect {
    Unreadable,
    BeyondLimit,
}

/// The parsed keys of one service: all below `_services/NAME/`.
#[derive(Default)]
pub(super) struct Folder<'a> {
    pub(super) hosts: BTreeMap<&'a str, HostFacts<'a>>,
    pub(super) pings: Vec<DatedPing<'a>>,
    pub(super) defects: Vec<(&'a str, Defect)>,
    pub(super) pause: Option<ServicePause>,
    /// The revision and the kind of the record that was written last.
    newest_record: Option<(u64, Kind)>,
}

/// The record of one host, and its processes that have a report.
pub(super) struct HostFacts<'a> {
    pub(super) record: Record,
    pub(super) processes: Vec<Process<'a>>,
}

/// A wrapper process: its report, and whether it really holds or awaits its lock.
pub(super) struct Process<'a> {
    pub(super) name: &'a str,
    pub(super) report: Report,
    pub(super) position: LockPosition,
}

/// A script's ping, with the time at which its key was written.
pub(super) struct DatedPing<'a> {
    pub(super) name: &'a str,
    pub(super) ping: Ping,
    pub(super) at: u64,
}

impl<'a> Folder<'a> {
    /// Parses one key, and adds its fact. `name` is the last part of the key.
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
            Fact::Pause { length_s } => self.pause = ServicePause::running(key, length_s, cluster.now()),
        }
        Ok(())
    }

    /// Whether no key counts, as when the only one is a pause that has ended.
    pub(super) fn is_empty(&self) -> bool {
        self.hosts.is_empty() && self.pings.is_empty() && self.defects.is_empty() && self.pause.is_none()
    }

    fn host(&mut self, name: &'a str, kind: Kind) -> &mut HostFacts<'a> {
        self.hosts.entry(name).or_insert(HostFacts { record: Record::new(kind), processes: Vec::new() })
    }

    /// Corrects the reports and records that dead `keva` processes have left. If any process of a host holds or awaits
    /// the lock, the host's other reports are dropped. An unfinished run without a live process ends as `Vanished`.
    pub(super) fn account_for_dead_processes(&mut self) {
        for HostFacts { record, processes } in self.hosts.values_mut() {
            if processes.iter().any(Process::uses_lock) {
                processes.retain(Process::uses_lock);
            }
            record.end_dead_run(|name| {
                processes.iter().any(|process| process.name == name && !process.has_lost_lock())
            });
        }
    }

    pub(super) fn processes(&self) -> impl Iterator<Item = &Process<'a>> {
        self.hosts.values().flat_map(|host| &host.processes)
    }

    /// Whether a job or a ping has a time in the future, so that it cannot be judged. A service that runs all the time
    /// can be judged despite such times.
    pub(super) fn is_job_ahead(&self, now: u64) -> bool {
        let mut jobs = self.hosts.values().filter(|host| host.record.job.is_some());
        jobs.any(|host| host.record.is_ahead(now)) || self.pings.iter().any(|ping| is_ahead(ping.at, now))
    }

    /// The command that runs this service, according to a report, or else to the newest record. `None` if there is
    /// neither.
    pub(super) fn kind(&self) -> Option<Kind> {
        let live = self.processes().next().map(|process| process.report.kind);
        live.or(self.newest_record.map(|(_, kind)| kind))
    }
}

impl ServicePause {
    /// The pause that began with the write of `key`. `None` once it has ended, and while its date is in the future.
    fn running(key: &ServiceKey<'_>, length_s: u64, now: u64) -> Option<ServicePause> {
        let at = key.written_at?;
        let until = at.saturating_add(length_s);
        if now >= until || is_ahead(at, now) {
            return None;
        }
        Some(ServicePause { by: printable(key.writer.as_deref()?), until: time_text(until) })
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
