//! Runs `keva::client`, the client of the `keva` commands. Its code blocks, so each process has a thread. That thread
//! runs only while the simulator waits for it, so the seed still decides everything.
//!
//! | files | what they do |
//! |---|---|
//! | `machine`, `process`, `links` | the simulator's side: a host that sleeps, its thread, and links that break |
//! | `host` | the thread's side: the client's clock, randomness and sockets |
//! | `jobs`, `writes`, `locks`, `watches` | use the client as the commands do, and `report` what it says |
//! | `write_checks`, `lock_checks`, `watch_checks`, `time_limit` | compare that with the log and with true time |
//! | `once` | calls of a job that is slow, fails and crashes, and their checks |
//! | `pushes` | pushes that race for one folder and are killed, and the check that the folder is whole or marked |
//! | `failover` | jobs with floating addresses or a stop command, their hosts, and their checks |
//! | `rollout` | an author of good and bad changes, the hosts that try them, and their checks |
//! | `services` | hosts that report a worker and a job, and the checks of their verdicts |
//! | `flapping` | a part of a host that fails now and then |
//! | `strangers` | a second cluster and a web server among the endpoints |
//! | `long_sleep` | a final phase: hosts sleep until the cluster has forgotten their idempotency keys |
//! | `lost_replies` | a final phase: clients keep trying for as long, and lose every reply |

mod failover;
mod flapping;
mod host;
mod jobs;
mod links;
mod lock_checks;
mod locks;
mod long_sleep;
mod lost_replies;
mod machine;
mod once;
mod process;
mod pushes;
mod report;
mod rollout;
mod services;
mod strangers;
mod time_limit;
mod watch_checks;
mod watches;
mod write_checks;
mod writes;

use std::net::IpAddr;

use self::failover::{FailoverChecks, Site};
use self::lock_checks::{LockChecks, check_held_key};
use self::machine::Machine;
use self::once::OnceChecks;
use self::rollout::RolloutChecks;
pub(crate) use self::rollout::rollout;
use self::services::Services;
use self::write_checks::WriteChecks;
use crate::cluster::env::Env;
use crate::cluster::sockets::client_address;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, Plan};

/// The keys that real clients choose begin with it. No other client writes them.
const CLIENTS_PREFIX: &str = "client/";
/// A rollout has its own keys below this prefix.
const ROLLOUT_PREFIX: &str = "rollout/client/";
/// The longest timeout that a real client gives a node.
const ATTEMPT_MS_MAX: u64 = 60_000;

/// The longest timeout of a request from this writer. Real clients choose their own.
pub(crate) fn timeout_ms_max(plan: &Plan, writer: &str) -> u64 {
    let first_address = client_address(plan.nodes + plan.first_real_client());
    let is_real =
        plan.real_clients > 0 && writer.parse().is_ok_and(|address: IpAddr| address >= first_address);
    if is_real { ATTEMPT_MS_MAX } else { plan.timeout_ms }
}

/// The checks that outlive a process.
#[derive(Debug, Default)]
struct ClientChecks {
    writes: WriteChecks,
    locks: LockChecks,
    once: OnceChecks,
    failover: FailoverChecks,
    rollout: RolloutChecks,
}

/// All hosts with real clients.
#[derive(Debug)]
pub(crate) struct RealClients {
    machines: Vec<Machine>,
    /// With `Services`, there are no machines.
    services: Option<Services>,
    checks: ClientChecks,
    /// The faults are over, and the good change has not reached all hosts yet.
    pub(crate) awaits_rollout: bool,
}

impl RealClients {
    pub(crate) fn new(env: &mut Env) -> RealClients {
        let mut machines = Vec::new();
        let mut services = None;
        if env.plan.has_services() {
            services = Some(Services::new(env));
        } else {
            for number in 0..env.plan.real_clients {
                let mut machine = Machine::new(number, &env.plan);
                machine.alarm.set(env, 1);
                machines.push(machine);
            }
        }
        RealClients { machines, services, checks: ClientChecks::default(), awaits_rollout: false }
    }

    pub(crate) fn has_jobs(&self) -> bool {
        self.runs_services() || self.machines.iter().any(|machine| machine.jobs_left > 0)
    }

    pub(crate) fn runs_services(&self) -> bool {
        self.services.as_ref().is_some_and(|services| services.is_running)
    }

    pub(crate) fn wake(&mut self, env: &mut Env, user: usize) {
        if let Some(services) = &mut self.services {
            return services.wake(env, user);
        }
        self.machines[user - env.plan.first_real_client()].alarm.set(env, env.now);
    }

    pub(crate) fn act(&mut self, env: &mut Env, user: usize) {
        if let Some(services) = &mut self.services {
            return services.act(env, user);
        }
        let number = user - env.plan.first_real_client();
        if !self.machines[number].alarm.take_due(env.now) {
            return;
        }

        self.machines[number].act(env, &mut self.checks);
        let machine = &self.machines[number];
        if let Some(site) = &machine.workload.site {
            let is_awake = machine.is_awake(env) && machine.workload.has_failover_jobs();
            site.check_step(env, is_awake, self.sites());
            let runs_other_job = machine.is_awake(env) && !machine.workload.has_failover_jobs();
            if runs_other_job && site.has_address(env.checks.record.ttls.now) {
                env.mark(Mark::WriterRanBesideLeftover);
            }
        }
    }

    fn sites(&self) -> impl Iterator<Item = &Site> + Clone {
        self.machines.iter().filter_map(|machine| machine.workload.site.as_ref())
    }

    /// The faults are over. Watches must catch up, a rollout must end, and all other processes are interrupted.
    pub(crate) fn start_final(&mut self, env: &mut Env) {
        if let Some(services) = &mut self.services {
            services.heal_links(env);
        }
        self.awaits_rollout = env.plan.classes.has(Class::Rollout) && !self.machines.is_empty();
        for machine in &mut self.machines {
            machine.calm_down(env);
            if self.awaits_rollout {
                machine.keep_running(env);
            } else if machine.watch.is_none() {
                machine.signal(env, 0);
            }
        }
    }

    /// What keeps the run from ending. Interrupts the processes that have done their part.
    pub(crate) fn what_is_missing(&mut self, env: &mut Env) -> Option<String> {
        if self.runs_services() {
            return None;
        }
        if self.awaits_rollout {
            if let Some(missing) = self.checks.rollout.what_is_missing(env) {
                return Some(missing);
            }
            self.end_rollout(env);
        }
        for machine in &mut self.machines {
            if machine.watch.as_mut().is_some_and(|watch| watch.is_current(&env.checks.record.model)) {
                machine.signal(env, 0);
            }
        }
        if let Some(machine) = self.machines.iter().find(|machine| machine.is_running()) {
            return Some(format!("a real client does not end; its watch: {:?}", machine.watch));
        }

        let model = &env.checks.record.model;
        let mut keys = model.range(CLIENTS_PREFIX, u64::MAX).chain(model.range(ROLLOUT_PREFIX, u64::MAX));
        let (key, _) = keys.find(|(_, content)| content.ttl_ms.is_some())?;
        Some(format!("{key} outlives its client"))
    }

    fn end_rollout(&mut self, env: &mut Env) {
        self.awaits_rollout = false;
        for machine in &mut self.machines {
            machine.jobs_left = 0;
            machine.signal(env, 0);
        }
    }

    pub(crate) fn check_history(&mut self, env: &mut Env) {
        self.checks.writes.check_history(&env.checks.record);
        self.checks.locks.check_history(&env.checks.record);
        self.checks.once.check_history(&env.checks.record);
        pushes::check_history(env);
        check_held_key(&env.checks.record, &self.checks.writes);
        for site in self.sites() {
            site.check_releases(&env.checks.record, &self.checks.locks);
        }
        if let Some(site) = self.sites().next() {
            self.checks.failover.check_claims(&env.checks.record, site.scenario);
        }
    }
}
