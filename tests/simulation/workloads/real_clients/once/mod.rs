//! `keva once --every`, as in `failover/lock/once`, with runs that outlast their period, fail and crash.

mod checks;

use std::time::Duration;

use jiff::Timestamp;
use keva::client::Client;
use keva::client::host::Host as _;
use keva::common::services::Reason;
use keva::tools::failover::rules::{JobEnd, JobPlan, JobRun, JobStart};

pub(super) use self::checks::{OnceChecks, RunEvent};
use super::host::{SimHost, micros};
use super::jobs::{Job, effect_of};
use super::report::Report;
use crate::runner::marks::Mark;

const JOB_KEY: &str = "client/job";
/// The length of a period, and the time to live of its key, as multiples of the lease's time to live.
const PERIOD_LEASES: u32 = 3;
const KEY_LEASES: u32 = 3 * PERIOD_LEASES;

impl Job {
    pub(super) fn call_job(&mut self, host: &SimHost, client: &mut Client) {
        host.next_tag();
        host.pause(self.draw_time(self.ttl));
        let called_at = host.now();
        let plan = self.plan_call(host);
        let mut run = match JobRun::start(&mut client.call().unless(&|| host.has_signal()), &plan) {
            Ok(JobStart::Run(run)) => run,
            Ok(JobStart::Taken) => return,
            Ok(JobStart::Busy(_)) => return host.mark(Mark::JobSkippedBesideRun),
            Err(error) => {
                effect_of(host, &error);
                return;
            }
        };

        let mut end = JobEnd::NotStarted;
        // After a longer delay, a free key does not prove that the job has not run.
        if host.now().since(called_at) <= plan.interval {
            end = self.run_job(host, client, &plan, &mut run);
        }
        match run.finish(client, end, self.timeout) {
            Ok(()) if end == JobEnd::Succeeded => host.report(Report::Once(RunEvent::Recorded)),
            Ok(()) => {}
            Err(error) => drop(effect_of(host, &error)),
        }
    }

    fn plan_call(&mut self, host: &SimHost) -> JobPlan {
        let interval = self.ttl * PERIOD_LEASES;
        JobPlan {
            key: JOB_KEY.to_owned(),
            period: Some(format!("{:06}", host.true_time() / micros(interval))),
            ttl: self.ttl * KEY_LEASES,
            interval,
            lease_ttl: self.ttl,
            until_success: self.rng.u32(..4) > 0,
            allows_overlap: false,
            called_at: Timestamp::UNIX_EPOCH,
        }
    }

    /// Runs the command, and keeps its keys meanwhile. It does not return if the host crashes.
    fn run_job(&mut self, host: &SimHost, client: &mut Client, plan: &JobPlan, run: &mut JobRun) -> JobEnd {
        let lease_end = |run: &JobRun| micros(run.lease_expires_at().expect("the job has a lease").0);
        let ends_at = host.now() + self.draw_time(self.ttl * 2);
        host.report(Report::Once(RunEvent::Began {
            key: plan.period_key(),
            until_success: plan.until_success,
            lease_ttl_us: micros(self.ttl),
            revision: run.revision,
            lease_ends_at: lease_end(run),
        }));

        let is_over = || host.has_signal() || ends_at <= host.now();
        while !is_over() {
            if host.now() < run.due_at() {
                host.pause(run.due_at().min(ends_at).since(host.now()));
                continue;
            }
            match run.keep(client, &is_over) {
                Ok(true) => host.report(Report::Once(RunEvent::Renewed { lease_ends_at: lease_end(run) })),
                Ok(false) => {}
                Err(error) => drop(effect_of(host, &error)),
            }
        }

        if self.rng.u32(..3) == 0 {
            host.report(Report::Once(RunEvent::Crashed));
            host.exit_at_next_wait();
            loop {
                host.pause_until(host.true_time() + micros(Duration::from_secs(1)));
            }
        }
        // Like many programs, it exits with 0 on SIGTERM.
        let was_stopped = host.has_signal();
        let has_succeeded = !was_stopped && self.rng.bool();
        host.report(Report::Once(RunEvent::Ended { has_succeeded }));
        JobEnd::of(Reason::of_exit(u8::from(!has_succeeded && !was_stopped), was_stopped))
    }
}
