//! The key that holds the report of one process.

use std::sync::Arc;
use std::time::Duration;

use crate::client::call::Client;
use crate::client::error::{Error, Refusal, if_condition_met};
use crate::client::host::BootTime;
use crate::client::lock::HeldKey;
use crate::common::rollout::REPORT_TTL;

/// How long the write of a newer report may delay the renewal of the old one.
const WRITE_TIME_MAX: Duration = Duration::from_secs(REPORT_TTL.as_secs() / 3);

/// Writes and renews the key in which a host reports its progress in a rollout.
///
/// Nodes with full disks refuse a report that is longer than the old one. Then the old one is renewed, because a host
/// without a report counts as gone: `keva rollout` would not wait for it, and another host could delete its stop key.
pub(crate) struct ReportKey {
    key: String,
    /// The newest report, as JSON.
    report: String,
    held_key: HeldKey,
    /// Whether the report's key exists, as far as this process knows. A missing key is not renewed, because the request
    /// would only use up space in the log.
    exists: bool,
}

impl ReportKey {
    pub(crate) fn new(key: &str) -> ReportKey {
        let held_key = HeldKey::new(key, "", REPORT_TTL);
        ReportKey { key: key.to_owned(), report: String::new(), held_key, exists: false }
    }

    /// Sets the report that the next [`ReportKey::keep`] writes.
    pub(crate) fn set(&mut self, report: String) {
        self.held_key = HeldKey::new(&self.key, &report, REPORT_TTL);
        self.report = report;
    }

    /// Writes or renews the newest report. Returns when the next renewal is due, or `None` if it must be written again.
    pub(crate) fn keep(
        &mut self,
        client: &mut Client,
        is_outdated: &dyn Fn() -> bool,
    ) -> Result<Option<BootTime>, Error> {
        if self.exists && !self.held_key.is_held() {
            self.replace_or_renew_old(client, is_outdated)?;
        } else {
            self.held_key.keep(client, is_outdated)?;
        }

        self.exists = true;
        if self.held_key.is_held() {
            return Ok(Some(self.held_key.due_at()));
        }
        // The key is lost: an earlier write has arrived late, or a cloned host has deleted it at its start.
        self.set(self.report.clone());
        Ok(None)
    }

    fn replace_or_renew_old(
        &mut self,
        client: &mut Client,
        is_outdated: &dyn Fn() -> bool,
    ) -> Result<(), Error> {
        // While a node is down, the refusal of the others is not final, and the write would go on until its timeout.
        let host = Arc::clone(&client.host);
        let renew_at = host.now() + WRITE_TIME_MAX;
        let is_cancelled = || is_outdated() || host.has_passed(renew_at);
        let Err(error) = self.held_key.keep(client, &is_cancelled) else { return Ok(()) };

        if error.is_refused(Refusal::Full) || host.has_passed(renew_at) {
            let renewed = client.call().unless(is_outdated).renew(&self.key, REPORT_TTL, None);
            self.exists = if_condition_met(renewed)?.is_some();
        }
        Err(error)
    }
}
