//! Small helpers without knowledge of Keva: numbers in bytes, time as a number, randomness, stable hashes,
//! percent-encoding, signals, a bound for log lines, durations counted by size, encodings of text, durable names of files,
//! loopback addresses.

pub mod bytes;
pub mod entropy;
pub mod files;
pub mod hash;
pub mod histogram;
pub mod line_quota;
pub mod loopback;
pub mod pack;
pub mod percent;
pub mod rng;
pub mod signals;
pub mod text;
pub mod time;
pub mod uptime;
