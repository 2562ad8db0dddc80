//! What real clients do in a run. A job is what one process does.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use keva::client::{Client, ClientSetup, Error, ErrorKind, Refusal};
use keva::tools::deliver::rules::ROLLOUT_LOCK_TTL;
use keva::tools::duration::LOCK_TTL_MS_MIN;

use super::failover::Site;
use super::host::{CLUSTER_NAME, Shared, SimHost, address_of, micros};
use super::report::{Report, WriteResult};
use super::rollout::Server;
use super::strangers::{FOREIGN_STATUSES, Stranger};
use super::writes::DATA_PREFIX;
use crate::cluster::env::Env;
use crate::runner::classes::Class;
use crate::runner::marks::Mark;
use crate::runner::plan::{Plan, exponential, stream};

/// A timeout that outlasts the long sleep.
const HOUR_MS: u64 = 3_600_000;
/// A rollout must succeed in the end, so its requests need the time to pass a node that is cut off.
const ROLLOUT_TIMEOUT_MS_MIN: u64 = 3_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Writes,
    PutInLine,
    Lock,
    Slot,
    Once,
    PeriodicJob,
    Hold,
    WatchEvents,
    WatchSet,
    Failover,
    Author,
    Follow,
    Push,
    WatchFolder,
}

/// A run has one of these mixes, so that its few clients meet.
const MIXES: [&[Kind]; 6] = [
    &[Kind::Writes, Kind::Writes, Kind::WatchEvents],
    &[Kind::Writes, Kind::Writes, Kind::Writes, Kind::WatchEvents, Kind::WatchSet],
    &[Kind::Lock],
    &[Kind::Slot, Kind::Slot, Kind::Lock],
    &[Kind::Hold, Kind::Hold, Kind::Once, Kind::PutInLine],
    &[Kind::Writes, Kind::PutInLine, Kind::Lock, Kind::Slot, Kind::Once, Kind::Hold, Kind::WatchEvents],
];

/// What the seed decides for all real clients.
#[derive(Debug)]
pub(super) struct Workload {
    kinds: &'static [Kind],
    slots: u32,
    pub(super) ttl_us: u64,
    /// The percentages of jobs with a sleep and with an outage, and that of links with a fault.
    pub(super) sleep_percent: u32,
    pub(super) outage_percent: u32,
    pub(super) link_fault_percent: u32,
    /// A host that falls asleep waits for the final phase to wake it.
    pub(super) sleeps_long: bool,
    /// Every new link loses its reply.
    pub(super) loses_replies: bool,
    /// Set in runs with `Failover`.
    pub(super) site: Option<Site>,
    /// Set in runs with `Rollout`, except for the author.
    pub(super) server: Option<Shared<Server>>,
}

impl Workload {
    pub(super) fn new(number: usize, plan: &Plan) -> Workload {
        let mut rng = stream(plan.seed, 41);
        let mut workload = Workload {
            kinds: MIXES[rng.usize(..MIXES.len())],
            slots: rng.u32(1..=3),
            ttl_us: LOCK_TTL_MS_MIN * [1_000, 1_000, 1_500, 3_000][rng.usize(..4)],
            sleep_percent: [0, 20, 60][rng.usize(..3)],
            outage_percent: [0, 10, 30][rng.usize(..3)],
            link_fault_percent: [0, 15, 40, 80][rng.usize(..4)],
            sleeps_long: false,
            loses_replies: false,
            site: None,
            server: None,
        };
        if plan.classes.has(Class::Jobs) {
            workload.kinds = &[Kind::PeriodicJob];
        }
        if plan.classes.has(Class::Pushes) {
            workload.kinds = if number == 0 { &[Kind::WatchFolder] } else { &[Kind::Push] };
        }
        if plan.classes.has(Class::Failover) {
            let site = Site::new(number, plan);
            workload.kinds = &[Kind::Failover];
            workload.ttl_us = micros(site.scenario.ttl);
            workload.site = Some(site);
        }
        if plan.classes.has(Class::Rollout) {
            workload.prepare_rollout(number, plan);
        }
        workload
    }

    fn prepare_rollout(&mut self, number: usize, plan: &Plan) {
        self.ttl_us = micros(ROLLOUT_LOCK_TTL);
        if number == 0 {
            self.kinds = &[Kind::Author];
            // Without the author, the hosts would have nothing to do.
            self.sleep_percent = 0;
            self.outage_percent = 0;
        } else {
            self.kinds = &[Kind::Follow];
            self.server = Some(Shared::new(Server::new(number, plan)));
        }
    }

    /// Whether its processes run until a signal ends them, and a service manager starts them again.
    pub(super) fn has_services(&self) -> bool {
        matches!(self.kinds, [Kind::Failover | Kind::Author | Kind::Follow])
    }

    /// A final phase runs other jobs on the same host.
    pub(super) fn has_failover_jobs(&self) -> bool {
        self.kinds == [Kind::Failover]
    }

    pub(super) fn prepare_long_sleep(&mut self) {
        self.sleeps_long = true;
        self.sleep_percent = 100;
        self.outage_percent = 0;
        self.link_fault_percent = 70;
    }

    /// A write is retried within one call, and that of a held key also by later calls.
    pub(super) fn prepare_lost_replies(&mut self) {
        self.kinds = &[Kind::Writes, Kind::Hold];
        self.loses_replies = true;
        self.sleeps_long = true;
        self.sleep_percent = 0;
        self.outage_percent = 0;
    }

    pub(super) fn draw_job(&self, rng: &mut Rng, env: &Env) -> Job {
        let kind = self.kinds[rng.usize(..self.kinds.len())];
        let mut timeout_ms = [0, 300, 1_000, 1_000, 3_000, 15_000][rng.usize(..6)];
        if self.sleeps_long && rng.bool() {
            timeout_ms = HOUR_MS;
        }
        if matches!(kind, Kind::Author | Kind::Follow) {
            timeout_ms = timeout_ms.max(ROLLOUT_TIMEOUT_MS_MIN);
        }

        let signal_after_us = match kind {
            Kind::Failover if let Some(site) = &self.site => site.draw_signal_after_us(rng),
            Kind::Follow if !env.checks.is_calm => exponential(rng, 4 * self.ttl_us),
            Kind::Author | Kind::Follow => u64::MAX,
            Kind::WatchEvents | Kind::WatchSet | Kind::WatchFolder => exponential(rng, 4 * self.ttl_us),
            _ if self.sleeps_long || rng.u32(..3) > 0 => u64::MAX,
            // Between two batches.
            Kind::Push => exponential(rng, 50 * env.plan.delay_mean + 10 * env.plan.sync_mean),
            // During the first request.
            _ if rng.bool() => exponential(rng, 6 * env.plan.delay_mean + env.plan.sync_mean),
            _ => exponential(rng, self.ttl_us),
        };

        let mut names: Vec<String> = (0..env.plan.nodes).map(|node| address_of(node).to_string()).collect();
        rng.shuffle(&mut names);
        if rng.u32(..5) == 0 {
            names = vec![CLUSTER_NAME.to_owned()];
        }
        if env.plan.classes.has(Class::ForeignServers) {
            for stranger in Stranger::ALL {
                if rng.u32(..3) > 0 {
                    names.insert(rng.usize(..=names.len()), stranger.address().to_string());
                }
            }
        }
        Job {
            kind,
            endpoints: names.iter().map(|name| format!("{name}:2")).collect(),
            timeout: Duration::from_millis(timeout_ms),
            ttl: Duration::from_micros(self.ttl_us),
            slots: self.slots,
            seed: env.plan.seed,
            revision: env.checks.record.len(),
            signal_after_us,
            stays_healthy: self.loses_replies,
            rng: rng.fork(),
        }
    }
}

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Job {
    kind: Kind,
    endpoints: Vec<String>,
    pub(super) timeout: Duration,
    pub(super) ttl: Duration,
    slots: u32,
    /// That of the run.
    pub(super) seed: u64,
    /// The last entry when it starts.
    pub(super) revision: u64,
    pub(super) signal_after_us: u64,
    /// The command of a held key is healthy until the signal.
    pub(super) stays_healthy: bool,
    pub(super) rng: Rng,
}

impl Job {
    /// Runs on the thread of the process.
    pub(super) fn run(mut self, host: &SimHost, site: Option<Site>, server: Option<Shared<Server>>) {
        let mut state = host.state.lock();
        let mut rng = self.rng.clone();
        state.strangers.status = FOREIGN_STATUSES[rng.usize(..FOREIGN_STATUSES.len())];
        state.strangers.is_restored = rng.bool();
        state.strangers.patience = micros(self.timeout / 2);
        state.strangers.served_at = state.now;
        drop(state);

        let client = &mut self.new_client(host);
        match self.kind {
            Kind::Writes => self.read_and_write(host, client),
            Kind::PutInLine => self.put_queued(host, client),
            Kind::Lock => self.lock(host, client, None),
            Kind::Slot => self.lock(host, client, Some(self.slots)),
            Kind::Once => self.once(host, client),
            Kind::PeriodicJob => self.call_job(host, client),
            Kind::Hold => self.hold(host, client),
            Kind::WatchEvents => self.watch_events(host, client),
            Kind::WatchSet => self.watch_set(host, client, DATA_PREFIX),
            Kind::WatchFolder => self.watch_folder(host, client),
            Kind::Push => self.push(host, client),
            Kind::Author => self.author(host, client),
            Kind::Follow => self.follow(host, client, &server.expect("a host with this job has files")),
            Kind::Failover => self.fail_over(host, client, &site.expect("a run with this job has sites")),
        }
    }

    pub(super) fn new_client(&self, host: &SimHost) -> Client {
        let setup = ClientSetup {
            endpoints: self.endpoints.clone(),
            timeout: self.timeout,
            ..ClientSetup::default()
        };
        Client::new(Arc::new(host.clone()), setup).expect("the endpoints are valid")
    }

    pub(super) fn draw_time(&mut self, mean: Duration) -> Duration {
        Duration::from_micros(exponential(&mut self.rng, micros(mean)))
    }
}

/// What an error says about the effect of its call. No fault excuses the other kinds of errors.
pub(super) fn effect_of(host: &SimHost, error: &Error) -> WriteResult {
    host.report(Report::Error(format!("{:?}: {error}", error.kind)));
    match error.kind {
        ErrorKind::Unknown => WriteResult::Unknown,
        ErrorKind::Refused(Refusal::ConditionFailed) => WriteResult::ConditionFailed,
        ErrorKind::NotApplied
        | ErrorKind::Refused(
            Refusal::Full | Refusal::QueueFull | Refusal::ValueTooLarge | Refusal::OtherCluster,
        ) => WriteResult::NotApplied,
        ErrorKind::NeedsUpgrade => {
            host.mark(Mark::ClientNeedsUpgrade);
            WriteResult::NotApplied
        }
        ErrorKind::Refused(_) | ErrorKind::BadReply => panic!("a valid call fails with {error:?}"),
    }
}
