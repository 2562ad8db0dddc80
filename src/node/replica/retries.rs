//! Keeps a node from telling a client "not applied" about a write whose earlier attempt may take effect.
//!
//! The client gives all attempts one idempotency key. Before the refusal of such a write leaves the replica,
//! the key is looked up in the state, in the unapplied log, and among the writes that this node has sent to a
//! leader. If it is there, the outcome is unknown. An attempt that has only reached other nodes leaves no
//! sign here.

use std::collections::BTreeSet;

use crate::common::limits::APPLY_BYTES_PER_TURN_MAX;
use crate::common::util::time::Millis;
use crate::node::kv::command::Write;
use crate::node::kv::idempotency::OutcomeLimits;
use crate::node::kv::payload::idempotency_key_of;
use crate::node::raft::entry::EntryKind;
use crate::node::raft::storage::{NodeStorage, StorageError};
use crate::node::replica::io::{NotApplied, Outcome, Ticket};
use crate::node::replica::replica::Replica;

/// The maximum number of bytes of the unapplied log that one turn searches, from its end.
const SEARCH_BYTES_MAX: usize = APPLY_BYTES_PER_TURN_MAX;

impl<S: NodeStorage> Replica<S> {
    /// For tests: lowers the limits on stored outcomes. All nodes need the same `records_max`, from their start.
    pub fn limit_outcomes(&mut self, records_max: usize, memory_bytes_max: u64) {
        self.store.set_outcome_limits(OutcomeLimits { records_max, memory_bytes_max });
    }

    /// Answers a write without attempting it.
    pub(crate) fn refuse_write(&mut self, ticket: Ticket, write: &Write, reason: NotApplied) {
        if let Some(key) = &write.idempotency_key {
            self.writes.refused_keys.insert(ticket, key.as_bytes().into());
        }
        self.answer(ticket, Outcome::NotApplied(reason));
    }

    /// Changes this turn's "not applied" replies to "outcome unknown" for each write whose idempotency key shows an
    /// earlier attempt, because that attempt may have taken effect, or may still do so.
    pub(super) fn doubt_refusals(&mut self, now: Millis) -> Result<(), StorageError> {
        let refused = std::mem::take(&mut self.writes.refused_keys);
        if refused.is_empty() {
            return Ok(());
        }

        let time = self.logical_now(now);
        let mut replies = std::mem::take(&mut self.replies);
        let unsettled = self.unsettled_among(&refused.values().map(|key| &**key).collect())?;
        for reply in &mut replies {
            let Some(key) = refused.get(&reply.ticket) else { continue };
            let is_applied = std::str::from_utf8(key)
                .is_ok_and(|key| self.store.remembers(key) || self.store.has_dropped_outcome(key, time));
            if is_applied || unsettled.contains(&**key) {
                reply.outcome = Outcome::OutcomeUnknown;
            }
        }
        self.replies = replies;
        Ok(())
    }

    /// The idempotency keys in `wanted` that belong to a write which may still take effect.
    fn unsettled_among(&self, wanted: &BTreeSet<&[u8]>) -> Result<BTreeSet<&[u8]>, StorageError> {
        let mut keys: BTreeSet<&[u8]> =
            self.writes.offered_keys().filter(|key| wanted.contains(key)).collect();

        let storage = self.raft.storage();
        // While a snapshot is loaded, the log begins after the applied index.
        let settled = self.store.applied_index().max(storage.log_start().index);
        let mut index = storage.last_index();
        let mut bytes = 0;
        while index > settled && bytes < SEARCH_BYTES_MAX {
            let entry = storage.entry(index)?;
            if entry.kind() == EntryKind::Command && wanted.contains(idempotency_key_of(entry.payload())) {
                keys.insert(idempotency_key_of(entry.payload()));
            }
            bytes += entry.bytes().len();
            index = index.prev();
        }
        Ok(keys)
    }
}
