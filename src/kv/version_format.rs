//! The encoding of a version in a snapshot.
//!
//! ```text
//!  | revision | number | size | before | key len | attribution | key |      without a kept item
//!  | revision | number | size | before |    0    | attribution | item |     with one
//! ```
//!
//! `number` and `size` have 32 bits, the other numbers 64. `before` is the revision of the replaced item, or 0
//! for a creation. An item is encoded as in `item_format.rs`, with the key.

use crate::kv::item::item_bytes;
use crate::kv::item_format::{encode_item, encode_numbers, hash_attribution, hash_item};
use crate::kv::state_hash::StateHash;
use crate::kv::version::{Before, Version};

/// The size of the numbers with which a version begins, in bytes.
pub(super) const VERSION_HEADER_BYTES: usize = 32;
/// The `size` of a deletion.
pub(super) const NO_SIZE: u32 = u32::MAX;

/// The size of a version in a snapshot, in bytes.
pub(super) fn version_bytes(version: &Version) -> u64 {
    let rest_bytes = match version.kept() {
        Some(item) => item_bytes(&version.key, item),
        None => version.key.len() as u64,
    };
    (VERSION_HEADER_BYTES + version.attribution.encoded_len()) as u64 + rest_bytes
}

fn numbers(version: &Version) -> [u64; 4] {
    let size = version.size.unwrap_or(NO_SIZE);
    let number_and_size = u64::from(version.position.number) | u64::from(size) << 32;
    let (before, key_len) = match &version.before {
        Before::Absent => (0, version.key.len()),
        Before::NotKept(revision) => (revision.0, version.key.len()),
        Before::Kept(item) => (item.revision.0, 0),
    };
    [version.position.revision.0, number_and_size, before, key_len as u64]
}

pub(super) fn encode_version(version: &Version, out: &mut Vec<u8>) {
    encode_numbers(numbers(version), out);
    version.attribution.encode(out);
    match version.kept() {
        Some(item) => encode_item(&version.key, item, out),
        None => out.extend_from_slice(version.key.as_bytes()),
    }
}

/// Adds a version to the hash. Versions must be added in their order.
pub(super) fn hash_version(hash: &mut StateHash, version: &Version) {
    hash.numbers(numbers(version));
    hash_attribution(hash, &version.attribution);
    match version.kept() {
        Some(item) => hash_item(hash, &version.key, item),
        None => hash.bytes(version.key.as_bytes()),
    }
}
