//! Invariants that must hold despite all faults. They are checked after every step that can affect them.

pub(crate) mod allowances;
pub(crate) mod backup;
mod dropped_outcomes;
pub(crate) mod durable;
mod harm;
mod late_writes;
mod leadership;
pub(crate) mod leases;
pub(crate) mod locks;
mod members;
pub(crate) mod model;
pub(crate) mod order;
mod outcomes;
mod promises;
pub(crate) mod queues;
pub(crate) mod record;
pub(crate) mod renewals;
mod safety;
mod snapshots;
pub(crate) mod stream;
mod survivable;
mod transactions;
mod ttl;
pub(crate) mod versions;
pub(crate) mod waits;
pub(crate) mod writers;

pub(crate) use harm::Harm;
pub(crate) use record::Record;
pub(crate) use safety::Checks;
