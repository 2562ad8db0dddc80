//! Decides whether a failed start still counts against a host. The verdict and the ranks both use this rule.

use crate::common::services::facts::Record;

/// Failures of two hosts that are at most this far apart probably have the same cause.
const SAME_CAUSE_S: u64 = 60;
/// When two hosts have failed at about the same time, one must be active again for this long before their common cause
/// counts as over.
const RECOVERY_S: u64 = 2 * 60;

/// What is known about the runs of one host of a service.
pub(crate) struct HostRuns<'a> {
    pub(crate) record: &'a Record,
    /// When the host's current run of the service became active. `None` if the host is not active.
    pub(crate) active_since: Option<u64>,
}

/// Whether the last start on `standby` has failed, and the cause may still exist. The start is forgiven if one of the
/// `hosts` failed at the same time and has recovered, as after a short outage of a database.
pub(crate) fn counts_failed_start<'a>(
    standby: &Record,
    mut hosts: impl Iterator<Item = HostRuns<'a>>,
    now: u64,
) -> bool {
    let Some(&failed_at) = standby.failures.last() else { return standby.has_failed_start };
    standby.has_failed_start && !hosts.any(|host| host.has_recovered_from(failed_at, now))
}

impl HostRuns<'_> {
    fn has_recovered_from(&self, failed_at: u64, now: u64) -> bool {
        let record = self.record;
        let has_failed_too = record.failures.iter().any(|at| at.abs_diff(failed_at) <= SAME_CAUSE_S);
        let works_now = self.active_since.is_some_and(|since| now.saturating_sub(since) >= RECOVERY_S);
        // A past run counts too. Otherwise the standby would be sick again as soon as the service moves.
        let has_worked =
            !record.has_failed_start && record.active_at >= Some(failed_at.saturating_add(RECOVERY_S));
        has_failed_too && (works_now || has_worked)
    }
}
