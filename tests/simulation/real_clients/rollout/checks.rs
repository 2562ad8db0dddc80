//! What a rollout promises:
//!
//! - At most one healthy host tries each push of a bad change, and one more each time the operator deletes `stop`.
//! - No host keeps a bad change.
//! - A host that reports that it has the keys has deleted its `stop`.
//! - A survey is complete only if each reporting host has the change.
//! - After the faults, every host gets the good change, and the survey says so.

use std::collections::BTreeMap;

use keva::client::rollout::{HostState, Report, RolloutChange, Stop, Survey, Verdict};
use keva::client::watch::{KeySet, Values};
use keva::kv::command::Command;

use super::{CONFIG_KEY, Flaw, PREFIX, newest_values, rollout};
use crate::checks::model::Model;
use crate::checks::record::Record;
use crate::env::Env;
use crate::marks::Mark;

/// What a host or the author does.
#[derive(Debug)]
pub(in crate::real_clients) enum RolloutReport {
    Tries {
        set: KeySet,
        is_healthy: bool,
    },
    Kept(Values),
    Publishes {
        key: String,
        report: Report,
    },
    /// The author has read these keys.
    Surveys(RolloutChange),
}

#[derive(Debug, Default)]
struct HostRecord {
    kept: Values,
    /// The last one, with its key.
    report: Option<(String, Report)>,
    /// The `stop` of its earlier process, until the present one has had a turn.
    inherited_stop: Option<Stop>,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(in crate::real_clients) struct RolloutChecks {
    /// By the number of the client.
    hosts: BTreeMap<usize, HostRecord>,
    /// By the revision of a bad push: the healthy hosts that have tried it.
    trials: BTreeMap<u64, Vec<usize>>,
    surveyed: Option<RolloutChange>,
}

impl RolloutChecks {
    pub(in crate::real_clients) fn on_report(&mut self, env: &mut Env, client: usize, report: RolloutReport) {
        match report {
            RolloutReport::Tries { is_healthy: false, .. } => env.mark(Mark::SickHostTried),
            RolloutReport::Tries { set, .. } => self.check_healthy_trial(env, client, &set),
            RolloutReport::Kept(values) => {
                if let Some(flaw) = Flaw::of(&values) {
                    panic!("client{client} keeps a change with the flaw {flaw:?}");
                }
                self.hosts.entry(client).or_default().kept = values;
                env.mark(Mark::ChangeKept);
            }
            RolloutReport::Publishes { key, report } => {
                let host = self.hosts.entry(client).or_default();
                host.check_report(env, &report);
                host.report = Some((key, report));
            }
            RolloutReport::Surveys(change) => self.surveyed = Some(change),
        }
        self.check_survey(env);
    }

    fn check_healthy_trial(&mut self, env: &mut Env, client: usize, set: &KeySet) {
        let Some(flaw) = Flaw::of(&set.values) else { return env.mark(Mark::GoodChangeTried) };
        let record = &env.checks.record;
        let pushed_at = record.model.at(CONFIG_KEY, set.revision).expect("a host has read it").revision;
        let clients = self.trials.entry(pushed_at).or_default();
        clients.push(client);

        let deletions = operator_deletions_after(record, pushed_at);
        assert!(
            clients.len() <= 1 + deletions,
            "the healthy hosts {clients:?} try the flaw {flaw:?} of entry {pushed_at}, and the operator has deleted \
             stop {deletions} times"
        );
        if clients.len() > 1 {
            env.mark(Mark::BadChangeTriedAgain);
        }
        env.mark(match flaw {
            Flaw::FailsCheck => Mark::NoticedChangeTried,
            Flaw::KillsHost => Mark::ChangeKilledHost,
            Flaw::DropsAll => Mark::ChangeCutHostOff,
            Flaw::DropsReplies => Mark::ChangeDroppedReplies,
            Flaw::DropsNewConnections => Mark::ChangeDroppedConnections,
        });
    }

    /// The keys that the author has read last, if the survey of them is complete.
    fn completed_change(&self, model: &Model) -> Option<&RolloutChange> {
        let change = self.surveyed.as_ref()?;
        let rollout = rollout();
        let mut values = newest_values(model, &rollout.folder());
        for (key, report) in self.hosts.values().filter_map(|host| host.report.as_ref()) {
            values.insert(key.clone(), report.to_json().as_bytes().into());
        }
        let verdict = Survey::new(&rollout, change, &values).verdict(1);
        if verdict == Verdict::Complete { Some(change) } else { None }
    }

    fn check_survey(&self, env: &mut Env) {
        let Some(change) = self.completed_change(&env.checks.record.model) else { return };
        for (client, host) in &self.hosts {
            assert!(
                host.kept.get(CONFIG_KEY) == change.set.values.get(CONFIG_KEY),
                "the survey of revision {} is complete, and client{client} lacks that change",
                change.set.revision
            );
        }
        env.mark(Mark::SurveyComplete);
    }

    /// What keeps the rollout from ending after the faults.
    pub(in crate::real_clients) fn what_is_missing(&self, env: &Env) -> Option<String> {
        let model = &env.checks.record.model;
        let values = newest_values(model, PREFIX);
        if self.hosts.len() + 1 < env.plan.real_clients {
            return Some(String::from("a host of the rollout has never reported"));
        }
        if let Some((client, host)) = self.hosts.iter().find(|(_, host)| host.kept != values) {
            return Some(format!("client{client} lacks the newest change, and reports {:?}", host.report));
        }
        if self.completed_change(model).is_none_or(|change| change.set.values != values) {
            return Some(format!(
                "all hosts have the change, and the survey is not complete: {:?}",
                self.hosts
            ));
        }
        None
    }
}

impl HostRecord {
    fn check_report(&mut self, env: &mut Env, report: &Report) {
        let stop = env.checks.record.model.at(&rollout().stop_key(), u64::MAX);
        let stop = stop.map(|content| Stop::parse(&content.value));
        let own_stop = stop.filter(|stop| stop.writer() == Some(&report.member));
        if report.state == HostState::Current {
            assert!(own_stop.is_none(), "{} has the keys, and leaves its stop", report.member.host);
            if let Some(stop) = &self.inherited_stop
                && let Some(hash) = &report.content_hash
                && stop.holds_for(hash)
            {
                env.mark(Mark::OwnStopGoneAfterCrash);
            }
        }
        if report.state == HostState::Stopped {
            env.mark(Mark::HostStopped);
        }
        match report.state {
            HostState::Waiting => self.inherited_stop = own_stop,
            HostState::Trying => {}
            _ => self.inherited_stop = None,
        }
    }
}

/// Hosts delete `stop` only in transactions.
fn operator_deletions_after(record: &Record, revision: u64) -> usize {
    let stop_key = rollout().stop_key();
    let changes = &record.model.changes[record.model.change_after(revision)..];
    let of_stop = changes.iter().filter(|change| *change.key == *stop_key);
    let writes = of_stop.filter_map(|change| record.get(change.revision).write.as_ref());
    writes.filter(|write| matches!(write.command, Command::Delete { .. })).count()
}
