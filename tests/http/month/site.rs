//! Three hosts with the manual's services, and a monitor. Times are in seconds.
//!
//! Cron calls `report` at 03:00, and `sync` each hour with `--until-success`. Both are to run once a day.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keva::client::host::Host as _;
use keva::common::services::{Kind, Reason, ServiceState, Verdict, judge};

use super::store::{SharedStore, System};
use super::wrapper::{Conditions, ENDLESS, Run, Wrapper};

pub(super) const MINUTE: u64 = 60;
pub(super) const HOUR: u64 = 60 * MINUTE;
pub(super) const DAY: u64 = 24 * HOUR;
pub(super) const LIMIT: u64 = 26 * HOUR;
/// A problem that lasts this long is an alarm.
pub(super) const MONITOR_WAIT: u64 = 4 * MINUTE;
/// The reporter of a crash loop holds a change back for a minute.
const SETTLING_TIME: u64 = 70;

const DAEMONS: [(&str, Kind); 3] = [("address", Kind::Lock), ("worker", Kind::Lock), ("nginx", Kind::Pull)];
pub(super) const WELL: Conditions = Conditions {
    is_on: true,
    answers: true,
    lacks_programs: false,
    is_outdated: false,
    has_crontab: true,
    worker: ENDLESS,
    job: Run(10 * MINUTE, 0),
};

pub(super) struct Site {
    pub(super) store: SharedStore,
    pub(super) hosts: [Conditions; 3],
    pub(super) report_hour: u64,
    /// How long a change needs until it is stored.
    pub(super) sync_time: u64,
    /// The first verdict of each service that has caused an alarm.
    pub(super) alarms: BTreeMap<String, Verdict>,
    /// Each process, with the time at which its status last changed.
    processes: Vec<(Wrapper, u64)>,
    process_count: u32,
    /// The jobs whose key exists, with their days.
    taken: BTreeSet<(&'static str, u64)>,
    not_ok_since: BTreeMap<String, u64>,
    changed_at: u64,
}

impl Site {
    /// The site at noon of its first day, when both jobs have run.
    pub(super) fn new() -> Site {
        let mut site = Site {
            store: SharedStore::default(),
            hosts: [WELL; 3],
            report_hour: 3,
            sync_time: 0,
            alarms: BTreeMap::new(),
            processes: Vec::new(),
            process_count: 0,
            taken: BTreeSet::new(),
            not_ok_since: BTreeMap::new(),
            changed_at: 0,
        };
        site.run(12 * HOUR);
        site.alarms.clear();
        site
    }

    pub(super) fn now(&self) -> u64 {
        self.store.get().now
    }

    pub(super) fn verdicts(&self) -> Vec<Verdict> {
        let names = ["address", "nginx", "report", "sync", "worker"].map(String::from);
        judge(&*self.store.get(), &BTreeSet::from(names)).services
    }

    /// The host that runs the command of this service.
    pub(super) fn active(&self, service: &str) -> usize {
        let mut wrappers = self.processes.iter().map(|(wrapper, _)| wrapper);
        wrappers.find(|it| it.service == service && it.started_at.is_some()).expect("it runs").system.host
    }

    /// Stops all processes of a host in order. Its units start again if the host stays on.
    pub(super) fn stop_units(&mut self, host: usize) {
        let now = self.now();
        for (wrapper, changed_at) in self.processes.iter_mut().filter(|(it, _)| it.system.host == host) {
            wrapper.exit(Reason::Signal);
            *changed_at = now;
        }
        self.run(self.sync_time + 1);
    }

    /// Runs until the next time that the clock shows this time of day.
    pub(super) fn run_until(&mut self, time: u64) {
        self.run(DAY - (self.now() + DAY - time) % DAY);
    }

    pub(super) fn run(&mut self, seconds: u64) {
        let end = self.now() + seconds;
        self.changed_at = self.now();
        while self.now() < end {
            let now = self.now();
            self.start_processes(now);
            self.advance_processes(now);
            self.monitor(now);

            let may_crash = self.hosts.iter().any(|host| host.worker != ENDLESS);
            let is_busy = may_crash || now - self.changed_at <= SETTLING_TIME;
            self.store.get().now =
                if is_busy { now + 1 } else { end.min((now + 1).next_multiple_of(MINUTE)) };
        }
    }

    fn start(&mut self, service: &'static str, kind: Kind, host: usize) -> &mut Wrapper {
        self.process_count += 1;
        self.changed_at = self.now();
        let system = System { store: self.store.clone(), host, process_id: self.process_count };
        &mut self.processes.push_mut((Wrapper::start(service, kind, system), self.changed_at)).0
    }

    /// Does the work of systemd and of cron.
    fn start_processes(&mut self, now: u64) {
        for (host, conditions) in self.hosts.into_iter().enumerate().filter(|(_, it)| it.is_on) {
            for (service, kind) in DAEMONS {
                if !self.processes.iter().any(|(it, _)| it.system.host == host && it.service == service) {
                    self.start(service, kind, host);
                }
            }
            if conditions.has_crontab && now.is_multiple_of(HOUR) {
                self.call("sync", host);
            }
            if conditions.has_crontab && now % DAY == self.report_hour * HOUR {
                self.call("report", host);
            }
        }
    }

    fn call(&mut self, job: &'static str, host: usize) {
        let now = self.now();
        let is_first = self.taken.insert((job, now / DAY));
        let lacks_program = self.hosts[host].lacks_programs;
        let wrapper = self.start(job, Kind::Once, host);
        wrapper.status.lacks_program = lacks_program;
        wrapper.started_at = if is_first { Some(now) } else { None };

        // The time of the start also serves as the revision of the job's key.
        let period = format!("{:02}", now / DAY);
        wrapper.status.call(wrapper.system.now(), &period, Duration::from_secs(LIMIT), wrapper.started_at);
        if !is_first {
            wrapper.status.exit();
        }
    }

    fn advance_processes(&mut self, now: u64) {
        for (mut wrapper, mut changed_at) in std::mem::take(&mut self.processes) {
            let conditions = self.hosts[wrapper.system.host];
            if !conditions.is_on {
                wrapper.vanish();
                continue;
            }

            let before = wrapper.status.clone();
            if !before.has_exited()
                && wrapper.advance(conditions).is_some_and(|code| code != 0)
                && wrapper.service == "sync"
            {
                self.taken.remove(&("sync", now / DAY));
            }
            if wrapper.status != before {
                changed_at = now;
                self.changed_at = now;
            }

            // Nothing expires here, so the rounds that only renew are left out.
            if [self.sync_time, SETTLING_TIME].contains(&(now - changed_at)) {
                wrapper.report();
                if wrapper.status.has_exited() {
                    wrapper.vanish();
                    continue;
                }
            }
            self.processes.push((wrapper, changed_at));
        }
    }

    /// Asks after each change and each half hour, and often while it waits for the end of a problem.
    fn monitor(&mut self, now: u64) {
        let waits = self.not_ok_since.keys().any(|name| !self.alarms.contains_key(name));
        let interval = if waits { 10 } else { 30 * MINUTE };
        if !now.is_multiple_of(interval) && now != self.changed_at + self.sync_time {
            return;
        }

        for verdict in self.verdicts() {
            if verdict.state == ServiceState::Ok {
                self.not_ok_since.remove(&verdict.name);
            } else if now - *self.not_ok_since.entry(verdict.name.clone()).or_insert(now) >= MONITOR_WAIT {
                self.alarms.entry(verdict.name.clone()).or_insert(verdict);
            }
        }
    }
}
