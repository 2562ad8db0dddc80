//! Records a job when it is installed, so that it becomes `late` even if its timer never starts it.
//!
//! Other services need no such step: their wrappers run all the time, and report at once.

use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind, if_condition_met};
use crate::client::transaction::{Condition, transaction};
use crate::common::services::{Fact, JobRecord, Kind, RECORD_TTL, Record, folder_of};
use crate::tools::reporting::rules::reporter::reported_name;
use crate::tools::reporting::rules::roster::{FactListing, KeyJson, list_facts, put_fact};

/// How often an installation tries to write a record that a running job changes meanwhile.
const ATTEMPTS_MAX: usize = 8;

impl Call<'_> {
    /// Makes the cluster expect this host to call the job `service` within `limit`.
    pub(crate) fn record_installed_job(&mut self, service: &str, limit: Duration) -> Result<(), Error> {
        let key = folder_of(service) + &reported_name(self.host());
        for _ in 0..ATTEMPTS_MAX {
            let FactListing { keys, now, .. } = list_facts(self, &key)?;
            let listed = keys.iter().find(|listed| listed.key == key);
            let stored = match listed.and_then(KeyJson::fact) {
                Some(Fact::Record(record)) if record.kind == Kind::Once && !record.is_ahead(now) => {
                    Some(*record)
                }
                _ => None,
            };
            let record = with_installation(stored.clone(), limit.as_secs(), now);
            if stored.as_ref() == Some(&record) {
                return Ok(());
            }

            let condition = listed.map_or(Condition::Absent, |listed| Condition::Revision(listed.revision));
            let write = transaction(vec![condition.to_json(&key)], &[&put_fact(&key, &record, RECORD_TTL)?]);
            if if_condition_met(self.apply(write))?.is_some() {
                self.renew_record(&key);
                return Ok(());
            }
        }
        Err(Error::new(ErrorKind::NotApplied, format!("another client keeps changing the key {key}")))
    }
}

/// The record of a host after an installation. An existing one keeps its times and results, because a tool such as
/// Ansible repeats the installation, which must not hide a broken job.
fn with_installation(stored: Option<Record>, limit_s: u64, now: u64) -> Record {
    let mut record = stored.unwrap_or(Record::new(Kind::Once));
    let job = record.job.get_or_insert(JobRecord::uncalled(limit_s, now));
    // A shorter limit applies only from the next call on. The times so far have followed the earlier schedule.
    job.limit_s = job.limit_s.max(limit_s);
    job.is_restored = false;
    record
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installation_only_lengthens_the_limit_of_a_recorded_job() {
        let recorded = with_installation(None, 60, 1_000);
        for (limit_s, expected_s) in [(30, 60), (60, 60), (90, 90)] {
            let record = with_installation(Some(recorded.clone()), limit_s, 2_000);
            assert_eq!(record.job, Some(JobRecord::uncalled(expected_s, 1_000)));
        }
    }
}
