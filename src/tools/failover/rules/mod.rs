//! The decisions of failover. The other folders carry them out, and the simulator runs them.
//!
//! | file | what it decides |
//! |---|---|
//! | `tenure` | in which order a command stops, its addresses go, and the lock is released |
//! | `stop` | when the stop command runs, and which run allows the release |
//! | `addresses`, `subnet` | when floating addresses come and go, and on which interface |
//! | `standby`, `preference` | when a host waits in the queue, and when the preferred one claims the lock |
//! | `ranking` | whether a holder must give way |
//! | `holder_status` | what a holder reports |
//! | `job_keys`, `job_run` | whether a job of `keva once` runs, and when its period counts as done |
//! | `placement`, `reading` | the steps of the operator's commands: move, drain and undrain |
//! | `installation` | what an installation changes in its host's record |

mod addresses;
mod holder_status;
mod installation;
mod job_keys;
mod job_run;
mod placement;
mod preference;
mod ranking;
mod reading;
mod standby;
mod stop;
mod subnet;
mod tenure;
#[cfg(test)]
mod tenure_tests;

pub(crate) use self::addresses::ADDRESS_TTL_MIN;
pub use self::addresses::{AddressEvent, FloatingAddresses, Obstacle};
pub(crate) use self::installation::Installation;
pub(crate) use self::job_keys::JobLease;
pub use self::job_keys::{JOB_LEASE_TTL, JobPlan};
pub use self::job_run::{JobEnd, JobRun, JobStart};
pub(crate) use self::placement::Withdrawal;
pub use self::placement::{Goal, Placement, Progress};
pub use self::preference::Preference;
pub use self::ranking::{Ranking, Yielding};
pub use self::standby::{Candidate, Standby, StandbyEvent, WaitEnd};
pub use self::stop::StopSchedule;
pub use self::tenure::{
    Hindrance, RANK_POLL_INTERVAL, RenewerStage, Tenure, TenureEnd, TenureFacts, TenureOptions,
    TenureOutcome, TenureStep,
};
pub use crate::common::os::interfaces::{AssignedAddress, Interface, Network, full_length};
