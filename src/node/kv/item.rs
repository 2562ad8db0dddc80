//! An item: a key's value and metadata, and what it takes of memory and of a snapshot.

use std::sync::Arc;

use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::Attribution;
use crate::node::raft::types::Index;

/// The size of an item in a snapshot, without its key, content type and value, in bytes.
pub(super) const ITEM_HEADER_BYTES: usize = 24;
/// The size of a lease in a snapshot, in bytes.
pub(super) const LEASE_BYTES: usize = 16;

// Bytes of memory besides the texts themselves. A key with a short value needs less than half of this. A long
// value has an allocation of its own, and so may a content type.
const KEY_OVERHEAD_BYTES: usize = 96;
const CONTENT_TYPE_OVERHEAD_BYTES: usize = 32;
const TTL_OVERHEAD_BYTES: usize = 64;
const LEASE_OVERHEAD_BYTES: usize = 192;
/// The maximum number of bytes of memory that an item needs besides its key, value and content type.
pub(crate) const ITEM_MEMORY_OVERHEAD_BYTES_MAX: u64 =
    (KEY_OVERHEAD_BYTES + CONTENT_TYPE_OVERHEAD_BYTES + TTL_OVERHEAD_BYTES) as u64;

/// The approximate memory of an item, in bytes.
pub(crate) fn memory_bytes(key: &str, value_len: usize, content_type: Option<&str>, has_ttl: bool) -> u64 {
    let mut bytes = KEY_OVERHEAD_BYTES + key.len() + value_len;
    if let Some(content_type) = content_type {
        bytes += CONTENT_TYPE_OVERHEAD_BYTES + content_type.len();
    }
    if has_ttl {
        bytes += TTL_OVERHEAD_BYTES + key.len();
    }
    bytes as u64
}

/// The memory that is charged for the lease of a key, in bytes. Only a leader of Keva 0.2.0 really needs it: in this
/// release, the charge for a key with a TTL covers its lease. It is still counted, because it affects how many old
/// versions are kept, and all nodes must agree on that.
pub(super) fn lease_memory_bytes(key: &str) -> u64 {
    (LEASE_OVERHEAD_BYTES + key.len()) as u64
}

/// A key's value and metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Item {
    /// The value.
    pub value: Arc<[u8]>,
    /// The content type that the client gave.
    pub content_type: Option<Arc<str>>,
    /// The key's revision: the index of the entry that last wrote it.
    pub revision: Index,
    /// When the key expires, if it has a time to live. For a key with a lease, this is the *horizon*: the
    /// latest time at which it expires, unless another renewal is logged.
    pub expires_at: Option<LogicalTime>,
    /// The key's lease, if it was renewed since a write has set its time to live. Keys that were renewed together have
    /// equal leases.
    pub lease: Option<Arc<Lease>>,
    /// Who wrote the key, and when. `None` if that happened below format level 3.
    pub attribution: Option<Attribution>,
}

/// What the log knows of a renewed key. Only the leader knows when exactly it expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lease {
    /// The time to live that each renewal gives.
    pub ttl_ms: u64,
    /// The index of the last renewal that was logged.
    pub entry: Index,
}

/// The milliseconds until a key expires. For a key with a lease, this is an upper bound.
pub(super) fn ms_left(
    expires_at: Option<LogicalTime>,
    lease: Option<&Lease>,
    now: LogicalTime,
) -> Option<u64> {
    let left_ms = expires_at? - now;
    match lease {
        Some(lease) => Some(left_ms.min(lease.ttl_ms)),
        None => Some(left_ms),
    }
}

impl Item {
    /// The size of the value and the content type, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let type_len = self.content_type.as_deref().map_or(0, str::len);
        self.value.len() + type_len
    }

    /// The length of the value, in bytes.
    pub(super) fn size(&self) -> u32 {
        u32::try_from(self.value.len()).expect("values are short enough")
    }

    /// The remaining time to live in milliseconds. For a key with a lease, this is an upper bound.
    #[must_use]
    pub fn ms_left(&self, now: LogicalTime) -> Option<u64> {
        ms_left(self.expires_at, self.lease.as_deref(), now)
    }

    /// The same item as it would be if its renewals ended `now`: it expires when the last one can have run out.
    pub(super) fn without_lease(mut self, now: LogicalTime) -> Item {
        if let Some(lease) = self.lease.take() {
            self.expires_at = self.expires_at.min(Some(now.after(lease.ttl_ms)));
        }
        self
    }

    /// The approximate memory of this item under `key`, in bytes.
    pub(crate) fn memory_bytes(&self, key: &str) -> u64 {
        let lease_bytes = if self.lease.is_some() { lease_memory_bytes(key) } else { 0 };
        self.written_bytes(key) + lease_bytes
    }

    /// The part of [`Item::memory_bytes`] that a write has added. A lease does not count, because no limit refuses a renewal.
    #[must_use]
    pub fn written_bytes(&self, key: &str) -> u64 {
        memory_bytes(key, self.value.len(), self.content_type.as_deref(), self.expires_at.is_some())
    }
}

/// The size of an item in a snapshot, in bytes.
#[inline(always)]
pub(super) fn item_bytes(key: &str, item: &Item) -> u64 {
    (ITEM_HEADER_BYTES + key.len() + item.bytes()) as u64 + extra_bytes(item)
}

/// The size of an item's lease and attribution in a snapshot, in bytes.
pub(super) fn extra_bytes(item: &Item) -> u64 {
    let lease_bytes = if item.lease.is_some() { LEASE_BYTES } else { 0 };
    let attribution_bytes = item.attribution.as_ref().map_or(0, Attribution::encoded_len);
    (lease_bytes + attribution_bytes) as u64
}
