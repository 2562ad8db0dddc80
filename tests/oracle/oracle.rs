//! Compares Keva's Raft with the crate `raft` 0.7, with pre-vote and check-quorum. Both see the same situations, and
//! must agree wherever they are comparable.
//!
//! [`tables`] compares single decisions: is this vote given, is this append taken, what does a refusal say?
//! [`schedules`] compares clusters of nodes that live through the same random events.
//!
//! Not compared: the number of messages, and reads. Known differences: `raft` also advances its commit index from votes
//! and refusals, so schedules are compared only after all messages are delivered. And it does not answer a request for
//! votes from an earlier term.

#[path = "../support/members.rs"]
#[allow(dead_code, reason = "shared with tests that need more of it")]
mod members;
#[path = "../support/memory_storage.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with other test programs")]
mod memory_storage;
mod ours;
mod schedules;
mod side;
mod tables;
mod theirs;
