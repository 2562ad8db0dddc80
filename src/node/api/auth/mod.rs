//! Authentication and authorization: the rights of tokens, their usage, and the routes that store tokens.

pub mod access;
mod access_file;
pub mod client_rights;
pub(crate) mod credentials;
pub(crate) mod limits;
pub(crate) mod member_list;
pub(crate) mod own_cluster;
mod rights;
pub(crate) mod tokens;
pub mod usage;
pub(crate) mod whoami;
