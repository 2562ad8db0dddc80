//! The state machine: keys and values, changed only by committed commands in log order.
//!
//! | module | subject |
//! |---|---|
//! | [`command`] | the commands |
//! | [`payload`] | their encoding in a log entry |
//! | [`store`] | the state; `apply` has what commands do to it |
//! | [`item`] | a value with its metadata; `items` packs them into the pages of `packed` |
//! | [`selection`] | listings with folders, filters or previews |
//! | [`outcome`] | the results of commands |
//! | [`session`] | why a write that is sent twice is applied only once |
//! | [`leases`] | renewals |
//! | [`queues`] | the writes that wait for a lock or a slot; `apply::waiting` has the rules |
//! | [`tokens`] | the tokens that the cluster stores; [`token_limits`] has their quotas and ends |
//! | [`quotas`] | how much of its quota each token uses |
//! | [`attribution`] | who has made a change, and when |
//! | [`versions`] | replaced values, for `keva history` and `keva undo`; [`history_page`] reads them |
//! | [`recent_changes`] | the buffer from which watches read |
//! | [`restore`] | loading the state from a snapshot; `snapshot` writes one |
//! | `views` | readers that go through the keys while entries are applied |

mod apply;
pub mod attribution;
pub mod command;
mod dropped_keys;
pub mod history_page;
pub(crate) mod idempotency;
pub mod item;
mod items;
pub(crate) mod key_marks;
pub(crate) mod leases;
pub mod outcome;
pub(crate) mod outcome_expiry;
mod packed;
pub mod page;
pub mod payload;
pub(crate) mod queues;
pub mod quotas;
pub mod range;
pub mod recent_changes;
pub mod restore;
pub mod selection;
pub mod session;
mod snapshot;
pub mod store;
pub mod token_limits;
pub mod tokens;
pub mod version;
pub mod versions;
pub mod views;
