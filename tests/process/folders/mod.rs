//! The commands for whole folders, and the completion of keys.

mod completion;
mod copy;
mod diff;
mod edit;
mod explore;
mod export;

use support::caller::Caller;
use support::cluster::Cluster;

use crate::bulk::start;

/// A lock with the value of a holder.
const LOCK: (&str, &str) = ("staging/lock?ttl=1h", "host1:7:0123456789abcdef0123456789abcdef");

/// Two folders that share a key, differ in two, and have one each of their own. `staging/` also has a lock.
fn with_environments() -> (Cluster, Caller) {
    start(&[
        ("staging/DB_URL", "db-test"),
        ("staging/NEW", "1"),
        ("staging/same", "1"),
        ("staging/web/workers", "8"),
        LOCK,
        ("prod/DB_URL", "db-prod"),
        ("prod/OLD", "1"),
        ("prod/same", "1"),
        ("prod/web/workers", "2"),
    ])
}
