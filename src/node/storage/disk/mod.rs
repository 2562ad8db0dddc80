//! Files and directories as the storage sees them, and the helper thread that waits for the disk.

pub(crate) mod directory;
pub(crate) mod disk_thread;
pub(crate) mod dry_run;
pub(crate) mod inspection;
pub(crate) mod loss;
mod queue;
pub(crate) mod region;
pub(crate) mod stamp;
pub(crate) mod write_behind;
