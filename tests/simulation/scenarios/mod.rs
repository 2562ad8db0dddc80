//! Scripted situations that random faults do not reach. Most are a final phase of a run, after the cluster has recovered.
//!
//! The others are `incidents`, which get a new cluster, and `cuts` and `directed`, which need no seed. `requests` and
//! `unchecked` are parts that several scenarios share.

pub(crate) mod all_disks_full;
pub(crate) mod close_renewals;
pub(crate) mod cuts;
pub(crate) mod directed;
pub(crate) mod full_disk;
pub(crate) mod incidents;
pub(crate) mod long_deletion;
pub(crate) mod long_leases;
pub(crate) mod old_copy;
pub(crate) mod one_faulty_node;
pub(crate) mod outages;
pub(crate) mod quiet_lines;
pub(crate) mod requests;
pub(crate) mod secrets;
pub(crate) mod stalled_backup;
pub(crate) mod survivor;
pub(crate) mod unchecked;
