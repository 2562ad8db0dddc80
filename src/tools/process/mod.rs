//! Child processes, signals, threads and time.
//!
//! | file | its job |
//! |---|---|
//! | `job` | supervises the command of `lock`, `hold`, `once`, `watch`, `edit`, `pull` and `env` |
//! | `children` | starts and reaps all child processes |
//! | `worker`, `waker` | starts, wakes and ends all threads |
//! | `signals` | when a signal ends this process |
//! | `shutdown` | decides when a command gets SIGTERM and SIGKILL |
//! | `running_command`, `exit` | sends the command its signals; turns its end into a result |
//! | `forwarding`, `killing`, `witness`, `tree` | which processes still need a signal |
//! | `guard` | the guard process, which kills the command if this process is killed |
//! | `script`, `output_tail` | a check or a stop command, with its timeout and its output |
//! | `health` | decides when a repeated check is due, and when its service is sick |
//! | `retries` | when a failed command runs again |
//! | `trial` | finds out whether a system call is fatal |

pub(crate) mod boot_time;
pub(crate) mod capture;
mod children;
pub(crate) mod exit;
mod forwarding;
mod guard;
pub mod health;
mod helper_shell;
pub(crate) mod job;
mod killing;
pub(crate) mod leftover;
pub(crate) mod output_tail;
pub(crate) mod retries;
pub(crate) mod running_command;
pub(crate) mod script;
pub mod shutdown;
pub(crate) mod signals;
pub(crate) mod start;
pub(crate) mod tree;
pub(crate) mod trial;
pub(crate) mod waker;
mod witness;
pub(crate) mod worker;
