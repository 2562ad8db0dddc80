//! What the commands share that write many keys: `push`, `import`, `restore` and `undo`.
//!
//! The first three compare their keys with the cluster, decide about each key, write those that differ, and report.
//!
//! | file | what it holds |
//! |---|---|
//! | `usage` | whether a client holds a key |
//! | `origin` | whether a key is a user's data, or one of Keva's own |
//! | `in_use` | the keys that must not be written, such as the locks of tools |
//! | `task` | the rules in which `push`, `import` and `restore` differ |
//! | `existing` | reads the cluster's keys, and compares their values |
//! | `plan` | decides about each key |
//! | `report` | the preview, the warnings and the summary |
//! | `pipeline` | keeps several batches in flight |
//! | `guard` | the conditions that make one transaction atomic |
//! | `commit` | writes the plan of a `push` or an `import`, and plans again after a conflict |
//! | `stream` | plans and writes a `restore` batch by batch, because a backup need not fit in memory |

pub(super) mod commit;
pub(super) mod existing;
mod guard;
pub(super) mod in_use;
pub(super) mod origin;
mod pipeline;
pub(super) mod plan;
pub(super) mod report;
pub(super) mod stream;
pub(super) mod task;
pub(super) mod usage;
