//! The floating addresses of `keva lock`. `client::lock` makes the decisions; these files give it threads and words.

pub(super) mod keeper;
mod members;
pub(super) mod options;
