//! Small helpers that do not depend on the rest of Keva.

pub(crate) mod bytes;
pub(crate) mod cache;
pub(crate) mod cache_folder;
pub(crate) mod columns;
pub(crate) mod compressed;
pub(crate) mod credentials;
pub mod entropy;
pub(crate) mod fair_queue;
pub mod files;
pub mod hash;
pub(crate) mod histogram;
pub(crate) mod holder_name;
pub(crate) mod json_syntax;
pub mod lookup;
pub(crate) mod loopback;
pub mod pack;
pub mod percent;
pub mod rng;
pub(crate) mod shell;
pub mod signals;
pub(crate) mod socket_error;
pub(crate) mod systemd;
pub mod text;
pub mod time;
pub mod uptime;
pub(crate) mod varint;
