//! The routes that read, write and follow keys.

pub(crate) mod backup;
mod coordination;
pub(crate) mod follow;
pub(crate) mod history;
pub(crate) mod key;
pub(crate) mod listing;
pub(crate) mod listing_format;
mod selection;
pub(crate) mod transaction;
pub mod transaction_json;
pub(crate) mod value;
pub(crate) mod write;
