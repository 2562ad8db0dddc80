//! What the reports of all hosts say about a change. Any host can write any of these keys, so none is trusted.

use std::collections::BTreeSet;

use crate::client::watch::Values;
use crate::common::rollout::{Member, is_record_name};
use crate::common::util::holder_name::is_holder_name;
use crate::tools::deliver::rules::change::RolloutChange;
use crate::tools::deliver::rules::keys::Rollout;
use crate::tools::deliver::rules::report::{HostState, RolloutReport};
use crate::tools::deliver::rules::stop::{Stop, StopScope};

/// The progress of a change on all hosts, computed from their reports, the stop key and the lock at one revision.
#[derive(Debug)]
pub struct Survey {
    /// The progress of each host. Hosts that have failed come first.
    pub hosts: Vec<HostProgress>,
    /// The stop key, if a host wrote it for exactly this change, or if the operator wrote it.
    pub stop: Option<Stop>,
    /// The holder of the rollout lock: `HOST:PID` for a process of keva, and otherwise the lock's value.
    pub(crate) lock_holder: Option<String>,
    /// The hosts that have a record, and do not report. Only [`Survey::expect_recorded_hosts`] fills this list.
    pub absent: Vec<AbsentHost>,
}

/// A host that has a record, and no report: it has crashed or is cut off, or its service is stopped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AbsentHost {
    pub member: Member,
    pub record_key: String,
}

/// One host in a `Survey`, with its state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostProgress {
    pub member: Member,
    /// The host's state, or `None` if the host has vanished: it wrote the stop key, and no longer has a report.
    pub state: Option<HostState>,
}

/// The overall result of a rollout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RolloutVerdict {
    /// All hosts have the change.
    Complete,
    Failed,
    /// There is no result yet: a host is still waiting or trying, or too few hosts report.
    Open,
}

impl Survey {
    /// Computes the progress of `change` from `values`, which are the keys below [`Rollout::folder`].
    #[must_use]
    pub fn new(rollout: &Rollout, change: &RolloutChange, values: &Values) -> Survey {
        let stop = values.get(&rollout.stop_key()).map(|value| Stop::parse(value));
        let turn = values.get(&rollout.lock_key()).map(|value| String::from_utf8_lossy(value));
        let lock_holder = turn.map(|name| process_of(&name).to_owned());
        let mut survey = Survey { hosts: Vec::new(), stop, lock_holder, absent: Vec::new() };

        let folder = rollout.report_folder();
        for (key, value) in values {
            // Other keys belong to the rollout of a longer prefix.
            if let Some(name) = key.strip_prefix(&folder)
                && is_holder_name(name)
            {
                survey.add_report(name, value, &change.content_hash);
            }
        }

        survey.stop.take_if(|stop| stop.scope(change) != StopScope::Holds);
        if let Some(trial) = survey.stop.as_ref().and_then(|stop| stop.trial.as_ref())
            && survey.hosts.iter().all(|host| host.member != trial.member)
        {
            let has_lock =
                values.get(&rollout.lock_key()).is_some_and(|turn| **turn == *trial.turn.as_bytes());
            let state = if has_lock { Some(HostState::Trying) } else { None };
            survey.hosts.push(HostProgress { member: trial.member.clone(), state });
        }

        survey.hosts.sort_by_key(|host| (!host.has_failed(), host.member.clone()));
        survey
    }

    /// Makes the verdict wait for each host that has a record among `values`.
    pub(crate) fn expect_recorded_hosts(&mut self, rollout: &Rollout, values: &Values) {
        let folder = rollout.record_folder();
        let reporting: BTreeSet<&Member> = self.hosts.iter().map(|host| &host.member).collect();
        for (key, value) in values {
            let Some(name) = key.strip_prefix(&folder).filter(|name| is_record_name(name)) else { continue };
            let member = serde_json::from_slice(value)
                .unwrap_or_else(|_| Member { host: name.to_owned(), path: String::new() });
            if !reporting.contains(&member) {
                self.absent.push(AbsentHost { member, record_key: key.clone() });
            }
        }
    }

    fn add_report(&mut self, name: &str, value: &[u8], content_hash: &str) {
        let Ok(report) = serde_json::from_slice::<RolloutReport>(value) else {
            let member = Member { host: name.to_owned(), path: String::new() };
            return self.hosts.push(HostProgress { member, state: Some(HostState::Waiting) });
        };

        let has_lost_its_stop = report.stop.is_some() && report.stop != self.stop.as_ref().map(Stop::id);
        let is_outdated = report.content_hash.as_deref() != Some(content_hash) || has_lost_its_stop;
        let mut state = report.state;
        // The lock shows which host is trying. If a host hangs with the lock, its report may be about older keys.
        if is_outdated || state.is_pending() {
            let holds_lock = self.lock_holder.as_deref() == Some(process_of(name));
            state = if holds_lock { HostState::Trying } else { HostState::Waiting };
        }
        self.hosts.push(HostProgress { member: report.member, state: Some(state) });
    }

    #[must_use]
    pub(crate) fn member_count(&self) -> usize {
        self.hosts.iter().map(|host| &host.member).collect::<BTreeSet<_>>().len()
    }

    /// Finds a host name and path that appear in several reports, as when two hosts share a name. The survey counts
    /// such reports as one host, because a host that has just restarted also has two: its old one and its new one.
    pub(crate) fn find_namesake(&self) -> Option<&Member> {
        let mut seen = BTreeSet::new();
        self.hosts.iter().map(|host| &host.member).find(|member| !seen.insert(*member))
    }

    /// Whether a host will not get the change without the operator.
    #[must_use]
    pub(crate) fn has_failure(&self) -> bool {
        self.hosts.iter().any(|host| host.has_failed() || host.state == Some(HostState::Stopped))
    }

    #[must_use]
    pub fn verdict(&self, hosts_min: usize) -> RolloutVerdict {
        if self.hosts.iter().any(HostProgress::is_pending) {
            RolloutVerdict::Open
        } else if self.has_failure() {
            RolloutVerdict::Failed
        } else if self.member_count() < hosts_min || !self.absent.is_empty() {
            RolloutVerdict::Open
        } else {
            RolloutVerdict::Complete
        }
    }
}

/// Extracts `HOST:PID` from `HOST:PID:RANDOM`, to match the lock's holder with its report. Any other text is returned
/// unchanged.
fn process_of(name: &str) -> &str {
    match name.rsplit_once(':') {
        Some((process, _random)) if is_holder_name(name) => process,
        _ => name,
    }
}

impl HostProgress {
    #[must_use]
    pub(crate) fn is_pending(&self) -> bool {
        self.state.as_ref().is_some_and(HostState::is_pending)
    }

    #[must_use]
    pub fn has_failed(&self) -> bool {
        matches!(self.state, None | Some(HostState::Failed(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::deliver::rules::report::Fault;

    const STOP: &str = r#"{"host":"a","path":"/","hash":"new","turn":"turn of a"}"#;

    fn report(host: &str, hash: &str, stop: Option<&str>, state: HostState) -> (String, String) {
        let member = Member { host: host.to_owned(), path: String::from("/") };
        let stop = stop.map(|value| Stop::parse(value.as_bytes()).id());
        let report = RolloutReport { member, content_hash: Some(hash.to_owned()), stop, state };
        (format!("hosts/{host}:1:{:032x}", fastrand::u128(..)), report.to_json())
    }

    fn key(name: &str, value: &str) -> (String, String) {
        (name.to_owned(), value.to_owned())
    }

    fn verdict(hosts_min: usize, keys: &[(String, String)]) -> RolloutVerdict {
        let rollout = Rollout::new("app/").expect("a prefix");
        let values = keys.iter().map(|(name, value)| (rollout.folder() + name, value.as_bytes().into()));
        let change =
            RolloutChange { hash: "new".into(), content_hash: "new".into(), ..RolloutChange::default() };
        let values = values.collect();
        let mut survey = Survey::new(&rollout, &change, &values);
        survey.expect_recorded_hosts(&rollout, &values);
        survey.verdict(hosts_min)
    }

    #[test]
    fn each_host_with_a_record_must_have_the_change() {
        let current = report("a", "new", None, HostState::Current);
        for (name, value, expected) in [
            ("expected/a:app", r#"{"host":"a","path":"/"}"#, RolloutVerdict::Complete),
            ("expected/b:app", r#"{"host":"b","path":"/"}"#, RolloutVerdict::Open),
            ("expected/a:other", r#"{"host":"a","path":"/other"}"#, RolloutVerdict::Open),
            ("expected/b:app", "?", RolloutVerdict::Open),
            // This record belongs to the rollout of `app/expected/`.
            ("expected/expected/b:app", r#"{"host":"b","path":"/"}"#, RolloutVerdict::Complete),
        ] {
            assert_eq!(verdict(1, &[current.clone(), key(name, value)]), expected, "{name} = {value}");
        }
    }

    #[test]
    fn all_hosts_and_enough_hosts_must_have_the_change() {
        let current = |host| report(host, "new", None, HostState::Current);
        assert_eq!(verdict(1, &[]), RolloutVerdict::Open);
        assert_eq!(verdict(2, &[current("a"), current("b")]), RolloutVerdict::Complete);
        assert_eq!(verdict(2, &[current("a"), current("a")]), RolloutVerdict::Open);
        assert_eq!(
            verdict(1, &[current("a"), report("b", "old", None, HostState::Current)]),
            RolloutVerdict::Open
        );
        assert_eq!(verdict(1, &[current("a"), (current("b").0, String::from("?"))]), RolloutVerdict::Open);
        assert_eq!(verdict(1, &[current("a"), key("hosts/stop", STOP)]), RolloutVerdict::Complete);
    }

    #[test]
    fn a_failure_ends_with_its_stop() {
        let failed = report("a", "new", Some(STOP), HostState::Failed(Fault::new("bad")));
        let stopped = report("b", "new", Some(STOP), HostState::Stopped);
        assert_eq!(verdict(3, &[failed.clone(), stopped.clone(), key("stop", STOP)]), RolloutVerdict::Failed);
        assert_eq!(verdict(1, &[failed, stopped]), RolloutVerdict::Open);
        assert_eq!(
            verdict(1, &[report("a", "new", None, HostState::Failed(Fault::new("sick")))]),
            RolloutVerdict::Failed
        );
    }

    #[test]
    fn a_host_that_has_vanished_in_its_trial_has_failed() {
        let current = report("b", "new", None, HostState::Current);
        assert_eq!(
            verdict(1, &[current.clone(), key("stop", STOP), key("turn", "turn of a")]),
            RolloutVerdict::Open
        );
        assert_eq!(verdict(1, &[current.clone(), key("stop", STOP)]), RolloutVerdict::Failed);
        assert_eq!(
            verdict(1, &[current, key("stop", &STOP.replace("new", "old"))]),
            RolloutVerdict::Complete
        );
    }
}
