//! The keys that a restore or an undo must not write into a cluster that is in use.
//!
//! Locks, leader keys and heartbeats describe the present. Their old values would hand a lock to a former holder, or
//! make a standby of a database believe that it has all commits. [`LIVE_KEYS`] is all that a restore knows of
//! particular tools, such as Terraform and Patroni.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

use crate::client::listing::{ListedKey, Probe, parent_folder};
use crate::client::scan::Targets;
use crate::client::{Client, Error};
use crate::common::limits::KEY_BYTES_MAX;
use crate::common::live_keys::{Directories, LIVE_KEYS, Locks, ToolKeys};
use crate::tools::bulk::origin::Origin;
use crate::tools::bulk::usage::Usage;
use crate::tools::failure::Failure;
use crate::tools::founding::read_after_founding;
use crate::tools::terminal::table::quoted;

/// The maximum number of folders in which running tools are looked for. With more, the whole prefix is searched.
const FOLDERS_MAX: usize = 10_000;

/// Why a key is neither written nor deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Skip {
    /// The key is a lock of another tool, such as Terraform.
    Lock { reason: &'static str },
    /// The key is in a directory of a tool such as Patroni, and a member of that tool's cluster is running.
    LiveDirectory { directory: String, reason: &'static str },
    /// This lock of a tool guards the key, and is held.
    Guarded { lock: String },
    /// The key belongs to a client.
    Held(Usage),
    /// Another client has created the key since the plan.
    Exists,
    /// The key exists, and the file's value may be an old ping, with which a job has reported an earlier run.
    NewerPing,
    /// The key exists, and the file's value is an old record of a service's host.
    NewerRecord,
}

impl Skip {
    /// Why a backup's key of this origin must not replace an existing one. `None` if it may.
    pub(super) fn of_newer(origin: Origin) -> Option<Skip> {
        match origin {
            Origin::Ping => Some(Skip::NewerPing),
            Origin::Record | Origin::Report | Origin::Rollout => Some(Skip::NewerRecord),
            Origin::User => None,
        }
    }

    /// Whether the key is a lock or a report. Such a key describes the present, and is no data of the user.
    pub(super) fn is_lock_or_report(&self) -> bool {
        matches!(
            self,
            Skip::Lock { .. }
                | Skip::Held(Usage::Locked | Usage::JobRun)
                | Skip::NewerPing
                | Skip::NewerRecord
        )
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Skip::Lock { reason } | Skip::LiveDirectory { reason, .. } => f.write_str(reason),
            Skip::Guarded { lock } => write!(f, "a run of Terraform holds {}", quoted(lock)),
            Skip::Held(usage) => usage.fmt(f),
            Skip::Exists => f.write_str("another client has just created it"),
            Skip::NewerPing => f.write_str("it exists, and may be a newer ping"),
            Skip::NewerRecord => f.write_str("it exists, and may be a newer report"),
        }
    }
}

/// The folders that contain the keys of a command, at any depth. Only a tool that runs there can use those keys.
pub(crate) enum Folders {
    These(BTreeSet<String>),
    /// All folders with the command's prefix.
    All,
}

impl Folders {
    pub(crate) fn none() -> Folders {
        Folders::These(BTreeSet::new())
    }

    /// Adds the folders that contain this key.
    pub(crate) fn add_key(&mut self, key: &str) {
        let Folders::These(folders) = self else { return };
        for folder in directories_of(key) {
            if !folders.contains(folder) {
                folders.insert(folder.to_owned());
            }
        }
        if folders.len() > FOLDERS_MAX {
            *self = Folders::All;
        }
    }
}

/// Tells which keys below a prefix are in use by clients or tools, and so must not be overwritten.
#[derive(Default)]
pub struct InUse {
    /// The directories in which a tool such as Patroni has a running member, each with the reason to skip its keys.
    /// Each directory ends with a slash.
    live_directories: BTreeMap<String, &'static str>,
}

impl InUse {
    /// Asks the cluster what is in use in these folders below `prefix`. Returns `None` if the cluster has no keys at all.
    pub(crate) fn find(
        client: &mut Client,
        prefix: &str,
        folders: &Folders,
    ) -> Result<Option<InUse>, Failure> {
        // A token that may not read all keys cannot show that the cluster is empty.
        if client.call().may_list("")? && !probe(client, "")?.has_keys {
            return Ok(None);
        }
        InUse::within(client, prefix, folders).map(Some)
    }

    /// Like [`InUse::find`], but makes no exception for an empty cluster.
    pub(crate) fn within(client: &mut Client, prefix: &str, folders: &Folders) -> Result<InUse, Failure> {
        let mut live_directories = BTreeMap::new();
        for tool in &LIVE_KEYS {
            if let ToolKeys::Directories(directories) = &tool.keys {
                for directory in directories.find_live(client, prefix, folders)? {
                    live_directories.insert(directory, tool.reason);
                }
            }
        }
        Ok(InUse { live_directories })
    }

    /// Adds what is in use below another prefix.
    pub(crate) fn extend(&mut self, other: InUse) {
        self.live_directories.extend(other.live_directories);
    }

    /// A directory in which a tool such as Patroni has a running member.
    pub(crate) fn first_live_directory(&self) -> Option<&str> {
        self.live_directories.keys().next().map(String::as_str)
    }

    /// The reason never to write this key, if there is one. It applies whether or not the key exists now.
    pub(crate) fn reason_to_skip(&self, key: &str) -> Option<Skip> {
        if let Some(reason) = lock_reason(key) {
            return Some(Skip::Lock { reason });
        }

        for directory in directories_of(key) {
            if let Some(&reason) = self.live_directories.get(directory) {
                return Some(Skip::LiveDirectory { directory: directory.to_owned(), reason });
            }
        }
        None
    }
}

impl Locks {
    fn contains(&self, key: &str) -> bool {
        let Some(path) = key.strip_prefix(self.prefix) else { return false };
        let Some((_, name)) = path.rsplit_once('/') else { return false };
        self.names.contains(&name)
    }

    /// The key of the tool's lock in the same directory as `key`. It has the first of `names`, because that key exists
    /// while the lock is held.
    fn beside(&self, key: &str) -> Option<String> {
        let (path, _) = key.strip_prefix(self.prefix)?.rsplit_once('/')?;
        Some(format!("{}{path}/{}", self.prefix, self.names.first()?))
    }
}

/// The reason to skip this key, if it is the lock of a tool such as Terraform.
pub(crate) fn lock_reason(key: &str) -> Option<&'static str> {
    for tool in &LIVE_KEYS {
        if let ToolKeys::Locks(locks) = &tool.keys
            && locks.contains(key)
        {
            return Some(tool.reason);
        }
    }
    None
}

/// The lock of a tool that protects this key while it is held, such as the lock of a Terraform state.
pub(crate) fn guarding_lock(key: &str) -> Option<String> {
    for tool in &LIVE_KEYS {
        if let ToolKeys::Locks(locks) = &tool.keys
            && let Some(lock) = locks.beside(key)
            && lock.len() <= KEY_BYTES_MAX
        {
            return Some(lock);
        }
    }
    None
}

/// What a client can see of a tool's lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LockState {
    Free,
    Held,
    /// The client's token may not read the lock.
    Hidden,
}

/// Reads a lock that [`guarding_lock`] has named.
pub(crate) fn lock_state(client: &mut Client, lock: &str) -> Result<LockState, Failure> {
    if !client.call().may_list(lock)? {
        return Ok(LockState::Hidden);
    }
    let is_held = client.call().get(lock)?.is_some();
    Ok(if is_held { LockState::Held } else { LockState::Free })
}

impl Directories {
    /// The directories of this tool that have a live member, and may have keys with this prefix in these folders.
    fn find_live(
        &self,
        client: &mut Client,
        prefix: &str,
        folders: &Folders,
    ) -> Result<Vec<String>, Failure> {
        let mut members = match folders {
            Folders::All => self.live_members(client, prefix, Targets::All)?,
            Folders::These(folders) => {
                let names = self.member_folders(prefix, folders);
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                self.live_members(client, prefix, Targets::Folders(&names))?
            }
        };
        // The prefix may be a part of a directory that does not include the members.
        for directory in directories_of(prefix) {
            let beside = format!("{directory}{}", self.members);
            if beside.len() > KEY_BYTES_MAX {
                continue;
            }
            match self.live_members(client, &beside, Targets::All) {
                Err(error) if error.is_denied() => {}
                result => members.extend(result?),
            }
        }

        let mut directories = Vec::new();
        for (directory, member) in members {
            if directory.starts_with(self.default_prefix) {
                directories.push(directory);
                continue;
            }
            let is_of_this_tool = self.has_member_fields(client, &member)?;
            if is_of_this_tool {
                directories.push(directory);
            }
        }
        Ok(directories)
    }

    /// The folders below `prefix` that would hold the members, if the tool ran in one of `folders`. They are sorted, and
    /// none contains another.
    fn member_folders(&self, prefix: &str, folders: &BTreeSet<String>) -> Vec<String> {
        let mut names: Vec<String> =
            folders.iter().map(|folder| format!("{folder}{}", self.members)).collect();
        names.retain(|name| name.starts_with(prefix) && name.len() <= KEY_BYTES_MAX);
        names.sort_unstable();
        names.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
        names
    }

    /// Finds the tool's directories that have a live member among the targets, and maps each to the key of one such
    /// member. A member is live if its key has a time to live.
    fn live_members(
        &self,
        client: &mut Client,
        prefix: &str,
        targets: Targets<'_>,
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut members = BTreeMap::new();
        client.call().scan_keys(prefix, targets, |page| {
            for ListedKey { key, ttl, .. } in page {
                let parent = parent_folder(&key);
                if let Some(directory) = parent.strip_suffix(self.members)
                    && directory.ends_with('/')
                    && ttl.is_some()
                {
                    members.insert(directory.to_owned(), key.clone());
                }
            }
        })?;
        Ok(members)
    }

    fn has_member_fields(&self, client: &mut Client, key: &str) -> Result<bool, Failure> {
        let Some(item) = client.call().get(key)? else { return Ok(false) };
        let member: Value = serde_json::from_slice(&item.value).unwrap_or_default();
        Ok(self.member_fields.iter().any(|field| member.get(*field).is_some()))
    }
}

/// Lists the keys of tools that a restore skips, for its help.
pub(crate) fn skipped_tool_keys() -> String {
    let summaries: Vec<&str> = LIVE_KEYS.iter().map(|tool| tool.summary).collect();
    summaries.join(", ")
}

/// Each beginning of `key` that ends with a slash, the shortest first.
pub(super) fn directories_of(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(move |(slash, _)| &key[..=slash])
}

/// Asks for the cluster's revision, and whether it has keys with this prefix. Waits for a cluster that is still
/// bootstrapping, because a restore often follows the start of a new cluster at once.
pub(crate) fn probe(client: &mut Client, prefix: &str) -> Result<Probe, Failure> {
    Ok(read_after_founding(client, |mut call| call.probe(prefix))?)
}
