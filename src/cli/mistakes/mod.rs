//! Notices the user's mistakes: an empty variable, a typo, a missing slash, the wrong file or directory.
//!
//! A command refuses only what no working script can have meant. Otherwise it warns, names the likely
//! meaning, and keeps its exit code. `tests/process/mistakes` has rows for every command.

pub(super) mod delegated;
pub(super) mod dry_run;
pub(super) mod files;
pub(super) mod folders;
pub(super) mod lookup;
pub(super) mod names;
