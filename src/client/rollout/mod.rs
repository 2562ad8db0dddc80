//! A change of the keys below a prefix reaches one host at a time, and a bad one stays with the first serving host.
//!
//! The hosts agree through three kinds of keys below `rollout/PREFIX`:
//!
//! | key | what it is |
//! |---|---|
//! | `turn` | the lock of the host that may try the change |
//! | `stop` | a permanent key, written before each trial and deleted after one that has passed |
//! | `hosts/...` | a held report from each process. Hosts only look whether the owner of `stop` has one |
//!
//! | file | what it holds |
//! |---|---|
//! | `keys`, `change`, `stop` | these keys, what identifies a change, and for which changes a stop holds |
//! | `decision` | the rule: what a host does with its turn |
//! | `backoff` | when a host repeats a trial whose failure says nothing about the change |
//! | `turn` | the requests of a host that has the turn |
//! | `participant`, `service` | the order of a host's steps, and the steps |
//! | `report`, `report_key`, `survey` | what a host reports, how it keeps that key, and what all reports mean together |

mod backoff;
mod change;
mod decision;
mod keys;
mod participant;
mod report;
mod report_key;
mod service;
mod stop;
mod survey;
#[cfg(test)]
mod tests;
mod turn;

pub use self::change::RolloutChange;
pub use self::keys::Rollout;
pub use self::participant::Participant;
pub use self::report::{Fault, FaultKind, HostState, Member, OUTPUT_BYTES_MAX, REPORT_TTL, Report};
pub(crate) use self::report_key::ReportKey;
pub use self::service::{Service, Step, Test};
pub use self::stop::{Stop, StopScope};
pub use self::survey::{HostProgress, Survey, Verdict};
pub use self::turn::TURN_TTL;
