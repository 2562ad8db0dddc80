//! The command line of the program.
//!
//! | file | what it does |
//! |---|---|
//! | `command`, `command_groups` | lists the commands, and groups them for the help |
//! | `arguments`, `usage_errors` | parses the arguments, and explains their mistakes |
//! | `dispatch` | runs the chosen command |
//! | `help`, `manual` | `keva help`; the manual pages |
//! | `completion`, `shells` | what Tab offers, and the scripts that ask for it |

pub(super) mod arguments;
mod command;
pub(super) mod command_groups;
mod completion;
pub(super) mod dispatch;
mod help;
mod manual;
mod shells;
mod usage_errors;
