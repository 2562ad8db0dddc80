//! What a real client tells its caller. Each report is about the call or the lock that has begun last.

use std::collections::BTreeMap;

use serde_json::Value;

use super::failover::FailoverReport;
use super::once::RunEvent;
use super::pushes::PushEnd;
use super::rollout::RolloutEvent;
use crate::checks::stream::Subject;
use crate::runner::marks::Mark;

/// See the module documentation.
#[derive(Debug)]
pub(super) enum Report {
    Mark(Mark),
    Begins {
        tag: u64,
    },
    /// The client has got a random number, which may become an idempotency key.
    Drew(u128),
    /// The text of an error, for the trace.
    Error(String),
    Read {
        key: String,
        value: Option<Vec<u8>>,
    },
    Wrote(WriteResult),
    Key(String, KeyClaim),
    Watches {
        subject: Subject,
        since: Option<u64>,
    },
    Watch(WatchReport),
    Push(PushEnd),
    Once(RunEvent),
    Failover(FailoverReport),
    Rollout(RolloutEvent),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteResult {
    Applied,
    ConditionFailed,
    NotApplied,
    Unknown,
}

/// What the client says about a lock, a held key, or a key that it has waited for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum KeyClaim {
    /// The key has had its value, and the grant is not taken back.
    Written,
    /// Its command may run until this time.
    Held { slots: u32, kill_at: u64 },
    /// Its command has ended.
    Unused,
    /// The key does not have its value now.
    Absent,
    /// Nor will it ever again.
    Gone,
}

#[derive(Debug)]
pub(super) enum WatchReport {
    /// The host has passed on the head of a stream.
    Opened {
        revision: u64,
    },
    Event(Value),
    Set {
        revision: u64,
        values: BTreeMap<String, Vec<u8>>,
    },
}
