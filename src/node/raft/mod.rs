//! The Raft protocol, as a sans-I/O state machine: synchronous, and without clock, sockets, files or threads.
//!
//! A few nodes keep the same log of commands. Each node applies the log in order and reaches the same state.
//! A committed command is not lost as long as a majority of the disks survives.
//!
//! "Paper" is Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (extended version).
//! "Thesis" is Ongaro, "Consensus: Bridging Theory and Practice". Start reading at [`Raft`](raft::Raft).
//!
//! # Writes
//!
//! 1. [`propose`](raft::Raft::propose) appends the command to the leader's log. It is written, but not yet
//!    durable.
//! 2. [`drain_immediate`](raft::Raft::drain_immediate) sends the new entries to each peer in AppendEntries
//!    (paper, section 5.3), so the peers' disks work in parallel with the leader's.
//! 3. [`sync`](raft::Raft::sync) makes the entries durable on the leader. Only then does the leader count
//!    itself towards the majority (thesis, section 10.2.1).
//! 4. A follower checks that its log contains the entry before the first new one, appends and syncs. Then it
//!    acknowledges the last entry that it has compared.
//! 5. When a majority has an entry *of the leader's current term*, that entry and all before it are committed
//!    (paper, section 5.4.2). The leader sends out the new commit index, and each node applies the entries.
//!    This is the *commit rule*: see `maybe_commit` in `append.rs`, and the stories `commit_needs_own_term` and
//!    `figure_8` in `tests/raft/stories`.
//!
//! # Elections
//!
//! 1. A follower hears nothing from a leader for a random time in [T, 2T), where T is the election timeout.
//! 2. It asks whether it could win (PreVote; thesis, section 9.6). This keeps a node that was partitioned
//!    from returning with a higher term and deposing a working leader. Voters that have a live leader refuse
//!    (thesis, section 4.2.3).
//! 3. With pre-votes from a majority, it starts a new term, votes for itself, syncs, and requests votes.
//! 4. A voter grants its vote to the first candidate whose log is at least as up to date as its own (paper,
//!    sections 5.2 and 5.4.1). It syncs the vote before it replies.
//! 5. The winner appends a no-op entry, because only an entry of its own term tells it what is committed
//!    (paper, section 8).
//!
//! A leader steps down when no majority has answered it for T (thesis, section 6.2).
//!
//! Three shortcuts make failover faster and do not affect safety. The network layer reports when the leader's
//! process has ended, so followers need not wait for T. A leader that is shutting down tells its most
//! up-to-date follower to campaign at once (thesis, section 3.10). And while a request waits, a majority can
//! replace a leader that is unusually silent: see `early_election`.
//!
//! # Reads
//!
//! A read writes no log entry. The leader records its commit index and confirms its leadership with one round
//! of heartbeats. The node that serves the read, leader or follower, answers once it has applied that index.
//! With three voters, a follower's request replaces the heartbeat round: see `read_index` and the thesis,
//! section 6.4.
//!
//! # Crashes
//!
//! The synced term, vote and log survive a restart (paper, figure 2). Other nodes never depend on unsynced
//! state, because every message that they may rely on is released only through [`Synced`](raft::Synced).
//! [`Message::requires_sync`](message::Message::requires_sync) says which messages those are.
//!
//! A disk can break that promise, and lose the end of the log. So the storage also keeps a
//! [hint](storage::Storage::hinted_commit) of the last committed entry, and a node supports no candidate whose log
//! ends before it. That includes the node itself.
//!
//! # Snapshots
//!
//! The layer that applies entries also takes snapshots. It writes them to the [`Storage`](storage::Storage),
//! which may then compact the log. A peer that needs compacted entries receives the leader's newest snapshot
//! in chunks (paper, section 7). The peer keeps its log until the snapshot is complete and durable. Then
//! [`Synced::restore`](raft::Synced::restore) tells the caller to load the state from it. The commit index
//! never decreases.
//!
//! # Lost disks
//!
//! A node ID identifies a working directory. A node that restarts on an empty disk gets a new ID, so the
//! cluster does not expect it to remember the votes and entries of the old one. It joins as a learner,
//! catches up, and then replaces the lost member of the same name: see [`members`] and [`plan`].
//!
//! # Full disks
//!
//! Writes that grow the data are refused first. A reserve remains for the protocol's own entries and for
//! writes that free space. A leader with a full disk transfers leadership to a peer that has space. A
//! follower with no space at all ignores entries, and tells the leader when it has space again: see
//! `out_of_space`.
//!
//! # Not implemented
//!
//! - Lease-based reads: they would depend on clocks.
//! - Advancing the commit index from vote messages: the new leader's no-op entry does that right after the
//!   election.
//! - Joint consensus: voters are added and removed one at a time.
//! - Witnesses.

pub(crate) mod append;
pub mod backoff;
mod checkpoint;
mod durability;
mod early_election;
mod election;
pub(crate) mod election_timer;
pub mod entry;
mod failure_detector;
mod health;
pub(crate) mod in_flight;
mod invariants;
pub mod members;
mod membership;
pub mod message;
mod out_of_space;
mod peers;
pub mod plan;
pub(crate) mod progress;
pub mod quorum;
#[allow(clippy::module_inception, reason = "the type Raft lives in the file named after it")]
pub mod raft;
mod read_index;
mod read_queue;
mod role;
mod snapshot;
pub mod snapshot_sender;
pub mod storage;
mod storage_error;
mod suspicion;
mod transfer;
pub mod types;
mod view;
