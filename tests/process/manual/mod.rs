//! The commands in README and in the manual do what they say.

#[cfg(feature = "tls")]
pub(crate) mod clients;
pub(crate) mod readme;
pub(crate) mod recipes;
pub(crate) mod samples;
pub(crate) mod scripts;
