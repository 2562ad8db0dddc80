//! The state machine: keys and values, changed only by committed commands in log order.
//!
//! | module | subject |
//! |---|---|
//! | [`command`] | the commands |
//! | [`payload`] | their encoding in a log entry |
//! | [`store`] | the state, and how commands are applied to it |
//! | [`item`] | a value with its metadata; `items` packs them into the pages of `packed_map` |
//! | [`selection`] | listings with folders, filters or previews |
//! | [`outcome`] | the results of commands |
//! | [`session`] | why a write that is sent twice is applied only once |
//! | [`leases`] | renewals |
//! | [`lines`] | the writes that wait for a lock or a slot; `waiting` has the rules |
//! | [`tokens`] | the tokens that the cluster stores |
//! | [`attribution`] | who has made a change, and when |
//! | [`versions`] | replaced values, for `keva history` and `keva undo`; [`history_page`] reads them |
//! | [`history`] | recent changes, for watches |
//! | [`restore`] | loading the state from a snapshot |

pub mod attribution;
mod capture;
pub mod command;
mod condition;
mod coordination;
mod count;
mod execute;
mod footprint;
mod frozen_view;
pub mod history;
pub mod history_page;
pub(crate) mod idempotency;
mod interner;
pub mod item;
mod item_builder;
mod item_format;
mod item_packer;
mod items;
mod key_changes;
pub(crate) mod key_marks;
pub mod leases;
pub mod lines;
pub mod outcome;
pub(crate) mod outcome_expiry;
mod packed_hints;
mod packed_map;
mod packed_page;
pub mod page;
pub mod payload;
pub mod range;
pub mod restore;
mod restore_parts;
mod rules;
mod sections;
pub mod selection;
pub mod session;
mod snapshot;
mod state_hash;
pub mod store;
pub mod tokens;
mod transaction;
pub mod version;
pub mod versions;
pub(crate) mod views;
mod waiting;
