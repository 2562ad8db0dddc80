//! Records a job when it is installed, so that it becomes `late` even if its timer never starts it.
//!
//! Other services need no such step: their wrappers run all the time, and report at once.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind, if_condition_met};
use crate::client::transaction::{Condition, transaction};
use crate::common::services::{Fact, JobLimit, JobRecord, Kind, RECORD_TTL, Record, folder_of};
use crate::tools::reporting::rules::reporter::reported_name;
use crate::tools::reporting::rules::roster::{FactListing, list_facts, put_fact};

/// How often an installation tries to write a record that a running job changes meanwhile.
const ATTEMPTS_MAX: usize = 8;

impl Call<'_> {
    /// Makes the cluster expect this host to call the job `service` within `limit`. `runner` is the
    /// [checksum](Record::runner_checksum) that its calls will have.
    pub(crate) fn record_installed_job(
        &mut self,
        service: &str,
        limit: Duration,
        runner: u32,
        is_new_unit: bool,
    ) -> Result<(), Error> {
        let folder = folder_of(service);
        let key = folder.clone() + &reported_name(self.host());
        for _ in 0..ATTEMPTS_MAX {
            let FactListing { keys, now, .. } = list_facts(self, &folder)?;
            let mut records = BTreeMap::new();
            for listed in &keys {
                if let Some(Fact::Record(record)) = listed.fact()
                    && record.kind == Kind::Once
                {
                    records.insert(&listed.key, *record);
                }
            }
            let jobs: Vec<&JobRecord> = records.values().filter_map(|record| record.job.as_ref()).collect();
            let mut record = records.get(&key).cloned().unwrap_or(Record::new(Kind::Once));
            // The calls of another machine, user, command or unit prove as little as those in a backup.
            if (record.replace_runner(runner) || is_new_unit)
                && let Some(job) = &mut record.job
            {
                job.is_restored = true;
            }
            record.job = Some(installed_job(record.job.take(), &jobs, limit.as_secs(), now));
            if records.get(&key) == Some(&record) {
                return Ok(());
            }

            let listed = keys.iter().find(|listed| listed.key == key);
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

/// The record of a host after an installation. `jobs` are the records of all hosts before it. An existing record keeps
/// its times, because a tool such as Ansible repeats the installation, which must not hide a broken job.
fn installed_job(own: Option<JobRecord>, jobs: &[&JobRecord], limit_s: u64, now: u64) -> JobRecord {
    let Some(limit) = JobLimit::of(jobs) else { return JobRecord::uncalled(limit_s, now) };
    let mut job = match own {
        None => JobRecord::uncalled(limit.length_s, now),
        Some(own) if own.is_restored => JobRecord::uncalled(own.limit_s, now).with_past(own),
        Some(own) => own,
    };

    // A shorter limit counts from now, because the times so far have followed another schedule. It never ends later
    // than the earlier limit would have. The next call sets the exact one.
    let elapsed_s = now.saturating_sub(limit.since.min(job.call.at));
    job.limit_s = job.limit_s.clamp(limit_s, limit_s + elapsed_s);
    job
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::services::JobCall;

    fn succeeded(limit_s: u64, at: u64) -> JobRecord {
        let call = JobCall { at, period: String::from("1"), first_skip_at: None };
        JobRecord { call: call.clone(), success: Some(call), ..JobRecord::uncalled(limit_s, 0) }
    }

    #[test]
    fn a_longer_limit_applies_at_once_and_a_shorter_one_counts_from_the_installation() {
        for recorded in [succeeded(600, 1_000), JobRecord::uncalled(600, 1_000)] {
            for (limit_s, expected_s) in [(900, 900), (600, 600), (550, 600), (30, 130)] {
                let job = installed_job(Some(recorded.clone()), &[&recorded], limit_s, 1_100);
                assert_eq!(job, JobRecord { limit_s: expected_s, ..recorded.clone() });
                assert_eq!(installed_job(Some(job.clone()), &[&job], limit_s, 9_000), job, "a repeat");
            }
        }
    }

    #[test]
    fn a_new_host_neither_causes_an_alarm_nor_hides_one() {
        let other = succeeded(600, 1_000);
        assert_eq!(installed_job(None, &[&other], 30, 1_100), JobRecord::uncalled(130, 1_100));
        assert_eq!(installed_job(None, &[&other], 600, 9_000), JobRecord::uncalled(600, 9_000));
    }

    #[test]
    fn a_shorter_limit_counts_from_now_for_a_host_that_has_missed_the_last_call() {
        let own = succeeded(600, 900);
        assert_eq!(installed_job(Some(own.clone()), &[&own, &succeeded(600, 1_000)], 30, 1_100).limit_s, 230);
    }

    #[test]
    fn a_restored_host_is_expected_from_its_installation_and_keeps_its_success() {
        let restored = JobRecord { is_restored: true, lacks_program: true, ..succeeded(600, 1_000) };
        let job = installed_job(Some(restored.clone()), &[&restored], 600, 9_000);
        assert!(!job.is_restored && !job.lacks_program && !job.was_called(), "{job:?}");
        assert_eq!((job.call.at, job.first_call_at), (9_000, 0));
        assert_eq!((job.success, job.earlier_call), (restored.success, Some(restored.call)));
    }
}
