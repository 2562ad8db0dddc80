//! Compares the hosts of one service. What a wrapper does not report is no difference.

use crate::services::facts::{Report, ReportedState};
use crate::services::folder::{Folder, LockPosition, Process};
use crate::services::overview::{ServiceState, Verdict};

impl Folder<'_> {
    /// The process that holds the lock, with the name of its host.
    pub(super) fn holder(&self) -> Option<(&str, &Process<'_>)> {
        for (name, host) in &self.hosts {
            if let Some(process) = host.processes.iter().find(|it| it.position == LockPosition::Holds) {
                return Some((name, process));
            }
        }
        None
    }

    /// Whether a takeover by this host would change the service's floating addresses.
    pub(super) fn has_other_addresses(&self, name: &str) -> bool {
        self.differs_from_holder(name, |report| {
            if report.candidacy.yields { Some(report.address_checksum) } else { None }
        })
    }

    /// Whether the active host has reserved a disk, and the process of `report` sees no reservation.
    pub(super) fn misses_reservation(&self, report: &Report) -> bool {
        let Some((_, holder)) = self.holder() else { return false };
        let is_reserved =
            holder.report.state == ReportedState::Active && holder.report.setup.has_reservation == Some(true);
        is_reserved && report.setup.has_reservation == Some(false)
    }

    fn differs_from_holder<T: PartialEq>(&self, name: &str, fact: fn(&Report) -> Option<T>) -> bool {
        let Some(expected) = self.holder().and_then(|(_, holder)| fact(&holder.report)) else { return false };
        self.hosts[name]
            .processes
            .iter()
            .filter_map(|process| fact(&process.report))
            .any(|own| own != expected)
    }
}

/// Adds a problem for each host with other addresses than the holder, and a remark for each with other units. Units may
/// differ for good reasons, as between two distributions.
pub(super) fn compare_with_holder(verdict: &mut Verdict, folder: &Folder<'_>) {
    let Some((holder, _)) = folder.holder() else { return };
    for shown in &mut verdict.hosts {
        if folder.differs_from_holder(&shown.name, |report| report.setup.units_checksum) {
            shown.add_remark(&format!("other units than {holder}"));
        }
    }
    for name in folder.hosts.keys().filter(|name| folder.has_other_addresses(name)) {
        let text = format!("{name} has other addresses than {holder}; use the same --address on all hosts");
        verdict.add_problem(ServiceState::Degraded, Some(name), text);
    }
}

/// Adds a problem if the hosts have called a job with different keys, so that each has run it. Only the calls of the
/// newest period count, because a host reports a corrected key only at its next call.
pub(super) fn compare_job_keys(verdict: &mut Verdict, folder: &Folder<'_>) {
    let mut calls = Vec::new();
    for (name, host) in &folder.hosts {
        if let Some(job) = &host.record.job
            && let Some(key) = job.key_checksum
        {
            calls.push((&job.call.period, key, name));
        }
    }
    let Some(&(period, key, name)) = calls.iter().max() else { return };
    for (_, _, other) in calls.iter().filter(|call| call.0 == period && call.1 != key) {
        let text =
            format!("{other} and {name} have different keys, so both run the job; use the same on all hosts");
        verdict.add_problem(ServiceState::Degraded, Some(other), text);
    }
}
