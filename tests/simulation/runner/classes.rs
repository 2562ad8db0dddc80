//! The classes of faults, loads, setups and scenarios, and how many seeds have each.

use std::fmt;

use clap::ValueEnum;

use crate::faults::LONG;

/// A fault, a load, a setup of the cluster or a scenario that a seed may have. `--with`, `--without` and `--only` take
/// these names.
///
/// The position of a class selects its random stream. Add a new one at the end, or all seeds change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
#[value(rename_all = "verbatim")]
#[repr(u8)]
pub(crate) enum Class {
    /// Fault: messages have long, exponentially distributed delays.
    Delay,
    /// Fault: packets are lost: a stream stalls until it is sent again.
    Loss,
    /// Fault: connections are reset, even in the middle of a frame.
    Reset,
    /// Fault: streams are cut into pieces at any byte.
    Fragmentation,
    /// Fault: sockets take few bytes at a time.
    SmallBuffers,
    /// Fault: groups of nodes cannot reach one another.
    Partition,
    /// Fault: bytes get through in one direction only.
    OneWay,
    /// Fault: clocks run at different rates.
    ClockDrift,
    /// Fault: clocks leap forward.
    ClockJump,
    /// Fault: a process pauses between any two steps of a turn.
    Pause,
    /// Fault: a process is killed; what it wrote stays in the kernel's cache.
    Kill,
    /// Fault: a host loses its power: what was not synced survives block by block, or does not.
    PowerCut,
    /// Fault: a process dies at the k-th disk operation or the k-th message.
    CrashPoint,
    /// Fault: all nodes crash at once.
    CrashAll,
    /// Fault: a process dies again during recovery.
    RecoveryCrash,
    /// Fault: unsynced blocks may also survive in part.
    TornWrite,
    /// Fault: a sync fails once and would succeed when repeated.
    SyncError,
    /// Fault: no space for new files.
    DiskFull,
    /// Fault: bits change in files, at rest or in use, on a minority of the nodes.
    BitRot,
    /// Fault: syncs take long.
    SlowDisk,
    /// Fault: a node is asked to stop, and transfers leadership.
    Stop,
    /// Fault: users disconnect without waiting for the response.
    HangUp,
    /// Load: some values are large.
    LargeValues,
    /// Fault: new leaders are cut off, fully or partly, while the other clocks leap. This produces several leaders at a
    /// time, and logs that differ over several terms.
    ElectionStorm,
    /// Fault: disks are emptied, but never so many that committed data could be lost.
    Wipe,
    /// Fault: responses to a leader are held back, and arrive after another leader is elected.
    LateResponses,
    /// Fault: a process pauses just after it starts to campaign, and other nodes campaign meanwhile.
    PausedCandidate,
    /// Fault: a clock stops for a while: with the whole host, as in a suspend, or alone.
    ClockFreeze,
    /// Fault: a block is written to a wrong offset while the node is down, on a minority of the nodes.
    MisdirectedWrite,
    /// Fault: a disk is replaced by an older copy, when its peers are able to notice.
    RollBack,
    /// Load: so much data that a snapshot is sent in several parts.
    LargeSnapshot,
    /// Fault: a node is cut off until the others have committed so much that it may need a snapshot.
    Lag,
    /// Load: counters, appends, transactions, deletions of prefixes.
    Transactions,
    /// Load: keys with a TTL.
    Ttls,
    /// Load: requests that are retried with an idempotency key.
    Retries,
    /// Load: listings.
    Listings,
    /// Load: watches and long polls.
    Watches,
    /// Load: operators take backups, and values have content types.
    Backups,
    /// Load: operators transfer leadership.
    Transfers,
    /// Fault: a node is started with the directory of another cluster, which was made from the same configuration.
    ForeignDirectory,
    /// Setup: some hosts start only after the cluster is founded.
    Growth,
    /// Load: operators remove nodes, which come back with empty disks.
    Removals,
    /// Setup: one node is read-only.
    ReadOnlyNode,
    /// Setup: once the cluster exists, nodes start with contact addresses instead of a file.
    Contacts,
    /// Fault: a host with an empty disk starts with another node's name, until its operator notices.
    DuplicateName,
    /// Scenario: at the end, all nodes but one are lost permanently.
    Survivor,
    /// Fault: one host may get a new address at each start. The files of the other nodes show it only after their next
    /// start.
    AddressChange,
    /// Fault: a host sleeps for seconds. Its clocks keep running.
    Suspend,
    /// Fault: a process pauses for seconds, as with `docker pause`.
    LongPause,
    /// Fault: links are cut for seconds. TCP retransmits with backoff, and so resumes late.
    LongCut,
    /// Setup: all hosts start with the same `--join` list from the beginning. Some lose their disks while they found the
    /// cluster.
    JoinList,
    /// Load: a script changes tokens, and acts as Terraform and Patroni. At the end it must get through while one node is
    /// in trouble.
    Scripts,
    /// Fault: memory limits are lowered to about the size of the data, and buffers come and go.
    Memory,
    /// Load: holders renew keys and prefixes. At the end, a lease must last for minutes, and end by its horizon.
    Leases,
    /// Load: holders wait in line for locks and slots, and renew them.
    Queues,
    /// Setup: the cluster is founded at format level 1, as by an earlier release. Its leaders raise that.
    Upgrade,
    /// Load: auditors read the history, forget values, and keep few versions. Wall clocks are wrong, and jump.
    History,
    /// Setup: some nodes have `leads = false`: mostly one, at times several or all.
    Tiebreakers,
    /// Setup, without `Upgrade`: the cluster is founded at format level 3. Its leaders raise that, and operators ask for upgrades.
    Level3,
    /// Load: the client of the `keva` commands, on hosts that sleep and links that break.
    RealClients,
    /// Setup: nodes run as without `wait_time`, and so hold early elections. In some runs, only a part of them does.
    EarlyElections,
    /// Scenario: the cluster begins with one node. At the end, a disk from a time with one voter is put back.
    OldCopy,
    /// Fault, with `RealClients`: a second cluster and a web server are among their endpoints.
    ForeignServers,
    /// Scenario, with `RealClients`: at the end, they lose every reply for minutes.
    LostReplies,
    /// Scenario, with `History`: at the end, secrets are forgotten, and the disks are searched for them.
    Secrets,
    /// Scenario, with `Leases`: at the end, renewals wait at the leader while their deadlines pass.
    CloseRenewals,
    /// Scenario, with `Leases`: at the end, requests arrive while the deletion of a prefix takes many turns.
    LongDeletion,
    /// Setup: the cluster stores only a few outcomes. Users retry; the clients that need every outcome stay away.
    FewOutcomes,
    /// Load: real clients have floating addresses, or a service with a stop command. It replaces their other jobs, so only
    /// `--with` selects it.
    Failover,
    /// Load: real clients roll out good and bad changes of configuration. Only `--with` selects it, too.
    Rollout,
    /// Fault: followers send their waiting writes to a new leader at once, as nodes of the first release do.
    Resend,
    /// Scenario: hosts are cloned while they run, or restart behind half-open links.
    Clones,
    /// Scenario: a majority is rolled back unnoticed, and the node with the newer data is restarted again and again.
    Conflict,
    /// Scenario: all hosts lose power, and one returns alone.
    Blackout,
    /// Scenario: the files of running nodes are deleted.
    Unlink,
    /// Scenario: a follower stops, freezes or returns just before the leader stops.
    Succession,
    /// Scenario: the leader is killed while each sync takes 300 ms.
    SlowVotes,
    /// Scenario: a lock moves while disks or memory are full.
    Shortage,
    /// Load: real clients report a worker and a job, and the nodes judge them. Only `--with` selects it.
    Services,
    /// Load: as `Services`, but an operator moves the worker and drains its hosts. Only `--with` selects it.
    Moves,
    /// Fault: at a power cut, disks lose the end of the log, on any number of nodes.
    LostTail,
    /// Scenario: all disks, or all but one, lose the last page of the log.
    LostPages,
    /// Incident: a majority of the hosts start with empty disks while another is off.
    EmptyMajority,
    /// Incident: a follower's own log fills its disk, and then the data shrinks.
    LongLog,
    /// The hosts have addresses of a network, so a new cluster needs all its founders.
    SeparateHosts,
    /// Load: real clients call a job of `keva once`, whose runs are slow, fail and crash. Only `--with` selects it.
    Jobs,
    /// Load, with `Transactions` or `Ttls`: transactions test and delete prefixes, and writes keep TTLs.
    Prefixes,
    /// Load, with `Scripts`: in each round, the script also uses a token until it has expired.
    TokenEnds,
    /// Load: real clients push versions of one folder in several transactions, and read it. Only `--with` selects it.
    Pushes,
}

/// What operators do.
pub(crate) const DUTIES: [Class; 4] = [Class::Backups, Class::Transfers, Class::Removals, Class::Level3];

impl Class {
    /// All classes, in the order of their declaration.
    pub(crate) fn all() -> impl Iterator<Item = Class> {
        Class::value_variants().iter().copied()
    }

    /// The percentage of seeds that have it.
    pub(crate) fn percent(self) -> u32 {
        match self {
            Class::Failover | Class::Rollout | Class::Services | Class::Moves => 0,
            Class::Jobs | Class::Pushes => 0,
            Class::LargeSnapshot | Class::FewOutcomes => 8,
            Class::SyncError
            | Class::MisdirectedWrite
            | Class::RollBack
            | Class::ForeignDirectory
            | Class::Survivor => 8,
            Class::DiskFull | Class::BitRot | Class::Wipe | Class::JoinList | Class::OldCopy => 14,
            class if LONG.contains(&class) => 14,
            Class::Stop
            | Class::CrashAll
            | Class::ClockJump
            | Class::ClockFreeze
            | Class::ReadOnlyNode
            | Class::Memory => 20,
            Class::Leases | Class::Queues | Class::History | Class::Tiebreakers => 25,
            Class::RealClients | Class::Resend | Class::LostTail => 20,
            Class::LostReplies | Class::Secrets | Class::CloseRenewals | Class::LongDeletion => 20,
            Class::Clones | Class::Conflict | Class::Blackout | Class::Unlink => 8,
            Class::Succession | Class::SlowVotes | Class::Shortage | Class::LostPages => 8,
            Class::EmptyMajority | Class::LongLog => 8,
            Class::SeparateHosts | Class::Prefixes => 50,
            Class::TornWrite => 70,
            Class::Transactions | Class::Ttls | Class::Retries | Class::Listings | Class::Watches => 50,
            Class::Backups | Class::Transfers | Class::Scripts | Class::EarlyElections => 50,
            _ => 35,
        }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The classes of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Classes(u128);

impl Classes {
    pub(crate) fn has(self, class: Class) -> bool {
        self.0 & (1 << class as u64) != 0
    }

    pub(crate) fn with(self, class: Class) -> Classes {
        Classes(self.0 | (1 << class as u64))
    }

    pub(crate) fn without(self, class: Class) -> Classes {
        Classes(self.0 & !(1 << class as u64))
    }

    /// Adds what the chosen load of real clients needs, and removes what it excludes.
    pub(crate) fn with_needs_of_real_clients(self) -> Classes {
        let mut classes = self;
        if classes.has(Class::Pushes) {
            classes = classes.without(Class::Jobs);
        }
        if classes.has(Class::Jobs) || classes.has(Class::Pushes) {
            // These need other jobs.
            let excluded =
                [Class::Failover, Class::Rollout, Class::Services, Class::Moves, Class::ForeignServers];
            classes = excluded.into_iter().fold(classes, Classes::without).with(Class::RealClients);
        }
        if classes.has(Class::Failover) {
            // The checks of foreign servers assume one client and one lock for each process.
            classes = classes.with(Class::RealClients).without(Class::ForeignServers);
        }
        if classes.has(Class::Rollout) {
            // These need other jobs.
            let excluded = [Class::Failover, Class::ForeignServers, Class::LostReplies];
            classes = excluded.into_iter().fold(classes, Classes::without).with(Class::RealClients);
        }
        if classes.has(Class::Moves) {
            classes = classes.with(Class::Services);
        }
        if classes.has(Class::Services) {
            // Verdicts need format level 3, and wall clocks that are about right.
            let excluded =
                [Class::Failover, Class::Rollout, Class::ForeignServers, Class::Upgrade, Class::History];
            // `JoinList` has a shorter election timeout. `Survivor` expects that no key expires.
            classes = classes.without(Class::JoinList).without(Class::Survivor);
            classes = excluded.into_iter().fold(classes, Classes::without).with(Class::RealClients);
        }
        if classes.has(Class::RealClients) {
            // They send their tokens without TLS, which they do only to loopback addresses.
            classes = classes.without(Class::SeparateHosts);
        }
        classes
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Class> {
        Class::all().filter(move |class| self.has(*class))
    }
}
