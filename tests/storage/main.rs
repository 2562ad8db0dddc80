//! The log, the hard state and the snapshots on disk, under crashes, damage, full disks and faulty hardware.
#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod check;
mod damage;
mod directory;
mod erasure;
mod full;
mod gap;
mod helpers;
mod hints;
mod model;
mod recover;
mod repair;
mod reuse;
mod salvage;
mod snapshot_damage;
mod snapshot_space;
mod snapshots;
mod waits;
