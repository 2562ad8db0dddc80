//! One run of a job of `keva once`: whether it may start, which keys it renews, and which key it leaves.
//!
//! One transaction creates the period's key and the lease, if neither exists. With `--until-success`, the period's key
//! is as short-lived as the lease, until the job has succeeded. So a crash needs no cleanup.
//!
//! Unlike a lock, a lost lease never stops the command: half a job is usually worse than two.

use std::time::Duration;

use crate::client::call::{Call, Client};
use crate::client::error::{Error, ErrorKind, if_condition_met};
use crate::client::host::{BootTime, Host};
use crate::client::keys::{Put, Written};
use crate::client::lock::{LockKey, RELEASE_TIMEOUT, own_name, send_lock_write, withdraw};
use crate::client::transaction::{Condition, Operation, transaction};
use crate::client::transport::request::Prepared;
use crate::common::config::units::show_duration_ms;
use crate::common::services::Reason;
use crate::common::util::holder_name::run_value;
use crate::common::util::text::for_terminal;
use crate::tools::failover::rules::job_keys::{JobLease, JobPlan};

/// The most attempts to start a run. A call tries again if the key that was in its way is gone.
const START_ATTEMPTS_MAX: usize = 5;

/// The result of [`JobRun::start`].
#[derive(Debug)]
pub enum JobStart {
    /// This client must run the job.
    Run(Box<JobRun>),
    /// The period's key exists: the job runs for this period, or has run.
    Taken,
    /// Another run goes on, so the period stays free for a later call.
    Busy(JobLease),
}

/// How a run has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobEnd {
    Succeeded,
    Failed,
    NotStarted,
}

impl JobEnd {
    /// The end of a run whose command has started. Only a command that has ended by itself can have succeeded.
    #[must_use]
    pub fn of(reason: Reason) -> JobEnd {
        if reason == Reason::SUCCESS { JobEnd::Succeeded } else { JobEnd::Failed }
    }
}

/// The keys of a job that this client runs.
#[derive(Debug)]
pub struct JobRun {
    plan: JobPlan,
    period_key: LockKey,
    lease: Option<LockKey>,
    /// The revision that has created the keys. It orders the runs of a job.
    pub revision: u64,
    started_at: BootTime,
    due_at: BootTime,
}

impl JobRun {
    /// Decides whether this client runs the job, and if so, creates its keys.
    pub fn start(call: &mut Call<'_>, plan: &JobPlan) -> Result<JobStart, Error> {
        let mut wait_until = None;
        for _ in 0..START_ATTEMPTS_MAX {
            let mut run = JobRun::new(call.host(), plan);
            if run.take(call)? {
                run.started_at = call.now();
                return Ok(JobStart::Run(Box::new(run)));
            }
            if plan.allows_overlap || call.get(&plan.period_key())?.is_some() {
                return Ok(JobStart::Taken);
            }

            let until = *wait_until.get_or_insert(call.now() + plan.lease_wait());
            if !call.wait_until_gone(&plan.lease_key(), until)?
                && let Some(lease) = read_lease(call, &plan.lease_key())?
            {
                check_same_job(plan, &lease)?;
                return Ok(JobStart::Busy(lease));
            }
        }
        let reason =
            format!("the job's keys have changed during each of {START_ATTEMPTS_MAX} attempts; try again");
        Err(Error::new(ErrorKind::NotApplied, reason))
    }

    fn new(host: &dyn Host, plan: &JobPlan) -> JobRun {
        let ttl = if plan.until_success { plan.lease_ttl } else { plan.ttl };
        let mut period_key = LockKey::new(host, &plan.period_key(), ttl);
        let process = period_key.value;
        period_key.value = run_value(&process);
        let mut lease = None;
        if !plan.allows_overlap {
            let mut key = LockKey::new(host, &plan.lease_key(), plan.lease_ttl);
            key.value = plan.lease_of(process).to_string();
            lease = Some(key);
        }
        let now = host.now();
        let due_at = now + plan.lease_ttl / 6;
        JobRun { plan: plan.clone(), period_key, lease, revision: 0, started_at: now, due_at }
    }

    fn keys(&mut self) -> impl Iterator<Item = &mut LockKey> {
        [&mut self.period_key].into_iter().chain(&mut self.lease)
    }

    /// The keys that expire soon unless this client renews them.
    fn renewed_keys(&mut self) -> impl Iterator<Item = &mut LockKey> {
        let lasting = usize::from(!self.plan.until_success);
        self.keys().skip(lasting)
    }

    /// Creates all keys if none exists, and returns whether this client has them.
    fn take(&mut self, call: &mut Call<'_>) -> Result<bool, Error> {
        let mut write = self.write_if_free(call.host());
        let result = match if_condition_met(send_lock_write(call, &mut write)) {
            Ok(None) if !write.is_in_doubt() => return Ok(false),
            Err(error) if !write.is_in_doubt() => return Err(error),
            Ok(Some(reply)) => self.confirm_if_late(call, Written::of(reply).revision),
            // The keys may be from an earlier attempt whose idempotency key the cluster has forgotten.
            Ok(None) => self.rewrite_all(call),
            Err(error) => Err(error),
        };
        if result == Ok(true) {
            return result;
        }

        match withdraw(call, &mut write, self.keys().map(|key| &*key)) {
            Ok(()) => result,
            Err(error) => Err(result.err().unwrap_or(error).after_possible_write()),
        }
    }

    fn write_if_free(&mut self, host: &dyn Host) -> Prepared {
        let mut conditions = Vec::new();
        let mut puts = Vec::new();
        for key in self.keys() {
            conditions.push(Condition::Absent.to_json(&key.key));
            puts.push(Operation::put(&key.key, key.value.as_bytes(), None, Some(key.ttl)));
        }
        transaction(conditions, &Vec::from_iter(&puts)).harmless_twice().prepare(host)
    }

    /// Records that the keys were created at `revision`, and returns whether this client still has them. If the reply
    /// was late, the lease may have expired, and another run may have started.
    fn confirm_if_late(&mut self, call: &mut Call<'_>, revision: u64) -> Result<bool, Error> {
        self.revision = revision;
        for key in self.keys() {
            key.revision = revision;
        }
        if !call.host().has_passed(self.due_at) {
            return Ok(true);
        }
        for key in self.renewed_keys() {
            if !key.renew(call)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes each key again if it has this client's value, and returns whether all had it.
    fn rewrite_all(&mut self, call: &mut Call<'_>) -> Result<bool, Error> {
        for key in self.keys() {
            if !key.rewrite(call)? {
                return Ok(false);
            }
        }
        self.revision = self.period_key.revision;
        Ok(true)
    }

    /// When [`JobRun::keep`] is due.
    #[must_use]
    pub fn due_at(&self) -> BootTime {
        self.due_at
    }

    /// The time until which no other run can get the lease. `None` if the job allows overlaps.
    #[must_use]
    pub fn lease_expires_at(&self) -> Option<BootTime> {
        Some(self.lease.as_ref()?.deadlines().expires_at)
    }

    /// Renews the short-lived keys, and creates them again if they have expired. Returns `false` if another client has
    /// one of them. The caller repeats this until the job ends, whatever the result.
    pub fn keep(&mut self, client: &mut Client, is_cancelled: &dyn Fn() -> bool) -> Result<bool, Error> {
        self.due_at = client.host().now() + self.plan.lease_ttl / 6;
        let call = &mut client.call().in_same_cluster().within(self.plan.lease_ttl / 2).unless(is_cancelled);
        let mut has_all = true;
        for key in self.renewed_keys() {
            has_all &= match call.get(&key.key)? {
                Some(item) if item.value == key.value.as_bytes() => key.renew(call)?,
                Some(_) => false,
                None => key.try_take(call)?,
            };
        }
        Ok(has_all)
    }

    /// Leaves the period's key if the period counts as done, and deletes it otherwise. Then releases the lease.
    ///
    /// In this order, no call finds both keys absent after a success. An error is about the period's key: a lease that
    /// cannot be released expires soon.
    pub fn finish(&self, client: &mut Client, end: JobEnd, timeout: Duration) -> Result<(), Error> {
        let deadline = client.host().now() + timeout;
        let call = &mut client.call().within(timeout);
        match end {
            JobEnd::Succeeded if self.plan.until_success => self.record_success(call)?,
            JobEnd::Failed if self.plan.until_success => self.free_period(call)?,
            JobEnd::NotStarted => self.free_period(call)?,
            JobEnd::Succeeded | JobEnd::Failed => {}
        }
        if let Some(lease) = &self.lease {
            let _ = lease.release(&mut client.call().within(timeout.min(RELEASE_TIMEOUT)).before(deadline));
        }
        Ok(())
    }

    fn free_period(&self, call: &mut Call<'_>) -> Result<(), Error> {
        self.period_key.release(call).map(drop)
    }

    /// Gives the period's key the rest of its full time to live. The write has no condition, because the success counts
    /// even if the key was lost meanwhile.
    fn record_success(&self, call: &mut Call<'_>) -> Result<(), Error> {
        let time_left = call.host().time_left(self.started_at + self.plan.ttl);
        if time_left.as_millis() == 0 {
            return self.free_period(call);
        }
        // With a new value, a delayed renewal of this run cannot shorten the key's time again. The length is the same,
        // so a full disk accepts the write.
        let value = run_value(&own_name(call.host()));
        call.store(Put { ttl: Some(time_left), ..Put::new(&self.period_key.key, value) })
    }
}

/// Fails if the lease is that of a job with another `--every`. Each of the two jobs would be skipped while the other runs.
fn check_same_job(plan: &JobPlan, lease: &JobLease) -> Result<(), Error> {
    let Some(every_s) = lease.every_s.filter(|every_s| *every_s != plan.interval.as_secs()) else {
        return Ok(());
    };
    Err(Error::invalid(format!(
        "the command was not run, because a job with the same key and --every {} runs on {}; give each job its own key",
        show_duration_ms(every_s.saturating_mul(1000)),
        for_terminal(lease.host())
    )))
}

/// Reads the lease of a job. Fails for a key that would block the job although no run goes on.
fn read_lease(call: &mut Call<'_>, key: &str) -> Result<Option<JobLease>, Error> {
    let Some(item) = call.get(key)? else { return Ok(None) };
    match JobLease::parse(&item.value) {
        Some(lease) if item.ttl.is_some() => Ok(Some(lease)),
        _ => Err(Error::invalid(format!(
            "keva once needs the key {key:?} for its lease; delete that key, or name another key for the job"
        ))),
    }
}
