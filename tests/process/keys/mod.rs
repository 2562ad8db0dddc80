//! The commands that read and write keys.

pub(crate) mod commands;
pub(crate) mod dropped_answers;
pub(crate) mod folders;
pub(crate) mod listing;
mod rename;
pub(crate) mod renewals;
