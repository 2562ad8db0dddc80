//! Marks count rare events. A long run must see each of them: otherwise the simulator does not test that case.

macro_rules! marks {
    ($($name:ident: $text:literal,)*) => {
        /// A rare event.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(usize)]
        pub(crate) enum Mark { $($name,)* }

        /// The description of each mark, in the order of the enum.
        pub(crate) const MARKS: &[&str] = &[$($text,)*];
    };
}

marks! {
    LeaderElected: "leader elected",
    LeadershipLost: "leadership lost",
    SecondLeaderInOldTerm: "deposed leader did not know it yet",
    ElectionRepeated: "election without a winner",
    SuffixTruncated: "suffix truncated",
    SuffixTruncatedDeep: "suffix of several entries truncated",
    PromiseWithdrawn: "promise withdrawn by term change",
    ReadOverLeaderChange: "read confirmed after leader change",
    ReadOnFollower: "read answered by a follower",
    ReadTimedOut: "read not answered in time",
    WriteResent: "write re-sent",
    WriteSkipped: "repeated write skipped",
    WriteUnknown: "outcome of a write unknown",
    WriteNotApplied: "write surely not applied",
    ConditionFailed: "condition failed",
    OldTermCommitted: "entry of an old term committed",
    TornTailCut: "torn tail cut",
    SlotLost: "hard state slot lost",
    SegmentBegun: "log in several segments",
    TailRewritten: "tail written again at recovery",
    StartCutShort: "first start cut short",
    RecoveryCutShort: "recovery cut short",
    RecoveryClean: "start after a clean stop",
    CrashAtDisk: "crash at a disk operation",
    CrashAtSend: "crash at a message",
    SyncFailed: "process ended by a failed sync",
    DiskFilled: "start cut short by a full disk",
    RotRefused: "damaged disk refused",
    RotHarmless: "damage that recovery overcame",
    RotFoundInUse: "damage found in use",
    DamageSetAside: "damaged files set aside",
    DamageRepaired: "damaged node repaired",
    DiskEmptied: "disk emptied",
    DiskMissed: "disk missing for a while",
    AddressChanged: "node at another address",
    EmptiedAdmitted: "node with an emptied disk admitted",
    RefusedEmptied: "refused disk emptied",
    DiskRolledBack: "disk rolled back",
    RolledBackAdmitted: "rolled-back disk admitted",
    RolledBackNoticed: "rolled-back disk noticed",
    DiskSetBack: "disk rolled back to a copy of the same start",
    SetBackNoticed: "lost entries noticed by the leader",
    WriteRefusedFull: "write refused because the disk is full",
    RefusedNotReady: "request refused by a node that is not ready",
    FullTold: "peer told that its disk is full",
    SpaceCameBack: "space came back",
    FullRestart: "restart on a full disk",
    FullNeedsSnapshot: "full node without space for the snapshot that it needs",
    RefusedBehind: "request refused by a node that is too full to follow",
    ReserveUsed: "reserve used",
    FullHandedOver: "leadership transferred because the disk was full",
    Transferred: "leadership transferred",
    PauseInTurn: "pause between two steps of a turn",
    LongPauseOfLeader: "leader paused for longer than an election timeout",
    PartitionHealed: "partition healed",
    LinkResetInFrame: "link reset in the middle of a frame",
    LinkStalledOut: "link given up after silence",
    PeerLost: "peer known to be gone",
    HungUp: "user hung up with a request waiting",
    Pipelined: "pipelined requests on one connection",
    ProbeRejected: "AppendEntries rejected",
    PreVoteRefused: "pre-vote refused",
    VoteRefused: "vote refused",
    StaleLeaderTold: "stale leader was told",
    SocketFull: "socket full",
    Busy: "turn with messages of several peers",
    AnswersHeldBack: "answers to a leader held back over an election",
    CampaignHeldUp: "process stood still while it campaigned",
    ClockStoodStill: "clock stood still",
    MisplacedSetAside: "files with a misplaced block set aside",
    MisplacedHarmless: "misplaced block that recovery overcame",
    AllRecover: "end with a node inside that does not vote yet",
    SnapshotTaken: "snapshot taken",
    SnapshotWhileChanging: "snapshot taken while keys changed",
    SnapshotInstalled: "snapshot installed",
    SnapshotSentInParts: "snapshot sent in several parts",
    SnapshotResumed: "snapshot resumed on another link",
    SnapshotRefused: "snapshot refused",
    SnapshotCutShort: "crash while a snapshot was written",
    InstallCutShort: "crash while a snapshot was installed",
    RestoredFromSnapshot: "start from a snapshot",
    RestoredInParts: "installed snapshot read in several turns",
    InstalledOverConflict: "snapshot installed over a conflicting log",
    LogCompacted: "log's beginning removed",
    CompactedWithMargin: "log's beginning removed but for a margin",
    FileReused: "file of a segment used again",
    Counted: "number added",
    NotANumber: "number added to something else",
    Overflow: "number not added because of its size",
    TooLong: "value not made longer",
    PrefixDeleted: "all keys with a prefix deleted",
    TransactionDone: "transaction done",
    TransactionElse: "transaction's other branch done",
    TransactionFailed: "transaction failed",
    Expired: "key expired",
    ExpiryOvertaken: "key written while it expired",
    Ticked: "time written down for its own sake",
    Renewed: "TTL renewed",
    RenewedTooLate: "TTL not renewed because the key had expired",
    Repeated: "request repeated",
    RepeatedElsewhere: "request repeated after an unknown outcome",
    KeyReused: "idempotency key used for something else",
    Listed: "listing",
    PageContinued: "page continued",
    StaleRead: "stale read",
    WatchStarted: "watch started",
    WatchResumed: "watch resumed",
    WatchReset: "watch reset",
    WatchElsewhere: "watch resumed on another node",
    WatchSynced: "watch in step after a reset",
    WatchBookmark: "watch told how far it is",
    WatchCut: "watch ended in the middle of an event",
    WatchLagged: "watcher was slow",
    WatchUnsure: "watch or wait ended by a node without a majority",
    WatchOfMany: "watch saw several changes of one revision",
    PollAnswered: "long poll answered when something changed",
    PollTimedOut: "long poll timed out",
    RemovalInParts: "removal of many keys took several turns",
    BackupWhole: "backup taken",
    BackupWhileChanging: "backup taken while keys changed",
    BackupCut: "backup ended before it was whole",
    BackupBrokenOff: "backup aborted by its node",
    BackupRefused: "backup refused while another one is taken",
    TransferDone: "leadership transferred for a client",
    TransferImpossible: "no node to transfer leadership to",
    TransferBusy: "transfer refused during another one",
    TransferGivenUp: "transfer given up",
    LateTransferIgnored: "request for a transfer came too late",
    DirectoryOfAnotherCluster: "node started with another cluster's directory",
    MemberRemoved: "member removed",
    MemberNeeded: "member not removed because it was needed",
    NoMember: "no such member to remove",
    RemovedTold: "removed node was told",
    RemovedCameBack: "removed node came back with an empty disk",
    HostCame: "host came to a cluster that was there",
    FoundedByList: "cluster founded by one --join line during faults",
    FounderLost: "disk lost during the founding",
    Recovered: "new cluster made of one node's data",
    NamesakeCame: "host started with another one's name",
    ReadOnly: "node with all data and no vote",
    TokenUnconfirmed: "valid token sent on by a node that cannot know it",
    ScriptGotThrough: "script got through while one node was in trouble",
    WriteRefusedMemory: "write refused for lack of memory",
    HostSlept: "host slept for seconds",
    UpgradeNeeded: "request refused below format level 3",
    Upgraded: "cluster upgraded",
    RenewalLogged: "renewal written to the log",
    RenewedInMemory: "key renewed in the leader's memory",
    PrefixRenewedInMemory: "prefix renewed in the leader's memory",
    PatroniRenewedInMemory: "Patroni's key renewed in the leader's memory",
    RenewalRefused: "renewal of a key that is gone or different",
    LeaseChangedTtl: "lease renewed with another TTL",
    LeaseExpired: "lease expired",
    LeasesExpiredTogether: "several keys of one lease expired",
    LeaseExpiryOvertaken: "key renewed or written while its lease expired",
    LeaseOutlivedLeader: "lease expired under a later leader",
    HorizonMoved: "lease renewed beyond its horizon",
    HorizonReached: "lease ended by its horizon while leaders changed",
    HolderDied: "holder died with its key",
    Joined: "client joined a line",
    LockHandedOver: "lock handed over",
    HandedOverByExpiry: "lock or slot handed over by an expiry",
    SlotGranted: "slot granted to a waiter",
    GrantedSeveral: "several waiters granted by one entry",
    SlotRetaken: "waiter granted a slot that exists",
    BlockedByOwnKey: "waiter passed because its own key blocks it",
    OtherSlots: "request with another number of slots refused",
    PlaceTakenOver: "place in line taken over",
    PlaceGivenUp: "place in line given up by a repetition",
    WaitTimedOut: "waiter left when its time was up",
    WaiterGone: "waiter left because its client was gone",
    LeaveFoundGrant: "leave came after the grant",
    GrantTakenBack: "grant taken back because its client was gone",
    GrantKept: "grant kept although one connection was gone",
    WaitersDropped: "waiters of a process dropped",
    PlaceLost: "client told that it has lost its place",
    WaitersListed: "several waiters listed",
    WaiterRevoked: "waiter withdrawn because its token ended",
}

/// How often each was seen.
#[derive(Clone, Debug)]
pub(crate) struct Marks(pub(crate) Vec<u64>);

impl Default for Marks {
    fn default() -> Marks {
        Marks(vec![0; MARKS.len()])
    }
}

impl Marks {
    pub(crate) fn hit(&mut self, mark: Mark) {
        self.0[mark as usize] += 1;
    }

    /// Adds one run, to count in how many runs each mark was seen.
    pub(crate) fn add_run(&mut self, run: &Marks) {
        for (sum, count) in self.0.iter_mut().zip(&run.0) {
            *sum += u64::from(*count > 0);
        }
    }

    pub(crate) fn add(&mut self, other: &Marks) {
        for (sum, count) in self.0.iter_mut().zip(&other.0) {
            *sum += count;
        }
    }
}
