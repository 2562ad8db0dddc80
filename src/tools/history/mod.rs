//! `keva history` and `keva undo`: who changed a key, what was there before, and the way back.
//!
//! An undo is the client's work. It reads the changes of one write with the values that they replaced, and
//! writes those values again as a push would, unless their keys have changed since. To take back several
//! writes, it first merges each key's changes into one.

mod change_diff;
pub(crate) mod changes;
mod filter;
mod large_change;
mod last_change;
pub(crate) mod list;
mod moment;
pub(crate) mod past;
pub(crate) mod rewind;
pub(crate) mod undo;
mod undo_file;
mod undo_plan;
mod undo_report;
