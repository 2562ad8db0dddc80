//! What the commands share that write many keys: `restore`, `import`, `undo` and `push`.
//!
//! | file | what it holds |
//! |---|---|
//! | `usage` | whether a client holds a key |
//! | `origin` | whether a key is a user's data, or one of Keva's own |
//! | `in_use` | the keys that must not be written, such as the locks of tools |
//! | `batch` | decides about the keys of one batch, and writes them |
//! | `writer` | keeps several batches in flight |
//! | `report` | counts the keys, and names those that need attention |

mod batch;
pub(super) mod in_use;
pub(super) mod origin;
pub(super) mod report;
pub(super) mod usage;
pub(super) mod writer;
