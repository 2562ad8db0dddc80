//! Replicas in small deterministic clusters: what clients are told, over leader changes, lost messages and crashes.

mod backups;
mod cluster;
mod expiry;
mod faults;
mod founding;
mod health;
mod idempotency;
mod limits;
mod listing;
mod lives;
mod lost_offices;
mod reads;
mod shutdown;
mod snapshot_failures;
mod snapshots;
mod space;
mod transfer_leader;
mod turns;
mod writes;
