//! The map of keys to items, with derived data: the total size, and indexes of the keys that expire.
//!
//! The items are packed, so each one that is returned is a copy. Only a long value is shared.

mod interner;
mod packer;

use std::ops::Bound;

use crate::common::util::time::LogicalTime;
use crate::node::kv::item::{Item, extra_bytes, item_bytes, lease_memory_bytes};
use crate::node::kv::items::packer::{Body, ItemPacker, has_ttl, revision};
use crate::node::kv::packed::map::PackedMap;
use crate::node::kv::packed::page::Record;
use crate::node::raft::types::Index;

/// All items, sorted by key. Every method keeps `derived` consistent with `map`.
#[derive(Clone, Default, Debug)]
pub(super) struct Items {
    map: PackedMap,
    packer: ItemPacker,
    derived: Derived,
}

/// The totals and indexes that are computed from the items.
#[derive(Clone, PartialEq, Default, Debug)]
struct Derived {
    bytes: u64,
    extra_bytes: u64,
    memory_bytes: u64,
    /// The keys that have a time to live and no lease, each as an [`index_key`] with its expiry time.
    by_expiry: PackedMap,
    /// The keys that have a lease, each as an [`index_key`] with the entry of its lease.
    leased: PackedMap,
    lease_bytes: u64,
}

/// A number followed by the key. The number is big-endian, so the lowest comes first.
fn index_key(number: u64, key: &str) -> Vec<u8> {
    [&number.to_be_bytes(), key.as_bytes()].concat()
}

fn split_index_key(record: Record<'_>) -> (u64, &str) {
    let (number, key) = record.key.split_first_chunk().expect("it begins with a number");
    (u64::from_be_bytes(*number), text(key))
}

fn text(key: &[u8]) -> &str {
    std::str::from_utf8(key).expect("keys are inserted as text")
}

impl Derived {
    #[inline(always)]
    fn add(&mut self, key: &str, item: &Item) {
        self.bytes += item_bytes(key, item);
        self.extra_bytes += extra_bytes(item);
        self.memory_bytes += item.memory_bytes(key);
        if let Some(lease) = &item.lease {
            self.leased.add_key(&index_key(lease.entry.0, key));
            self.lease_bytes += lease_memory_bytes(key);
        } else if let Some(end) = item.expires_at {
            self.by_expiry.add_key(&index_key(end.0, key));
        }
    }

    #[inline(always)]
    fn remove(&mut self, key: &str, item: &Item) {
        self.bytes -= item_bytes(key, item);
        self.extra_bytes -= extra_bytes(item);
        self.memory_bytes -= item.memory_bytes(key);
        if let Some(lease) = &item.lease {
            self.leased.slot(&index_key(lease.entry.0, key)).clear();
            self.lease_bytes -= lease_memory_bytes(key);
        } else if let Some(end) = item.expires_at {
            self.by_expiry.slot(&index_key(end.0, key)).clear();
        }
    }
}

impl PartialEq for Items {
    fn eq(&self, other: &Items) -> bool {
        self.derived == other.derived
            && self.iter_from(Bound::Unbounded).eq(other.iter_from(Bound::Unbounded))
    }
}

impl Items {
    pub(super) fn get(&self, key: &str) -> Option<Item> {
        let record = self.map.get(key.as_bytes())?;
        Some(self.unpack(record))
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.map.get(key.as_bytes()).is_some()
    }

    /// Like [`Items::get`]: see [`PackedMap::get_and_remember`].
    pub(super) fn get_and_remember(&mut self, key: &str) -> Option<Item> {
        let record = self.map.get_and_remember(key.as_bytes())?;
        Some(self.packer.unpack(record.body, record.attachment.cloned()))
    }

    fn unpack(&self, record: Record<'_>) -> Item {
        self.packer.unpack(record.body, record.attachment.cloned())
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
    ) -> impl Iterator<Item = (&'a str, Item)> + use<'a> {
        let records = self.map.iter_from(first.map(str::as_bytes));
        records.map(|record| (text(record.key), self.unpack(record)))
    }

    /// Iterates over the keys from `first` on. Unlike [`Items::iter_from`], it does not unpack the items.
    pub(super) fn keys_from<'a>(&'a self, first: Bound<&str>) -> impl Iterator<Item = &'a str> + use<'a> {
        self.map.iter_from(first.map(str::as_bytes)).map(|record| text(record.key))
    }

    /// Like [`Items::keys_from`], each with whether it has a time to live.
    pub(super) fn keys_and_ttls_from<'a>(
        &'a self,
        first: Bound<&str>,
    ) -> impl Iterator<Item = (&'a str, bool)> + use<'a> {
        self.map.iter_from(first.map(str::as_bytes)).map(|record| (text(record.key), has_ttl(record.body)))
    }

    /// The number of keys from `first` up to, but without, `end`. It visits none of them.
    pub(super) fn count_between(&self, first: &str, end: &str) -> u64 {
        self.map.count_between(first.as_bytes(), end.as_bytes()) as u64
    }

    pub(super) fn count_with_prefix(&self, prefix: &str) -> usize {
        self.map.count_with_prefix(prefix.as_bytes())
    }

    pub(super) fn first_key(&self) -> Option<&str> {
        self.map.first().map(|record| text(record.key))
    }

    /// Iterates in order over the keys that start with `prefix`.
    pub(super) fn keys_with_prefix<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a str> {
        self.keys_from(Bound::Included(prefix)).take_while(move |key| key.starts_with(prefix))
    }

    /// The revisions of the keys that start with `prefix`. It does not unpack the items.
    pub(super) fn revisions_with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = Index> {
        let records = self.map.iter_from(Bound::Included(prefix.as_bytes()));
        records
            .take_while(|record| record.key.starts_with(prefix.as_bytes()))
            .map(|record| revision(record.body))
    }

    /// The number of keys that have a lease.
    pub(super) fn lease_count(&self) -> u64 {
        self.derived.leased.len() as u64
    }

    /// The keys whose lease was set by the entry `first` or a later one, each with that entry's index, in order.
    pub(super) fn leased_from(&self, first: Index) -> impl Iterator<Item = (Index, &str)> {
        let records = self.derived.leased.iter_from(Bound::Included(&first.0.to_be_bytes()));
        records.map(split_index_key).map(|(entry, key)| (Index(entry), key))
    }

    /// The part of [`Items::memory_bytes`] that is for leases.
    pub(super) fn lease_bytes(&self) -> u64 {
        self.derived.lease_bytes
    }

    /// Sets a key, and returns its previous item.
    pub(super) fn put(&mut self, key: &str, item: &Item) -> Option<Item> {
        let mut slot = self.map.slot(key.as_bytes());
        let attachment = slot.take_attachment();
        let old = slot.get().map(|record| self.packer.unpack(record.body, attachment));
        slot.set(self.packer.pack(key, item, &mut Body::new()));

        if let Some(old) = &old {
            self.packer.release(old);
            self.derived.remove(key, old);
        }
        self.derived.add(key, item);
        old
    }

    /// Removes a key, and returns its item.
    pub(super) fn remove(&mut self, key: &str) -> Option<Item> {
        let mut slot = self.map.slot(key.as_bytes());
        let attachment = slot.take_attachment();
        let old = self.packer.unpack(slot.get()?.body, attachment);
        slot.clear();

        self.packer.release(&old);
        self.derived.remove(key, &old);
        Some(old)
    }

    /// Removes and returns the first key.
    pub(super) fn pop_first(&mut self) -> Option<(String, Item)> {
        let key = self.first_key()?.to_owned();
        let item = self.remove(&key)?;
        Some((key, item))
    }

    /// The earliest expiry time of any key without a lease.
    pub(super) fn next_expiry(&self) -> Option<LogicalTime> {
        let (end, _) = split_index_key(self.derived.by_expiry.first()?);
        Some(LogicalTime(end))
    }

    /// The keys without a lease that have expired at `now`, with their revisions, earliest first.
    pub(super) fn expired(&self, now: LogicalTime) -> impl Iterator<Item = (String, Index)> {
        let by_expiry = self.derived.by_expiry.iter_from(Bound::Unbounded).map(split_index_key);
        by_expiry.take_while(move |(end, _)| *end <= now.0).map(move |(_, key)| {
            let item = self.get(key).expect("the expiry index holds only existing keys");
            (key.to_owned(), item.revision)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use proptest::option::of as maybe;
    use proptest::prelude::*;

    use super::*;
    use crate::node::kv::attribution::Attribution;
    use crate::node::kv::item::Lease;

    /// Numbers of every length.
    fn number() -> impl Strategy<Value = u64> {
        (any::<u64>(), 0..64_u32).prop_map(|(number, shift)| number >> shift)
    }

    fn item() -> impl Strategy<Value = Item> {
        let lease = (number(), number()).prop_map(|(ttl_ms, entry)| Lease { ttl_ms, entry: Index(entry) });
        let attribution = (number(), 0..200_u8)
            .prop_map(|(time_s, writer)| Attribution { time_s, writer: writer.to_string().into() });
        let parts =
            (0..300_usize, maybe(0..3_usize), number(), maybe(number()), maybe(lease), maybe(attribution));
        parts.prop_map(|(value_len, type_len, revision, end, lease, attribution)| Item {
            value: revision.to_le_bytes().into_iter().cycle().take(value_len).collect(),
            content_type: type_len.map(|len| "t".repeat(len).into()),
            revision: Index(revision),
            expires_at: end.map(LogicalTime),
            lease: lease.map(Arc::new),
            attribution,
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn they_behave_like_a_plain_map(changes in prop::collection::vec((0..400_u16, maybe(item())), 0..1_000)) {
            let mut items = Items::default();
            let mut plain = BTreeMap::new();
            for (number, item) in changes {
                let key = format!("é{number}");
                match item {
                    Some(item) => assert_eq!(items.put(&key, &item), plain.insert(key, item)),
                    None => assert_eq!(items.remove(&key), plain.remove(&key)),
                }
            }

            let all = || plain.iter().map(|(key, item)| (key.as_str(), item.clone()));
            assert!(items.iter_from(Bound::Unbounded).eq(all()));
            assert_eq!(items.bytes(), all().map(|(key, item)| item_bytes(key, &item)).sum::<u64>());

            let (leased, unleased): (Vec<_>, Vec<_>) = all().partition(|(_, item)| item.lease.is_some());
            let mut indexed: Vec<&str> = items.leased_from(Index(0)).map(|(_, key)| key).collect();
            indexed.sort_unstable();
            assert!(indexed.into_iter().eq(leased.iter().map(|(key, _)| *key)));
            let mut expiring = Vec::from_iter(unleased.iter().filter_map(|(key, item)| Some((item.expires_at?, *key))));
            expiring.sort_unstable();
            assert_eq!(items.next_expiry(), expiring.first().map(|(end, _)| *end));
            assert!(items.expired(LogicalTime(u64::MAX)).map(|(key, _)| key).eq(expiring.iter().map(|(_, key)| *key)));
        }
    }
}
