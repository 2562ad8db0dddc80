//! The keys of tools that hold live state, such as locks. `keva restore` does not write them into a cluster that is in
//! use. Most tools need no entry: a time to live protects their keys.

use crate::common::util::status_keys::{TERRAFORM_FOLDER, TERRAFORM_LOCK_NAMES};

/// Where Terraform keeps its states and locks.
pub(crate) const TERRAFORM_PREFIX: &str = TERRAFORM_FOLDER;
/// Where Patroni keeps its directories by default.
pub(crate) const PATRONI_PREFIX: &str = "service/";

/// The tools that keep live state, such as locks, which `keva restore` must skip but cannot recognize by a time to live
/// alone.
pub(crate) static LIVE_KEYS: [Tool; 2] = [
    Tool {
        keys: ToolKeys::Locks(Locks { prefix: TERRAFORM_PREFIX, names: TERRAFORM_LOCK_NAMES }),
        summary: "the locks of Terraform",
        reason: "it is a lock of Terraform",
    },
    Tool {
        keys: ToolKeys::Directories(Directories {
            default_prefix: PATRONI_PREFIX,
            members: "members/",
            member_fields: &["conn_url", "api_url"],
        }),
        summary: "the directory of a running Patroni",
        reason: "Patroni is running there. To restore them, stop Patroni on all hosts first",
    },
];

/// Describes which keys of one tool `keva restore` skips, and why.
pub(crate) struct Tool {
    pub(crate) keys: ToolKeys,
    /// Names these keys in `keva restore --help`.
    pub(crate) summary: &'static str,
    /// Ends the warning that says which keys were skipped.
    pub(crate) reason: &'static str,
}

/// The keys in which a tool holds live state, such as locks.
pub(crate) enum ToolKeys {
    Locks(Locks),
    Directories(Directories),
}

/// A tool's lock keys, which a restore always skips. Such a key consists of the prefix, any path, a slash, and one of
/// the names.
pub(crate) struct Locks {
    pub(crate) prefix: &'static str,
    pub(crate) names: &'static [&'static str],
}

/// A tool's directories of keys. A restore skips one while a running instance of the tool (a member) keeps a key alive
/// in it.
pub(crate) struct Directories {
    /// A directory with this prefix belongs to the tool.
    pub(crate) default_prefix: &'static str,
    /// The part of a directory in which each member keeps a key alive.
    pub(crate) members: &'static str,
    /// The JSON fields that identify a member's key as this tool's; one match is enough. The path alone does not,
    /// because other programs may have keys for their members too.
    pub(crate) member_fields: &'static [&'static str],
}
