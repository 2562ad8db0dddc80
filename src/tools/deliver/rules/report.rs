//! What a host reports about its part in a rollout.
//!
//! A failure is remembered only by the process and by the stop key. If the operator deletes that key, and
//! `keva` then restarts, the host no longer reports the failure.

use serde::{Deserialize, Serialize};

use crate::common::rollout::Member;

/// Why a change or a check has failed on a host.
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
    /// A failure other than an I/O error, before the service has seen the change.
    BeforeActivation,
    /// A failure at a point where the service may already have seen the change.
    #[default]
    Other,
}

/// A host's progress with the current change.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum HostState {
    /// The host waits for the rollout lock, or for the host that halted the rollout to try the change first.
    Waiting,
    /// The host holds the rollout lock.
    Trying,
    /// The host is up to date.
    Current,
    Failed(Fault),
    /// The host does not try the change, because another host's trial or the operator has halted the rollout.
    Stopped,
}

/// What one process publishes about its progress in a rollout, as the value of a key below `hosts/`.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct RolloutReport {
    #[serde(flatten)]
    pub member: Member,
    /// The hash of the keys that `state` refers to. `None` until the host has first held the rollout lock.
    pub content_hash: Option<String>,
    /// If the stop key, which halts the rollout, has caused `state`: the ID of that key's value. The state is outdated
    /// once that value is gone.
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
    /// Whether the host has no result yet, and will continue without the operator's help.
    pub(crate) fn is_pending(&self) -> bool {
        matches!(self, HostState::Waiting | HostState::Trying)
    }
}

impl RolloutReport {
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("it has only text")
    }
}
