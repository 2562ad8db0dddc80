//! A change of the keys below a prefix reaches one host at a time, and a bad one stops at the first healthy host.
//!
//! The hosts agree through three kinds of keys below `rollout/PREFIX`:
//!
//! | key | what it is |
//! |---|---|
//! | `turn` | the lock of the host that may try the change |
//! | `stop` | a permanent key, written before each trial and deleted after one that has passed |
//! | `hosts/...` | a held report from each process. No host reads them |
//!
//! | file | what it holds |
//! |---|---|
//! | `keys` | these keys, and what identifies a change |
//! | `turn` | the requests of a host that has the turn |
//! | `participant` | the order of a host's steps |
//! | `report`, `survey` | what a host reports, and what all reports mean together |

mod keys;
mod participant;
mod report;
mod survey;
mod turn;

pub use self::keys::{Rollout, RolloutChange, Stop};
pub use self::participant::{Participant, Service, Step};
pub use self::report::{Fault, HostState, Member, OUTPUT_BYTES_MAX, REPORT_TTL, Report};
pub use self::survey::{HostProgress, Survey, Verdict};
pub use self::turn::TURN_TTL;
