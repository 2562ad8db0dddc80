//! The protocol: golden scripts in [`stories`], and tests of a single node for rules that no story shows. Messages are
//! written as in the stories.

mod elections;
mod quorum;
mod replication;
mod snapshots;
mod stories;
