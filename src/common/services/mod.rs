//! Monitors the user's services. A *wrapper* is a `keva` command that runs the user's command, such as `keva lock`.
//! Wrappers report facts in ordinary keys, and [`judge`] turns them into a *verdict* on the health of each service.
//!
//! | below `_services/NAME/` | what it is |
//! |---|---|
//! | `HOST` | a [`Record`]: the host is expected, and this is its past |
//! | `HOST:PID:RANDOM` | a [`Report`]: a process lives, and this is its state |
//! | `.paused` | how long the verdict is `paused`, from the write of this key |
//! | any other plain name | a [`Ping`](facts::Ping): a script has ended |
//!
//! A verdict's state says whether the work is being done, and whether an operator must act. `survives` says whether
//! another host is ready to take over. Nodes of the last release call a new key or state `unknown`, so the formats can
//! only get new fields.
//!
//! A pause changes only the verdict. The time limit of a job keeps counting, and a restore brings no pause
//! back.
//!
//! A service is `ok` only if the reports prove it. For a job that has not run yet, its installation is
//! enough. A verdict shows a problem at once, without a grace period, because scripts use it to decide whether a host
//! may reboot. It uses the wall clock, so no replicated state may depend on it.
//!
//! | file | what it holds |
//! |---|---|
//! | `facts`, `keys` | the stored formats, and how a key is recognized |
//! | `folder` | the facts of one service, as they were read |
//! | `verdict` | the rules for all services |
//! | `daemons`, `jobs` | the rules for those that run all the time, and for the others |
//! | `differences` | what differs between the hosts |
//! | `takeover` | which hosts count for `survives` |
//! | `failed_start` | how long a failed start counts against a host |
//! | `ranks` | which host of a lock should be active |
//! | `overview`, `text`, `reasons` | the answer, and its forms for people and for Prometheus |

mod daemons;
mod differences;
mod facts;
mod failed_start;
mod folder;
mod jobs;
mod keys;
mod overview;
mod ranks;
mod reasons;
mod takeover;
mod text;
mod verdict;

pub(crate) use self::facts::{
    AwaitedMount, Candidacy, End, FLAPPING_GAP_MAX_S, JobCall, JobRecord, LONG_RUN_S, OnlyNode, OpenRun,
    RECORD_TTL, Setup, address_checksum, short_checksum,
};
pub use self::facts::{CRASH_LOOP_FAILURES, Kind, LockUse, Marks, Reason, Record, Report, ReportedState};
pub(crate) use self::failed_start::{HostRuns, counts_failed_start};
pub use self::folder::{Cluster, LockPosition, ServiceKey};
pub(crate) use self::jobs::JobLimit;
pub use self::keys::{FOLDER, Fact, folder_of};
pub(crate) use self::keys::{
    JUDGED_BYTES_MAX, KEYS_MAX, NAME_LEN_MAX, NAME_RULE, host_of, is_name, pause_key, split_key,
};
pub use self::overview::{HostState, Overview, ServiceState, Verdict};
pub(crate) use self::ranks::{Rank, Unfitness, check_fitness, failures_count_from};
pub(crate) use self::reasons::{describe, describe_awaited_mount};
pub use self::verdict::judge;
