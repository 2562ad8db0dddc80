//! What the commands share that write many keys: `push`, `import`, `copy`, `edit`, `restore` and `undo`.
//!
//! Each compares its keys with the cluster, decides about each key, writes those that differ, and reports. The simulator
//! runs [`commit`](commit::commit) too.
//!
//! | file | what it holds |
//! |---|---|
//! | `usage` | whether a client holds a key |
//! | `origin` | whether a key is a user's data, or one of Keva's own |
//! | `in_use` | the keys that must not be written, such as the locks of tools |
//! | `task` | the rules in which the commands differ |
//! | `existing` | reads the cluster's keys, and compares their values |
//! | `plan` | decides about each key |
//! | `report` | the preview, the warnings and the summary |
//! | `pipeline` | keeps several batches in flight |
//! | `guard` | the conditions that make one transaction atomic |
//! | `marks` | the keys that make several transactions look like one |
//! | `batches` | divides a large plan into transactions |
//! | `commit` | writes a plan of all keys, and plans again after a conflict |
//! | `stream` | plans and writes a `restore` batch by batch, because a backup need not fit in memory |

pub(super) mod batches;
pub mod commit;
pub mod existing;
mod guard;
pub mod in_use;
pub mod marks;
pub(super) mod origin;
mod pipeline;
pub mod plan;
pub(super) mod report;
pub(super) mod stream;
pub mod task;
pub(super) mod usage;
