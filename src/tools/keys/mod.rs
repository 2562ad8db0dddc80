//! The commands that read, write and watch keys.

pub(crate) mod delete;
pub(crate) mod edit;
pub(crate) mod editor;
pub(crate) mod get;
pub(crate) mod list;
pub(crate) mod listing;
pub(crate) mod mirror;
pub(crate) mod put;
pub(crate) mod rename;
pub(crate) mod renew;
pub(crate) mod txn;
pub(crate) mod watch;
