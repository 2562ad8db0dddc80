//! What a host reports about its part in a rollout.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// It is longer than the time to live of a turn, so a host that was cut off can report why before it vanishes.
pub const REPORT_TTL: Duration = Duration::from_secs(15);
/// How much of the end of a failed command's output is kept.
pub const OUTPUT_BYTES_MAX: usize = 2 << 10;

/// Identifies a follower of the prefix, even after its process has started again.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Member {
    pub host: String,
    /// Its directory, or its cache.
    pub path: String,
}

/// Why a host does not have a change.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Fault {
    pub reason: String,
    /// The end of what the failed command has printed. It may quote a secret.
    pub output: String,
    #[serde(skip)]
    pub kind: FaultKind,
}

/// How far a failed trial has come. It decides whether the failure stops the other hosts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FaultKind {
    /// An I/O error, as on a full disk. Nothing was activated, and the old files are in place.
    Io,
    /// Any other failure before the service has seen the change.
    BeforeActivation,
    /// The service may have seen the change.
    #[default]
    Other,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum HostState {
    /// It has not had a turn for these keys, or the owner of the stop must try them first.
    Waiting,
    /// It has the turn.
    Trying,
    /// It has the keys.
    Current,
    Failed(Fault),
    /// Another host's trial has not passed.
    Stopped,
}

/// The value of a key below `hosts/`.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Report {
    #[serde(flatten)]
    pub member: Member,
    /// Of the keys that the state is about. `None` before the first turn.
    pub content_hash: Option<String>,
    /// The state lasts only as long as the stop with this ID.
    pub stop: Option<String>,
    #[serde(flatten)]
    pub state: HostState,
}

impl Fault {
    #[must_use]
    pub fn new(reason: impl ToString) -> Fault {
        Fault { reason: reason.to_string(), output: String::new(), kind: FaultKind::Other }
    }
}

impl HostState {
    /// Whether it goes on without the operator.
    pub(crate) fn is_pending(&self) -> bool {
        matches!(self, HostState::Waiting | HostState::Trying)
    }
}

impl Report {
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("it has only text")
    }
}
