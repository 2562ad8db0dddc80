//! What a rollout promises:
//!
//! - A mistake stays with one serving host: see `spread`.
//! - A host that fails without the change too leaves no `stop`.
//! - A host that cannot place its files leaves no new `stop`, so a good change still reaches the others.
//! - No host keeps a bad change.
//! - A host that reports that it has the keys has deleted its `stop`.
//! - A survey is complete only if each reporting host has the change.
//! - After the faults, every host gets the good change, and the survey says so.

use std::collections::BTreeMap;

use keva::client::watch::Values;
use keva::tools::deliver::rules::{
    HostState, RolloutChange, RolloutReport, RolloutVerdict, Stop, StopScope, Survey,
};

use super::spread::Load;
use super::{CONFIG_KEY, Flaw, PREFIX, newest_values, rollout};
use crate::checks::model::Model;

use crate::cluster::env::Env;
use crate::runner::marks::Mark;

/// What a host or the author does.
#[derive(Debug)]
pub(in crate::workloads::real_clients) enum RolloutEvent {
    Loads(Load),
    /// The program fails with its cached keys too, so its trial at this revision has disturbed nothing.
    CannotStart(u64),
    /// Its turn is over, and its last trial has said nothing about the change.
    HasWithdrawn,
    Kept(Values),
    Publishes {
        key: String,
        report: RolloutReport,
    },
    /// The author has read these keys.
    Surveys(RolloutChange),
}

#[derive(Debug, Default)]
struct HostRecord {
    kept: Values,
    /// The last one, with its key.
    report: Option<(String, RolloutReport)>,
    /// The `stop` of its earlier process, until the present one has had a turn.
    inherited_stop: Option<Stop>,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(in crate::workloads::real_clients) struct RolloutChecks {
    /// By the number of the client.
    hosts: BTreeMap<usize, HostRecord>,
    /// By the revision of a bad push: the serving hosts that have loaded it.
    loads: BTreeMap<u64, Vec<Load>>,
    surveyed: Option<RolloutChange>,
}

impl RolloutChecks {
    pub(in crate::workloads::real_clients) fn on_report(
        &mut self,
        env: &mut Env,
        client: usize,
        report: RolloutEvent,
    ) {
        match report {
            RolloutEvent::Loads(load) => self.check_load(env, load),
            RolloutEvent::CannotStart(revision) => {
                for loads in self.loads.values_mut() {
                    loads.retain(|load| load.set.revision != revision);
                }
            }
            RolloutEvent::HasWithdrawn => {
                let (_, report) = self.hosts[&client].report.as_ref().expect("it has had a turn");
                assert!(own_stop(env, report).is_none(), "client{client} fails anyway, and leaves its stop");
                env.mark(Mark::StopWithdrawn);
            }
            RolloutEvent::Kept(values) => {
                if let Some(flaw) = Flaw::of(&values) {
                    panic!("client{client} keeps a change with the flaw {flaw:?}");
                }
                self.hosts.entry(client).or_default().kept = values;
                env.mark(Mark::ChangeKept);
            }
            RolloutEvent::Publishes { key, report } => {
                let host = self.hosts.entry(client).or_default();
                host.check_report(env, &report);
                host.report = Some((key, report));
            }
            RolloutEvent::Surveys(change) => self.surveyed = Some(change),
        }
        self.check_survey(env);
    }

    fn check_load(&mut self, env: &mut Env, load: Load) {
        let Some(flaw) = Flaw::of(&load.set.values) else { return env.mark(Mark::GoodChangeTried) };
        let pushed_at =
            env.checks.record.model.at(CONFIG_KEY, load.set.revision).expect("a host has read it").revision;
        let loads = self.loads.entry(pushed_at).or_default();
        loads.push(load);
        // A host may have slept between its read and its trial.
        loads.sort_by_key(|load| load.set.revision);
        for [first, second] in loads.array_windows() {
            let Some(excuse) = first.find_excuse(second, &env.checks.record) else {
                panic!(
                    "{} loads the flaw {flaw:?} of entry {pushed_at} at revision {}, after {} at {}",
                    second.host, second.set.revision, first.host, first.set.revision
                );
            };
            env.mark(excuse);
        }
        env.mark(match flaw {
            Flaw::FailsValidation | Flaw::FailsCheck | Flaw::EndsService => Mark::NoticedChangeTried,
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
        if verdict == RolloutVerdict::Complete { Some(change) } else { None }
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
    pub(in crate::workloads::real_clients) fn what_is_missing(&self, env: &Env) -> Option<String> {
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
    fn check_report(&mut self, env: &mut Env, report: &RolloutReport) {
        let own_stop = own_stop(env, report);
        if report.state == HostState::Current {
            assert!(own_stop.is_none(), "{} has the keys, and leaves its stop", report.member.host);
            if let Some(stop) = &self.inherited_stop
                && let Some(hash) = &report.content_hash
                && stop.scope(&RolloutChange { hash: hash.clone(), ..RolloutChange::default() })
                    == StopScope::Holds
            {
                env.mark(Mark::OwnStopGoneAfterCrash);
            }
        }
        if report.state == HostState::Stopped {
            env.mark(Mark::HostStopped);
        }
        match report.state {
            HostState::Waiting if report.stop.is_some() => env.mark(Mark::HostAwaitedOwner),
            HostState::Waiting => self.inherited_stop = own_stop,
            HostState::Trying => {}
            _ => self.inherited_stop = None,
        }
    }
}

fn own_stop(env: &Env, report: &RolloutReport) -> Option<Stop> {
    let content = env.checks.record.model.at(&rollout().stop_key(), u64::MAX)?;
    Some(Stop::parse(&content.value)).filter(|stop| stop.owner() == Some(&report.member))
}
