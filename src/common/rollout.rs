//! The names and formats of a rollout's keys. Commands that copy or undo keys must tell them from the user's keys.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::common::services::is_name;
use crate::common::util::holder_name::is_holder_name;

/// The prefix of the keys of all rollouts.
pub(crate) const FOLDER: &str = crate::common::util::status_keys::ROLLOUTS_FOLDER;
/// What stands between the folder of a rollout and the name of a record.
pub(crate) const RECORD_FOLDER: &str = "expected/";
/// The time to live of a host's report. It is longer than that of the rollout lock. So if a change cuts a host off from
/// the cluster, the host has time to roll back and report why, before its report expires.
///
/// `keva rollout` can therefore show a host for this long after its process has ended, so a report does not
/// prove that a restarted unit runs.
pub const REPORT_TTL: Duration = Duration::from_secs(15);

/// Identifies one `keva pull` or `keva env` that takes part in a rollout. A restart does not change this identity.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Member {
    pub host: String,
    /// The directory of `keva pull`, or the cache file of `keva env`.
    pub path: String,
}

/// The JSON that a host stores in the stop key: which host tries which change. It contains no output of a command,
/// because the key's history would keep that.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Trial {
    /// The host that runs the trial, called the owner of the stop key.
    #[serde(flatten)]
    pub(crate) member: Member,
    pub(crate) hash: String,
    /// The value of the rollout lock during the trial. It is unique for each acquisition of the lock.
    pub(crate) turn: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) suspects: Option<Suspects>,
    /// The hash of the templates of the host that runs the trial.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) templates: Option<String>,
}

/// The keys without a TTL that a host's trial of a change has added, changed or deleted. If the trial fails, the
/// mistake is in one of them.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Suspects {
    pub(crate) keys: BTreeSet<String>,
    pub(crate) hash: String,
}

/// Whether `key` is the stop key of a rollout. A host writes that key before it tries a change, and deletes it when
/// the change has passed.
pub(crate) fn is_stop_key(key: &str) -> bool {
    key.starts_with(FOLDER) && key.ends_with("/stop")
}

pub(crate) fn is_rollout_lock_key(key: &str) -> bool {
    key.starts_with(FOLDER) && key.ends_with("/turn")
}

pub(crate) fn is_report_key(key: &str) -> bool {
    key.starts_with(FOLDER) && key.rsplit_once("/hosts/").is_some_and(|(_, name)| is_holder_name(name))
}

pub(crate) fn is_record_key(key: &str) -> bool {
    let Some((folder, name)) = key.rsplit_once(RECORD_FOLDER) else { return false };
    folder.starts_with(FOLDER) && is_record_name(name)
}

/// Whether `name` has the form `HOST:SERVICE`. No key of the rollout of a longer prefix has it.
pub(crate) fn is_record_name(name: &str) -> bool {
    name.split_once(':').is_some_and(|(host, service)| !host.contains('/') && is_name(service))
}
