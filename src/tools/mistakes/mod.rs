//! Notices the user's mistakes: an empty variable, a typo, a missing slash, the wrong file or directory.
//!
//! A command that suspects that it would destroy, publish or miss something refuses before its first write, also in
//! a dry run. It names the likely meaning, and exits with the usage code. `--force` overrules it: see `force`.
//!
//! No refusal may follow from a command's own earlier success, or stop a wrapper that has started before. A warning is
//! only for cases in which nothing is lost, wrong or disclosed. `tests/process/command_line/mistakes` has rows for every command.

pub(super) mod delegated;
pub(super) mod dry_run;
pub(super) mod files;
pub(super) mod folders;
pub(super) mod force;
pub(super) mod held;
pub(super) mod lookup;
pub(super) mod names;
pub(super) mod slash;
