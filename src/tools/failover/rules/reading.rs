//! The state of one service as a move or a drain sees it, and the reasons that these commands give the operator.

use crate::client::call::Call;
use crate::client::error::Error;
use crate::common::services::{
    HostState, Kind, Rank, Report, ReportedState, ServiceState, Verdict, failures_count_from,
};
use crate::tools::reporting::rules::{Roster, RosterHost};

/// The reports of a service, and a node's verdict. Only the node can compare the reports with the lock.
pub(super) struct Reading {
    pub(super) roster: Roster,
    pub(super) verdict: Verdict,
}

impl Reading {
    pub(super) fn take(call: &mut Call<'_>, service: &str) -> Result<Reading, Error> {
        let roster = Roster::read(call, service)?;
        Ok(Reading { roster, verdict: call.verdict(service)? })
    }

    pub(super) fn is_in_crash_loop(&self, name: &str) -> bool {
        self.roster.hosts.get(name).is_some_and(|host| host.record.is_in_crash_loop(self.roster.now))
    }

    /// Why the node cannot judge the service, if it cannot.
    pub(super) fn why_unknown(&self) -> Option<String> {
        let problem = self.verdict.problems.iter().find(|problem| problem.state == ServiceState::Unknown)?;
        Some(problem.text.clone())
    }

    /// Whether the wrappers of all hosts have ended in order, as when the operator has stopped their units.
    pub(super) fn is_stopped_everywhere(&self) -> bool {
        let is_stopped = |host: &RosterHost| host.reports.is_empty() && host.record.open_run.is_none();
        self.verdict.health() == ServiceState::Down && self.roster.hosts.values().all(is_stopped)
    }

    pub(super) fn has_state(&self, name: &str, state: HostState) -> bool {
        self.verdict.hosts.iter().any(|host| host.name == name && host.state == state)
    }

    /// Whether the service runs on one host at a time, so that it can move.
    pub(super) fn has_one_holder(&self) -> bool {
        let mut locks = self.roster.processes().filter_map(|(.., report)| report.lock.as_ref());
        self.verdict.kind == Some(Kind::Lock) && !locks.any(|lock| lock.has_slots)
    }

    pub(super) fn active_process(&self) -> Option<(&str, &Report)> {
        let (name, _, report) = self.roster.processes().find(|(name, _, report)| {
            report.state == ReportedState::Active && self.has_state(name, HostState::Active)
        })?;
        Some((name, report))
    }

    /// The lock value of a host that has the lock or waits for it, even after a failed start.
    pub(super) fn lock_value_of(&self, name: &str) -> Option<&str> {
        if self.has_state(name, HostState::Gone) {
            return None;
        }
        let reports = self.roster.hosts.get(name)?.reports.iter();
        let mut usable =
            reports.filter(|report| matches!(report.state, ReportedState::Waiting | ReportedState::Active));
        usable.next()?.lock_value()
    }

    /// Whether the process that a move has chosen has got the lock.
    pub(super) fn has_chosen_holder(&self, name: &str) -> bool {
        let is_holder = |state| matches!(state, HostState::Starting | HostState::Active);
        self.verdict
            .hosts
            .iter()
            .any(|host| host.name == name && host.rank == Rank::Chosen && is_holder(host.state))
    }

    pub(super) fn why_not_ready(&self, name: &str) -> String {
        self.verdict.complaint_about(name).map_or_else(|| format!("{name} is not ready"), String::from)
    }

    /// Why the service cannot leave `holder`. `None` if a host can take it.
    pub(super) fn why_no_successor(&self, holder: &str) -> Option<String> {
        let count_from = failures_count_from(&self.roster.marks_of(holder));
        let mut reasons = Vec::new();
        for (name, host) in self.roster.hosts.iter().filter(|(name, _)| *name != holder) {
            let reason = match host.reports.first() {
                _ if host.record.marks.drained_at.is_some() => String::from("is drained"),
                Some(report) if !self.has_state(name, HostState::Gone) => self
                    .roster
                    .check_fitness(report, &host.record, Rank::Ordinary, count_from)
                    .err()?
                    .to_string(),
                _ => String::from("is gone"),
            };
            reasons.push(format!("{name} {reason}"));
        }
        if reasons.is_empty() {
            return Some(String::from("no other host has this service"));
        }
        Some(format!(
            "no host can take over: {}; to try a repaired host, use keva service move",
            reasons.join(", ")
        ))
    }

    pub(super) fn why_none_is_active(&self) -> String {
        let mut hosts = self.verdict.hosts.iter();
        let holder = hosts.find(|host| matches!(host.state, HostState::Starting | HostState::Stopping));
        let complaint = holder.and_then(|host| self.verdict.complaint_about(&host.name));
        complaint
            .map(String::from)
            .or_else(|| self.why_unknown())
            .unwrap_or_else(|| String::from("no host is active; see keva services"))
    }
}
