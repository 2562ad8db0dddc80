//! The rules for a service that runs all the time: `lock`, `hold`, `pull` and `env`.

use crate::common::services::facts::{Kind, Record, ReportedState};
use crate::common::services::failed_start::{HostRuns, counts_failed_start};
use crate::common::services::folder::{Cluster, Folder, HostFacts, LockPosition, Process};
use crate::common::services::overview::{HostState, HostVerdict, ServiceState, Verdict};
use crate::common::services::ranks::{DAY_S, Rank, check_fitness, failures_count_from};
use crate::common::services::reasons::{describe, describe_awaited_mount, describe_sickness};
use crate::common::services::text::{printable, retirement_advice, rough_time};

pub(super) fn judge_daemon(verdict: &mut Verdict, folder: &Folder<'_>, cluster: &dyn Cluster) {
    let now = cluster.now();
    for (name, host) in &folder.hosts {
        let has_failed_start = counts_failed_start(&host.record, folder.hosts.values().map(runs_of), now);
        judge_drain(verdict, name, host, now);
        judge_host(verdict, folder, name, has_failed_start, now);
    }
    explain_delayed_failback(verdict, folder, now);

    let flaps = folder.hosts.values().any(|host| host.record.is_flapping(now));
    let has_position = |position| folder.processes().any(|process| process.position == position);
    let is_served =
        verdict.hosts.iter().any(|host| matches!(host.state, HostState::Active | HostState::Outdated));
    // Hosts in a crash loop report rarely, so a missing report does not prove that the service is down.
    let may_be_restarting = folder.hosts.values().any(|host| host.record.recent_failures(now) > 0);
    if flaps && (is_served || may_be_restarting) {
        explain_flapping(verdict, folder, now);
    } else if has_position(LockPosition::Waits) && !has_position(LockPosition::Holds) {
        // A host without a report may be the holder of the lock, so it must not be called gone.
        let has_report = |name: &str| !folder.hosts[name].processes.is_empty();
        verdict.problems.retain(|problem| problem.host.as_deref().is_none_or(has_report));
        let text =
            "the holder of the lock does not report: it has died, or lacks --service or the right for it";
        verdict.add_problem(ServiceState::Unknown, None, text);
    } else if !is_served {
        verdict.add_problem(ServiceState::Down, None, "no host is active");
    }

    if verdict.kind == Some(Kind::Lock) && cluster.is_degraded() {
        let text = "the cluster is degraded, so the lock may not be able to move; see keva status";
        verdict.add_problem(ServiceState::Degraded, None, text);
    }
}

fn runs_of<'a>(host: &'a HostFacts<'_>) -> HostRuns<'a> {
    let mut holders = host.processes.iter().filter(|process| process.position == LockPosition::Holds);
    let active = holders.find(|process| process.report.state == ReportedState::Active);
    HostRuns { record: &host.record, active_since: active.map(|process| process.report.since) }
}

/// Adds a remark to a preferred host that is ready, but does not get the service yet because of its earlier failures.
fn explain_delayed_failback(verdict: &mut Verdict, folder: &Folder<'_>, now: u64) {
    let Some(holder) = verdict.hosts.iter().find(|host| host.state == HostState::Active) else { return };
    if holder.rank >= Rank::Preferred {
        return;
    }
    let count_from = failures_count_from(&folder.hosts[holder.name.as_str()].record.marks);
    for shown in &mut verdict.hosts {
        let HostFacts { record, processes } = &folder.hosts[shown.name.as_str()];
        // A host is not ready while its failed start counts.
        let has_failed_start = false;
        if (shown.state, shown.rank) == (HostState::Ready, Rank::Preferred)
            && let [process] = &processes[..]
            && let Err(unfitness) =
                check_fitness(&process.report, record, has_failed_start, shown.rank, count_from, now)
        {
            shown.add_remark(&format!("waits, because it {unfitness}"));
        }
    }
}

fn explain_flapping(verdict: &mut Verdict, folder: &Folder<'_>, now: u64) {
    for (name, host) in &folder.hosts {
        if host.record.is_flapping(now) {
            let text = format!("repeated failures on {name}{}", last_failure(&host.record));
            verdict.add_problem(ServiceState::Flapping, Some(name), text);
        }
    }
}

/// Describes the host's last failure as the end of a sentence: `: exit code 1`. Empty if its last end was no failure.
fn last_failure(record: &Record) -> String {
    match &record.last_end {
        Some(end) if end.reason.is_failure() => format!(": {}", describe(end.reason)),
        _ => String::new(),
    }
}

/// Adds a problem if a drained host still holds the lock, or was drained so long ago that it seems to be forgotten.
fn judge_drain(verdict: &mut Verdict, name: &str, host: &HostFacts<'_>, now: u64) {
    let Some(drained_at) = host.record.marks.drained_at else { return };
    let age_s = now.saturating_sub(drained_at);
    let text = if host.processes.iter().any(|process| process.position == LockPosition::Holds) {
        format!("{name} is drained, but still has the lock; keva drain {name} says why")
    } else if age_s > DAY_S {
        format!(
            "{name} has been drained for {}; if its maintenance is over: keva undrain {name}",
            rough_time(age_s)
        )
    } else {
        return;
    };
    verdict.add_problem(ServiceState::Degraded, Some(name), text);
}

fn judge_host(verdict: &mut Verdict, folder: &Folder<'_>, name: &str, has_failed_start: bool, now: u64) {
    let HostFacts { record, processes } = &folder.hosts[name];
    if processes.is_empty() && record.is_flapping(now) && record.is_in_crash_loop(now) {
        verdict.hosts.push(HostVerdict::new(name, HostState::Sick, None).with_past(record, now));
    } else if processes.is_empty() {
        verdict.hosts.push(HostVerdict::new(name, HostState::Gone, None).with_past(record, now));
        // After a failure, the host is probably between two starts.
        let advice = if record.recent_failures(now) > 0 {
            String::from("see its log")
        } else if folder.awaits_mount_of(name) {
            String::from("it may still have the disk")
        } else {
            retirement_advice(&verdict.name, name)
        };
        let text = format!("{name} is gone; {advice}");
        verdict.add_problem(ServiceState::Degraded, Some(name), text);
    }

    for process in processes {
        let (state, complaint) = judge_process(folder, process, record, has_failed_start);
        let since = if state == HostState::Gone { None } else { Some(process.report.since) };
        let rank =
            Rank::of(&record.marks, process.report.lock_value(), process.report.candidacy.is_preferred);
        verdict
            .hosts
            .push(HostVerdict { rank, ..HostVerdict::new(name, state, since).with_past(record, now) });
        if let Some(complaint) = complaint {
            let severity =
                if state == HostState::Outdated { ServiceState::Failed } else { ServiceState::Degraded };
            verdict.add_problem(severity, Some(name), format!("{name} {complaint}"));
        }
    }

    // Locks with slots are not counted, because one host may take several slots.
    let queued = processes.iter().filter(|process| process.uses_lock());
    let locks = queued.filter_map(|process| process.report.lock.as_ref());
    if locks.filter(|lock| !lock.has_slots).count() > 1 {
        let text = format!("several processes are named {name}; give each host its own name, and one unit");
        verdict.add_problem(ServiceState::Degraded, Some(name), text);
    }
}

/// Returns the state of one process, and its problem, if any, as text that follows the host's name. A report can
/// outlive its process, so the state of the lock must confirm it.
fn judge_process(
    folder: &Folder<'_>,
    process: &Process<'_>,
    record: &Record,
    has_failed_start: bool,
) -> (HostState, Option<String>) {
    let (state, complaint) = match (process.report.state, process.position) {
        (ReportedState::Active, _) if process.report.kind != Kind::Lock => return (HostState::Active, None),
        (ReportedState::Active, LockPosition::Holds) => return (HostState::Active, None),
        (ReportedState::Waiting, LockPosition::Waits) if has_failed_start => {
            let cause = last_failure(record);
            (HostState::Sick, format!("failed at its last start{cause}; correct that, and restart its unit"))
        }
        (ReportedState::Waiting, LockPosition::Waits) if folder.misses_reservation(&process.report) => {
            let text = "sees no reservation on the active host's disk; see keva help iscsi";
            (HostState::Sick, String::from(text))
        }
        (ReportedState::Waiting, LockPosition::Waits) => return (HostState::Ready, None),
        (ReportedState::Waiting, LockPosition::Holds)
            if let (Some(lock), Some(other)) =
                (&process.report.lock, &process.report.setup.awaited_mount) =>
        {
            (HostState::Starting, printable(&describe_awaited_mount(&lock.name, other)))
        }
        (ReportedState::Waiting, LockPosition::Holds) | (ReportedState::Starting, _) => {
            (HostState::Starting, String::from("is still starting"))
        }
        (ReportedState::Waiting | ReportedState::Active, _) => {
            (HostState::Gone, String::from("neither has the lock nor waits for it"))
        }
        (ReportedState::Stopping, _) => (HostState::Stopping, String::from("is still stopping")),
        (ReportedState::Sick(reason), _) => {
            (HostState::Sick, format!("is sick: {}", describe_sickness(&process.report, reason)))
        }
        (ReportedState::Outdated(reason), _) => {
            (HostState::Outdated, format!("is outdated: {}", describe(reason)))
        }
    };
    (state, Some(complaint))
}
