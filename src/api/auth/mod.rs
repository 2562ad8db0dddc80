//! Who may do what: the rights of tokens, and the routes that store tokens.

pub(crate) mod access;
pub(crate) mod credentials;
pub(crate) mod grant;
mod rights;
pub(crate) mod tokens;
