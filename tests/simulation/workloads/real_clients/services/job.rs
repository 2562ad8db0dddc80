//! `keva once --every 10s --service job -- COMMAND`, as in `failover/lock/once`.

use std::time::Duration;

use jiff::Timestamp;
use keva::client::Client;
use keva::client::host::Host as _;
use keva::client::lock::RELEASE_TIMEOUT;
use keva::common::services::Reason;
use keva::tools::failover::rules::{JOB_LEASE_TTL, JobEnd, JobPlan, JobRun, JobStart};

use super::SECOND_US;
use super::unit::Condition;
use super::wrapper::{JobCall, Outcome, Wrapper};
use crate::runner::marks::Mark;
use crate::workloads::real_clients::host::{Shared, SimHost};
use crate::workloads::real_clients::jobs::effect_of;

pub(super) const PERIOD_US: u64 = 10 * SECOND_US;
pub(super) const LIMIT_US: u64 = 2 * PERIOD_US;
/// No run of the simulator lasts this long.
const KEY_TTL: Duration = Duration::from_secs(3600);
const RUN_TIME: Duration = Duration::from_secs(2);

pub(super) fn call(host: &SimHost, mut client: Client, shared: &Shared<Wrapper>) {
    // The names of periods sort by time.
    let name = format!("{:04}", host.true_time() / PERIOD_US);
    shared.lock().defers_signal = true;
    let mut run = match JobRun::start(&mut client.call(), &plan(&name)) {
        Ok(JobStart::Run(run)) => run,
        Ok(JobStart::Taken) => return report_call(host, shared, &name, None),
        Ok(JobStart::Busy(lease)) => return report_call(host, shared, lease.period_to_report(&name), None),
        Err(error) => {
            effect_of(host, &error);
            return;
        }
    };

    report_call(host, shared, &name, Some(run.revision));
    shared.lock().facts.begin_run(host.true_time(), run.revision);
    let code = run_command(host, &mut client, &mut run, shared);
    let was_stopped = shared.lock().has_signal;
    if was_stopped && code == 0 {
        host.mark(Mark::StoppedJobExitedCleanly);
    }
    let outcome = if code == 0 && !was_stopped { Outcome::Succeeded } else { Outcome::Failed };
    shared.lock().facts.end_run(host.true_time(), outcome);

    let reason = Reason::of_exit(code, was_stopped);
    shared.lock().status.end(host.now(), reason);
    if let Err(error) = run.finish(&mut client, JobEnd::of(reason), RELEASE_TIMEOUT) {
        effect_of(host, &error);
    }
}

fn plan(period: &str) -> JobPlan {
    JobPlan {
        key: String::from("job"),
        period: Some(period.to_owned()),
        ttl: KEY_TTL,
        interval: Duration::from_micros(PERIOD_US),
        lease_ttl: JOB_LEASE_TTL,
        until_success: false,
        allows_overlap: false,
        called_at: Timestamp::UNIX_EPOCH,
    }
}

fn report_call(host: &SimHost, shared: &Shared<Wrapper>, name: &str, revision: Option<u64>) {
    let period = name.parse().expect("the name of a period is a number");
    shared.lock().facts.call = Some(JobCall { at: host.true_time(), period });
    shared.lock().status.call(host.now(), name, Duration::from_micros(LIMIT_US), revision);
}

/// Returns the exit code.
fn run_command(host: &SimHost, client: &mut Client, run: &mut JobRun, shared: &Shared<Wrapper>) -> u8 {
    loop {
        let step_ends_at = host.now() + RUN_TIME;
        if run.due_at() <= host.now()
            && let Err(error) = run.keep(client, &|| step_ends_at <= host.now())
        {
            effect_of(host, &error);
        }
        host.pause(step_ends_at.since(host.now()));
        let mut wrapper = shared.lock();
        match wrapper.condition {
            _ if wrapper.must_crash => return 143,
            // Like many programs, it exits with 0 on SIGTERM.
            _ if wrapper.has_signal => return 0,
            Condition::Fails => return 3,
            Condition::Hangs => {}
            Condition::KillsUnit => wrapper.condition = Condition::Dead,
            _ => return 0,
        }
    }
}
