//! Tracks how much of the log and the hard state is durable, and defers the messages that depend on them
//! (paper, section 5.1).
//!
//! A sync runs in the background while the node keeps writing. It covers only what was written before it
//! began.

use crate::common::util::time::Millis;
use crate::node::raft::message::Envelope;
use crate::node::raft::storage::{Result, Storage};
use crate::node::raft::types::{HardState, Index, Term};

/// The durable part of a node's state.
///
/// Invariant: a deferred message is released only when everything that was written before it is durable. Messages
/// are released in the order in which they were deferred.
#[derive(Clone, Debug)]
pub(super) struct Durability {
    /// The log is durable up to this index. Never above the last index; decreases only when the log is
    /// truncated.
    index: Index,
    /// The hard state that is known to be durable. Its term is never above the current one.
    hard_state: HardState,
    /// The messages that wait for the next sync to begin.
    deferred: Vec<Envelope>,
    /// The sync in progress. There is at most one.
    running: Option<RunningSync>,
}

/// What a sync makes durable and releases when it completes.
#[derive(Clone, Debug)]
struct RunningSync {
    /// The last index when the sync began, lowered by any truncation since.
    last_index: Index,
    /// The hard state when the sync began.
    hard_state: HardState,
    began: Millis,
    /// The messages that were deferred when the sync began.
    messages: Vec<Envelope>,
}

impl Durability {
    /// The state after a start, when everything in the storage is durable.
    pub(super) fn new(index: Index, hard_state: HardState) -> Durability {
        Durability { index, hard_state, deferred: Vec::new(), running: None }
    }

    pub(super) fn index(&self) -> Index {
        self.index
    }

    pub(super) fn term(&self) -> Term {
        self.hard_state.term
    }

    pub(super) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    pub(super) fn deferred(&self) -> &[Envelope] {
        &self.deferred
    }

    /// When the sync in progress began, if there is one.
    pub(super) fn syncing_since(&self) -> Option<Millis> {
        self.running.as_ref().map(|sync| sync.began)
    }

    /// Defers a message until everything written so far is durable.
    pub(super) fn defer(&mut self, envelope: Envelope) {
        self.deferred.push(envelope);
    }

    /// Begins a sync unless one is still running, and returns the messages that completed syncs have
    /// released. `hard_state` is the current one.
    pub(super) fn sync(
        &mut self,
        disk: &mut impl Storage,
        hard_state: HardState,
        now: Millis,
    ) -> Result<Vec<Envelope>> {
        let mut released = self.poll(disk)?;
        if self.running.is_none() {
            let messages = std::mem::take(&mut self.deferred);
            self.running =
                Some(RunningSync { last_index: disk.last_index(), hard_state, began: now, messages });
            if disk.is_dirty() {
                disk.begin_sync()?;
            }
            let mut released_at_once = self.poll(disk)?;
            released.append(&mut released_at_once);
        }
        Ok(released)
    }

    /// If the running sync has completed, records what it made durable and returns its messages.
    fn poll(&mut self, disk: &mut impl Storage) -> Result<Vec<Envelope>> {
        if self.running.is_none() {
            return Ok(Vec::new());
        }
        let is_syncing = disk.is_syncing()?;
        if is_syncing {
            return Ok(Vec::new());
        }

        let sync = self.running.take().expect("a sync was running");
        self.index = self.index.max(sync.last_index);
        self.hard_state = sync.hard_state;
        Ok(sync.messages)
    }

    /// Records that the entries after `last_kept` were removed. The entries that replace them need a sync of
    /// their own.
    pub(super) fn on_truncated(&mut self, last_kept: Index) {
        self.index = self.index.min(last_kept);
        if let Some(sync) = &mut self.running {
            sync.last_index = sync.last_index.min(last_kept);
        }
    }

    /// Records that a snapshot up to `covered` is durable. Installing it may have cut the log back to
    /// `last_index`.
    pub(super) fn on_snapshot_installed(&mut self, covered: Index, last_index: Index) {
        self.on_truncated(last_index);
        self.index = self.index.max(covered);
    }
}
