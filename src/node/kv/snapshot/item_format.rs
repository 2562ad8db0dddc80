//! The encoding of an item in a snapshot.
//!
//! ```text
//!  | revision | end | key len | type len | value len | lease | attribution | key | type | value |
//! ```
//!
//! - `key len` and `type len` have 16 bits, `value len` 32, and the other numbers 64.
//! - `end` is the item's expiry time, or 0 if it never expires.
//! - `lease` is present if the top bit of `key len` is set: the time to live, and the entry of the renewal.
//! - `attribution` is present if the next bit is set: the writer's length in 8 bits, the time, and the writer.
//! - An item without a content type has `type len` `0xffff`.

use crate::common::limits::{CONTENT_TYPE_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::node::kv::attribution::Attribution;
use crate::node::kv::item::Item;
use crate::node::kv::snapshot::state_hash::StateHash;

/// The `type len` of an item without a content type.
pub(in crate::node::kv) const NO_TYPE: u16 = u16::MAX;
/// Set in the `key len` of an item with a lease.
pub(in crate::node::kv) const HAS_LEASE: u16 = 1 << 15;
/// Set in the `key len` of an item with an attribution.
pub(in crate::node::kv) const HAS_ATTRIBUTION: u16 = 1 << 14;

const _: () = assert!(KEY_BYTES_MAX < HAS_ATTRIBUTION as usize);
const _: () = assert!(CONTENT_TYPE_BYTES_MAX < NO_TYPE as usize, "NO_TYPE must not be a valid length");
const _: () = assert!(VALUE_BYTES_MAX <= u32::MAX as usize);

pub(in crate::node::kv) fn encode_numbers(numbers: impl IntoIterator<Item = u64>, out: &mut Vec<u8>) {
    for number in numbers {
        out.extend_from_slice(&number.to_le_bytes());
    }
}

/// An item's revision, its expiry time, and its three lengths packed into one number.
fn item_numbers(key: &str, item: &Item) -> [u64; 3] {
    let type_len = match &item.content_type {
        Some(content_type) => content_type.len() as u64,
        None => u64::from(NO_TYPE),
    };
    let mut lengths = key.len() as u64 | type_len << 16 | (item.value.len() as u64) << 32;
    if item.lease.is_some() {
        lengths |= u64::from(HAS_LEASE);
    }
    if item.attribution.is_some() {
        lengths |= u64::from(HAS_ATTRIBUTION);
    }
    // 0 can stand for "never", because a TTL is at least one millisecond.
    let end = item.expires_at.map_or(0, |end| end.0);
    [item.revision.0, end, lengths]
}

fn item_texts<'a>(key: &'a str, item: &'a Item) -> [&'a [u8]; 3] {
    let content_type = item.content_type.as_deref().unwrap_or_default();
    [key.as_bytes(), content_type.as_bytes(), &item.value]
}

/// Encodes all of an item that comes before its value.
pub(in crate::node::kv) fn encode_item_head(key: &str, item: &Item, out: &mut Vec<u8>) {
    out.extend_from_slice(item_numbers(key, item).map(u64::to_le_bytes).as_flattened());
    if let Some(lease) = &item.lease {
        encode_numbers([lease.ttl_ms, lease.entry.0], out);
    }
    if let Some(attribution) = &item.attribution {
        attribution.encode(out);
    }
    let [key, content_type, _] = item_texts(key, item);
    out.extend_from_slice(key);
    out.extend_from_slice(content_type);
}

/// Adds an item to the hash. Items must be added in key order.
pub(in crate::node::kv) fn hash_item(hash: &mut StateHash, key: &str, item: &Item) {
    hash.numbers(item_numbers(key, item));
    if let Some(lease) = &item.lease {
        hash.numbers([lease.ttl_ms, lease.entry.0]);
    }
    if let Some(attribution) = &item.attribution {
        hash_attribution(hash, attribution);
    }
    for text in item_texts(key, item) {
        hash.bytes(text);
    }
}

pub(in crate::node::kv) fn hash_attribution(hash: &mut StateHash, attribution: &Attribution) {
    hash.numbers([attribution.time_s, attribution.writer.len() as u64]);
    hash.bytes(attribution.writer.as_bytes());
}
