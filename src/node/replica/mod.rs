//! The sans-I/O core of a node, without sockets, files and clock: Raft, the state machine and the waiting requests.
//!
//! - **Writes** take the same path on every node. A write gets a sequence number, is proposed here or
//!   forwarded to the leader, and is answered when this node applies its entry. So the client's next read on
//!   this node sees it. Until then the write is offered again to every new leader, and the state machine
//!   applies it once. A client therefore sees a failover as a pause, not as an error.
//!   A large value is rarely copied (`encoded_write.rs`), and not sent back to its origin (`abridged.rs`).
//!   `leader/admission.rs` says which writes the leader rejects.
//! - **Reads** are answered from this node's own state, once it has applied everything that was committed
//!   when the read arrived. The leader supplies that index, once for all reads of a turn.
//! - **Snapshots** keep the log short. Every node takes its own, in slices between other work. A node that
//!   needs entries which the leader's log no longer has installs the leader's snapshot. Forgotten values
//!   leave the files with a snapshot of their own: see `erasure.rs`.
//! - **Expiry** is the leader's job. Every node follows the leader's clock, so the next leader continues
//!   where the last one stopped.
//! - **Renewals** are decided by the leader in memory, and reach the log only now and then: see `renewal/`.
//! - **Queues** for locks and slots are state of the cluster. A node follows its own clients' waiters, and
//!   the leader drops those of a node that is gone: see `lines/`.
//! - **Joining, removing and transferring leadership** are in `cluster/`. A new node starts in [`bootstrap`](cluster::bootstrap).
//!
//! Limits: the whole state is in memory, and every snapshot contains all of it.

mod abridged;
pub(crate) mod applying;
mod clock;
pub mod cluster;
mod encoded_write;
mod erasure;
pub mod io;
pub mod leader;
mod level;
mod look_ahead;
mod needs_space;
mod proposals;
mod queues;
pub mod read_replies;
mod read_rights;
pub mod reads;
pub mod recover;
mod rejection;
mod renewal;
#[allow(clippy::module_inception)]
pub mod replica;
pub(crate) mod restore;
mod retries;
mod shares;
mod shortage;
mod shutdown;
pub mod snapshots;
mod status;
pub mod submission;
mod token_log;
mod unanswered;
mod unapplied_work;
mod write_cache;
mod writes;
