//! What one seed decides: the cluster's shape, the load, which kinds of faults happen and how often.
//!
//! Each kind of fault has its own random stream, so switching one kind off leaves the others unchanged. Shrinking
//! depends on that.

use std::fmt;

use fastrand::Rng;
use keva::common::limits::{
    BACKUP_PIECE_BYTES, HEARTBEATS_PER_ELECTION_TIMEOUT, SNAPSHOT_SLICE_BYTES, VALUE_BYTES_DEFAULT,
};
use keva::node::raft::members::HEARTBEAT_INTERVAL_MS_MAX;
use keva::node::server::setup::{LIST_PAUSE_TIMEOUTS, LONE_PAUSE_MS};

use crate::faults::{LONG, LONG_RUN_US};
pub(crate) use crate::runner::classes::{Class, Classes, DUTIES};
pub(crate) use crate::runner::overrides::Overrides;

/// Time for a claim, and for the holder's next read of the line.
const FAILOVER_RUN_US: u64 = 15_000_000;
/// Time for several turns that expire.
const ROLLOUT_RUN_US: u64 = 40_000_000;
/// Services are observed for minutes, in which heartbeats are most of the work.
const SERVICES_ELECTION_MS: u64 = 1_000;
const SERVICES_RUN_US: u64 = 25_000_000;
/// No run writes this much, so its nodes take no snapshot for the size of their logs.
pub(crate) const NO_SNAPSHOT_LOG_BYTES: u64 = 1 << 40;

/// One run. Times are in microseconds unless they say otherwise.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) nodes: usize,
    /// How many nodes start at the beginning, and found the cluster.
    pub(crate) founders: usize,
    /// The read-only node, if there is one.
    pub(crate) read_only: Option<usize>,
    /// The nodes with `leads = false`.
    pub(crate) tiebreakers: Vec<usize>,
    pub(crate) users: usize,
    pub(crate) keys: u32,
    /// Operations of all users together, at most.
    pub(crate) operations: u32,
    pub(crate) classes: Classes,
    pub(crate) election_ms: u64,
    pub(crate) heartbeat_ms: u64,
    /// The timeout of requests.
    pub(crate) timeout_ms: u64,
    /// How many requests of one user may be in flight.
    pub(crate) pipeline: usize,
    /// The mean time between two requests of a user.
    pub(crate) think: u64,
    /// The end of the time with faults.
    pub(crate) duration: u64,
    /// The minimum and mean one-way delay.
    pub(crate) delay_min: u64,
    pub(crate) delay_mean: u64,
    /// This and the next two are probabilities per chunk, in units of 1/65,536.
    pub(crate) loss: u32,
    pub(crate) reset: u32,
    pub(crate) cut: u32,
    /// Bytes that a socket holds.
    pub(crate) capacity: usize,
    /// Average time between two faults of a kind.
    pub(crate) fault_interval: u64,
    /// How long a sync takes, on average.
    pub(crate) sync_mean: u64,
    pub(crate) segment_bytes: usize,
    /// The log must grow by at least this many bytes before a snapshot is taken.
    pub(crate) snapshot_log_bytes: u64,
    pub(crate) log_margin_bytes: u64,
    /// Bytes of a snapshot that are written in one turn.
    pub(crate) slice_bytes: usize,
    /// Percentages of reads and of unconditional writes. The rest are conditional writes and deletes.
    pub(crate) reads: u32,
    pub(crate) puts: u32,
    /// The percentage of rich requests.
    pub(crate) rich: u32,
    pub(crate) rich_keys: usize,
    /// Clients that watch keys.
    pub(crate) watchers: usize,
    /// Bytes that their sockets hold, at most.
    pub(crate) watcher_capacity: usize,
    /// Bytes of past changes that a node keeps for them.
    pub(crate) recent_changes_bytes: usize,
    /// Longest value.
    pub(crate) value_bytes_max: usize,
    /// Clients that take backups, transfer leadership and remove nodes.
    pub(crate) operators: usize,
    /// Bytes that their sockets hold, at most.
    pub(crate) operator_capacity: usize,
    /// Bytes of a backup that are written at once.
    pub(crate) backup_piece_bytes: usize,
    /// Clients that renew keys and wait in line.
    pub(crate) holders: usize,
    /// Requests of each holder, at most.
    pub(crate) holder_requests: u32,
    /// The mean time between two requests of a holder that has no key.
    pub(crate) holder_pause: u64,
    /// The usual TTL of their keys.
    pub(crate) lease_ms: u64,
    /// The most slots that they ask for.
    pub(crate) slots: u32,
    /// The percentage of their acquisitions that are for a slot, not for a lock.
    pub(crate) slot_requests: u32,
    /// Clients that read the history and forget values.
    pub(crate) auditors: usize,
    /// Requests of each auditor, at most.
    pub(crate) auditor_requests: u32,
    /// Their keys below each of their prefixes.
    pub(crate) audited_keys: u32,
    /// Hosts that run `keva::client`.
    pub(crate) real_clients: usize,
}

/// An independent random stream for each pair of seed and purpose.
pub(crate) fn stream(seed: u64, purpose: u64) -> Rng {
    let mut x = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ purpose.wrapping_mul(0xd1b5_4a32_d192_ed03);
    for _ in 0..2 {
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^= x >> 31;
    }
    Rng::with_seed(x)
}

/// An exponentially distributed number with this mean. It uses only integers, so that all machines get the same result.
pub(crate) fn exponential(rng: &mut Rng, mean: u64) -> u64 {
    // -log2 of a number in (0, 1], in units of 1/65536: exact for powers of two, linear between them.
    let draw = rng.u64(1..=1 << 16);
    let log = u64::from(draw.ilog2());
    let fraction = ((draw << 16) >> log) - (1 << 16);
    let negative_log2 = ((16 - log) << 16) - fraction;
    // Times ln 2.
    (((mean * negative_log2) >> 16) * 45_426) >> 16
}

impl Plan {
    /// The plan of a seed.
    pub(crate) fn new(seed: u64, overrides: &Overrides) -> Plan {
        let mut rng = stream(seed, 1);
        let nodes = [1, 2, 3, 3, 3, 3, 4, 5, 5, 7][rng.usize(..10)];
        let users = rng.usize(1..=8);
        let keys = [1, 2, 3, 5, 10, 20, 50][rng.usize(..7)];
        let operations = rng.u32(60..=500);
        let election_ms = [50, 100, 100, 150, 300][rng.usize(..5)];
        let mut classes = Classes::default();
        // Some seeds have hardly any fault, most a handful, some nearly all.
        let density = rng.u32(20..=180);
        for class in Class::all() {
            // Full disks are hardest with snapshots in several parts.
            let is_bulky = class == Class::LargeSnapshot && classes.has(Class::DiskFull);
            let percent = if is_bulky { 40 } else { class.percent() };
            if stream(seed, 100 + class as u64).u32(..100) * 100 < percent * density {
                classes = classes.with(class);
            }
        }
        if !overrides.only.is_empty() {
            classes = overrides.only.iter().copied().fold(Classes::default(), Classes::with);
        }
        for class in &overrides.with {
            classes = classes.with(*class);
        }
        classes = classes.with_needs_of_real_clients();
        for class in &overrides.without {
            classes = classes.without(*class);
        }
        let nodes = overrides.nodes.unwrap_or(nodes);
        if nodes == 1 {
            classes = classes.without(Class::JoinList);
        }
        // These two exclude other kinds, which may have been asked for.
        for class in [Class::OldCopy, Class::FewOutcomes] {
            let is_named = overrides.with.contains(&class) || overrides.only.contains(&class);
            if !overrides.with.is_empty() && !is_named {
                classes = classes.without(class);
            }
        }
        if classes.has(Class::FewOutcomes) {
            // `keva recover` would apply the log with the real limits.
            let excluded =
                [Class::Survivor, Class::Scripts, Class::Leases, Class::Queues, Class::RealClients];
            classes = excluded
                .into_iter()
                .fold(classes, Classes::without)
                .with(Class::Transactions)
                .with(Class::Retries);
        }
        if classes.has(Class::OldCopy) {
            classes = classes.with(Class::Growth).without(Class::JoinList).without(Class::Survivor);
        }
        let election_ms = if classes.has(Class::Services) { SERVICES_ELECTION_MS } else { election_ms };
        let election_ms = overrides.election_ms.unwrap_or(election_ms);
        // With a shorter timeout, faults would seldom leave time for the pause before the founding.
        let election_ms =
            if classes.has(Class::JoinList) { LONE_PAUSE_MS / LIST_PAUSE_TIMEOUTS } else { election_ms };
        let unit = election_ms * 1000;
        let duration = unit * rng.u64(25..=120);
        let is_long = LONG.into_iter().any(|class| classes.has(class));
        let duration = if is_long { duration.max(LONG_RUN_US) } else { duration };
        let delay_mean = if classes.has(Class::Delay) { rng.u64(unit / 100..=unit / 4) } else { unit / 400 };
        let rate = |class, rng: &mut Rng, high: u32| {
            let rate = rng.u32(high / 20..=high);
            if classes.has(class) { rate } else { 0 }
        };
        let reads = rng.u32(10..=70);
        let (users_final, operations_final) =
            (overrides.users.unwrap_or(users), overrides.operations.unwrap_or(operations));
        let mut plan = Plan {
            seed,
            nodes,
            founders: 0,
            read_only: None,
            tiebreakers: Vec::new(),
            users: users_final,
            keys: overrides.keys.unwrap_or(keys),
            operations: operations_final,
            classes,
            election_ms,
            heartbeat_ms: (election_ms / HEARTBEATS_PER_ELECTION_TIMEOUT).clamp(1, HEARTBEAT_INTERVAL_MS_MAX),
            timeout_ms: election_ms * rng.u64(1..=20),
            pipeline: [1, 1, 2, 4, 8][rng.usize(..5)],
            think: 0,
            duration,
            delay_min: delay_mean / 4,
            delay_mean,
            loss: rate(Class::Loss, &mut rng, 2000),
            reset: rate(Class::Reset, &mut rng, 400),
            cut: rate(Class::Fragmentation, &mut rng, 30_000),
            capacity: 1 << 20,
            fault_interval: unit * rng.u64(1..=25),
            sync_mean: unit / 2000,
            segment_bytes: [8192, 12_288, 16_384, 32_768][rng.usize(..4)],
            snapshot_log_bytes: 0,
            log_margin_bytes: 0,
            slice_bytes: 0,
            reads,
            puts: rng.u32(10..=100 - reads),
            rich: 0,
            rich_keys: 0,
            watchers: 0,
            watcher_capacity: 0,
            recent_changes_bytes: 0,
            value_bytes_max: VALUE_BYTES_DEFAULT,
            operators: 0,
            operator_capacity: 0,
            backup_piece_bytes: 0,
            holders: 0,
            holder_requests: 0,
            holder_pause: 0,
            lease_ms: 0,
            slots: 0,
            slot_requests: 0,
            auditors: 0,
            auditor_requests: 0,
            audited_keys: 0,
            real_clients: 0,
        };
        plan.think = duration * plan.users as u64 / u64::from(plan.operations.max(1)) * 3 / 4;
        // Some runs have faster users.
        plan.think /= [1, 1, 3, 10][rng.usize(..4)];
        let capacity = rng.usize(64..4096);
        if classes.has(Class::SmallBuffers) {
            plan.capacity = capacity;
        }
        let sync_mean = rng.u64(unit / 200..=unit / 4);
        if classes.has(Class::SlowDisk) {
            plan.sync_mean = sync_mean;
        }
        plan.draw_members();
        plan.draw_tiebreakers();
        plan.draw_snapshots();
        plan.draw_load();
        plan.draw_operators();
        plan.draw_holders();
        plan.draw_auditors();
        plan.draw_real_clients();
        plan
    }

    /// Whether no other founder votes.
    pub(crate) fn is_only_founder(&self, node: usize) -> bool {
        (0..self.founders).all(|other| other == node || self.read_only == Some(other))
    }

    fn draw_members(&mut self) {
        let mut rng = stream(self.seed, 10);
        let (founders, read_only) = (rng.usize(1..self.nodes.max(2)), rng.usize(..self.nodes));
        self.founders = if self.classes.has(Class::Growth) { founders } else { self.nodes };
        if self.classes.has(Class::OldCopy) {
            self.founders = 1;
        }
        // On a host of its own, a lone founder would wait for `keva init`. The incident `EmptyMajority` has that case.
        if self.founders == 1 {
            self.classes = self.classes.without(Class::SeparateHosts);
        }
        // The first node must vote, because it may found the cluster alone.
        self.read_only =
            Some(read_only).filter(|read_only| *read_only > 0 && self.classes.has(Class::ReadOnlyNode));

        // A node that founds a cluster alone meets no node of an earlier release.
        if self.is_only_founder(0) {
            self.classes = self.classes.without(Class::Upgrade).without(Class::Level3);
        }
        if self.classes.has(Class::Upgrade) {
            self.classes = self.classes.without(Class::Level3);
        }
    }

    fn draw_tiebreakers(&mut self) {
        if !self.classes.has(Class::Tiebreakers) {
            return;
        }

        let mut rng = stream(self.seed, 30);
        let count = if rng.bool() { 1 } else { rng.usize(1..=self.nodes) };
        self.tiebreakers = rng.choose_multiple(0..self.nodes, count);
    }

    /// Whether this node takes part in early elections.
    pub(crate) fn may_suspect(&self, node: usize) -> bool {
        let mut rng = stream(self.seed, 50);
        let is_mixed = rng.u32(..4) == 0;
        let has_wait_time = is_mixed && node < rng.usize(..self.nodes);
        self.classes.has(Class::EarlyElections) && !has_wait_time
    }

    /// How many outcomes the nodes store, and in how many bytes of memory. `None`: the real limits.
    pub(crate) fn outcome_limits(&self) -> Option<(usize, u64)> {
        if !self.classes.has(Class::FewOutcomes) {
            return None;
        }
        let limits = [(1, u64::MAX), (2, u64::MAX), (5, u64::MAX), (3, 1_000), (50, 0), (50, 1_500)];
        stream(self.seed, 61).choice(limits)
    }

    /// More than half of the nodes that are to vote.
    pub(crate) fn majority(&self) -> usize {
        (self.nodes - usize::from(self.read_only.is_some())) / 2 + 1
    }

    /// Whether there may be no node to transfer leadership to. A cluster that began with one voter, or shrank to one,
    /// gets a second voter only together with a third.
    pub(crate) fn may_have_one_voter(&self) -> bool {
        let moves =
            [Class::Growth, Class::Removals, Class::JoinList].into_iter().any(|it| self.classes.has(it));
        let voters = self.nodes - usize::from(self.read_only.is_some());
        voters == 1 || voters == 2 && moves
    }

    fn draw_operators(&mut self) {
        let mut rng = stream(self.seed, 8);
        let operators = rng.usize(1..=2);
        if DUTIES.into_iter().any(|duty| self.classes.has(duty)) {
            self.operators = operators;
        }
        // Mostly so small that a backup takes many turns, and the state changes meanwhile.
        self.operator_capacity = [100, 100, 1000, 1 << 20][rng.usize(..4)];
        self.backup_piece_bytes = [1, 1, 200, BACKUP_PIECE_BYTES][rng.usize(..4)];
        if self.classes.has(Class::LargeSnapshot) {
            self.operator_capacity = self.operator_capacity.max(64 << 10);
        }
    }

    fn draw_holders(&mut self) {
        let mut rng = stream(self.seed, 14);
        let holders = rng.usize(2..=7);
        if self.classes.has(Class::Leases) || self.classes.has(Class::Queues) {
            self.holders = holders;
        }
        self.holder_requests = (self.operations / 4).max(rng.u32(30..=80).min(self.operations));
        self.holder_pause =
            self.duration / u64::from(self.holder_requests.max(1)) / [1, 3, 10][rng.usize(..3)];
        // Some leases are shorter than an election, and some outlast it.
        self.lease_ms = self.election_ms * [2, 5, 10, 15, 30, 60][rng.usize(..6)] / 10;
        self.slots = rng.u32(1..=3);
        self.slot_requests = [10, 50, 90][rng.usize(..3)];
    }

    /// The number of the first holder among the clients. Users, watchers, operators and the script come before it.
    pub(crate) fn first_holder(&self) -> usize {
        self.users + self.watchers + self.operators + 1
    }

    fn draw_auditors(&mut self) {
        let mut rng = stream(self.seed, 20);
        let auditors = rng.usize(1..=4);
        if self.classes.has(Class::History) {
            self.auditors = auditors;
        }
        self.auditor_requests = rng.u32(40..=100).min(self.operations.max(1));
        self.audited_keys = [1, 3, 10, 30][rng.usize(..4)];
    }

    /// The number of the first auditor among the clients.
    pub(crate) fn first_auditor(&self) -> usize {
        self.first_holder() + self.holders
    }

    fn draw_real_clients(&mut self) {
        if self.classes.has(Class::RealClients) {
            self.real_clients = stream(self.seed, 40).usize(3..=6);
            // The value of a lock must fit.
            self.value_bytes_max = self.value_bytes_max.max(48);
        }
        if self.classes.has(Class::Jobs) {
            // So must the lease of a job.
            self.value_bytes_max = self.value_bytes_max.max(96);
            self.duration = self.duration.max(FAILOVER_RUN_US);
        }
        if self.classes.has(Class::Failover) {
            // So must a claim.
            self.value_bytes_max = self.value_bytes_max.max(64);
            self.duration = self.duration.max(FAILOVER_RUN_US);
        }
        if self.classes.has(Class::Rollout) && self.real_clients > 0 {
            // The author, and three hosts or more.
            self.real_clients = self.real_clients.max(4);
            // The value of `stop` must fit.
            self.value_bytes_max = self.value_bytes_max.max(400);
            self.duration = self.duration.max(ROLLOUT_RUN_US);
        }
        if self.has_services() {
            // The observer, and two units on each host.
            let hosts = if self.classes.has(Class::Moves) { [2, 2, 3, 3, 3, 4] } else { [1, 2, 2, 3, 3, 3] };
            self.real_clients = 1 + 2 * hosts[stream(self.seed, 40).usize(..6)];
            // A record must fit.
            self.value_bytes_max = self.value_bytes_max.max(1024);
            self.duration = SERVICES_RUN_US;
            // These count in election timeouts, which are longer than in other runs.
            self.fault_interval /= 2;
            self.timeout_ms /= 3;
        }
    }

    pub(crate) fn has_services(&self) -> bool {
        self.classes.has(Class::Services) && self.classes.has(Class::RealClients)
    }

    /// The number of the first real client. All other clients come before it.
    pub(crate) fn first_real_client(&self) -> usize {
        self.first_auditor() + self.auditors
    }

    /// Whether the keys of auditors can be written only with a token.
    pub(crate) fn has_private_keys(&self) -> bool {
        self.classes.has(Class::History) && self.classes.has(Class::Scripts)
    }

    fn draw_load(&mut self) {
        let mut rng = stream(self.seed, 7);
        let kinds = [Class::Transactions, Class::Ttls, Class::Retries, Class::Listings];
        let rich = rng.u32(15..=70);
        if kinds.into_iter().any(|kind| self.classes.has(kind)) {
            self.rich = rich;
        }
        self.rich_keys = [1, 2, 4, 4, 8][rng.usize(..5)];
        let watchers = rng.usize(1..=4);
        if self.classes.has(Class::Watches) {
            self.watchers = watchers;
        }
        self.watcher_capacity = [500, 4 << 10, 1 << 20][rng.usize(..3)];
        self.recent_changes_bytes = [200, 1000, 4000, 1 << 20][rng.usize(..4)];
        // A small limit lets appends reach it, unless the run needs large values.
        self.value_bytes_max =
            match self.classes.has(Class::LargeSnapshot) || self.classes.has(Class::LargeValues) {
                true => 80_000,
                false => 24,
            };
    }

    pub(crate) fn takes_snapshots(&self) -> bool {
        self.snapshot_log_bytes < NO_SNAPSHOT_LOG_BYTES
    }

    fn draw_snapshots(&mut self) {
        let mut rng = stream(self.seed, 6);
        self.snapshot_log_bytes = match rng.u32(..8) {
            0 => NO_SNAPSHOT_LOG_BYTES,
            1..=4 => rng.u64(1 << 10..8 << 10),
            _ => rng.u64(8 << 10..64 << 10),
        };
        self.log_margin_bytes = if rng.u32(..3) > 0 { 0 } else { rng.u64(..24 << 10) };
        if rng.bool() {
            self.segment_bytes = 8192;
        }
        self.slice_bytes = [200, 1000, 5000, SNAPSHOT_SLICE_BYTES][rng.usize(..4)];
        if self.classes.has(Class::LargeSnapshot) {
            self.segment_bytes = 32_768;
            self.slice_bytes = self.slice_bytes.max(5000);
            // Large values would block the smallest sockets for all other traffic.
            self.capacity = self.capacity.max(256 << 10);
        }
    }

    /// One election timeout in microseconds: the unit of most durations in a run.
    pub(crate) fn unit(&self) -> u64 {
        self.election_ms * 1000
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let classes: Vec<String> = self.classes.iter().map(|class| class.to_string()).collect();
        write!(
            f,
            "{} nodes, {} of them later, {} users, {} keys, {} operations, T {} ms, timeout {} ms, delay {} us, snapshots after {} bytes, \
             {} ms of faults: {}",
            self.nodes,
            self.nodes - self.founders,
            self.users,
            self.keys,
            self.operations,
            self.election_ms,
            self.timeout_ms,
            self.delay_mean,
            self.snapshot_log_bytes,
            self.duration / 1000,
            classes.join(" ")
        )
    }
}
