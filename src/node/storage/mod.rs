//! The write-ahead log, the snapshots and the hard state on disk.
//!
//! ```text
//!  log_storage/  LogStorage        owns the parts below; `open` builds it from the files
//!  hard_state    ├─ HardStateFile  term, vote, start counter: two copies in one file
//!  hints         ├─ Hints          the last committed entry, for the next start; never synced
//!  log/          ├─ Log
//!                │  ├─ Segment     a preallocated file of records: entries with a chained checksum
//!                │  └─ SpareFiles  preallocated files for future segments
//!  snapshot/     ├─ Snapshots      the newest snapshot, the draft of the next, and the file reserved for it
//!  scrub         ├─ Scrub          verifies all files periodically
//!  disk/         └─ WriteBehind    queues changes for a DiskThread, so that the poll loop does not wait
//!                   └─ Directory   a real one (DataDir, MappedFile), a simulated disk, or a DryRun
//!
//!  recovery, cases   the decisions after a crash, as tables
//!  set_aside         moves a damaged log away, so that the other nodes can replace it
//!  identity          the name of the node that owns the directory
//!  tokens_mark       whether the node must check tokens
//!  data_dir          the working directory on a real disk, and its lock
//!  names             tells a node's files from others
//!  offline/          check, salvage, single_node: start on a DryRun, which changes no file
//! ```
//!
//! # Files in the working directory
//!
//! | name | content |
//! |---|---|
//! | `LOCK` | locked by the running process; holds its PID |
//! | `keva.id` | the node's name, as text |
//! | `hard-state` | the node ID and the hard state, twice |
//! | `keva.hints` | the last committed entry, and the age of the rights; it may be lost |
//! | `keva.needs-tokens` | empty; no node may serve these keys without checking tokens |
//! | `seg-<number>.log` | segments of the log |
//! | `snap-<index>-<term>.snap` | the newest snapshot: the state up to that entry |
//! | `snapshot.tmp`, `snapshot-2.tmp` | the next snapshot, or the file reserved for it |
//! | `damaged-<number>-*` | segments and snapshots that were set aside because of damage |
//! | `spare-<number>.tmp` | a new or reused file for a future segment; the last is kept for a full disk |
//! | `erasure-due` | empty; the other files may have forgotten values |
//! | other `*.tmp` | incomplete files |
//!
//! # Invariants
//!
//! - A file gets its final name only when it is complete and durable. The name is durable before anything
//!   relies on it.
//! - The log is append-only. To truncate it, a new segment is started that invalidates the removed entries.
//! - A segment is fully durable before the next one is created, so only the last one can have a torn tail.
//! - Group commit: all entries appended during one sync cost one write and one `fdatasync`. The hard state is
//!   written only when it changes, and when a segment is started, so that the loss of a segment is noticed.
//! - Changes to the log and the hard state reach the disk in the order of the calls, on whichever thread.
//!   What the storage shows may not be durable yet: see
//!   [`begin_sync`](crate::node::raft::storage::Storage::begin_sync).
//! - After the first failed write or sync, nothing more is written: the process stops, and recovers at its
//!   next start.
//! - A snapshot has its name before any segment that it covers is removed, except on a follower whose log fills its
//!   disk: see `log_storage/gap.rs`. When a snapshot replaces the log, the first segment of the new log invalidates
//!   the old one.
//! - A reused file has its new name durably before it is overwritten, and its old content never passes as
//!   valid.
//! - A full disk is detected before anything is promised: see
//!   [`reserve`](crate::node::raft::storage::Storage::reserve). Writes that grow the data are refused while one
//!   whole segment is still free. Writes that shrink the data, and entries that Raft needs, may use that
//!   segment. Hard state and snapshots have their own files. A node can start on a full disk.
//! - Data from the disk is verified at every start, at every read, and periodically by
//!   [`maintain`](crate::node::raft::storage::NodeStorage::maintain). Damage ends the process.
//! - A start never cuts off damaged data that the log or the hard state shows to have been durable. In a cluster it
//!   sets log and snapshots aside and takes a new node ID; that new node gets all data from the others. The only voter
//!   refuses to start, because no other node is sure to have its data. A node whose term and vote are lost refuses too.
//! - If only the hints show that lost entries were durable, the node keeps its ID and its intact entries, and waits
//!   for a leader that has the rest. A cluster's only member refuses to start, and leaves the log as it is.
//! - After an erasure, no file has an entry or a snapshot from before its beginning, unless it was set aside.
//! - A node whose files are deleted stays up, and acts as on a full disk: see `disk/loss.rs`.
//! - An idle node writes nothing.
//!
//! # Limits
//!
//! - Damage to both copies of the hard state is not repaired.
//! - The hints on the disk can be half a minute old. The loss of later entries looks like a torn tail.
//! - Data that a disk has lost is noticed only after it has left the cache.
//! - The files are not encrypted.

mod cases;
mod data_dir;
pub(crate) mod disk;
mod hard_state;
mod hints;
mod identity;
pub mod log;
mod log_storage;
pub(crate) mod names;
pub(crate) mod offline;
mod open;
mod recovery;
pub mod scrub;
mod set_aside;
pub mod snapshot;
mod tokens_mark;

pub use data_dir::DataDir;
pub use disk::directory::{Directory, DiskChange, Helper, inspect};
pub(crate) use disk::dry_run::DryRun;
pub use disk::inspection::Inspection;
pub use disk::region::{MappedFile, Region, Unreadable, Writer, watch_for_bus_errors};
pub(crate) use identity::owner;
pub use log_storage::{LogStorage, StorageOptions};
pub use offline::check::{CheckReport, check, check_files};
pub(crate) use offline::salvage::Salvage;
pub use offline::salvage::salvage;
pub use offline::single_node::open_single_node;
pub(crate) use offline::single_node::{is_unused, rename};
pub use recovery::RecoveryReport;
pub(crate) use tokens_mark::{needs_tokens, set_needs_tokens};
