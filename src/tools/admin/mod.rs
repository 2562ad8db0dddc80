//! The commands for the operator: a first node, status, members, upgrades, tokens and a benchmark.

pub(crate) mod access;
mod access_addresses;
mod access_certificate;
mod access_limits;
mod access_list;
mod access_login;
mod access_nodes;
mod access_purpose;
mod access_rights;
mod access_show;
mod access_usage;
pub(crate) mod bench;
pub(crate) mod init;
pub(crate) mod pending_file;
pub(crate) mod remove;
pub(crate) mod status;
mod status_certificates;
mod status_check;
mod status_wait;
pub(crate) mod token;
pub(crate) mod upgrade;
pub(crate) mod whoami;
