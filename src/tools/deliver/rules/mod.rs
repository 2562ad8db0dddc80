//! Canary rollouts: a change of the keys below a prefix reaches one host at a time.
//!
//! Each host runs a *trial*: it applies the change, checks its service, and rolls back if the check fails. A failure on
//! a host that was healthy halts the rollout, so a bad change goes no further.
//!
//! The hosts agree through four kinds of keys below `rollout/PREFIX`:
//!
//! | key | what it is |
//! |---|---|
//! | `turn` | the *rollout lock*: only its holder may try the change |
//! | `stop` | the *stop key*, without a TTL: written before a trial, and deleted when the trial has passed |
//! | `hosts/...` | a report with a TTL from each process. Hosts only check whether the writer of `stop` has one |
//! | `expected/...` | a lasting record from each host. Only `keva rollout` reads them |
//!
//! | file | what it holds |
//! |---|---|
//! | `keys`, `change`, `stop` | these keys, what identifies a change, and which changes the stop key blocks |
//! | `decision` | the rule: what a host does while it holds the rollout lock |
//! | `backoff` | when a host repeats a trial whose failure says nothing about the change |
//! | `lock` | the requests of a host that holds the rollout lock |
//! | `participant`, `service` | the order of a host's steps, and the steps |
//! | `report`, `report_key`, `survey` | what a host reports, how it keeps that key, and what all reports mean together |
//! | `record` | how a host writes and deletes its record |

mod backoff;
mod change;
mod decision;
mod keys;
mod lock;
mod participant;
mod record;
mod report;
mod report_key;
mod service;
mod stop;
mod survey;
#[cfg(test)]
mod tests;

pub use self::change::RolloutChange;
pub use self::keys::Rollout;
pub use self::lock::ROLLOUT_LOCK_TTL;
pub use self::participant::Participant;
pub(crate) use self::record::HostRecord;
pub use self::report::{Fault, FaultKind, HostState, RolloutReport};
pub(crate) use self::report_key::ReportKey;
pub use self::service::{Service, ServiceStep, Test};
pub use self::stop::{Stop, StopScope};
pub(crate) use self::survey::HostProgress;
pub use self::survey::{RolloutVerdict, Survey};
