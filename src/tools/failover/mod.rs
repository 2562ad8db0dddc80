//! Failover: a command, an address or a group of systemd units runs on one host at a time, and moves when that host
//! fails. All of it is built from keys and locks, so the nodes only judge the reports: see
//! [`services`](crate::common::services).
//!
//! | folder | what it holds |
//! |---|---|
//! | `operate` | the operator's commands: `keva services`, `keva service move`, `keva drain` |
//! | `install` | `keva service install` and `uninstall` |
//! | `lock` | `keva lock`, `keva hold` and `keva once`, and floating addresses |
//! | `group` | `--unit`: starts, watches and stops a group of units; `stop.rs` has the stop |
//! | `systemd` | runs `systemctl`, and reads the properties of units |
//! | `rules` | the decisions of all these, without clock, sockets or output |
//!
//! A folder imports only those below it.

pub(super) mod group;
mod install;
pub(super) mod lock;
pub(super) mod operate;
pub mod rules;
mod systemd;
