//! The protocol: as stories in [`stories`], and as tables where a rule is a function of a state and a message: one row,
//! one situation, one expected answer. Messages are written as in the stories. `Covers:` names requirements, and with
//! `S` scenarios, as in the table of `stories.rs`.

mod elections;
mod quorum;
mod replication;
mod snapshots;
mod stories;

use keva::raft::types::Term;

/// The hard state of the tables' disks, where it matters: later than every entry.
const LATE_TERM: Term = Term(9);
