//! The rules for a job: `once --every`, and pings.

use crate::common::config::units::show_duration_ms;
use crate::common::services::facts::{JobRecord, Reason};
use crate::common::services::folder::{DatedPing, Folder};
use crate::common::services::keys::folder_of;
use crate::common::services::overview::{HostState, HostVerdict, ServiceState, Verdict};
use crate::common::services::reasons::describe;
use crate::common::services::text::{retirement_advice, rough_time};

const LIMIT_ADVICE: &str =
    "if the job runs less often, set --late-after of keva once on all hosts, such as 32d for a monthly job";

/// The time within which a job must succeed, as the records of all its hosts give it.
pub(crate) struct JobLimit {
    pub(crate) since: u64,
    pub(crate) length_s: u64,
}

impl JobLimit {
    /// Takes the length from the host that has called or installed the job last. `None` without records.
    pub(crate) fn of(jobs: &[&JobRecord]) -> Option<JobLimit> {
        let newest = jobs.iter().max_by_key(|job| job.call.at)?;
        Some(JobLimit { since: start_of_limit(jobs), length_s: newest.limit_s })
    }
}

pub(super) fn judge_job(verdict: &mut Verdict, folder: &Folder<'_>, now: u64) {
    let mut ends = Vec::new();
    let mut jobs = Vec::new();
    for (name, host) in &folder.hosts {
        let since = host.processes.iter().map(|process| process.report.since).min();
        let state =
            if since.is_some() { HostState::Active } else { judge_caller(verdict, folder, name, now) };
        let limit_seconds = host.record.job.as_ref().map(|job| job.limit_s);
        let shown = HostVerdict::new(name, state, since).with_past(&host.record, now);
        verdict.hosts.push(HostVerdict { limit_seconds, ..shown });
        if let Some(job) = &host.record.job {
            jobs.push(job);
            ends.extend(host.record.last_end.as_ref().map(|end| (name, end)));
        }
    }

    // Of the ends that a restore has written, only the latest has a revision, and its host may be retired since.
    if let Some((host, end)) = ends.into_iter().max_by_key(|(_, end)| (end.revision, end.at.or(end.began_at)))
        && end.reason != Reason::SUCCESS
    {
        verdict.add_problem(ServiceState::Failed, Some(host), format!("{} on {host}", describe(end.reason)));
    }

    let Some(limit) = JobLimit::of(&jobs) else { return };
    let run_period = jobs.iter().filter_map(|job| job.run_period.as_ref()).max();
    // A slow call can be answered after one of the next period.
    let call_period = jobs.iter().flat_map(|job| job.calls()).map(|call| &call.period).max();
    // An installation is recorded as a call without a period.
    if run_period < call_period.filter(|period| !period.is_empty()) {
        let text = "the host of the last run has not reported it: it was cut off or retired, or lacks --service or its right";
        verdict.add_problem(ServiceState::Unknown, None, text);
    }
    if let Some(delay) = describe_delay(limit.since, limit.length_s, now) {
        let was_called_lately =
            |job: &&JobRecord| job.was_called() && now.saturating_sub(job.call.at) <= limit.length_s;
        let runner = folder.hosts.iter().find(|(_, host)| !host.processes.is_empty()).map(|(name, _)| *name);
        let cause = match runner {
            Some(name) => format!("it still runs on {name}"),
            None if jobs.iter().any(was_called_lately) => String::from(LIMIT_ADVICE),
            None => format!(
                "no host has called the job lately, so check its timer or crontab, and its log; {LIMIT_ADVICE}"
            ),
        };
        verdict.add_problem(ServiceState::Late, runner, format!("no success {delay}; {cause}"));
    }
}

/// Returns the state of a host that is not running the job now, and adds its problems to the verdict. Missing one
/// scheduled `keva once` is not reported as a problem, because the host may have been off just then.
fn judge_caller(verdict: &mut Verdict, folder: &Folder<'_>, name: &str, now: u64) -> HostState {
    let advice = retirement_advice(&verdict.name, name);
    let Some(job) = &folder.hosts[name].record.job else {
        let text = format!("{name} has not called the job yet; {advice}");
        verdict.add_problem(ServiceState::Degraded, Some(name), text);
        return HostState::Gone;
    };

    if job.is_restored {
        let text =
            format!("{name} has not called the job since the restore; install it there again, or {advice}");
        verdict.add_problem(ServiceState::Degraded, Some(name), text);
        return HostState::Gone;
    }

    let silent_s = now.saturating_sub(job.call.at);
    if silent_s > job.limit_s.saturating_mul(2) {
        let text = format!(
            "{name} has not called the job for {}; check its timer or crontab, or {advice}",
            rough_time(silent_s)
        );
        verdict.add_problem(ServiceState::Degraded, Some(name), text);
    } else if job.lacks_program {
        let mut text = format!(
            "{name} could not execute the program at its last call; install it, and wait for the next"
        );
        if has_later_success(folder, job) {
            text += &format!(", or clear this with keva rm {}{name}", folder_of(&verdict.name));
        }
        verdict.add_problem(ServiceState::Degraded, Some(name), text);
    }

    if silent_s > job.limit_s {
        HostState::Gone
    } else if job.lacks_program {
        HostState::Sick
    } else {
        HostState::Idle
    }
}

/// Whether another host has succeeded after the last run in `job`. Only then can that record be deleted without making
/// the job look late.
fn has_later_success(folder: &Folder<'_>, job: &JobRecord) -> bool {
    let mut successes = folder.hosts.values().filter_map(|host| host.record.job.as_ref()?.success.as_ref());
    successes.any(|success| job.run_period.as_ref() < Some(&success.period))
}

/// The time from which `--late-after` counts. That is the last success, or the latest of the times at which each host
/// first skipped the job in that period. For example, a manual run at 09:00 makes the daily run at 23:00 skip. Counted
/// from 09:00, the job would look late the next morning, before its next run is due.
fn start_of_limit(jobs: &[&JobRecord]) -> u64 {
    let successes = jobs.iter().filter_map(|job| job.success.as_ref());
    let Some(success) = successes.max_by_key(|success| success.at) else {
        return jobs.iter().map(|job| job.first_call_at).min().unwrap_or_default();
    };
    let calls = jobs.iter().flat_map(|job| job.calls()).filter(|call| call.period == success.period);
    calls.map(|call| call.first_skip_at.unwrap_or(call.at)).fold(success.at, u64::max)
}

/// Adds one ping to the verdict. Pings are judged separately, so that one script's success cannot hide another's
/// failure.
pub(super) fn judge_ping(verdict: &mut Verdict, dated: &DatedPing<'_>, now: u64) {
    let DatedPing { name, ping, at } = *dated;
    let reason = Reason::Exited { code: ping.code };
    if reason != Reason::SUCCESS {
        verdict.add_problem(ServiceState::Failed, Some(name), format!("{} from {name}", describe(reason)));
    }

    let mut state = HostState::Idle;
    if let Some(delay) = describe_delay(at, ping.limit_s, now) {
        state = HostState::Gone;
        let text = format!("no ping from {name} {delay}; {}", retirement_advice(&verdict.name, name));
        verdict.add_problem(ServiceState::Late, Some(name), text);
    }
    let shown = HostVerdict::new(name, state, None).with_end(reason, Some(at), None, now);
    verdict.hosts.push(HostVerdict { limit_seconds: Some(ping.limit_s), ..shown });
}

/// Describes how long ago `since` was, as in `for 3d (limit: 26h)`. `None` if the limit is not exceeded.
fn describe_delay(since: u64, limit_s: u64, now: u64) -> Option<String> {
    let age_s = now.saturating_sub(since);
    if age_s <= limit_s {
        return None;
    }
    Some(format!("for {} (limit: {})", rough_time(age_s), show_duration_ms(limit_s.saturating_mul(1000))))
}
