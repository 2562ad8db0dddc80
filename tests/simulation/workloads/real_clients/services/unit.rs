//! One service on one host. Like systemd, it restarts a worker. Like cron, it calls a job even while the last call runs.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use keva::client::{Client, ClientSetup};

use super::job::PERIOD_US;
use super::leftovers::Occupation;
use super::mounts::Mounting;
use super::operator::{Order, operate};
use super::wrapper::{Outcome, ProcessFacts, Wrapper, keep_reporting};
use super::{SECOND_US, Service, WorkerSetup, job, worker};
use crate::checks::record::FIRST_CLIENT_TAG;
use crate::cluster::env::Env;
use crate::runner::marks::Mark;
use crate::workloads::alarm::Alarm;
use crate::workloads::real_clients::host::{ProcessState, Shared, SimHost, Yield, address_of};
use crate::workloads::real_clients::links::Link;
use crate::workloads::real_clients::process::ClientProcess;
use crate::workloads::real_clients::report::Report;

const RESTART_US: u64 = 2 * SECOND_US;
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Condition {
    Well,
    /// Its processes are killed, and none is started.
    Dead,
    /// Its connections stay open.
    Frozen,
    /// No byte reaches or leaves it.
    CutOff,
    /// It lacks `--service`.
    Unreporting,
    /// The command soon exits with an error.
    Fails,
    /// A worker fails its check, and a job does not end.
    Hangs,
    LacksProgram,
    /// The unit dies during each run, as for lack of memory. A worker is started again, and a job is not.
    KillsUnit,
}

impl Condition {
    pub(super) fn reaches_cluster(self) -> bool {
        !matches!(self, Condition::Dead | Condition::Frozen | Condition::CutOff)
    }

    pub(super) fn can_serve(self) -> bool {
        self == Condition::Well || self.has_other_wrapper()
    }

    /// Whether the unit must restart when this condition begins or ends.
    fn has_other_wrapper(self) -> bool {
        self == Condition::Unreporting
    }

    pub(super) fn reports(self) -> bool {
        self.reaches_cluster() && self != Condition::Unreporting
    }
}

/// A thread is `None` once it has ended.
#[derive(Debug)]
struct Process {
    wrapper: Shared<Wrapper>,
    main: Option<ClientProcess>,
    reporter: Option<ClientProcess>,
    lookout: Option<ClientProcess>,
}

impl Process {
    fn due_at(&self) -> u64 {
        let wrapper = self.wrapper.lock();
        let main_due_at = match &self.main {
            Some(main) if !wrapper.status.has_exited() => main.ready_at(),
            _ => wrapper.exit_by,
        };
        self.reporter.iter().chain(&self.lookout).map(ClientProcess::ready_at).fold(main_due_at, u64::min)
    }
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Unit {
    pub(super) user: usize,
    pub(super) host: usize,
    pub(super) service: Service,
    pub(super) condition: Condition,
    pub(super) condition_since: u64,
    pub(super) alarm: Alarm,
    /// Whether its next processes say that they run a program, so that only a run proves their host.
    pub(super) needs_proof: bool,
    /// A new machine has got the host's name, but not the settings of its program.
    is_replaced: bool,
    setup: WorkerSetup,
    rng: Rng,
    next_start_at: u64,
    processes: Vec<Process>,
    /// Of all processes so far, oldest first.
    wrappers: Vec<Shared<Wrapper>>,
    links: Vec<Link>,
    link_fault_percent: u32,
}

impl Unit {
    pub(super) fn new(
        env: &mut Env,
        user: usize,
        host: usize,
        service: Service,
        setup: WorkerSetup,
        mut rng: Rng,
    ) -> Unit {
        let mut unit = Unit {
            user,
            host,
            service,
            condition: Condition::Well,
            condition_since: 0,
            alarm: Alarm::new(user),
            needs_proof: false,
            is_replaced: false,
            setup,
            next_start_at: if service == Service::Operator { u64::MAX } else { rng.u64(..RESTART_US) },
            processes: Vec::new(),
            wrappers: Vec::new(),
            links: Vec::new(),
            link_fault_percent: [0, 15, 40, 80][rng.usize(..4)],
            rng,
        };
        env.checks.record.ttls.on_ask(unit.tag());
        unit.alarm.set(env, 1);
        unit
    }

    /// The name of its host.
    pub(super) fn tag(&self) -> u64 {
        // Each name is the beginning of the next one, as with web1 and web10.
        FIRST_CLIENT_TAG * 10_u64.pow(self.host as u32)
    }

    pub(super) fn past(&self) -> impl Iterator<Item = ProcessFacts> {
        self.wrappers.iter().map(|wrapper| wrapper.lock().facts)
    }

    pub(super) fn occupations(&self) -> impl Iterator<Item = Occupation> {
        self.wrappers.iter().flat_map(|wrapper| wrapper.lock().occupations.clone())
    }

    pub(super) fn mountings(&self) -> impl Iterator<Item = Mounting> {
        self.wrappers.iter().filter_map(|wrapper| wrapper.lock().mounting)
    }

    /// Ends the mount that a killed process has left.
    fn unmount(&self, now: u64) {
        for wrapper in &self.wrappers {
            wrapper.lock().unmount(now);
        }
    }

    /// The lock value of its newest process.
    pub(super) fn lock_value(&self) -> Option<String> {
        self.wrappers.last()?.lock().lock_value.clone()
    }

    pub(super) fn runs_command(&self) -> bool {
        self.condition != Condition::Frozen
            && self.past().any(|facts| facts.outcome() == Some(Outcome::Running))
    }

    pub(super) fn set_condition(&mut self, env: &mut Env, condition: Condition) {
        if condition == self.condition {
            return;
        }
        if condition == Condition::Dead {
            self.kill(env);
            self.unmount(env.now);
        } else if self.condition.has_other_wrapper() || condition.has_other_wrapper() {
            self.terminate(env);
        }
        self.condition = condition;
        self.condition_since = env.now;
        self.tell_processes(env, &format!("is now {condition:?}"), |wrapper| wrapper.condition = condition);
    }

    pub(super) fn terminate(&mut self, env: &mut Env) {
        self.tell_processes(env, "gets SIGTERM", |wrapper| wrapper.has_signal = true);
    }

    /// It hits the command that runs now, or that a standby starts later.
    pub(super) fn crash_command(&mut self, env: &mut Env) {
        self.tell_processes(env, "will crash once", |wrapper| wrapper.must_crash = true);
    }

    /// Ends all faults, including a crash that is still to come.
    pub(super) fn repair(&mut self, env: &mut Env) {
        self.set_condition(env, Condition::Well);
        self.tell_processes(env, "is repaired", |wrapper| wrapper.must_crash = false);
    }

    pub(super) fn replace_machine(&mut self, env: &mut Env) {
        self.kill(env);
        self.is_replaced = true;
        self.set_condition(env, Condition::Fails);
    }

    /// From now on, a program that exists works, unless its machine is new.
    pub(super) fn repair_program(&mut self, env: &mut Env) {
        if !self.is_replaced
            && matches!(self.condition, Condition::Fails | Condition::Hangs | Condition::KillsUnit)
        {
            self.set_condition(env, Condition::Well);
        }
    }

    pub(super) fn kill(&mut self, env: &mut Env) {
        for process in take(&mut self.processes) {
            self.end(env, process);
        }
        self.alarm.set(env, env.now);
    }

    pub(super) fn heal_links(&mut self, env: &mut Env) {
        self.link_fault_percent = 0;
        self.links.iter_mut().for_each(Link::heal);
        self.alarm.set(env, env.now);
    }

    fn tell_processes(&mut self, env: &mut Env, text: &str, change: impl Fn(&mut Wrapper)) {
        env.trace(|| format!("{} {text}", self.name()));
        for process in &self.processes {
            change(&mut process.wrapper.lock());
        }
        self.alarm.set(env, env.now);
    }

    fn name(&self) -> String {
        format!("client{}, the {} of {},", self.user, self.service.name(), self.tag())
    }

    /// Does everything that is due now.
    pub(super) fn act(&mut self, env: &mut Env) {
        if !self.alarm.take_due(env.now) {
            return;
        }
        drop(env.network.borrow_mut().take_ready(env.plan.nodes + self.user));
        self.advance_links(env);
        if matches!(self.condition, Condition::Dead | Condition::Frozen) {
            return;
        }

        if self.next_start_at <= env.now {
            self.start(env);
        }
        for process in take(&mut self.processes) {
            self.advance(env, process);
        }
        if self.processes.iter().any(|process| process.wrapper.lock().condition == Condition::Dead) {
            if self.service == Service::Worker {
                self.kill(env);
            } else {
                self.set_condition(env, Condition::Dead);
            }
        }
        self.advance_links(env);

        let due_at = self.processes.iter().map(Process::due_at).fold(self.next_start_at, u64::min);
        self.alarm.set(env, due_at.max(env.now));
    }

    fn advance_links(&mut self, env: &mut Env) {
        if self.condition != Condition::CutOff {
            self.links.retain_mut(|link| link.advance(env, true));
        }
        if let Some(at) = self.links.iter().filter_map(|link| link.due_at(env.now)).min() {
            self.alarm.set(env, at);
        }
    }

    fn start(&mut self, env: &Env) {
        env.trace(|| format!("{} starts", self.name()));
        let service = self.service;
        self.unmount(env.now);
        self.next_start_at = u64::MAX;
        if service == Service::Job {
            self.next_start_at = (env.now + 1).next_multiple_of(PERIOD_US) + self.rng.u64(..SECOND_US);
        }
        let endpoints = self.shuffled_endpoints(env);

        let wrapper = Shared::new(Wrapper::new(env.now, service, self.condition));
        wrapper.lock().status.runner_checksum = u32::from(self.is_replaced);
        wrapper.lock().status.candidacy.has_program = self.needs_proof;
        let ranking = worker::ranking(self.setup, self.tag(), self.condition);
        let mut lookout = None;
        if let Some(ranking) = ranking.clone() {
            if ranking.service.is_some() {
                wrapper.lock().status.candidacy = ranking.candidacy();
            }
            let shared = wrapper.clone();
            let look = move |host: &SimHost, client| worker::answer_looks(host, client, &ranking, &shared);
            lookout = Some(self.spawn(env, endpoints.clone(), look));
        }
        self.wrappers.push(wrapper.clone());
        let mut reporter = None;
        if wrapper.lock().facts.has_reporter {
            let shared = wrapper.clone();
            let report = move |host: &SimHost, client| keep_reporting(host, client, service, &shared);
            reporter = Some(self.spawn(env, endpoints.clone(), report));
        }

        let shared = wrapper.clone();
        let setup = self.setup;
        let main = self.spawn(env, endpoints, move |host, client| {
            if service == Service::Job {
                job::call(host, client, &shared);
            } else {
                worker::serve(host, client, setup, ranking.as_ref(), &shared);
            }
            shared.lock().begin_exit(host.true_time());
        });
        self.processes.push(Process { wrapper, main: Some(main), reporter, lookout });
    }

    /// Starts a command of the operator, and returns its process.
    pub(super) fn start_order(&mut self, env: &mut Env, order: Order) -> Shared<Wrapper> {
        env.trace(|| format!("{} starts {order:?}", self.name()));
        let wrapper = Shared::new(Wrapper::new(env.now, self.service, self.condition));
        let shared = wrapper.clone();
        let endpoints = self.shuffled_endpoints(env);
        let main = self.spawn(env, endpoints, move |host, client| {
            operate(host, client, order, &shared);
            shared.lock().begin_exit(host.true_time());
        });
        self.processes.push(Process {
            wrapper: wrapper.clone(),
            main: Some(main),
            reporter: None,
            lookout: None,
        });
        self.alarm.set(env, env.now);
        wrapper
    }

    fn shuffled_endpoints(&mut self, env: &Env) -> Vec<String> {
        let mut endpoints: Vec<_> =
            (0..env.plan.nodes).map(|node| format!("{}:2", address_of(node))).collect();
        self.rng.shuffle(&mut endpoints);
        endpoints
    }

    fn spawn(
        &mut self,
        env: &Env,
        endpoints: Vec<String>,
        work: impl FnOnce(&SimHost, Client) + Send + 'static,
    ) -> ClientProcess {
        let state = ProcessState {
            now: env.now,
            nodes: env.plan.nodes,
            tag: self.tag(),
            // All threads of a host have the same tag, and must not draw the same numbers.
            random_count: self.rng.u64(..u64::MAX / 2),
            signal_at: u64::MAX,
            send_buffer_bytes: 1 << 20,
            ..ProcessState::default()
        };
        ClientProcess::start(state, move |host| {
            let setup = ClientSetup { endpoints, timeout: TIMEOUT, ..ClientSetup::default() };
            work(host, Client::new(Arc::new(host.clone()), setup).expect("the endpoints are valid"));
        })
    }

    fn advance(&mut self, env: &mut Env, mut process: Process) {
        let before = process.wrapper.lock().status.clone();
        process.wrapper.lock().handle_signal(env.now);
        if !process.wrapper.lock().status.has_exited() {
            self.advance_thread(env, &mut process.main);
        }
        if let Some(reporter) = &process.reporter
            && process.wrapper.lock().status != before
        {
            reporter.state.lock().signal_at = env.now;
        }
        self.advance_thread(env, &mut process.reporter);
        if let Some(lookout) = &process.lookout
            && process.wrapper.lock().is_look_due
        {
            lookout.state.lock().signal_at = env.now;
        }
        self.advance_thread(env, &mut process.lookout);

        let has_exited = process.wrapper.lock().status.has_exited();
        if has_exited && process.reporter.is_none() {
            self.end(env, process);
        } else if process.wrapper.lock().exit_by <= env.now {
            env.mark(Mark::ExitLeftReportBehind);
            self.end(env, process);
        } else {
            self.processes.push(process);
        }
    }

    fn advance_thread(&mut self, env: &mut Env, slot: &mut Option<ClientProcess>) {
        let Some(thread) = slot else { return };
        if matches!(thread.last_yield, Yield::Waits { .. }) && thread.ready_at() <= env.now {
            thread.resume(env.now);
        }

        for report in take(&mut thread.state.lock().reports) {
            match report {
                Report::Mark(mark) => env.mark(mark),
                Report::Error(text) => env.trace(|| format!("{} fails: {text}", self.name())),
                _ => {}
            }
        }
        for buffers in take(&mut thread.state.lock().dialled) {
            let mut link = Link::dial(env, env.plan.nodes + self.user, buffers);
            if self.rng.u32(..100) < self.link_fault_percent {
                link.plan_fault(&mut self.rng);
            }
            self.links.push(link);
        }
        match &thread.last_yield {
            Yield::Waits { .. } | Yield::FallsAsleep => {}
            Yield::Exited => *slot = None,
            Yield::Panicked(failure) => failure.clone().resume(&format!("client{}", self.user)),
        }
    }

    fn end(&mut self, env: &Env, process: Process) {
        process.main.into_iter().chain(process.reporter).chain(process.lookout).for_each(ClientProcess::kill);
        let facts = &mut process.wrapper.lock().facts;
        facts.end_run(env.now, Outcome::Killed);
        facts.changed_at = env.now;
        env.trace(|| format!("{} ends: {facts:?}", self.name()));
        if self.service == Service::Worker {
            self.next_start_at = env.now + RESTART_US;
        }
    }
}
