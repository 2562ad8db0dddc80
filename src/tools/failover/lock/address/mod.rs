//! The floating addresses of `keva lock`. `client::lock` makes the decisions; these files add the options, threads and
//! messages.

pub(super) mod keeper;
pub(in crate::tools) mod members;
pub(super) mod options;
mod probe;
