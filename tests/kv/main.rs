//! The state machine without a log. `model` checks what commands do. The other modules check bounds, stored formats,
//! and edge cases that random commands rarely hit.

mod commands;
mod expiry;
mod idempotency;
mod leases;
mod listing;
mod memory;
mod model;
mod parts;
mod payloads;
mod queues;
mod recent_changes;
mod selection;
mod snapshots;
mod strategies;
mod tokens;
mod transactions;
mod version_snapshots;
mod versions;
mod writes;
