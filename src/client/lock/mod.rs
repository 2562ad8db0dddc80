//! Keys that a client keeps alive. A client recognizes its lock by a unique value, and the key of `keva hold` by its
//! revision.
//!
//! | file | what it decides |
//! |---|---|
//! | `lock_key`, `waiting`, `renewal` | how a lock is taken, kept and released |
//! | `other_form` | whether it is held both with and without slots |
//! | `mount_key` | when an unfenced mount is free for the next holder |
//! | `tenure` | in which order a command stops, its addresses go, and the lock is released |
//! | `health` | when a check is due, and when the service is sick |
//! | `margin` | whether its time to live outlasts an election on slow disks |
//! | `held_key` | how the key of `keva hold` is written and kept |
//! | `job_keys`, `job_run` | whether a job of `keva once` runs, and when its period counts as done |
//! | `addresses`, `subnet` | when floating addresses come and go, and on which interface |
//! | `standby`, `preference` | when a host waits in the queue, and when the preferred one claims the lock |
//! | `stop` | when the stop command runs, and which run allows the release |

mod addresses;
mod health;
mod held_key;
mod job_keys;
mod job_run;
mod lock_key;
mod margin;
mod mount_key;
mod other_form;
mod preference;
mod renewal;
mod standby;
mod stop;
mod subnet;
mod tenure;
#[cfg(test)]
mod tenure_tests;
mod waiting;

pub(crate) use self::addresses::ADDRESS_TTL_MIN;
pub use self::addresses::{AddressEvent, FloatingAddresses, Obstacle};
pub(crate) use self::health::CheckOutcome;
pub use self::health::Health;
pub use self::held_key::HeldKey;
pub(crate) use self::job_keys::JobLease;
pub use self::job_keys::{JOB_LEASE_TTL, JobPlan};
pub use self::job_run::{JobEnd, JobRun, JobStart};
pub use self::lock_key::{Deadlines, Holder, LockKey, RELEASE_TIMEOUT};
pub(crate) use self::lock_key::{own_name, unique_value};
pub(crate) use self::margin::ElectionMargin;
pub use self::mount_key::{Admission, MountKey};
pub use self::preference::Preference;
pub use self::standby::{Candidate, Standby, StandbyEvent, WaitEnd};
pub use self::stop::StopSchedule;
pub use self::tenure::{
    Hindrance, RANK_POLL_INTERVAL, RenewerStage, Tenure, TenureEnd, TenureFacts, TenureOptions,
    TenureOutcome, TenureStep,
};
pub use self::waiting::{Position, WaitPhase};
pub use crate::os::interfaces::{AssignedAddress, Interface, Network, full_length};
