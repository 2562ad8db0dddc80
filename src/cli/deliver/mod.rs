//! The commands that bring the keys of a prefix to programs: as variables, and as files.

mod directory;
pub(super) mod env;
mod file_names;
mod prefix;
pub(super) mod pull;
mod pull_plan;
pub(super) mod push;
mod report;
mod variables;
