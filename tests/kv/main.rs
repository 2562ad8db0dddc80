//! The state machine without a log. `model` checks what commands do. The other modules check bounds, stored formats,
//! and edge cases that random commands rarely hit.

mod commands;
mod expiry;
mod history;
mod idempotency;
mod leases;
mod lines;
mod listing;
mod memory;
mod model;
mod parts;
mod payloads;
mod selection;
mod snapshots;
mod strategies;
mod tokens;
mod transactions;
mod version_snapshots;
mod versions;
mod writes;
