//! Watches: streams of changes that continue without a gap or a duplicate when a node fails.

mod key_set;
mod layers;
mod progress;
mod stream;

pub use self::key_set::{KeySet, Update, Values};
pub(crate) use self::key_set::{SET_BYTES_MAX, check_set_size};
pub(crate) use self::progress::EventKind;
pub use self::stream::{WatchChange, Watched};
