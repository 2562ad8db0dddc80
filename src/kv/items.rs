//! The map of keys to items, with derived data: the total size, and indexes of the keys that expire.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::kv::attribution::Attribution;
use crate::raft::types::Index;
use crate::util::time::LogicalTime;

/// The size of an item in a snapshot, without its key, content type and value, in bytes.
pub(super) const ITEM_HEADER_BYTES: usize = 24;
/// The size of a lease in a snapshot, in bytes.
pub(super) const LEASE_BYTES: usize = 16;

// Bytes of memory besides the texts themselves: the allocator's share, and an entry in a tree whose nodes are
// half full.
const KEY_OVERHEAD_BYTES: usize = 192;
const CONTENT_TYPE_OVERHEAD_BYTES: usize = 32;
const TTL_OVERHEAD_BYTES: usize = 64;
/// The lease, and the deadline that a leader keeps for it.
const LEASE_OVERHEAD_BYTES: usize = 192;
/// Most bytes of memory that an item needs besides its key, value and content type.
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
    /// Set if the key was renewed since its last write. Keys that were renewed together share it.
    pub lease: Option<Arc<Lease>>,
    /// Who wrote the key, and when. `None` if that happened below format level 3.
    pub attribution: Option<Attribution>,
}

/// What the log knows of a renewed key. Only the leader knows when exactly it expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lease {
    /// The time to live that each renewal gives.
    pub ttl_ms: u64,
    /// The last renewal that was logged.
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

    /// The approximate memory of this item under `key`, in bytes.
    pub(crate) fn memory_bytes(&self, key: &str) -> u64 {
        let has_ttl = self.expires_at.is_some();
        let mut bytes = memory_bytes(key, self.value.len(), self.content_type.as_deref(), has_ttl);
        if self.lease.is_some() {
            bytes += (LEASE_OVERHEAD_BYTES + key.len()) as u64;
        }
        bytes
    }
}

/// The size of an item in a snapshot, in bytes.
pub(super) fn item_bytes(key: &str, item: &Item) -> u64 {
    (ITEM_HEADER_BYTES + key.len() + item.bytes()) as u64 + extra_bytes(item)
}

/// The size of an item's lease and attribution in a snapshot, in bytes.
fn extra_bytes(item: &Item) -> u64 {
    let lease_bytes = if item.lease.is_some() { LEASE_BYTES } else { 0 };
    let attribution_bytes = item.attribution.as_ref().map_or(0, Attribution::encoded_len);
    (lease_bytes + attribution_bytes) as u64
}

/// All items, sorted by key. Every method keeps `derived` consistent with `map`.
#[derive(Clone, PartialEq, Default, Debug)]
pub(super) struct Items {
    map: BTreeMap<Box<str>, Item>,
    derived: Derived,
}

#[derive(Clone, PartialEq, Default, Debug)]
struct Derived {
    bytes: u64,
    extra_bytes: u64,
    memory_bytes: u64,
    /// The keys that have a time to live and no lease, sorted by expiry time.
    by_expiry: BTreeSet<(LogicalTime, Box<str>)>,
    /// The keys that have a lease.
    leased: BTreeSet<Box<str>>,
}

impl Derived {
    fn add(&mut self, key: &str, item: &Item) {
        self.bytes += item_bytes(key, item);
        self.extra_bytes += extra_bytes(item);
        self.memory_bytes += item.memory_bytes(key);
        if item.lease.is_some() {
            self.leased.insert(key.into());
        } else if let Some(end) = item.expires_at {
            self.by_expiry.insert((end, key.into()));
        }
    }

    fn remove(&mut self, key: &str, item: &Item) {
        self.bytes -= item_bytes(key, item);
        self.extra_bytes -= extra_bytes(item);
        self.memory_bytes -= item.memory_bytes(key);
        if item.lease.is_some() {
            self.leased.remove(key);
        } else if let Some(end) = item.expires_at {
            self.by_expiry.remove(&(end, key.into()));
        }
    }
}

impl Items {
    /// Adds `items`, which must be sorted by key and come after all existing keys.
    pub(super) fn append(&mut self, items: Vec<(Box<str>, Item)>) {
        for (key, item) in &items {
            self.derived.add(key, item);
        }

        if self.map.is_empty() {
            // Bulk loading is much faster than single inserts, and gives a smaller tree.
            self.map = BTreeMap::from_iter(items);
        } else {
            self.map.extend(items);
        }
    }

    pub(super) fn last_key(&self) -> Option<&str> {
        self.map.last_key_value().map(|(key, _)| key.as_ref())
    }

    /// Returns the map and drops the derived data.
    pub(super) fn into_map(self) -> BTreeMap<Box<str>, Item> {
        self.map
    }

    pub(super) fn get(&self, key: &str) -> Option<&Item> {
        self.map.get(key)
    }

    pub(super) fn count(&self) -> u64 {
        self.map.len() as u64
    }

    /// The size of all items in a snapshot, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.derived.bytes
    }

    /// The part of [`Items::bytes`] that is leases and attributions.
    pub(super) fn extra_bytes(&self) -> u64 {
        self.derived.extra_bytes
    }

    /// The approximate memory of all items, in bytes.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.derived.memory_bytes
    }

    /// Iterates in key order, starting at `first`.
    pub(super) fn iter_from<'a>(
        &'a self,
        first: Bound<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a Item)> + use<'a> {
        let range = self.map.range::<str, _>((first, Bound::Unbounded));
        range.map(|(key, item)| (key.as_ref(), item))
    }

    /// Iterates in key order over the keys that start with `prefix`.
    pub(super) fn with_prefix<'a>(&'a self, prefix: &str) -> impl Iterator<Item = (&'a str, &'a Item)> {
        self.iter_from(Bound::Included(prefix)).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// The number of keys that have a lease.
    pub(super) fn lease_count(&self) -> u64 {
        self.derived.leased.len() as u64
    }

    /// The keys after `after` that have a lease, in order.
    pub(super) fn leased_after(&self, after: &str) -> impl Iterator<Item = &str> {
        let range = self.derived.leased.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        range.map(Box::as_ref)
    }

    /// Sets a key, and returns its previous item.
    pub(super) fn put(&mut self, key: String, item: Item) -> Option<Item> {
        match self.map.entry(key.into_boxed_str()) {
            Entry::Vacant(slot) => {
                self.derived.add(slot.key(), &item);
                slot.insert(item);
                None
            }
            Entry::Occupied(mut slot) => {
                let old = slot.insert(item);
                self.derived.remove(slot.key(), &old);
                self.derived.add(slot.key(), slot.get());
                Some(old)
            }
        }
    }

    /// Removes a key, and returns its item.
    pub(super) fn remove(&mut self, key: &str) -> Option<Item> {
        let old = self.map.remove(key)?;
        self.derived.remove(key, &old);
        Some(old)
    }

    /// The earliest expiry time of any key without a lease.
    pub(super) fn next_expiry(&self) -> Option<LogicalTime> {
        self.derived.by_expiry.first().map(|(end, _)| *end)
    }

    /// The keys without a lease that have expired at `now`, with their revisions, earliest first.
    pub(super) fn expired(&self, now: LogicalTime) -> impl Iterator<Item = (String, Index)> {
        let expired = self.derived.by_expiry.iter().take_while(move |(end, _)| *end <= now);
        expired.map(move |(_, key)| {
            let item = self.map.get(key).expect("the expiry index holds only existing keys");
            (key.to_string(), item.revision)
        })
    }
}
