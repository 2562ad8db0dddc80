//! A simulated host with its disk and clock, and the process that may run on it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use fastrand::Rng;
use keva::common::config::{
    AccessSettings, Config, LimitSettings, NodeConfig, Rights, StorageSettings, TokenSettings,
};
use keva::common::limits::ADDRESS_UNKNOWN;
use keva::common::secrets::TokenHash;
use keva::common::util::time::Millis;
use keva::node::kv::attribution::TIME_S_MAX;
use keva::node::kv::store::Store;
use keva::node::raft::members::Configuration;
use keva::node::raft::storage::lost_entry;
use keva::node::raft::types::{ClusterId, Index, NodeId, ProcessId, Term};
use keva::node::replica::io::{NodeStorage, StorageError, Ticket};
use keva::node::replica::recover::found;
use keva::node::server::{BatchSizes, NodeSetup};
use keva::node::storage::{LogStorage, RecoveryReport, StorageOptions};

use crate::checks::Harm;
use crate::checks::waits::Shape;
use crate::checks::writers::{ADMINISTRATOR, OWNERS, PUBLIC_PREFIXES};
use crate::cluster::env::Env;
use crate::cluster::sockets::HostNetwork;
use crate::faults::resends::Forwarded;
use crate::runner::plan::{Class, Plan, stream};
use crate::runner::situations::Observations;
use support::memory_storage::memory_use;
use support::sim_disk::SimDisk;
use support::storage_fixture::SimStorage;

/// Where every node listens for the others.
const KEVA_PORT: u16 = 1;
/// How long a turn takes at least.
pub(crate) const TURN_US: u64 = 30;
/// The speed of the slowest clock, in thousandths of true time.
pub(crate) const CLOCK_RATE_MIN: u64 = 800;

/// Why a process ends in the middle of a turn.
#[derive(Debug)]
pub(crate) enum Halt {
    /// The storage failed, so the node must send nothing more.
    Storage(StorageError),
    /// It was killed.
    Killed,
    /// It stopped because it was asked to.
    Stopped,
}

impl From<StorageError> for Halt {
    fn from(error: StorageError) -> Halt {
        Halt::Storage(error)
    }
}

/// A host's monotonic clock. It has its own rate and origin, and can leap and stop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// It runs from this time on, which may be in the future.
    started: u64,
    offset_us: u64,
    /// Its speed, in thousandths of true time.
    rate: u64,
}

impl Clock {
    pub(crate) fn new(now: u64, rng: &mut Rng, plan: &Plan, is_calm: bool) -> Clock {
        let drifts = plan.classes.has(Class::ClockDrift) && !is_calm;
        let rate = if drifts { rng.u64(CLOCK_RATE_MIN..=1200) } else { 1000 };
        Clock { started: now, offset_us: rng.u64(..2_000), rate }
    }

    pub(crate) fn read(&self, now: u64) -> Millis {
        Millis(self.micros(now) / 1000)
    }

    fn micros(&self, now: u64) -> u64 {
        self.offset_us + now.saturating_sub(self.started) * self.rate / 1000
    }

    /// The true time at which the clock will show `at`.
    fn when(&self, at: Millis) -> u64 {
        let local = at.0.saturating_mul(1000).saturating_sub(self.offset_us);
        self.started + local.saturating_mul(1000).div_ceil(self.rate)
    }

    pub(crate) fn leap(&mut self, micros: u64) {
        self.offset_us += micros;
    }

    /// Stops the clock until `until`.
    pub(crate) fn freeze(&mut self, now: u64, until: u64) {
        self.offset_us = self.micros(now);
        self.started = until.max(self.started);
    }

    /// Restarts a stopped clock now.
    pub(crate) fn thaw(&mut self, now: u64) {
        self.started = self.started.min(now);
    }
}

/// What runs on a host: everything that is lost when it ends.
pub(crate) struct Process {
    pub(crate) node: keva::node::server::node::Node<SimStorage>,
    pub(crate) process_id: ProcessId,
    /// The time that the second half of the turn works with.
    pub(crate) now: Millis,
    pub(crate) asked: BTreeMap<Ticket, Arrival>,
    /// When it was last seen in its own configuration, in true time.
    pub(crate) last_member_at: Option<u64>,
    /// In this turn it received a message that asks for a vote or an acknowledgement.
    pub(crate) has_promised: bool,
    pub(crate) spins: u32,
    pub(crate) forwarded: Forwarded,
    pub(crate) observations: Observations,
    /// The configuration for which it has last been allowed to wait for its disk.
    pub(crate) awaited: Option<Shape>,
}

/// When a request has reached its node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    /// In true time.
    pub(crate) at: u64,
    pub(crate) term: Term,
    /// When the answer is due.
    pub(crate) deadline: Millis,
}

/// A host's memory, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Memory {
    /// What the process uses besides the keys.
    pub(crate) buffer_bytes: u64,
    /// What the keys may use.
    pub(crate) limit: u64,
}

impl Memory {
    pub(crate) const PLENTY: Memory = Memory { buffer_bytes: 0, limit: 1 << 40 };
}

/// A host.
pub(crate) struct Node {
    pub(crate) index: usize,
    pub(crate) rng: Rng,
    pub(crate) clock: Clock,
    /// What its wall clock would have shown at the start of the run, in seconds since 1970. `None`: it has none.
    pub(crate) wall_clock_s: Option<u64>,
    pub(crate) process: Option<Process>,
    pub(crate) wake_at: Option<u64>,
    /// The process does not run before this time.
    pub(crate) busy_until: u64,
    /// The disk completes no work before this time.
    pub(crate) disk_stalls_until: u64,
    /// Each sync takes exactly this long, instead of the plan's random time.
    pub(crate) sync_us: Option<u64>,
    /// After this many steps, the process pauses for this many microseconds.
    pub(crate) pause: Option<(u32, u64)>,
    /// The process dies after this many messages.
    pub(crate) die_at_send: Option<u32>,
    /// The last batch of changes whose end is scheduled.
    pub(crate) disk_batch: u64,
    /// Its disk will be damaged in this way when the process starts the next time.
    pub(crate) rot: Option<Class>,
    /// How it was damaged last.
    pub(crate) rotted_by: Option<Class>,
    /// It refuses to start on its damaged disk. The operator will empty the disk.
    pub(crate) has_refused: bool,
    /// It was removed from the cluster. The operator will empty its disk.
    pub(crate) is_removed: bool,
    /// Its disk was emptied at least once.
    pub(crate) was_emptied: bool,
    /// The node whose name it was started with: its own, unless the operator made a mistake.
    pub(crate) named: usize,
    pub(crate) starts: u64,
    pub(crate) is_disk_full: bool,
    memory: Memory,
    /// Whether the host has had power ever since its last process ended.
    pub(crate) has_power: bool,
    /// At the end of a run: not in the majority that has to recover.
    pub(crate) is_outside: bool,
}

pub(crate) fn name_of(node: usize) -> String {
    format!("node{}", node + 1)
}

/// The host that a node ID belongs to. The result is meaningless for a placeholder ID.
pub(crate) fn host_index(id: NodeId) -> usize {
    // A run has fewer than 16 hosts.
    (id.0 % 16) as usize
}

/// A time in seconds since 1970: nearly right, never set, or wrong by up to thousands of years.
pub(crate) fn draw_wall_clock(rng: &mut Rng) -> u64 {
    match rng.u32(..8) {
        0 => rng.u64(..100),
        1 => rng.u64(..2 * TIME_S_MAX),
        2 => TIME_S_MAX - rng.u64(..10),
        _ => 1_800_000_000 + rng.u64(..100_000),
    }
}

fn first_wall_clock(node: usize, plan: &Plan) -> Option<u64> {
    let mut rng = stream(plan.seed, 1500 + node as u64);
    if plan.classes.has(Class::History) {
        Some(draw_wall_clock(&mut rng))
    } else if plan.has_services() {
        Some(1_800_000_000 + rng.u64(..=1))
    } else {
        None
    }
}

impl Node {
    pub(crate) fn new(index: usize, plan: &Plan) -> Node {
        let mut rng = stream(plan.seed, 1000 + index as u64);
        Node {
            index,
            clock: Clock::new(0, &mut rng, plan, false),
            wall_clock_s: first_wall_clock(index, plan),
            rng,
            process: None,
            wake_at: None,
            busy_until: 0,
            disk_stalls_until: 0,
            sync_us: None,
            pause: None,
            die_at_send: None,
            disk_batch: 0,
            rot: None,
            rotted_by: None,
            has_refused: false,
            is_removed: false,
            was_emptied: false,
            named: index,
            starts: 0,
            is_disk_full: false,
            memory: Memory::PLENTY,
            has_power: true,
            is_outside: false,
        }
    }

    fn open_storage(
        &mut self,
        plan: &Plan,
        disk: &SimDisk,
    ) -> Result<(SimStorage, RecoveryReport), StorageError> {
        let options = StorageOptions {
            identity: name_of(self.named),
            segment_bytes: plan.segment_bytes,
            log_margin_bytes: plan.log_margin_bytes,
            rng: self.storage_rng(),
        };
        LogStorage::open(disk.directory(), options)
    }

    /// Creates a cluster of this host on an empty disk, as `keva init` does.
    pub(crate) fn init(&mut self, env: &Env, disk: &SimDisk) -> Result<(), StorageError> {
        let (mut storage, _) = self.open_storage(&env.plan, disk)?;
        let member =
            NodeConfig::anywhere(&name_of(self.named)).member(storage.node_id(), storage.process_id());
        let configuration = Configuration::new(ClusterId(self.rng.u64(1..)), None, vec![member]);
        let mut state = Store::default();
        state.skip_to(Index(1));
        found(&mut storage, &configuration, state)?;
        storage.close()
    }

    /// Opens the storage and begins, as the program does.
    pub(crate) fn start(&mut self, env: &Env, disk: &SimDisk) -> Result<RecoveryReport, StorageError> {
        self.starts += 1;
        self.disk_batch = 0;
        let plan = &env.plan;
        let config = self.configuration(env);
        let (mut storage, report) = self.open_storage(plan, disk)?;
        if let Some(lost) = lost_entry(&storage) {
            let is_damaged = env.checks.harms.harm(self.index) == Some(Harm::LostTail);
            assert!(
                is_damaged,
                "node{} misses {lost}, although the end of its log is intact",
                self.index + 1
            );
        }
        storage.start_helper(Arc::new(|| {}))?;
        let process_id = storage.process_id();
        let setup = NodeSetup {
            config: &config,
            node: config.nodes.last().expect("its own table"),
            id: storage.node_id(),
            process_id,
            has_lost_data: storage.has_set_aside(),
            storage,
            seed: self.rng.u64(..),
            batch_sizes: BatchSizes {
                // So that removals take several turns.
                keys: 1 + plan.rich_keys / 4,
                backup_bytes: plan.backup_piece_bytes,
                snapshot_bytes: plan.slice_bytes,
            },
        };
        let network = HostNetwork { network: Rc::clone(&env.network), host: self.index };
        let now = self.clock.read(env.now);
        let connections_max = setup.config.limits.client_connections_max;
        let mut node = keva::node::server::node::Node::new(now, setup, Box::new(network), connections_max)?;
        if let Some((records_max, memory_bytes_max)) = plan.outcome_limits() {
            node.replica.limit_outcomes(records_max, memory_bytes_max);
        }
        self.process = Some(Process {
            node,
            process_id,
            now,
            asked: BTreeMap::new(),
            last_member_at: None,
            has_promised: false,
            spins: 0,
            forwarded: Forwarded::default(),
            observations: Observations::default(),
            awaited: None,
        });
        (self.pause, self.die_at_send, self.busy_until) = (None, None, env.now);
        if self.memory != Memory::PLENTY {
            self.set_memory(self.memory);
        }
        Ok(report)
    }

    /// Changes the host's memory, and lets its process measure it.
    pub(crate) fn set_memory(&mut self, memory: Memory) {
        let was_plenty = std::mem::replace(&mut self.memory, memory) == Memory::PLENTY;
        if let Some(process) = &mut self.process
            && !(was_plenty && memory == Memory::PLENTY)
        {
            let replica = &mut process.node.replica;
            replica
                .set_memory_use(memory_use(replica.used_memory_bytes() + memory.buffer_bytes, memory.limit));
        }
    }

    /// The host's keva.toml, with its own table last. A host that joins a cluster knows the nodes that were there
    /// before. A host that returns with an empty disk must not found a second cluster with the nodes of an old file.
    fn configuration(&self, env: &Env) -> Config {
        let plan = &env.plan;
        let classes = plan.classes;
        let moves = [Class::Growth, Class::Removals, Class::DuplicateName, Class::Survivor];
        let is_new = self.was_emptied && moves.into_iter().any(|class| classes.has(class));
        let joins = classes.has(Class::JoinList)
            || env.checks.record.len() > 0 && (classes.has(Class::Contacts) || is_new);
        let others = (0..plan.founders).filter(|node| !joins && *node != self.named);
        let network = env.network.borrow();
        let mut nodes: Vec<NodeConfig> =
            others.map(|node| table(plan, node, network.address_of(node))).collect();
        let own = table(plan, self.index, network.address_of(self.index));
        let own = NodeConfig { identity: name_of(self.named), ..own };
        nodes.push(if joins { NodeConfig { address: ADDRESS_UNKNOWN.into(), ..own } } else { own });
        let contacts = (0..plan.nodes).filter(|_| joins);
        let limits = LimitSettings {
            value_bytes_max: plan.value_bytes_max,
            request_timeout_ms: plan.timeout_ms,
            recent_changes_bytes: plan.recent_changes_bytes,
            ..LimitSettings::default()
        };
        Config {
            nodes,
            contacts: contacts.map(|node| (network.address_of(node).to_string(), KEVA_PORT)).collect(),
            limits,
            access: access(plan),
            storage: StorageSettings {
                segment_bytes: plan.segment_bytes,
                snapshot_log_bytes: plan.snapshot_log_bytes,
            },
            ..Config::one_node("alone").expect("a good identity")
        }
    }

    /// The storage's random generator. Its first draw becomes the node ID, if one is needed, and must encode this host:
    /// see [`host_index`].
    fn storage_rng(&mut self) -> keva::common::util::rng::Rng {
        loop {
            let rng = keva::common::util::rng::Rng::new(self.rng.u64(..));
            if host_index(NodeId(rng.clone().range(1, u64::MAX))) == self.index {
                return rng;
            }
        }
    }

    /// Makes the process look for work at this time.
    pub(crate) fn wake(&mut self, env: &mut Env, at: u64) {
        let at = at.max(self.busy_until).max(env.now);
        if self.process.is_some() && self.wake_at.is_none_or(|wake| at < wake) {
            self.wake_at = Some(at);
            env.schedule(at, crate::cluster::env::Event::Turn { node: self.index });
        }
    }

    /// Pauses the process between two turns.
    pub(crate) fn stand_still(&mut self, env: &mut Env, until: u64) {
        self.busy_until = self.busy_until.max(until);
        self.wake_at = None;
        self.wake(env, until);
    }

    /// Ends the turn. The process sleeps until its next deadline, unless it has work left.
    pub(crate) fn sleep(&mut self, env: &mut Env) {
        let process = self.process.as_mut().expect("it has just finished a turn");
        let now = self.clock.read(env.now);
        let deadline = process.node.next_deadline();
        let waiting = process.earliest_answer();
        assert!(deadline <= waiting, "it would sleep until {deadline} with an answer due at {waiting}");
        let node = &process.node;
        let at_once = node.has_work() || deadline <= now;
        // Leftover work may take more turns, but not an unlimited number.
        process.spins = if at_once && deadline <= now { process.spins + 1 } else { 0 };
        assert!(process.spins < 2_000, "the loop spins without progress");
        self.busy_until = env.now + TURN_US;
        let at = if at_once { env.now } else { self.clock.when(deadline) };
        self.wake(env, at);
    }
}

impl Process {
    /// When the next answer is due.
    pub(crate) fn earliest_answer(&self) -> Millis {
        let open = self.node.clients.waiting().filter_map(|(ticket, _)| self.asked.get(&ticket));
        open.map(|arrival| arrival.deadline).min().unwrap_or(Millis::NEVER)
    }
}

/// A node's table in keva.toml.
fn table(plan: &Plan, node: usize, address: IpAddr) -> NodeConfig {
    NodeConfig {
        identity: name_of(node),
        address: address.to_string(),
        bind_addresses: Vec::new(),
        user_bind_addresses: Vec::new(),
        keva_port: KEVA_PORT,
        user_port: 2,
        wait_time_ms: plan.election_ms,
        may_suspect: plan.may_suspect(node),
        votes: plan.read_only != Some(node),
        leads: !plan.tiebreakers.contains(&node),
    }
}

/// Most clients send no token, and need the rights for their keys without one.
fn access(plan: &Plan) -> AccessSettings {
    if !plan.classes.has(Class::Scripts) {
        return AccessSettings::default();
    }

    let token = |name: &str, write: &str| TokenSettings {
        name: name.into(),
        sha256: TokenHash::of(name.as_bytes()),
        rights: Rights { read: Vec::new(), write: vec![write.into()] },
    };
    let mut tokens = vec![token(ADMINISTRATOR, "")];
    let mut anonymous = Rights::all();
    if plan.has_private_keys() {
        tokens.extend(OWNERS.map(|(name, prefix)| token(name, prefix)));
        anonymous = Rights { read: vec![String::new()], write: PUBLIC_PREFIXES.map(String::from).into() };
    }
    AccessSettings { anonymous: Some(anonymous), tokens, ..AccessSettings::default() }
}
