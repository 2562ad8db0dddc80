//! The formats in which wrappers (such as `keva lock`) and scripts store facts about a service. Times are seconds since
//! 1970, by the clock of a node.
//!
//! Readers ignore unknown fields. No field holds output, arguments or values of the user.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::common::limits::TTL_MS_MAX;

/// The time to live of a host's record: the longest possible. The record is not meant to expire. It has a TTL only
/// because changes of keys with a TTL stay out of the cluster's history.
pub(crate) const RECORD_TTL: Duration = Duration::from_millis(TTL_MS_MAX);
/// A host with this many failures within five minutes is in a crash loop, and reports rarely. Nodes of each
/// release use the same two numbers to detect a crash loop, so they must not change.
pub const CRASH_LOOP_FAILURES: usize = 3;
const CRASH_LOOP_S: u64 = 5 * 60;
/// A host flaps if two of its failures are at most this far apart.
pub(crate) const FLAPPING_GAP_MAX_S: u64 = 15 * 60;
/// The shortest time for which a host counts as flapping (failing repeatedly) after its last failure. A monitor waits
/// longer than this before it alerts, so a short burst of failures causes no alert.
const FLAPPING_TIME_MIN_S: u64 = 3 * 60;
/// After a run of at least this length, an exit with code 0 does not count towards flapping or a crash loop. Some
/// workers exit regularly, to free their memory.
pub(crate) const LONG_RUN_S: u64 = 60;
/// How far the clocks of two nodes may differ.
const SKEW_MAX_S: u64 = 2 * 60;

/// The `keva` command that reports a service, such as `lock` or `once`.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Lock,
    Hold,
    Once,
    Pull,
    Env,
}

/// Why a run has ended, or a host cannot serve.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(tag = "reason", rename_all = "kebab-case")]
pub enum Reason {
    /// The command has exited. If a signal has ended it, `code` is 128 plus the signal's number, as in a shell.
    Exited {
        code: u8,
    },
    NotStarted,
    /// The wrapper was asked to stop.
    Signal,
    CheckFailed,
    NoAddress,
    /// The host has given up the lock for a waiter of higher rank.
    Claimed,
    /// The lock was lost.
    Lost,
    /// The wrapper itself has failed.
    Error,
    /// The process stopped reporting without recording an end: it was killed, or its host lost power or network.
    Vanished,
    ChangeFailed,
    ReloadFailed,
    RolloutStopped,
}

/// The current state of a wrapper process, as it reports it.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum ReportedState {
    Waiting,
    Starting,
    Active,
    Stopping,
    Sick(Reason),
    /// The service runs, but without the newest values of its keys.
    Outdated(Reason),
}

/// The current state of one wrapper process. It is stored in a key that expires unless the process renews it.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Report {
    pub kind: Kind,
    #[serde(flatten)]
    pub state: ReportedState,
    pub since: u64,
    pub lock: Option<LockUse>,
    #[serde(flatten)]
    pub candidacy: Candidacy,
    /// The checksum of the floating addresses, by which an installation notices that its own differ. A list could
    /// exceed the size of a report. `None` without addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address_checksum: Option<u32>,
    #[serde(flatten)]
    pub setup: Setup,
}

/// What `keva lock --unit` has observed of its group.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct Setup {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub units_checksum: Option<u16>,
    /// Whether this host would wait until the last holder has let go of a mount.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_unfenced_mount: bool,
    /// The key for which this holder waits now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaited_mount: Option<AwaitedMount>,
    /// For a holder, whether its group reserves a disk. For a standby, whether it sees such a reservation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_reservation: Option<bool>,
    /// Whether a unit or a disk of the group is active on this standby.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_active_member: bool,
    /// Whether systemd cannot load a unit of the group on this standby.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_unit: bool,
}

/// The mount key of another host.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct AwaitedMount {
    /// The last part of the key: `HOST:MACHINE`.
    pub name: String,
    /// It is new for each mount, so the command that confirms one loss cannot confirm a later one.
    pub revision: u64,
}

/// The node of a wrapper that knows no other.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct OnlyNode {
    /// The checksum of the node's identity.
    pub checksum: u32,
    /// Whether the wrapper reaches the node on loopback, or by its own host's name.
    pub is_local: bool,
}

/// The fields in a report of `keva lock` that help to decide which host should hold the lock.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct Candidacy {
    /// Whether this `keva lock` gives up the lock when a host of higher rank (priority) waits for it. Each does.
    /// The reports of other commands lack this field, so it tells a service that can be moved.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub yields: bool,
    /// Whether this `keva lock` was given `--prefer` with the name of its own host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_preferred: bool,
    /// Whether this `keva lock` runs a command or systemd units, and does not only hold floating IP addresses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_program: bool,
}

/// The fields of a host's record that `keva service move`, `keva drain` and `keva undrain` write. Wrappers preserve
/// them.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct Marks {
    /// The lock value of the waiting process to which the operator has moved the service. A process uses a new value
    /// each time it queues for the lock, so an outdated entry here matches no process, and needs no cleanup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chosen: Option<String>,
    /// When the host was drained. `None` if it is not drained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drained_at: Option<u64>,
}

/// The lock that a reporting `keva` process holds, or waits for.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct LockUse {
    /// The key of the lock, or the prefix of its slots.
    pub name: String,
    pub has_slots: bool,
    pub value: String,
}

/// The past of one host in one service: its last run and its recent failures. The record outlives the host's processes,
/// and so shows that the host is expected.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Record {
    pub kind: Kind,
    pub open_run: Option<OpenRun>,
    pub last_end: Option<End>,
    pub has_failed_start: bool,
    /// When the host was last active. It proves that the host can run the service, so a [short failed
    /// run](End::disproves_host) clears it, and so does another command, machine or user.
    pub active_at: Option<u64>,
    /// The checksum of the command that `keva lock` last had on this host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command_checksum: Option<u16>,
    /// The checksum of the machine and the user that last had this host's name, and of a job's command. A record of 0.9.0
    /// lacks it, and keeps its proof.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runner_checksum: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only_node: Option<OnlyNode>,
    /// The times of the last [`CRASH_LOOP_FAILURES`] failures, oldest first.
    pub failures: Vec<u64>,
    /// Whether the operator has acted on the service since this host's last failure in a crash loop.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_operator_acted: bool,
    pub job: Option<JobRecord>,
    #[serde(flatten)]
    pub marks: Marks,
}

/// A run of a service or job whose start is recorded, but not yet its end.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct OpenRun {
    /// The process of this run, by the name of its report: `HOST:PID:RANDOM`.
    pub process: String,
    pub began_at: Option<u64>,
    /// The revision at which this run created the job's key. It orders the runs of all hosts. Only jobs have one.
    pub revision: Option<u64>,
}

/// How and when a run, or a wait for the lock, has ended.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct End {
    #[serde(flatten)]
    pub reason: Reason,
    /// When the run ended. Unknown if its process has vanished.
    pub at: Option<u64>,
    /// When the run began. Set only if its process has vanished.
    pub began_at: Option<u64>,
    pub ran_s: Option<u64>,
    /// The revision that orders the runs of a job: see [`OpenRun::revision`].
    pub revision: Option<u64>,
    /// The `keva` process whose run has ended. If the reply to its write is lost, the process can tell by this name and
    /// `number` that it has already recorded this end.
    pub process: String,
    pub number: u64,
}

/// The part of a host's record that only a periodic job has. Each invocation of `keva once` is a *call*, even if it
/// skips the command because the job was already started in that period.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct JobRecord {
    /// How long the job may go without a success before it is late: `--late-after`.
    pub limit_s: u64,
    /// When the job was installed, or else first called. The limit counts from here until a run succeeds.
    pub first_call_at: u64,
    /// The last call. Before the first one, it has the time of the installation, and an empty period.
    pub call: JobCall,
    /// The last invocation of `keva once` in an earlier period than that of `call`. It is kept because, until the
    /// current run succeeds, the time limit `limit_s` may still count from it.
    pub earlier_call: Option<JobCall>,
    /// The end of the last successful run.
    pub success: Option<JobCall>,
    /// The last period in which this host ran the job. The names of periods sort by time.
    pub run_period: Option<String>,
    /// Whether the job's program was missing or not executable at the last invocation of `keva once`.
    #[serde(default)]
    pub lacks_program: bool,
    /// The checksum of the job's key and `--every` at that invocation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_checksum: Option<u16>,
    /// Whether this is from a backup, and the host has neither invoked nor installed the job since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
}

/// When `keva once` was called, or when its job succeeded, and which period that call was for.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct JobCall {
    pub at: u64,
    pub period: String,
    /// When this host first skipped the job because it was already started in this period. A run on this host resets
    /// it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_skip_at: Option<u64>,
}

/// A script's own report that it has run: the time limit for its next ping, and its exit code. It is stored as text,
/// such as `26h`, or `26h 1` for exit code 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ping {
    pub limit_s: u64,
    pub code: u8,
}

impl Reason {
    pub const SUCCESS: Reason = Reason::Exited { code: 0 };

    /// The reason for a command's exit with `code`. That code says nothing about its work if it `was_asked` to exit.
    #[must_use]
    pub fn of_exit(code: u8, was_asked: bool) -> Reason {
        if was_asked { Reason::Signal } else { Reason::Exited { code } }
    }

    /// Whether a run that ends for this reason can count as failed. That includes exit code 0, because a service is not
    /// expected to exit soon after its start.
    #[must_use]
    pub(crate) fn is_failure(self) -> bool {
        !matches!(self, Reason::Signal | Reason::Claimed | Reason::Lost | Reason::Vanished)
    }
}

impl End {
    /// Whether the command has failed too soon to show that its host can run it.
    pub(crate) fn disproves_host(&self, kind: Kind) -> bool {
        let has_failed = match self.reason {
            // A service that is not a job should not exit at all.
            Reason::SUCCESS => kind != Kind::Once,
            Reason::Exited { .. } | Reason::NotStarted | Reason::CheckFailed => true,
            _ => false,
        };
        has_failed && self.ran_s.is_some_and(|ran_s| ran_s < LONG_RUN_S)
    }
}

impl Report {
    pub(crate) fn lock_value(&self) -> Option<&str> {
        self.lock.as_ref().map(|lock| lock.value.as_str())
    }

    #[must_use]
    pub(crate) fn is_ahead(&self, now: u64) -> bool {
        is_ahead(self.since, now)
    }
}

impl Record {
    #[must_use]
    pub fn new(kind: Kind) -> Record {
        Record {
            kind,
            open_run: None,
            last_end: None,
            has_failed_start: false,
            active_at: None,
            command_checksum: None,
            runner_checksum: None,
            only_node: None,
            failures: Vec::new(),
            has_operator_acted: false,
            job: None,
            marks: Marks::default(),
        }
    }

    /// The record that a restore writes in place of this one. It says that the host is expected, and how its job last
    /// ended. The other fields describe a machine that may have been replaced.
    ///
    /// The cluster's revisions may be lower than those of the backup. So the end of the job's latest run gets the
    /// revision 0, and the other ends get none. That end stays the job's result until a new run replaces it.
    #[must_use]
    pub(crate) fn restored(self, has_latest_run: bool) -> Record {
        let Some(job) = self.job else { return Record::new(self.kind) };
        let revision = if has_latest_run { Some(0) } else { None };
        let last_end = self.last_end.map(|end| End { revision, ..end });
        Record { last_end, job: Some(JobRecord { is_restored: true, ..job }), ..Record::new(self.kind) }
    }

    /// Records who runs the service under this host's name now. Returns whether that is another machine or user.
    pub(crate) fn replace_runner(&mut self, checksum: u32) -> bool {
        self.runner_checksum.replace(checksum).is_some_and(|former| former != checksum)
    }

    /// Ends the open run as `Vanished`, unless `is_reported` says that its process is alive.
    pub(crate) fn end_dead_run(&mut self, is_reported: impl Fn(&str) -> bool) {
        if let Some(run) = self.open_run.take_if(|run| !is_reported(&run.process)) {
            self.on_vanished(run);
        }
    }

    /// Records how a run has ended, unless the record already has the end of a run that began later. Runs of a job can
    /// overlap.
    pub(crate) fn set_end(&mut self, end: End) {
        if self.last_end.as_ref().is_none_or(|last| last.revision <= end.revision) {
            self.last_end = Some(end);
        }
    }

    pub(crate) fn on_vanished(&mut self, run: OpenRun) {
        let OpenRun { process, began_at, revision } = run;
        self.set_end(End {
            reason: Reason::Vanished,
            at: None,
            began_at,
            ran_s: None,
            revision,
            process,
            number: 0,
        });
        self.has_failed_start = false;
    }

    pub(super) fn lacks_program(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.lacks_program)
    }

    pub(super) fn recent_failures(&self, now: u64) -> usize {
        self.failures_within(CRASH_LOOP_S, 0, now)
    }

    /// Counts the failures of the last `seconds`, except those before the time `count_from`.
    pub(super) fn failures_within(&self, seconds: u64, count_from: u64, now: u64) -> usize {
        self.failures.iter().filter(|at| **at >= count_from && now.saturating_sub(**at) < seconds).count()
    }

    /// Whether this host has failed three times within five minutes.
    #[must_use]
    pub(crate) fn is_in_crash_loop(&self, now: u64) -> bool {
        self.recent_failures(now) >= CRASH_LOOP_FAILURES
    }

    /// Whether this host reports only once a minute, to spare the nodes' disks.
    pub(crate) fn reports_rarely(&self, now: u64) -> bool {
        self.is_in_crash_loop(now) && !self.has_operator_acted
    }

    /// Records a restart, a move, a drain or an undrain. The operator waits for its result, so even a host in a crash
    /// loop then reports each change at once, until it fails again.
    pub(crate) fn on_operator_action(&mut self, now: u64) {
        if self.is_in_crash_loop(now) {
            self.has_operator_acted = true;
        }
    }

    /// Records a failure. In a crash loop, the host then reports rarely again.
    pub(crate) fn on_failure(&mut self, at: u64) {
        self.failures.push(at);
        self.failures.drain(..self.failures.len().saturating_sub(CRASH_LOOP_FAILURES));
        self.has_operator_acted = false;
    }

    /// Whether this host has failed twice within 15 minutes, and its last failure is recent.
    #[must_use]
    pub(crate) fn is_flapping(&self, now: u64) -> bool {
        // Wrappers of 0.5.0 record even exit code 0 after a long run as a failure.
        let is_clean = |end: &End| end.reason == Reason::SUCCESS && end.ran_s >= Some(LONG_RUN_S);
        let Some(&last) = self.failures.last() else { return false };
        if is_ahead(last, now) || self.last_end.as_ref().is_some_and(is_clean) {
            return false;
        }

        // The longest gap counts, because each crash may be followed by a restart that fails at once.
        let gaps = self.failures.windows(2).rev().map(|pair| pair[1].saturating_sub(pair[0]));
        let Some(gap_s) = gaps.take_while(|gap_s| *gap_s <= FLAPPING_GAP_MAX_S).max() else { return false };
        now.saturating_sub(last) < FLAPPING_TIME_MIN_S.max(2 * gap_s)
    }

    /// Whether the record contains a time in the future, which would hide a late job or repeated failures.
    #[must_use]
    pub(crate) fn is_ahead(&self, now: u64) -> bool {
        let mut times = self.failures.clone();
        times.extend(self.active_at);
        times.extend(self.last_end.as_ref().and_then(|end| end.at));
        if let Some(job) = &self.job {
            times.push(job.first_call_at);
            times.extend(job.calls().map(|call| call.at));
        }
        times.into_iter().any(|time| is_ahead(time, now))
    }
}

impl JobRecord {
    /// The record of a job that is expected from the time `since` on, but was not called yet.
    pub(crate) fn uncalled(limit_s: u64, since: u64) -> JobRecord {
        JobRecord {
            limit_s,
            first_call_at: since,
            call: JobCall { at: since, period: String::new(), first_skip_at: None },
            earlier_call: None,
            success: None,
            run_period: None,
            lacks_program: false,
            key_checksum: None,
            is_restored: false,
        }
    }

    /// Adds the times and the success of a restored record to that of an installation.
    pub(crate) fn with_past(self, restored: JobRecord) -> JobRecord {
        let JobRecord { first_call_at, call, success, run_period, .. } = restored;
        JobRecord { first_call_at, earlier_call: Some(call), success, run_period, ..self }
    }

    /// Whether this record has nothing but an installation.
    pub(crate) fn has_no_past(&self) -> bool {
        *self == JobRecord::uncalled(self.limit_s, self.call.at)
    }

    pub(crate) fn was_called(&self) -> bool {
        !self.call.period.is_empty()
    }

    pub(super) fn calls(&self) -> impl Iterator<Item = &JobCall> {
        [&self.call].into_iter().chain(&self.earlier_call).chain(&self.success)
    }
}

/// Computes [`Report::address_checksum`]. The order of the addresses does not matter.
pub(crate) fn address_checksum(addresses: &[IpAddr]) -> Option<u32> {
    let mut checksum = None;
    for address in BTreeSet::from_iter(addresses) {
        checksum = Some(crc32c::crc32c_append(checksum.unwrap_or(0), format!("{address} ").as_bytes()));
    }
    checksum
}

/// The checksum of words from a command line. It is too short to confirm the guess of a password among them.
pub(crate) fn short_checksum<'a>(words: impl IntoIterator<Item = &'a [u8]>) -> u16 {
    let mut checksum = 0;
    for word in words {
        checksum = crc32c::crc32c_append(checksum, &[word, b"\0"].concat());
    }
    (checksum >> u16::BITS) as u16
}

pub(super) fn is_ahead(time: u64, now: u64) -> bool {
    time.saturating_sub(now) > SKEW_MAX_S
}
