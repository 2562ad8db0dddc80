//! The entries that the leader adds by itself, such as expiries.
//!
//! No client waits for them, and a lost one needs no retry: the next leader sees the same cause in the state, such as
//! an expired key. That cause stays visible until the entry is applied. To avoid duplicates, the leader proposes no
//! further entry of the same kind until then.

use std::collections::BTreeMap;

use crate::common::util::time::Millis;
use crate::node::kv::command::Command;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::raft::types::Index;
use crate::node::replica::leader::Leader;
use crate::node::replica::leader::appending::Proposal;

/// Milliseconds until a leader retries an internal entry for which it had no space.
pub(crate) const UPKEEP_PAUSE_MS: u64 = 100;

/// The kinds of the leader's own entries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum OwnEntry {
    /// The removal of expired keys, with or without leases.
    ExpireKeys,
    ExpireOutcomes,
    DropWaiters,
    LimitVersions,
    Tick,
    /// The first step of raising an old format level. It has a sequence number, like the write of a client.
    TurnHistoryOff,
}

/// Tracks the entries that the leader has proposed without a client.
#[derive(Default, Debug)]
pub(super) struct OwnEntries {
    /// The last entry of each kind.
    last: BTreeMap<OwnEntry, Index>,
    /// The end of the pause that begins when the disk is full, or too much is uncommitted.
    paused_until: Millis,
}

impl OwnEntries {
    pub(super) fn is_pending(&self, kind: OwnEntry, applied: Index) -> bool {
        self.last.get(&kind).is_some_and(|index| *index > applied)
    }

    pub(super) fn paused_until(&self) -> Millis {
        self.paused_until
    }
}

impl<S: NodeStorage> Leader<'_, S> {
    /// Whether an entry of this kind is proposed, and not applied yet.
    pub(super) fn is_pending(&self, kind: OwnEntry) -> bool {
        self.leadership.own_entries.is_pending(kind, self.store.applied_index())
    }

    pub(in crate::node::replica) fn is_paused(&self) -> bool {
        self.leadership.own_entries.paused_until > self.now
    }

    /// Appends one of the leader's own entries, and returns whether that was possible.
    pub(super) fn append_own(&mut self, kind: OwnEntry, command: Command) -> Result<bool, StorageError> {
        let proposal = self.append_command(self.own_id, command)?;
        Ok(self.record_own(kind, proposal))
    }

    /// Marks the entry as pending if it was appended, and returns whether it was.
    pub(super) fn record_own(&mut self, kind: OwnEntry, proposal: Proposal) -> bool {
        let Proposal::Appended(index) = proposal else { return false };
        self.leadership.own_entries.last.insert(kind, index);
        true
    }

    pub(super) fn pause(&mut self) {
        self.leadership.own_entries.paused_until = self.now.after(UPKEEP_PAUSE_MS);
    }

    /// Like [`Leader::append_own`], but starts a pause if the entry cannot be appended. Otherwise it would be
    /// tried again in every turn.
    pub(super) fn append_or_pause(&mut self, kind: OwnEntry, command: Command) -> Result<bool, StorageError> {
        let is_appended = self.append_own(kind, command)?;
        if !is_appended {
            self.pause();
        }
        Ok(is_appended)
    }
}
