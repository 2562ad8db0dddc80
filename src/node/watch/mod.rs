//! Watching keys: streams of changes, and long polls that wait for one change.
//!
//! [`Hub`] tracks all watchers and their progress. It reads the replica's change buffer and store, and writes
//! encoded events to [`Outlets`], which hides the sockets. The watchers of a change are found by the prefixes
//! of its key, and the event is encoded once for all of them. An idle watcher costs only memory.
//!
//! A watcher whose buffer is full falls behind and keeps only its position in the change buffer. Both its own buffer
//! and the change buffer are bounded. When the change buffer drops that position, the stream is closed.
//!
//! # Guarantees of a stream
//!
//! - Events arrive in revision order, each exactly once.
//! - After an event with an ID (a JSON line without `more`), the client has everything up to that revision,
//!   including the whole transaction. It can resume from there on any node.
//! - If the requested changes are not in the change buffer, the stream sends a dump: `reset`, every existing key,
//!   and `sync`. Within a dump, each key has its own revision, so revisions are not in order.
//! - A bookmark (a comment in server-sent events) says that everything up to its revision was sent.
//! - For a browser's `EventSource`, the last ID is always a safe place to resume: its stream begins with an ID,
//!   each bookmark has one, and `reset` has the ID 0, which asks for a new dump.
//!
//! A node that may be out of date never reports that nothing has changed. Before a periodic bookmark, and
//! before a long poll times out, the hub requests a read barrier. If the barrier fails, the stream ends or
//! the long poll fails.
//!
//! Not supported: previous values in events, and filters other than key ranges.

mod drain;
pub(crate) mod event;
mod finder;
mod hub;
pub(crate) mod serving;
mod watcher;

pub use drain::DrainNotice;
pub use event::Format;
pub use hub::{Hub, Outlets};
pub use watcher::{Subscriber, Subscription, WaitFor, WaitOutcome, WatchKind};
