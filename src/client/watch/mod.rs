//! Watches: streams of changes that continue without a gap or a duplicate when a node fails.

mod key_set;
mod progress;
mod stream;

pub use self::key_set::{KeySet, SET_BYTES_MAX, Update, Values};
pub use self::progress::EventKind;
pub use self::stream::{Event, WatchChange, Watched};
