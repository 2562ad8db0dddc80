//! What holds for all commands: flags, help, exit codes and mistakes.

pub(crate) mod cli;
mod every_day;
#[cfg(feature = "tls")]
pub(crate) mod exit_codes;
pub(crate) mod generated_pages;
pub(crate) mod help;
pub(crate) mod hidden_credentials;
#[cfg(feature = "tls")]
pub(crate) mod mistakes;
#[cfg(feature = "tls")]
pub(crate) mod other_servers;
