//! The kinds of faults and load, and how many seeds have each.

use std::fmt;

use crate::faults::LONG;

/// A kind of fault or load that a seed may have. `--with` and `--without` take these names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub(crate) enum Class {
    /// Messages have long, exponentially distributed delays.
    Delay,
    /// Packets are lost: a stream stalls until it is sent again.
    Loss,
    /// Connections are reset, even in the middle of a frame.
    Reset,
    /// Streams are cut into pieces at any byte.
    Cut,
    /// Sockets take few bytes at a time.
    Narrow,
    /// Groups of nodes cannot reach one another.
    Partition,
    /// Bytes get through in one direction only.
    OneWay,
    /// Clocks run at different rates.
    Drift,
    /// Clocks leap forward.
    Leap,
    /// A process pauses between any two steps of a turn.
    Pause,
    /// A process is killed; what it wrote stays in the kernel's cache.
    Kill,
    /// A host loses its power: what was not synced survives block by block, or does not.
    PowerCut,
    /// A process dies at the k-th disk operation or the k-th message.
    CrashPoint,
    /// All nodes crash at once.
    CrashAll,
    /// A process dies again during recovery.
    RecoveryCrash,
    /// Unsynced blocks may also survive in part.
    Torn,
    /// A sync fails once and would succeed when repeated.
    SyncError,
    /// No space for new files.
    DiskFull,
    /// Bits change in files, at rest or in use, on a minority of the nodes.
    Rot,
    /// Syncs take long.
    SlowDisk,
    /// A node is asked to stop, and transfers leadership.
    Stop,
    /// Users disconnect without waiting for the response.
    HangUp,
    /// Some values are large.
    Large,
    /// New leaders are cut off, fully or partly, while the other clocks leap. This produces several leaders at a time,
    /// and logs that differ over several terms.
    Storm,
    /// Disks are emptied, but never so many that committed data could be lost.
    Wipe,
    /// Responses to a leader are held back, and arrive after another leader is elected.
    Echo,
    /// A process pauses just after it starts to campaign, and other nodes campaign meanwhile.
    Falter,
    /// A clock stops for a while: with the whole host, as in a suspend, or alone.
    Freeze,
    /// A block is written to a wrong offset while the node is down, on a minority of the nodes.
    Misdirect,
    /// A disk is replaced by an older copy, when its peers are able to notice.
    RollBack,
    /// So much data that a snapshot is sent in several parts.
    Bulk,
    /// A node is cut off until the others have committed so much that it may need a snapshot.
    Lag,
    /// Load: counters, appends, transactions, deletions of prefixes.
    Rich,
    /// Load: keys with a TTL.
    Lives,
    /// Load: requests that are retried with an idempotency key.
    Repeats,
    /// Load: listings.
    Lists,
    /// Load: watches and long polls.
    Follow,
    /// Load: operators take backups, and values have content types.
    Backups,
    /// Load: operators transfer leadership.
    HandOvers,
    /// A node is started with the directory of another cluster, which was made from the same configuration.
    Foreign,
    /// Some hosts start only after the cluster is founded.
    Growth,
    /// Operators remove nodes, which come back with empty disks.
    Removals,
    /// One node is read-only.
    Copy,
    /// Once the cluster exists, nodes start with contact addresses instead of a file.
    Contacts,
    /// A host with an empty disk starts with another node's name, until its operator notices.
    Namesake,
    /// At the end, all nodes but one are lost permanently.
    Survivor,
    /// One host may get a new address at each start. The files of the other nodes show it only after their next start.
    Movement,
    /// A host sleeps for seconds. Its clocks keep running.
    Suspend,
    /// A process pauses for seconds, as with `docker pause`.
    LongPause,
    /// Links are cut for seconds. TCP retransmits with backoff, and so resumes late.
    LongCut,
    /// All hosts start with the same `--join` list from the beginning. Some lose their disks while they found the cluster.
    OneLine,
    /// Load: a script changes tokens, and acts as Terraform and Patroni. At the end it must get through while one node is
    /// in trouble.
    Scripts,
    /// Memory limits are lowered to about the size of the data, and buffers come and go.
    Memory,
    /// Load: holders renew keys and prefixes. At the end, a lease must last for minutes, and end by its horizon.
    Leases,
    /// Load: holders wait in line for locks and slots, and renew them.
    Lines,
    /// The cluster is founded at format level 1, as with nodes of an earlier release. Holders may upgrade it.
    Upgrade,
    /// Load: auditors read the history, forget values, and keep few versions. Wall clocks are wrong, and jump.
    History,
    /// Some nodes have `leads = false`: mostly one, at times several or all.
    Tiebreakers,
    /// Without `Upgrade`: the cluster is founded at format level 3. In half of the runs, operators upgrade it.
    Level3,
    /// Load: the client of the `keva` commands, on hosts that sleep and links that break.
    RealClients,
    /// Nodes run as without `wait_time`, and so hold early elections. In some runs, only a part of them does.
    Suspicion,
    /// The cluster begins with one node. At the end, a disk from a time with one voter is put back.
    OldCopy,
    /// With `RealClients`: a second cluster and a web server are among their endpoints.
    Strangers,
    /// With `RealClients`: at the end, they lose every reply for minutes.
    LostReplies,
    /// With `History`: at the end, secrets are forgotten, and the disks are searched for them.
    Secrets,
    /// With `Leases`: at the end, renewals wait at the leader while their deadlines pass.
    CloseRenewals,
    /// With `Leases`: at the end, requests arrive while the deletion of a prefix takes many turns.
    LongDeletion,
    /// The cluster stores only a few outcomes. Users retry; the clients that need every outcome stay away.
    FewAnswers,
    /// Load: real clients have floating addresses, or a service with a stop command. It replaces their other jobs, so
    /// only `--with` selects it.
    Failover,
    /// Load: real clients roll out good and bad changes of configuration. Only `--with` selects it, too.
    Rollout,
    /// Followers send their waiting writes to a new leader at once, as nodes of the first release do.
    Resend,
    /// Incident: hosts are cloned while they run, or restart behind half-open links.
    Clones,
    /// Incident: a majority is rolled back unnoticed, and the node with the newer data is restarted again and again.
    Conflict,
    /// Incident: all hosts lose power, and one returns alone.
    Blackout,
    /// Incident: the files of running nodes are deleted.
    Unlink,
    /// Incident: a follower stops, freezes or returns just before the leader stops.
    Succession,
    /// Incident: the leader is killed while each sync takes 300 ms.
    SlowVotes,
    /// Incident: a lock moves while disks or memory are full.
    Shortage,
    /// Load: real clients report a worker and a job, and the nodes judge them. Only `--with` selects it.
    Services,
}

/// What operators do.
pub(crate) const DUTIES: [Class; 4] = [Class::Backups, Class::HandOvers, Class::Removals, Class::Level3];

/// All kinds, in the order of their bits.
pub(crate) const CLASSES: [Class; 79] = [
    Class::Delay,
    Class::Loss,
    Class::Reset,
    Class::Cut,
    Class::Narrow,
    Class::Partition,
    Class::OneWay,
    Class::Drift,
    Class::Leap,
    Class::Pause,
    Class::Kill,
    Class::PowerCut,
    Class::CrashPoint,
    Class::CrashAll,
    Class::RecoveryCrash,
    Class::Torn,
    Class::SyncError,
    Class::DiskFull,
    Class::Rot,
    Class::SlowDisk,
    Class::Stop,
    Class::HangUp,
    Class::Large,
    Class::Storm,
    Class::Wipe,
    Class::Echo,
    Class::Falter,
    Class::Freeze,
    Class::Misdirect,
    Class::RollBack,
    Class::Bulk,
    Class::Lag,
    Class::Rich,
    Class::Lives,
    Class::Repeats,
    Class::Lists,
    Class::Follow,
    Class::Backups,
    Class::HandOvers,
    Class::Foreign,
    Class::Growth,
    Class::Removals,
    Class::Copy,
    Class::Contacts,
    Class::Namesake,
    Class::Survivor,
    Class::Movement,
    Class::Suspend,
    Class::LongPause,
    Class::LongCut,
    Class::OneLine,
    Class::Scripts,
    Class::Memory,
    Class::Leases,
    Class::Lines,
    Class::Upgrade,
    Class::History,
    Class::Tiebreakers,
    Class::Level3,
    Class::RealClients,
    Class::Suspicion,
    Class::OldCopy,
    Class::Strangers,
    Class::LostReplies,
    Class::Secrets,
    Class::CloseRenewals,
    Class::LongDeletion,
    Class::FewAnswers,
    Class::Failover,
    Class::Rollout,
    Class::Resend,
    Class::Clones,
    Class::Conflict,
    Class::Blackout,
    Class::Unlink,
    Class::Succession,
    Class::SlowVotes,
    Class::Shortage,
    Class::Services,
];

impl Class {
    /// The class with this name, in any case.
    pub(crate) fn parse(name: &str) -> Option<Class> {
        CLASSES.into_iter().find(|class| class.to_string().eq_ignore_ascii_case(name))
    }

    /// The percentage of seeds that have it.
    pub(crate) fn percent(self) -> u32 {
        match self {
            Class::Failover | Class::Rollout | Class::Services => 0,
            Class::Bulk | Class::FewAnswers => 8,
            Class::SyncError | Class::Misdirect | Class::RollBack | Class::Foreign | Class::Survivor => 8,
            Class::DiskFull | Class::Rot | Class::Wipe | Class::OneLine | Class::OldCopy => 14,
            class if LONG.contains(&class) => 14,
            Class::Stop | Class::CrashAll | Class::Leap | Class::Freeze | Class::Copy | Class::Memory => 20,
            Class::Leases | Class::Lines | Class::History | Class::Tiebreakers => 25,
            Class::RealClients | Class::Resend => 20,
            Class::LostReplies | Class::Secrets | Class::CloseRenewals | Class::LongDeletion => 20,
            Class::Clones | Class::Conflict | Class::Blackout | Class::Unlink => 8,
            Class::Succession | Class::SlowVotes | Class::Shortage => 8,
            Class::Torn => 70,
            Class::Rich | Class::Lives | Class::Repeats | Class::Lists | Class::Follow => 50,
            Class::Backups | Class::HandOvers | Class::Scripts | Class::Suspicion => 50,
            _ => 35,
        }
    }
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The kinds of faults of a run.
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
        if classes.has(Class::Failover) {
            // The checks of strangers assume one client and one lock for each process.
            classes = classes.with(Class::RealClients).without(Class::Strangers);
        }
        if classes.has(Class::Rollout) {
            // These need other jobs.
            let excluded = [Class::Failover, Class::Strangers, Class::LostReplies];
            classes = excluded.into_iter().fold(classes, Classes::without).with(Class::RealClients);
        }
        if classes.has(Class::Services) {
            // Verdicts need format level 3, and wall clocks that are about right.
            let excluded =
                [Class::Failover, Class::Rollout, Class::Strangers, Class::Upgrade, Class::History];
            // `OneLine` has a shorter election timeout. `Survivor` expects that no key expires.
            classes = classes.without(Class::OneLine).without(Class::Survivor);
            classes = excluded.into_iter().fold(classes, Classes::without).with(Class::RealClients);
        }
        classes
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Class> {
        CLASSES.into_iter().filter(move |class| self.has(*class))
    }
}
