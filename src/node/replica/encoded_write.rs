//! A write on its way into the log. A large one shares its memory with its entry, and gives it up when the
//! entry is committed, so that a node holds two copies of the value instead of five.

use std::ops::Deref;

use crate::common::util::time::Millis;
use crate::node::kv::attribution::Writer;
use crate::node::kv::command::{Command, Condition, Ttl, Write};
use crate::node::kv::outcome_expiry::record_bytes_max;
use crate::node::kv::payload::{PAYLOAD_HEAD_BYTES, Payload, id_of, idempotency_key_of};
use crate::node::kv::queues::waiter_memory_bytes;
use crate::node::kv::session::WriteId;
use crate::node::kv::store::Store;
use crate::node::raft::entry::Entries;
use crate::node::replica::needs_space::written_bytes_max;

/// The size in bytes from which a payload counts as large, so that avoiding copies of it is worth the extra work.
pub(super) const LARGE_PAYLOAD_BYTES_MIN: usize = 8 << 10;

/// A validated, encoded write, with the facts that the leader needs to admit or reject it. They save decoding most
/// writes again.
#[derive(Default, Debug)]
pub(crate) struct EncodedWrite {
    pub(super) payload: PayloadBytes,
    pub(super) kind: WriteKind,
    /// An upper bound on the size of the write's stored outcome: see [`record_bytes_max`].
    pub(super) record_bytes_max: u64,
    /// The estimated work of applying the write: see [`Store::work_of`].
    pub(super) work_bytes: usize,
    /// The name of the client's token, or else its address.
    pub(super) writer: Option<Writer>,
    /// An upper bound on the memory that the write adds: see [`written_bytes_max`].
    pub(super) written_bytes_max: u64,
    /// When this node got the write, from a client or a peer.
    pub(super) arrived_at: Millis,
}

/// The kinds of write that the leader's admission control treats differently.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum WriteKind {
    Upgrade,
    /// The write takes a lock or a slot.
    Acquisition {
        /// The memory that the write needs in the queue for a lock or a slot. `None` if it does not ask to wait there.
        waiter_bytes: Option<u64>,
    },
    #[default]
    Other,
}

impl EncodedWrite {
    /// Wraps `payload`, the encoding of `write`, with the facts that admission control needs.
    pub(super) fn new(payload: Vec<u8>, write: &Write, store: &Store, arrived_at: Millis) -> EncodedWrite {
        let kind = match &write.command {
            Command::Upgrade => WriteKind::Upgrade,
            Command::Acquire(acquisition) if acquisition.wait_ms.is_some() => {
                WriteKind::Acquisition { waiter_bytes: Some(waiter_memory_bytes(acquisition)) }
            }
            Command::Acquire(_) => WriteKind::Acquisition { waiter_bytes: None },
            Command::Put { condition, ttl: Ttl::Ms(_), .. } if *condition == Condition::if_absent() => {
                WriteKind::Acquisition { waiter_bytes: None }
            }
            _ => WriteKind::Other,
        };
        EncodedWrite {
            payload: PayloadBytes::Own(payload),
            kind,
            record_bytes_max: record_bytes_max(&write.command),
            work_bytes: store.work_of(&write.command),
            writer: write.attribution.as_ref().map(|attribution| attribution.writer.clone()),
            written_bytes_max: written_bytes_max(&write.command),
            arrived_at,
        }
    }

    pub(super) fn id(&self) -> WriteId {
        id_of(&self.payload)
    }

    pub(super) fn idempotency_key(&self) -> Option<&str> {
        let key = idempotency_key_of(&self.payload);
        if key.is_empty() {
            return None;
        }
        Some(std::str::from_utf8(key).expect("it was checked on arrival"))
    }

    /// Decodes the write. This copies the value, which may have megabytes.
    pub(super) fn decode(&self) -> Write {
        Payload::decode(&self.payload).expect("it was checked on arrival").write
    }
}

/// An encoded [`Payload`].
#[derive(Debug)]
pub(crate) enum PayloadBytes {
    /// The payload in its own allocation.
    Own(Vec<u8>),
    /// The payload inside its log entry, which is the only one in this batch.
    InEntry(Entries),
    /// The payload of a write whose entry is being applied, or only its head if it is large.
    Committed(Vec<u8>),
}

impl PayloadBytes {
    /// The payload for changing its timestamps. If it is shared with a log entry, it is copied first.
    pub(crate) fn to_mut(&mut self) -> &mut Vec<u8> {
        match self {
            PayloadBytes::Own(bytes) => bytes,
            PayloadBytes::InEntry(_) => {
                *self = PayloadBytes::Own(self.to_vec());
                self.to_mut()
            }
            PayloadBytes::Committed(_) => unreachable!("a committed write is not offered"),
        }
    }

    /// Whether the entry that is being applied is this write. Its ID alone does not tell.
    pub(crate) fn is_committed(&self) -> bool {
        matches!(self, PayloadBytes::Committed(_))
    }

    /// Notes that the write's entry is being applied, and frees a large value. Returns the number of freed bytes.
    pub(crate) fn set_committed(&mut self) -> usize {
        let bytes_before = self.len();
        let kept = match self {
            PayloadBytes::Committed(_) => return 0,
            PayloadBytes::Own(bytes) if bytes.len() < LARGE_PAYLOAD_BYTES_MIN => std::mem::take(bytes),
            PayloadBytes::Own(_) | PayloadBytes::InEntry(_) => {
                self[..bytes_before.min(PAYLOAD_HEAD_BYTES)].to_vec()
            }
        };
        *self = PayloadBytes::Committed(kept);
        bytes_before - self.len()
    }
}

impl Default for PayloadBytes {
    fn default() -> PayloadBytes {
        PayloadBytes::Own(Vec::new())
    }
}

impl Deref for PayloadBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            PayloadBytes::Own(bytes) | PayloadBytes::Committed(bytes) => bytes,
            PayloadBytes::InEntry(entries) => entries.iter().next().expect("there is one entry").payload(),
        }
    }
}
