//! The verdicts of `GET /v1/services`. With `Services`, each host has two units: a worker under `keva lock`, and a job
//! under `keva once`. They break and are repaired, both during the faults of the nodes and afterwards.
//!
//! With `Moves`, an operator takes the place of the job. It moves the worker, and drains its hosts.
//!
//! | file | what it does |
//! |---|---|
//! | `unit` | starts, freezes and kills the processes of one service on one host |
//! | `wrapper` | what the two threads of a process share, and the one that runs the product's `Reporter` |
//! | `worker`, `job` | the main threads of `keva lock` and `keva once` |
//! | `leftovers` | the addresses and the stop command of a worker, with `Moves` |
//! | `mounts` | the unfenced mount of a worker, with `Moves` |
//! | `operator` | `keva service move`, `keva drain` and `keva undrain` |
//! | `ranks` | the final phase with `Moves`: the worker must settle on the right host |
//! | `truth` | derives the right verdicts from what the processes have really done |
//! | `observer` | a final phase: asks the nodes, compares, and takes a host away together with a voter |

mod job;
mod leftovers;
mod mounts;
mod observer;
mod operator;
mod ranks;
mod truth;
mod unit;
mod worker;
mod wrapper;

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use keva::tools::failover::rules::Goal;

use self::operator::Order;
use self::unit::{Condition, Unit};
use self::wrapper::Wrapper;
use crate::cluster::env::Env;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, exponential, stream};
use crate::workloads::alarm::Alarm;
use crate::workloads::real_clients::host::Shared;

const SECOND_US: u64 = 1_000_000;
/// The mean time between two changes of a service.
const CHANGE_US: u64 = 3 * SECOND_US;
const DEPENDENCY_OUTAGE_US: Range<u64> = 2 * SECOND_US..12 * SECOND_US;
const HOST_FAULTS: [Condition; 4] =
    [Condition::Dead, Condition::Frozen, Condition::CutOff, Condition::Unreporting];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Service {
    Worker,
    Job,
    Operator,
}

/// The options of the worker, which the seed decides for all hosts.
#[derive(Clone, Copy, Debug, Default)]
struct WorkerSetup {
    /// The run has `Moves`.
    has_ranks: bool,
    /// The first host is preferred.
    has_preference: bool,
    /// The ranks treat the worker as a bare address. Such a worker never fails.
    is_bare: bool,
    has_addresses: bool,
    has_stop_command: bool,
    /// The stop command also unmounts an unfenced disk.
    has_mount: bool,
}

impl Service {
    const ALL: [Service; 2] = [Service::Worker, Service::Job];

    fn name(self) -> &'static str {
        match self {
            Service::Worker => "worker",
            // The names begin alike, so that a listing of one service could include the other.
            Service::Job => "worker-job",
            Service::Operator => "operator",
        }
    }

    fn program_faults(self, has_ranks: bool) -> &'static [Condition] {
        use Condition::{Fails, Hangs, KillsUnit, LacksProgram};
        match self {
            Service::Worker if has_ranks => &[Fails, Hangs, LacksProgram, KillsUnit],
            Service::Worker => &[Fails, Hangs, LacksProgram],
            Service::Job | Service::Operator => &[Fails, Hangs, KillsUnit],
        }
    }
}

/// The first real client is the observer. Each further one is a unit.
#[derive(Debug)]
pub(super) struct Services {
    units: Vec<Unit>,
    rng: Rng,
    /// For the next change during the faults.
    alarm: Alarm,
    /// Flapping hides the other verdicts for five minutes, so many runs have a worker that never fails.
    may_worker_fail: bool,
    /// A database that all hosts need is away until the next change.
    is_dependency_down: bool,
    setup: WorkerSetup,
    pub(super) is_running: bool,
}

impl Services {
    pub(super) fn new(env: &mut Env) -> Services {
        let mut rng = stream(env.plan.seed, 14_000);
        let observer = env.plan.first_real_client();
        let mut setup = WorkerSetup::default();
        let mut services = Service::ALL;
        if env.plan.classes.has(Class::Moves) {
            setup.has_ranks = true;
            setup.has_preference = rng.u32(..3) > 0;
            setup.is_bare = rng.u32(..3) == 0;
            setup.has_addresses = setup.is_bare || rng.bool();
            setup.has_stop_command = !setup.is_bare && rng.bool();
            setup.has_mount = setup.has_stop_command && stream(env.plan.seed, 14_500).u32(..3) > 0;
            services = [Service::Worker, Service::Operator];
        }

        let mut units = Vec::new();
        for host in 0..env.plan.real_clients / Service::ALL.len() {
            for service in services {
                units.push(Unit::new(env, observer + 1 + units.len(), host, service, setup, rng.fork()));
            }
        }

        let mut alarm = Alarm::new(observer);
        alarm.set(env, 1);
        Services {
            units,
            alarm,
            may_worker_fail: rng.bool() && !setup.is_bare,
            is_dependency_down: false,
            setup,
            is_running: true,
            rng,
        }
    }

    pub(super) fn wake(&mut self, env: &mut Env, user: usize) {
        if let Some(unit) = self.units.iter_mut().find(|unit| unit.user == user) {
            unit.alarm.set(env, env.now);
        }
    }

    pub(super) fn act(&mut self, env: &mut Env, user: usize) {
        if let Some(unit) = self.units.iter_mut().find(|unit| unit.user == user) {
            unit.act(env);
        } else if self.alarm.take_due(env.now) && !env.checks.is_calm {
            let pause = self.change_both(env);
            self.alarm.set(env, env.now + pause);
        }
    }

    pub(super) fn heal_links(&mut self, env: &mut Env) {
        for unit in &mut self.units {
            unit.heal_links(env);
        }
    }

    fn units_of(&self, service: Service) -> Vec<&Unit> {
        self.units.iter().filter(|unit| unit.service == service).collect()
    }

    /// Returns the time until the next change.
    fn change_both(&mut self, env: &mut Env) -> u64 {
        if !self.setup.has_ranks {
            self.change(env, Service::Worker);
            self.change(env, Service::Job);
        } else if self.is_dependency_down {
            self.is_dependency_down = false;
            self.units.iter_mut().for_each(|unit| unit.repair_program(env));
        } else if self.may_worker_fail && self.rng.u32(..6) == 0 {
            self.fail_dependency(env);
            return self.rng.u64(DEPENDENCY_OUTAGE_US);
        } else if self.rng.bool() {
            self.change(env, Service::Worker);
        } else {
            self.give_random_order(env);
        }
        1 + exponential(&mut self.rng, CHANGE_US)
    }

    fn fail_dependency(&mut self, env: &mut Env) {
        env.mark(Mark::DependencyFailed);
        self.is_dependency_down = true;
        for unit in &mut self.units {
            if unit.service == Service::Worker && unit.condition == Condition::Well {
                unit.set_condition(env, Condition::Fails);
            }
        }
    }

    fn give_random_order(&mut self, env: &mut Env) {
        let goals = [Goal::Move, Goal::Move, Goal::Drain, Goal::Drain, Goal::Undrain];
        let order = Order {
            goal: self.rng.choice(goals).expect("there are some"),
            target: self.rng.choice(&self.units).expect("there are some").tag(),
            wait: Duration::from_secs(self.rng.u64(1..30)),
        };
        self.give_order(env, order);
    }

    /// Starts a command of the operator on a random host, and returns its process.
    fn give_order(&mut self, env: &mut Env, order: Order) -> Shared<Wrapper> {
        let operators: Vec<_> =
            self.units.iter_mut().filter(|unit| unit.service == Service::Operator).collect();
        self.rng.choice(operators).expect("there are some").start_order(env, order)
    }

    fn change(&mut self, env: &mut Env, service: Service) {
        let rng = &mut self.rng;
        let mut units: Vec<_> = self.units.iter_mut().filter(|unit| unit.service == service).collect();
        if rng.u32(..4) == 0 {
            for unit in units {
                unit.set_condition(env, Condition::Well);
            }
            return;
        }

        let host = rng.usize(..units.len());
        match rng.u32(..5) {
            0 => {}
            1 => units.retain(|unit| unit.runs_command()),
            2 => units.retain(|unit| !unit.runs_command()),
            _ => units.retain(|unit| unit.host == host),
        }

        let may_fail = service == Service::Job || self.may_worker_fail;
        let program_fault =
            *rng.choice(service.program_faults(self.setup.has_ranks)).expect("there are some");
        let host_fault = rng.choice(HOST_FAULTS).expect("there are some");
        let choice = rng.u32(..9);
        for unit in units {
            match choice {
                0 | 1 if may_fail => unit.set_condition(env, program_fault),
                2 | 3 if may_fail => unit.crash_command(env),
                0..=4 => unit.terminate(env),
                5 => unit.kill(env),
                _ => unit.set_condition(env, host_fault),
            }
        }
    }
}
