//! The commands that bring the keys of a prefix to programs: as variables, and as files.

mod directory;
pub(super) mod env;
mod env_cache;
mod exclude;
mod fallback;
mod file_names;
mod prefix;
pub(super) mod pull;
mod pull_command;
mod pull_guard;
mod pull_plan;
mod pull_revision;
mod pull_writer;
pub(super) mod push;
mod push_files;
mod push_link;
mod report;
mod template;
mod variables;
