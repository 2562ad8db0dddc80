//! Fuzzing of everything that reads external bytes. A decoder must not panic, allocate without bound, accept invalid input,
//! or change valid input.
//!
//! A run follows from its seed. `cargo test` runs a few seconds of it; `scripts/fuzz.sh` runs as much as it is told, in
//! an optimized build. Environment:
//!
//! | variable | meaning |
//! |---|---|
//! | `KEVA_FUZZ_EXECUTIONS` | executions of all targets together |
//! | `KEVA_FUZZ_SEED` | where the generator starts; a failure prints the one that repeats it at once |

mod bytes;
mod config;
mod driver;
mod entries;
mod formats;
mod frame;
mod greeting;
mod http_connection;
mod payload;
mod rollout;
mod seal;
mod services;
mod snapshot;
mod storage;
mod undo_list;
