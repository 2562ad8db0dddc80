//! What a command reads from its user, and prints.

pub(crate) mod changes;
pub(crate) mod diff;
pub(crate) mod input;
pub(crate) mod log_file;
pub(crate) mod output;
pub(crate) mod parser_error;
pub(crate) mod progress;
pub(crate) mod readable;
pub(crate) mod table;
