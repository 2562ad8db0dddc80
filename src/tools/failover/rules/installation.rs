//! Prepares this host's record for the start of a service that the operator has just installed.
//!
//! A mistyped option causes a crash loop within seconds. If those failures stayed on record, the corrected unit would
//! not report for a minute, and the service would not move to this host by itself for a day.

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::transaction::{Condition, transaction};
use crate::common::services::RECORD_TTL;
use crate::tools::reporting::rules::{Roster, RosterHost, put_fact, reported_name};

/// How an installation compares with the unit that its machine had before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Installation {
    Repeated,
    Changed,
    /// The machine had no such unit, so an earlier run under its name proves nothing.
    New,
}

impl Call<'_> {
    /// Lets this host report the start of `service` at once. If the unit has changed, that also clears the host's
    /// failures; the `keva` command that runs the service must then be stopped. A drain or a move stays in effect.
    pub(crate) fn record_installation(
        &mut self,
        service: &str,
        installation: Installation,
    ) -> Result<(), Error> {
        let name = reported_name(self.host());
        let mut roster = Roster::read(self, service)?;
        // A tool such as Ansible repeats the same installation, which must not hide a broken host.
        if installation == Installation::Repeated {
            return roster.ask_for_reports(self);
        }

        let Some(RosterHost { mut record, revision, .. }) = roster.hosts.remove(&name) else { return Ok(()) };
        let before = record.clone();
        record.failures.clear();
        record.has_failed_start = false;
        if installation == Installation::New {
            record.active_at = None;
        }
        if record == before {
            return Ok(());
        }

        let key = roster.folder + &name;
        let conditions = vec![Condition::Revision(revision).to_json(&key)];
        self.apply(transaction(conditions, &[&put_fact(&key, &record, RECORD_TTL)?]))?;
        Ok(())
    }
}
