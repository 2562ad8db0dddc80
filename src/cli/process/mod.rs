//! What a command needs from the operating system: input, output, signals, child processes and time.

pub(crate) mod boot_time;
pub(crate) mod effects;
mod exit_status;
mod forwarding;
mod guard;
mod helper_shell;
pub(crate) mod leftover;
pub(crate) mod output_tail;
pub(crate) mod running_command;
pub(crate) mod shell_run;
pub(crate) mod signals;
pub(crate) mod start;
pub(crate) mod stop_command;
pub(crate) mod tree;
mod witness;
