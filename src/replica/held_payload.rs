//! The payload of a write while a node holds it. A large one shares its memory with its entry, and gives it
//! up when the entry is committed, so that a node has two copies of a value on its way, not five.

use std::ops::Deref;

use crate::kv::payload::{PAYLOAD_HEAD_BYTES, is_same_write};
use crate::raft::entry::Entries;

/// A payload of at least this many bytes is worth the steps that avoid a copy.
pub(super) const LARGE_PAYLOAD_BYTES_MIN: usize = 8 << 10;

/// An encoded [`Payload`](crate::kv::payload::Payload).
#[derive(Debug)]
pub(crate) enum HeldPayload {
    /// In memory of its own.
    Own(Vec<u8>),
    /// The payload of this single entry.
    InEntry(Entries),
    /// Its entry is being applied, so it is never offered again. Only its head is left.
    Committed(Vec<u8>),
}

impl HeldPayload {
    /// The bytes, for stamping them. Copies them out of their entry.
    pub(crate) fn to_mut(&mut self) -> &mut Vec<u8> {
        match self {
            HeldPayload::Own(bytes) => bytes,
            HeldPayload::InEntry(_) => {
                *self = HeldPayload::Own(self.to_vec());
                self.to_mut()
            }
            HeldPayload::Committed(_) => unreachable!("a committed write is not offered"),
        }
    }

    /// Whether this is the write of the entry that has its ID, is being applied, and has `applied` as its
    /// payload.
    pub(crate) fn is_applied_as(&self, applied: &[u8]) -> bool {
        matches!(self, HeldPayload::Committed(_)) || is_same_write(self, applied)
    }

    /// Frees all but the head.
    pub(crate) fn set_committed(&mut self) {
        *self = HeldPayload::Committed(self[..PAYLOAD_HEAD_BYTES].to_vec());
    }
}

impl Default for HeldPayload {
    fn default() -> HeldPayload {
        HeldPayload::Own(Vec::new())
    }
}

impl Deref for HeldPayload {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            HeldPayload::Own(bytes) | HeldPayload::Committed(bytes) => bytes,
            HeldPayload::InEntry(entries) => entries.iter().next().expect("there is one entry").payload(),
        }
    }
}
