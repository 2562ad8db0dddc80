//! The host of a real client, as the simulator drives it: one process after the other, their links, and their faults.

use std::mem::take;
use std::ops::Range;

use fastrand::Rng;

use super::ClientChecks;
use super::host::{ProcessState, Yield};
use super::jobs::Workload;
use super::links::Link;
use super::process::ClientProcess;
use super::report::Report;
use super::rollout::Flaw;
use super::watch_checks::WatchCheck;
use crate::checks::record::FIRST_CLIENT_TAG;
use crate::cluster::env::{Env, Event};
use crate::cluster::sockets::client_address;
use crate::runner::marks::Mark;
use crate::runner::plan::{Plan, exponential, stream};
use crate::workloads::alarm::Alarm;

/// No host makes more calls in one run.
const TAGS_PER_HOST: u64 = 100_000;

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Machine {
    index: usize,
    host: usize,
    rng: Rng,
    pub(super) alarm: Alarm,
    pub(super) workload: Workload,
    pub(super) jobs_left: u32,
    next_job_at: u64,
    pub(super) process: Option<ClientProcess>,
    links: Vec<Link>,
    /// In this time no byte reaches or leaves the host.
    outage: Range<u64>,
    sleeps_until: u64,
    /// The tag of the latest call, and the last entry when it began.
    tag: u64,
    begun_at_revision: u64,
    pub(super) watch: Option<WatchCheck>,
}

impl Machine {
    pub(super) fn new(number: usize, plan: &Plan) -> Machine {
        let mut rng = stream(plan.seed, 12_000 + number as u64);
        let index = plan.first_real_client() + number;
        let workload = Workload::new(number, plan);
        let jobs_left = if workload.has_services() { 50 } else { rng.u32(5..=15) };
        Machine {
            index,
            host: plan.nodes + index,
            alarm: Alarm::new(index),
            workload,
            jobs_left,
            next_job_at: rng.u64(..=plan.unit() * 4),
            process: None,
            links: Vec::new(),
            outage: 0..0,
            sleeps_until: 0,
            tag: FIRST_CLIENT_TAG + number as u64 * TAGS_PER_HOST,
            begun_at_revision: 0,
            watch: None,
            rng,
        }
    }

    /// Whether it has a process that is not in a long sleep.
    pub(super) fn is_running(&self) -> bool {
        self.process.is_some() && self.sleeps_until < u64::MAX
    }

    pub(super) fn is_awake(&self, env: &Env) -> bool {
        self.process.is_some() && self.sleeps_until <= env.now
    }

    /// Does everything that is due now.
    pub(super) fn act(&mut self, env: &mut Env, checks: &mut ClientChecks) {
        drop(env.network.borrow_mut().take_ready(self.host));
        if self.process.is_none() && self.jobs_left > 0 && self.next_job_at <= env.now {
            self.jobs_left -= 1;
            self.start_job(env, checks);
        }

        if let Some(server) = &self.workload.server
            && !self.outage.contains(&env.now)
        {
            server.lock().advance_watch(env);
        }
        self.advance_links(env);
        while self.process_due_at(env) <= env.now {
            self.run_process(env, checks);
            self.advance_links(env);
        }
        self.set_alarm(env);
    }

    fn set_alarm(&mut self, env: &mut Env) {
        let links_due = self.links.iter().filter_map(|link| link.due_at(env.now));
        let mut at = links_due.fold(self.process_due_at(env), u64::min);
        if self.process.is_none() && self.jobs_left > 0 {
            at = at.min(self.next_job_at);
        }
        if self.outage.contains(&env.now) {
            at = at.min(self.outage.end);
        }
        if at < u64::MAX {
            self.alarm.set(env, at);
        }
    }

    fn process_due_at(&self, env: &Env) -> u64 {
        let Some(process) = &self.process else { return u64::MAX };
        // Unlike the time of events, that of a process includes what was skipped.
        let left = process.ready_at().min(process.killed_at()).saturating_sub(env.checks.record.ttls.now);
        self.sleeps_until.max(env.now + left)
    }

    fn advance_links(&mut self, env: &mut Env) {
        let flaw = self.flaw();
        if !self.outage.contains(&env.now) && flaw != Some(Flaw::DropsAll) {
            self.links.retain_mut(|link| link.advance(env, flaw != Some(Flaw::DropsReplies)));
        }
    }

    /// The flaw of the change that this host tries.
    fn flaw(&self) -> Option<Flaw> {
        self.workload.server.as_ref()?.lock().flaw()
    }

    fn is_drawn(&mut self, percent: u32) -> bool {
        self.rng.u32(..100) < percent
    }

    fn start_job(&mut self, env: &mut Env, checks: &mut ClientChecks) {
        let job = self.workload.draw_job(&mut self.rng, env);
        env.trace(|| format!("client{} starts {job:?}", self.index));
        let now = env.checks.record.ttls.now;
        let mut state = ProcessState {
            now,
            nodes: env.plan.nodes,
            tag: self.tag,
            signal_at: now.saturating_add(job.signal_after_us),
            is_calm: env.checks.is_calm,
            send_buffer_bytes: if self.is_drawn(10) { 50 } else { 1 << 20 },
            ..ProcessState::default()
        };

        if self.is_drawn(self.workload.sleep_percent) {
            let is_long = self.workload.has_services();
            let choices = if is_long { [100, 1_000, 3_000, 10_000] } else { [50, 100, 300, 1_000] };
            let calls_max = choices[self.rng.usize(..4)];
            state.sleeps_after = Some(self.rng.u32(..calls_max));
        }
        if self.is_drawn(self.workload.outage_percent) {
            let start = env.now + exponential(&mut self.rng, self.workload.ttl_us / 2);
            self.outage = start..start + exponential(&mut self.rng, self.workload.ttl_us);
            env.trace(|| format!("client{} is cut off during {:?} us", self.index, self.outage));
        }

        let site = self.workload.site.clone();
        let server = self.workload.server.clone();
        self.process = Some(ClientProcess::start(state, move |host| job.run(host, site, server)));
        self.handle_yield(env, checks);
    }

    fn run_process(&mut self, env: &mut Env, checks: &mut ClientChecks) {
        let now = env.checks.record.ttls.now;
        if let Some(site) = &self.workload.site {
            site.resume(now);
        }
        if let Some(process) = self.process.take_if(|process| process.killed_at() <= now) {
            process.kill();
            return self.end_job(env);
        }

        self.process.as_mut().expect("it is due").resume(now);
        self.handle_yield(env, checks);
    }

    fn handle_yield(&mut self, env: &mut Env, checks: &mut ClientChecks) {
        let state = self.process.as_ref().expect("it has just run").state.clone();
        let mut state = state.lock();
        env.note(u64::from(state.calls_at_once));
        for report in take(&mut state.reports) {
            self.check_report(env, checks, report);
        }
        if self.flaw() == Some(Flaw::DropsNewConnections) {
            state.dialled.clear();
        }
        for buffers in take(&mut state.dialled) {
            let mut link = Link::dial(env, self.host, buffers);
            if self.workload.loses_replies {
                link.plan_lost_reply(&mut self.rng);
            } else if self.is_drawn(self.workload.link_fault_percent) {
                link.plan_fault(&mut self.rng);
            } else if self.watch.is_some() && !env.checks.is_calm && self.is_drawn(70) {
                link.plan_stream_cut(&mut self.rng);
            }
            self.links.push(link);
        }

        match &self.process.as_ref().expect("it has just run").last_yield {
            Yield::Waits { .. } => {}
            Yield::FallsAsleep => self.fall_asleep(env),
            Yield::Exited => self.end_job(env),
            Yield::Panicked(failure) => failure.clone().resume(&format!("client{}", self.index)),
        }
    }

    fn end_job(&mut self, env: &Env) {
        env.trace(|| format!("client{} exits", self.index));
        self.process = None;
        self.watch = None;
        if let Some(site) = &self.workload.site {
            site.on_process_ended(env.checks.record.ttls.now);
        }
        self.next_job_at = env.now + 1 + exponential(&mut self.rng, self.workload.ttl_us / 10);
    }

    fn fall_asleep(&mut self, env: &mut Env) {
        env.trace(|| format!("client{} falls asleep", self.index));
        if self.workload.sleeps_long {
            self.sleeps_until = u64::MAX;
            return;
        }

        let duration = 1 + exponential(&mut self.rng, self.workload.ttl_us);
        env.mark(if duration > self.workload.ttl_us {
            Mark::ClientSleptBeyondTtl
        } else {
            Mark::ClientSlept
        });
        self.sleeps_until = env.now + duration;
        // Otherwise only the process is stopped, and the kernel goes on.
        if self.rng.bool() {
            env.network.borrow_mut().suspend(self.host, self.sleeps_until);
            env.schedule(self.sleeps_until, Event::Awake);
            if let Some(site) = &self.workload.site {
                site.suspend(env.checks.record.ttls.now);
            }
        }
    }

    fn check_report(&mut self, env: &mut Env, checks: &mut ClientChecks, report: Report) {
        env.trace(|| format!("client{} reports {report:?}", self.index));
        let record = &mut env.checks.record;
        match report {
            Report::Mark(mark) => env.mark(mark),
            Report::Drew(random) => checks.writes.on_random(self.tag, random),
            Report::Error(text) => env.note(u64::from(crc32c::crc32c(text.as_bytes()))),
            Report::Begins { tag } => {
                self.tag = tag;
                self.begun_at_revision = record.len();
                record.ttls.on_ask(tag);
                record.writers.on_sent(tag, client_address(self.host).to_string());
            }
            Report::Read { key, value } => {
                let value_at = |revision| record.model.at(&key, revision).map(|content| &*content.value);
                let mut during = self.begun_at_revision..=record.len();
                let is_true = during.any(|revision| value_at(revision) == value.as_deref());
                assert!(is_true, "a client reads {value:?}, which {key} did not have during the call");
                env.mark(Mark::ClientRead);
            }
            Report::Wrote(result) => checks.writes.on_result(env, self.tag, result),
            Report::Key(key, claim) => checks.locks.on_claim(env, self.tag, key, claim),
            Report::Watches { subject, since } => self.watch = Some(WatchCheck::new(env, subject, since)),
            Report::Watch(report) => {
                if let Some(watch) = &mut self.watch {
                    watch.on_report(env, report);
                }
            }
            Report::Push(end) => end.check(env, self.begun_at_revision),
            Report::Once(event) => checks.once.on_event(env, self.tag, event),
            Report::Failover(report) => {
                let site = self.workload.site.as_ref().expect("a run with this report has sites");
                checks.failover.on_report(env, &mut checks.locks, site, self.tag, report);
            }
            Report::Rollout(report) => checks.rollout.on_report(env, self.index, report),
        }
    }

    pub(super) fn end_sleep(&mut self, env: &mut Env) {
        self.sleeps_until = 0;
        self.alarm.set(env, env.now);
    }

    /// Ends the faults of this host. It starts no further job.
    pub(super) fn calm_down(&mut self, env: &mut Env) {
        self.jobs_left = 0;
        self.workload.link_fault_percent = 0;
        self.workload.loses_replies = false;
        self.outage = 0..0;
        self.sleeps_until = 0;
        self.links.iter_mut().for_each(Link::heal);
        if let Some(site) = &self.workload.site {
            site.calm_down();
        }
        if let Some(process) = &self.process {
            process.state.lock().sleeps_after = None;
        }
        self.alarm.set(env, env.now);
    }

    /// After [`Machine::calm_down`]: its process goes on, and is started again if a bad change kills it.
    pub(super) fn keep_running(&mut self, env: &Env) {
        self.jobs_left = u32::MAX;
        self.workload.sleep_percent = 0;
        self.workload.outage_percent = 0;

        let Some(process) = &self.process else { return };
        let mut state = process.state.lock();
        state.is_calm = true;
        if env.checks.record.ttls.now < state.signal_at {
            state.signal_at = u64::MAX;
        }
    }

    /// Interrupts the process after this time at the latest.
    pub(super) fn signal(&mut self, env: &mut Env, after_us: u64) {
        let Some(process) = &self.process else { return };
        let at = env.checks.record.ttls.now + after_us;
        let mut state = process.state.lock();
        if at < state.signal_at {
            state.signal_at = at;
            self.alarm.set(env, env.now);
        }
    }

    pub(super) fn reset_links(&mut self, env: &Env) {
        for link in self.links.drain(..) {
            link.reset(env);
        }
    }
}
