//! Removes the failures from this host's record, after the operator has changed the service's unit.
//!
//! A mistyped option causes a crash loop within seconds. If those failures stayed on record, the corrected unit would
//! not report for a minute, and the service would not move to this host by itself for a day.

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::services::reporter::reported_name;
use crate::client::services::roster::{RECORD_TTL, Roster, RosterHost, put_fact};
use crate::client::transaction::{Condition, transaction};

impl Call<'_> {
    /// Clears the failures that are recorded for `service` on this host. A drain or a move by the operator stays in
    /// effect. Call this while the `keva` command that runs the service is stopped; its next process renews the record.
    pub(crate) fn forget_own_failures(&mut self, service: &str) -> Result<(), Error> {
        let name = reported_name(self.host());
        let mut roster = Roster::read(self, service)?;
        let Some(RosterHost { mut record, revision, .. }) = roster.hosts.remove(&name) else { return Ok(()) };
        if record.failures.is_empty() && !record.has_failed_start {
            return Ok(());
        }

        record.failures.clear();
        record.has_failed_start = false;
        let key = roster.folder + &name;
        let conditions = vec![Condition::Revision(revision).to_json(&key)];
        self.apply(transaction(conditions, &[&put_fact(&key, &record, RECORD_TTL)?]))?;
        Ok(())
    }
}
