//! One `keva` process with `--service`: it tells a real reporter what its command does.

use std::sync::Arc;
use std::time::Duration;

use keva::client::host::Host as _;
use keva::client::lock::LockKey;
use keva::client::{Client, ClientSetup};
use keva::common::services::{Kind, Reason, ReportedState};
use keva::tools::reporting::rules::{OwnStatus, Reporter, Round};

use super::store::System;

/// What works on one host.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conditions {
    pub(super) is_on: bool,
    /// The web server passes the checks of `address` and `nginx`.
    pub(super) answers: bool,
    pub(super) lacks_programs: bool,
    pub(super) is_outdated: bool,
    pub(super) has_crontab: bool,
    pub(super) worker: Run,
    pub(super) job: Run,
}

/// After how many seconds a command exits, and with which code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Run(pub(super) u64, pub(super) u8);

pub(super) const ENDLESS: Run = Run(u64::MAX, 0);

pub(super) struct Wrapper {
    pub(super) service: &'static str,
    pub(super) system: Arc<System>,
    pub(super) status: OwnStatus,
    /// When its command has started.
    pub(super) started_at: Option<u64>,
    lock: LockKey,
    client: Client,
    reporter: Reporter,
}

impl Wrapper {
    pub(super) fn start(service: &'static str, kind: Kind, system: System) -> Wrapper {
        let system = Arc::new(system);
        let timeout = Duration::from_secs(15);
        let endpoints = vec!["192.0.2.1".into(), "192.0.2.2".into()];
        let setup = ClientSetup { endpoints, access_path: None, access: None, timeout };
        Wrapper {
            service,
            status: OwnStatus::new(system.now(), kind, service != "address"),
            started_at: None,
            lock: LockKey::new(&*system, service, timeout),
            client: Client::new(system.clone(), setup).expect("a valid endpoint"),
            reporter: Reporter::new(&*system, service),
            system,
        }
    }

    /// Does what is due. Returns the exit code if the command has just exited.
    pub(super) fn advance(&mut self, conditions: Conditions) -> Option<u8> {
        let now = self.system.now();
        self.status.lacks_program = conditions.lacks_programs && self.service != "address";
        match self.service {
            "nginx" if !conditions.answers => self.status.set(now, ReportedState::Sick(Reason::CheckFailed)),
            "nginx" if conditions.is_outdated => {
                self.status.set(now, ReportedState::Outdated(Reason::RolloutStopped));
            }
            "nginx" => self.status.set(now, ReportedState::Active),
            "address" if !conditions.answers => {
                self.status.fall_sick(now, Reason::CheckFailed);
                self.leave_queue();
            }
            "address" => self.wait_for_lock(),
            "worker" => {
                self.wait_for_lock();
                return self.exit_after(conditions.worker);
            }
            _ => return self.exit_after(conditions.job),
        }
        None
    }

    fn exit_after(&mut self, Run(seconds, code): Run) -> Option<u8> {
        if self.system.store.get().now - self.started_at? < seconds {
            return None;
        }
        self.exit(Reason::Exited { code });
        Some(code)
    }

    fn wait_for_lock(&mut self) {
        let now = self.system.now();
        let mut store = self.system.store.get();
        let queue = store.queues.entry(self.service.to_owned()).or_default();
        if !queue.contains(&self.lock.value) {
            queue.push(self.lock.value.clone());
            self.status.join(now, &self.lock);
        } else if queue[0] == self.lock.value {
            self.started_at.get_or_insert(now.0.as_secs());
            self.status.set(now, ReportedState::Active);
        }
    }

    fn leave_queue(&mut self) {
        self.started_at = None;
        for queue in self.system.store.get().queues.values_mut() {
            queue.retain(|value| *value != self.lock.value);
        }
    }

    pub(super) fn exit(&mut self, reason: Reason) {
        self.status.end(self.system.now(), reason);
        self.status.exit();
        self.leave_queue();
    }

    /// Runs the reporter until it pauses.
    pub(super) fn report(&mut self) {
        let status = || self.status.clone();
        while self.reporter.advance(&mut self.client.call(), &status).expect("the store answers")
            == Round::Again
        {}
    }

    /// Ends the process. Its lock and its report expire.
    pub(super) fn vanish(mut self) {
        self.leave_queue();
        let own = format!(":{}:", self.system.process_id);
        self.system.store.get().keys.retain(|key, _| !key.contains(&own));
    }
}
