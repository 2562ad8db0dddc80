//! Notices the user's mistakes: an empty variable, a typo, a missing slash, the wrong file or directory.
//!
//! A command that suspects that it would destroy, publish or miss something refuses before its first write, also in
//! a dry run. It names the likely meaning, and exits with the usage code. `--force` overrules it: see `force`.
//!
//! A refusal rests on the command's words, its input, and the keys that it would itself destroy. It never rests on
//! similar names, a key's age, how full the history is, or a terminal, so a command means the same every day. The one
//! exception guards secrets: a mistyped `--exclude` of a push.
//!
//! A wrapper only warns, so that a service starts at each boot. `tests/process/command_line/mistakes` has rows for
//! every command.

pub(super) mod delegated;
pub(super) mod dry_run;
pub(super) mod files;
pub(super) mod folders;
pub(super) mod force;
pub(super) mod held;
pub(super) mod lookup;
pub(super) mod names;
pub(super) mod slash;
pub(super) mod spelling;
