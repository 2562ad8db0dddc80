//! Avoids sending a large value back to its *origin*, the follower that forwarded the write.
//!
//! The leader sends only the beginning of such an entry, which includes the timestamps that the leader has added. The
//! origin puts the rest back from its waiting write. Raft on both sides sees an ordinary `AppendEntries`.
//!
//! - **Safety:** the origin uses only the write with the entry's ID, and only if the result has the length
//!   and the checksum of the leader's entry.
//! - **Progress:** the origin may no longer have the write, after a timeout or a restart. It then gives Raft
//!   an empty probe after the last entry, which the leader could have sent as well. The leader then
//!   sends the entries again, at the latest after the next heartbeat. It abridges an entry only the first time.

use std::collections::BTreeMap;

use crate::common::limits::FRAME_BYTES_MAX;
use crate::node::kv::payload::{PAYLOAD_HEAD_BYTES, id_of};
use crate::node::raft::entry::{ENTRY_HEADER_BYTES, Entries, Entry, EntryKind};
use crate::node::raft::message::{Envelope, Message};
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::{EntryId, Index, NodeId};
use crate::node::replica::encoded_write::LARGE_PAYLOAD_BYTES_MIN;
use crate::node::replica::replica::Replica;

/// The size of a log entry after the leader has cut off its large value, in bytes.
const ABRIDGED_BYTES: usize = ENTRY_HEADER_BYTES + PAYLOAD_HEAD_BYTES;

const _: () = assert!(PAYLOAD_HEAD_BYTES < LARGE_PAYLOAD_BYTES_MIN);

/// The leader's state for cutting large values out of the entries that go back to the follower that forwarded them.
#[derive(Default, Debug)]
pub(super) struct Abridger {
    /// For each peer, the index up to which entries are no longer shortened. An entry that is sent a second time goes
    /// whole, because the peer may have been unable to restore its value.
    abridged_up_to: BTreeMap<NodeId, Index>,
}

impl Abridger {
    /// Cuts the value out of each large entry that is sent for the first time to the follower that forwarded it.
    pub(super) fn abridge(&mut self, messages: &mut [Envelope]) {
        for envelope in messages {
            let Message::AppendEntries { prev, ref entries, commit_index } = envelope.message else {
                continue;
            };
            if entries.as_bytes().len() < LARGE_PAYLOAD_BYTES_MIN {
                continue;
            }

            let abridged_up_to = self.abridged_up_to.get(&envelope.to).copied().unwrap_or_default();
            let may_abridge = |entry: Entry<'_>| {
                // The origin of an earlier leader's entry has probably given it up.
                let is_new = entry.term() == envelope.term && entry.index() > abridged_up_to;
                let is_large_write =
                    entry.kind() == EntryKind::Command && entry.payload().len() >= LARGE_PAYLOAD_BYTES_MIN;
                is_new && is_large_write && id_of(entry.payload()).origin == envelope.to
            };
            if !entries.iter().any(may_abridge) {
                continue;
            }

            let mut parts = Vec::new();
            for entry in entries.iter() {
                let len = if may_abridge(entry) { ABRIDGED_BYTES } else { entry.bytes().len() };
                parts.push(entry.bytes()[..len].to_vec());
            }
            let last = entries.last();
            self.abridged_up_to.insert(envelope.to, last.index);
            envelope.message = Message::AppendAbridged { prev, last, parts, commit_index };
        }
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Rebuilds the `AppendEntries` from a [`Message::AppendAbridged`]. Returns an empty probe if this node
    /// cannot restore the omitted values.
    pub(super) fn unabridge(
        &mut self,
        prev: EntryId,
        last: EntryId,
        parts: &[Vec<u8>],
        commit_index: Index,
    ) -> Message {
        match self.complete_entries(parts) {
            Some(entries) => Message::AppendEntries { prev, entries, commit_index },
            None => {
                Message::AppendEntries { prev: last, entries: Entries::default(), commit_index: Index(0) }
            }
        }
    }

    fn complete_entries(&mut self, parts: &[Vec<u8>]) -> Option<Entries> {
        let mut bytes = Vec::new();
        let mut completed_seq = None;
        for part in parts {
            bytes.extend_from_slice(part);
            let is_abridged = part.len() == ABRIDGED_BYTES && Entry::decode(part).is_err();
            if is_abridged {
                let seq = self.writes.own_seq(id_of(&part[ENTRY_HEADER_BYTES..]))?;
                bytes.extend_from_slice(self.writes.payload(seq)?.get(PAYLOAD_HEAD_BYTES..)?);
                completed_seq = Some(seq);
            }
            if bytes.len() > FRAME_BYTES_MAX {
                return None;
            }
        }

        let entries = Entries::decode(bytes).ok()?.shared();
        // The largest values come alone. The log makes the next copy, so the write gives up its own.
        if let Some(seq) = completed_seq
            && parts.len() == 1
        {
            self.writes.share_entry(seq, &entries);
        }
        Some(entries)
    }
}
