//! The command line of the program.
//!
//! | file | what it does |
//! |---|---|
//! | `command`, `command_groups` | lists the commands, and groups them for the help |
//! | `arguments`, `usage_errors` | parses the arguments, and explains their mistakes |
//! | `dispatch` | runs the chosen command |
//! | `help`, `manual` | `keva help`; the manual pages and the completion scripts |

pub(super) mod arguments;
mod command;
pub(super) mod command_groups;
pub(super) mod dispatch;
mod help;
mod manual;
mod usage_errors;
