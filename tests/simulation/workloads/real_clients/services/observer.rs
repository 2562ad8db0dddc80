//! The final phase. The units keep what the faults have left, and then change a few more times. Each time, the reports
//! settle, and a node's verdicts must agree with the truth. At last, a host is lost together with a voter.

use keva::common::services::{Overview, ServiceState, Verdict};

use super::truth::{CRASH_LOOP_US, Situation, Truth};
use super::unit::{Condition, Unit};
use super::wrapper::{Outcome, Run};
use super::{SECOND_US, Service, Services};
use crate::cluster::env::{Env, Event};
use crate::cluster::world::World;
use crate::faults::Death;
use crate::runner::marks::Mark;
use crate::runner::plan::stream;

/// Longer than the TTL of a report on the slowest clock, and than the limit of the job.
const SETTLE_US: u64 = 25 * SECOND_US;
/// Time for an election, and for locks that expire with the holder and with waiters of the lost node.
const TAKEOVER_US: u64 = 40 * SECOND_US;
/// A worker that has run for this long has renewed its lock.
const PROOF_US: u64 = 5 * SECOND_US;

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn observe_services(&mut self, core: &[usize]) {
        let mut verdicts = self.settle_and_judge(core);
        for _ in 0..self.services().rng.u32(..=2) {
            for _ in 0..self.services().rng.u32(1..=3) {
                let services = self.real_clients.services.as_mut().expect("the run has services");
                let pause = services.change_both(&mut self.env);
                self.run_for(pause);
            }
            verdicts = self.settle_and_judge(core);
        }

        // This takes longer than the rest of a run.
        let flaps = verdicts.iter().any(|verdict| verdict.state == ServiceState::Flapping);
        if flaps && self.services().rng.u32(..8) == 0 {
            self.for_each_unit(|unit, env| unit.set_condition(env, Condition::Well));
            self.run_for(CRASH_LOOP_US);
            verdicts = self.settle_and_judge(core);
            self.env.mark(Mark::FlappingWaitedOut);
        }
        if stream(self.env.plan.seed, 14_600).u32(..3) == 0 {
            verdicts = self.replace_standbys(core);
        }
        self.lose_host_and_voter(core, &verdicts);

        self.for_each_unit(|unit, env| unit.set_condition(env, Condition::Dead));
        self.services().is_running = false;
        self.await_recovery(core);
    }

    /// Runs the worker on each host, and then replaces the machines of most standbys. Returns the verdict on the worker.
    fn replace_standbys(&mut self, core: &[usize]) -> Vec<Verdict> {
        self.for_each_unit(|unit, env| {
            unit.repair(env);
            unit.needs_proof = unit.service == Service::Worker;
            unit.terminate(env);
        });
        for _ in 0..self.services().units_of(Service::Worker).len() {
            self.run_for(SETTLE_US);
            self.for_each_unit(|unit, env| {
                if unit.runs_command() {
                    unit.terminate(env);
                }
            });
        }
        self.run_for(SETTLE_US);

        let mut rng = self.services().rng.fork();
        self.for_each_unit(|unit, env| {
            if unit.service == Service::Worker && !unit.runs_command() && rng.u32(..4) > 0 {
                unit.replace_machine(env);
            }
        });
        self.run_for(TAKEOVER_US);
        let mut verdicts = self.ask_for_verdicts(core).services;
        verdicts.retain(|verdict| verdict.name == Service::Worker.name());
        if verdicts.iter().any(|verdict| verdict.state == ServiceState::Ok) {
            self.env.mark(Mark::StandbyReplaced);
        }
        verdicts
    }

    pub(super) fn services(&mut self) -> &mut Services {
        self.real_clients.services.as_mut().expect("the run has services")
    }

    pub(super) fn for_each_unit(&mut self, mut act: impl FnMut(&mut Unit, &mut Env)) {
        for unit in &mut self.real_clients.services.as_mut().expect("the run has services").units {
            act(unit, &mut self.env);
        }
    }

    /// The voters that work, and the number of all.
    fn voters(&self, core: &[usize]) -> (Vec<usize>, usize) {
        let working = core.iter().copied().filter(|node| self.replica(*node).raft().is_voter());
        (working.collect(), self.replica(core[0]).raft().configuration().voters().count())
    }

    /// Returns the verdicts on the services that have settled.
    fn settle_and_judge(&mut self, core: &[usize]) -> Vec<Verdict> {
        let calm_since = self.env.now;
        self.run_for(SETTLE_US);
        let asked_at = self.env.now;
        let overview = self.ask_for_verdicts(core);

        let (working, voters) = self.voters(core);
        let has_reserve = working.len() > voters / 2 + 1;
        let mut settled = Vec::new();
        for service in Service::ALL {
            let verdict = overview.services.iter().find(|verdict| verdict.name == service.name());
            let verdict = verdict.expect("a named service has a verdict");
            let units = self.real_clients.services.as_ref().expect("the run has services").units_of(service);
            let has_new_fault = units.iter().any(|unit| unit.condition_since > calm_since);
            let situation = Situation { env: &self.env, units, calm_since, asked_at };
            let truth = match service {
                Service::Worker => situation.of_worker(!has_reserve && voters > 1),
                _ => situation.of_job(),
            };
            let Some(truth) = truth else { continue };
            check_verdict(&mut self.env, service, verdict, &truth, has_reserve);
            if !has_new_fault {
                settled.push(verdict.clone());
            }
        }
        settled
    }

    fn ask_for_verdicts(&mut self, core: &[usize]) -> Overview {
        let node = core[self.services().rng.usize(..core.len())];
        let call =
            self.begin_request_at(node, "GET", "/v1/services?format=json&name=worker-job,worker", "", "");
        let answer = self.await_answer(call).expect("a healthy node answers");
        assert_eq!(answer.head.status, 200, "a healthy node gives no verdicts: {}", answer.code());
        let overview: Overview = serde_json::from_slice(&answer.body).expect("the answer is valid");
        self.env.trace(|| format!("node{} judges:\n{}", node + 1, overview.table()));
        overview
    }

    /// Each service that is said to survive must go on, provided that its program works.
    fn lose_host_and_voter(&mut self, core: &[usize], verdicts: &[Verdict]) {
        let mut survivors = Service::ALL.to_vec();
        survivors.retain(|service| verdicts.iter().any(|it| it.name == service.name() && it.survives));
        let Some(first) = survivors.first() else { return };
        let units = self.services().units_of(*first);
        let last_start =
            |unit: &Unit| unit.past().filter_map(|facts| facts.run).map(|run| run.began_at).max();
        let host = units.into_iter().max_by_key(|unit| last_start(unit)).expect("there are hosts").host;
        let (working, _) = self.voters(core);
        let voter = self.services().rng.choice(working).expect("there are voters");

        self.env.trace(|| format!("a host is lost, and node{} with it", voter + 1));
        self.for_each_unit(|unit, env| {
            // Like a host without power, it closes no connection.
            if unit.host == host {
                unit.set_condition(env, Condition::Frozen);
            }
            unit.repair_program(env);
        });
        self.nodes[voter].is_outside = true;
        self.die(voter, Death::PowerCut);

        let lost_at = self.env.now;
        for service in survivors {
            self.await_takeover(service, lost_at);
        }
        self.nodes[voter].is_outside = false;
        self.env.schedule(self.env.now, Event::Start { node: voter });
    }

    fn await_takeover(&mut self, service: Service, lost_at: u64) {
        loop {
            let now = self.env.now;
            let works = |run: Run| match service {
                Service::Worker => run.outcome == Outcome::Running && run.began_at + PROOF_US < now,
                _ => run.outcome == Outcome::Succeeded,
            };
            let past = self.services().units_of(service).into_iter().flat_map(Unit::past);
            if past.filter_map(|facts| facts.run).any(|run| run.began_at > lost_at && works(run)) {
                break;
            }
            assert!(now < lost_at + TAKEOVER_US, "the {} was said to survive, and does not", service.name());
            self.run_exactly(SECOND_US);
        }
        self.env.mark(if service == Service::Worker { Mark::WorkerSurvived } else { Mark::JobSurvived });
    }
}

fn check_verdict(env: &mut Env, service: Service, verdict: &Verdict, truth: &Truth, has_reserve: bool) {
    let Verdict { name, state, survives, .. } = verdict;
    assert!(truth.allows(*state), "the {name} is called {state:?}: {truth:?}, {verdict:?}");
    if *state < ServiceState::Degraded {
        assert!(!survives, "the {name} is {state:?}, and is said to survive");
    } else if has_reserve && truth.able_hosts > 1 && !truth.may_run {
        assert!(
            survives,
            "the {name} has a host and a voter to spare, and is not said to survive: {verdict:?}"
        );
    }

    for cause in truth.causes_of(*state) {
        env.mark(cause);
    }
    if truth.is_healthy() {
        env.mark(if service == Service::Worker { Mark::WorkerOk } else { Mark::JobOk });
    }
}
