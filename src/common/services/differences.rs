//! Compares the hosts of one service. What a wrapper does not report is no difference.

use crate::common::services::facts::{Report, ReportedState};
use crate::common::services::folder::{Folder, LockPosition, Process};
use crate::common::services::keys::host_of;
use crate::common::services::overview::{HostState, ServiceState, Verdict};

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

    /// Whether the holder waits until this host has let go of a mount.
    pub(super) fn awaits_mount_of(&self, name: &str) -> bool {
        let awaited = self.holder().and_then(|(_, holder)| holder.report.setup.awaited_mount.as_ref());
        awaited.is_some_and(|other| host_of(&other.name) == name)
    }

    /// Whether only one of this host and the holder would wait for a mount. Then neither is protected.
    fn has_other_fencing(&self, name: &str) -> bool {
        // Only a wrapper that has looked at its mounts reports on a reservation.
        self.differs_from_holder(name, |report| {
            report.setup.has_reservation?;
            Some(report.setup.has_unfenced_mount)
        })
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

/// Adds a problem for each host with other addresses or fencing than the holder, and a remark for each with other
/// units. Units may differ for good reasons, as between two distributions.
pub(super) fn compare_with_holder(verdict: &mut Verdict, folder: &Folder<'_>) {
    let Some((holder, _)) = folder.holder() else { return };
    for shown in &mut verdict.hosts {
        if folder.differs_from_holder(&shown.name, |report| report.setup.units_checksum) {
            shown.add_remark(&format!("other units than {holder}"));
        }
    }
    for name in folder.hosts.keys() {
        if folder.has_other_addresses(name) {
            let text =
                format!("{name} has other addresses than {holder}; use the same --address on all hosts");
            verdict.add_problem(ServiceState::Degraded, Some(name), text);
        }
        if folder.has_other_fencing(name) {
            let text = format!(
                "{name} protects its disk differently from {holder}; use the same --unfenced or keva-scsi on all hosts"
            );
            verdict.add_problem(ServiceState::Degraded, Some(name), text);
        }
    }
}

/// Adds a problem if the hosts call a job with different keys or periods, so that each runs it.
pub(super) fn compare_job_keys(verdict: &mut Verdict, folder: &Folder<'_>) {
    let mut callers = Vec::new();
    for shown in verdict.hosts.iter().filter(|shown| shown.state != HostState::Gone) {
        if let Some(job) = &folder.hosts[shown.name.as_str()].record.job
            && let Some(checksum) = job.key_checksum
        {
            callers.push((shown.name.clone(), checksum));
        }
    }
    let Some((first, expected)) = callers.first() else { return };
    for (other, _) in callers.iter().filter(|(_, checksum)| checksum != expected) {
        let text = format!(
            "{first} and {other} have different keys or periods, so both run the job; use the same on all hosts, and \
             wait for their next calls"
        );
        verdict.add_problem(ServiceState::Degraded, Some(other), text);
    }
}
