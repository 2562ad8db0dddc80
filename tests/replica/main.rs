//! Replicas in small deterministic clusters: bounds, exact timing, and cases that are too rare for the simulator. The
//! simulator checks what clients see under random faults.

mod availability;
mod backups;
mod busy_nodes;
mod cluster;
mod dropped_outcomes;
mod erasure;
mod expiry;
mod founding;
mod health;
mod large_values;
mod levels;
mod limits;
mod links;
mod lost_leadership;
mod memory;
mod neighbours;
mod old_copies;
mod queues;
mod reads;
mod removals;
mod renewals;
mod retries;
mod revocation;
mod shutdown;
mod snapshot_failures;
mod snapshots;
mod space;
mod suspicion;
mod tiebreakers;
mod transfer_leader;
mod turns;
mod versions;
mod whole_nodes;
mod writes;
