//! The encoding of a version, in a snapshot and in memory.
//!
//! ```text
//!  | revision | number | size | before | key len | attribution | key |      without a kept item
//!  | revision | number | size | before |    0    | attribution | item |     with one
//! ```
//!
//! `number` and `size` have 32 bits, the other numbers 64. `before` is the revision of the replaced item, or 0
//! for a creation. An item is encoded as in `item_format.rs`, with the key. A kept item has no lease, and
//! below format level 6 no time to live. `size` is an encoded [`After`].

use std::sync::Arc;

use crate::common::util::bytes::{u16_at, u32_at, u64_at};
use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::{ATTRIBUTION_HEADER_BYTES, Attribution};
use crate::node::kv::item::{ITEM_HEADER_BYTES, Item, item_bytes};
use crate::node::kv::snapshot::item_format::{
    HAS_ATTRIBUTION, NO_TYPE, encode_item_head, hash_attribution, hash_item,
};
use crate::node::kv::snapshot::state_hash::StateHash;
use crate::node::kv::version::{After, Before, Position, Version, VersionKind};
use crate::node::raft::types::Index;

/// The size of the numbers with which a version begins, in bytes.
pub(in crate::node::kv) const VERSION_HEADER_BYTES: usize = 32;

// Where the numbers are in a version, and in its item.
const NUMBER_AT: usize = 8;
const SIZE_AT: usize = 12;
const BEFORE_AT: usize = 16;
const KEY_LEN_AT: usize = 24;
const ITEM_END_AT: usize = 8;
const ITEM_KEY_LEN_AT: usize = 16;
const ITEM_TYPE_LEN_AT: usize = 18;

/// The `size` of a [`VersionKind::Repeat`]. No value is that long.
const REPEAT_SIZE: u32 = u32::MAX - 1;
/// Set in the `size` of a value with a time to live.
const IS_EXPIRING: u32 = 1 << 30;
/// The `size` of a deletion.
const NO_SIZE: u32 = u32::MAX;

/// A version that this process has encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node::kv) struct PackedVersion<'a> {
    pub(super) bytes: &'a [u8],
}

/// The parts of a kept item.
struct PackedItem<'a> {
    numbers: &'a [u8],
    attribution: Option<&'a [u8]>,
    key: &'a [u8],
    content_type: Option<&'a [u8]>,
    value: &'a [u8],
}

impl PackedItem<'_> {
    fn expires_at(&self) -> Option<LogicalTime> {
        let end = u64_at(self.numbers, ITEM_END_AT);
        if end > 0 { Some(LogicalTime(end)) } else { None }
    }
}

impl After {
    /// Decodes the field `size` of a version.
    pub(in crate::node::kv) fn decode(size: u32) -> After {
        match size {
            NO_SIZE => After::Deleted,
            REPEAT_SIZE => After::Unchanged,
            _ if size & IS_EXPIRING != 0 => After::Expiring { bytes: size ^ IS_EXPIRING },
            bytes => After::Value { bytes },
        }
    }

    fn encode(self) -> u32 {
        match self {
            After::Deleted => NO_SIZE,
            After::Unchanged => REPEAT_SIZE,
            After::Value { bytes } => bytes,
            After::Expiring { bytes } => bytes | IS_EXPIRING,
        }
    }
}

/// The size of a version in a snapshot, in bytes.
pub(super) fn version_bytes(version: &Version) -> u64 {
    let rest_bytes = match version.kept() {
        Some(item) => item_bytes(&version.key, item),
        None => version.key.len() as u64,
    };
    (VERSION_HEADER_BYTES + version.attribution.encoded_len()) as u64 + rest_bytes
}

fn numbers(version: &Version) -> [u64; 4] {
    let size = version.after.encode();
    let number_and_size = u64::from(version.position.number) | u64::from(size) << 32;
    let (before, key_len) = match &version.before {
        Before::Absent => (0, version.key.len()),
        Before::NotKept(revision) => (revision.0, version.key.len()),
        Before::Kept(item) => (item.revision.0, 0),
    };
    [version.position.revision.0, number_and_size, before, key_len as u64]
}

pub(super) fn encode_version(version: &Version, out: &mut Vec<u8>) {
    out.extend_from_slice(numbers(version).map(u64::to_le_bytes).as_flattened());
    version.attribution.encode(out);
    match version.kept() {
        Some(item) => {
            encode_item_head(&version.key, item, out);
            out.extend_from_slice(&item.value);
        }
        None => out.extend_from_slice(version.key.as_bytes()),
    }
}

/// Adds a version to the hash. Versions must be added in their order.
pub(in crate::node::kv) fn hash_version(hash: &mut StateHash, version: &Version) {
    hash.numbers(numbers(version));
    hash_attribution(hash, &version.attribution);
    match version.kept() {
        Some(item) => hash_item(hash, &version.key, item),
        None => hash.bytes(version.key.as_bytes()),
    }
}

impl<'a> PackedVersion<'a> {
    pub(super) fn position(self) -> Position {
        Position { revision: Index(u64_at(self.bytes, 0)), number: u32_at(self.bytes, NUMBER_AT) }
    }

    pub(super) fn after(self) -> After {
        After::decode(u32_at(self.bytes, SIZE_AT))
    }

    pub(super) fn kind(self) -> VersionKind {
        if u64_at(self.bytes, BEFORE_AT) == 0 {
            VersionKind::Creation
        } else if self.after() == After::Unchanged {
            VersionKind::Repeat
        } else {
            VersionKind::Replacement
        }
    }

    pub(super) fn has_item(self) -> bool {
        u64_at(self.bytes, KEY_LEN_AT) == 0 && self.bytes.len() > self.attribution_end(VERSION_HEADER_BYTES)
    }

    pub(super) fn key(self) -> &'a [u8] {
        match self.item() {
            Some(item) => item.key,
            None => &self.bytes[self.key_start()..],
        }
    }

    /// The offset of the key in the encoded version. All numbers and writer names come before it.
    pub(super) fn key_start(self) -> usize {
        let item_start = self.attribution_end(VERSION_HEADER_BYTES);
        if !self.has_item() {
            return item_start;
        }
        if u16_at(self.bytes, item_start + ITEM_KEY_LEN_AT) & HAS_ATTRIBUTION == 0 {
            return item_start + ITEM_HEADER_BYTES;
        }
        self.attribution_end(item_start + ITEM_HEADER_BYTES)
    }

    fn attribution_end(self, start: usize) -> usize {
        start + ATTRIBUTION_HEADER_BYTES + usize::from(self.bytes[start])
    }

    fn attribution(self) -> &'a [u8] {
        &self.bytes[VERSION_HEADER_BYTES..self.attribution_end(VERSION_HEADER_BYTES)]
    }

    fn item(self) -> Option<PackedItem<'a>> {
        if !self.has_item() {
            return None;
        }
        let (head, texts) = self.bytes.split_at(self.key_start());
        let item_head = &head[self.attribution_end(VERSION_HEADER_BYTES)..];
        let (numbers, attribution) = item_head.split_at(ITEM_HEADER_BYTES);
        let attribution = if attribution.is_empty() { None } else { Some(attribution) };

        let key_len = u16_at(numbers, ITEM_KEY_LEN_AT) & !HAS_ATTRIBUTION;
        let (key, mut rest) = texts.split_at(usize::from(key_len));
        let content_type = match u16_at(numbers, ITEM_TYPE_LEN_AT) {
            NO_TYPE => None,
            type_len => rest.split_off(..usize::from(type_len)),
        };
        Some(PackedItem { numbers, attribution, key, content_type, value: rest })
    }

    pub(super) fn deadline(self) -> Option<LogicalTime> {
        self.item()?.expires_at()
    }

    /// The replaced item, if it is kept.
    pub(super) fn kept(self) -> Option<Item> {
        let item = self.item()?;
        Some(Item {
            value: item.value.into(),
            content_type: item.content_type.map(unpack_text),
            revision: Index(u64_at(self.bytes, BEFORE_AT)),
            expires_at: item.expires_at(),
            lease: None,
            attribution: item.attribution.map(unpack_attribution),
        })
    }

    pub(super) fn unpack(self) -> Version {
        let after = self.after();
        let before = match self.kept() {
            Some(item) => Before::Kept(item),
            None if self.kind() == VersionKind::Creation => Before::Absent,
            None => Before::NotKept(Index(u64_at(self.bytes, BEFORE_AT))),
        };
        let attribution = unpack_attribution(self.attribution());
        Version { key: unpack_text(self.key()), position: self.position(), attribution, after, before }
    }

    /// Like [`hash_version`], without the cost of unpacking.
    pub(super) fn hash(self, hash: &mut StateHash) {
        hash_packed_numbers(hash, &self.bytes[..VERSION_HEADER_BYTES]);
        hash_packed_attribution(hash, self.attribution());
        let Some(item) = self.item() else { return hash.bytes(self.key()) };

        hash_packed_numbers(hash, item.numbers);
        if let Some(attribution) = item.attribution {
            hash_packed_attribution(hash, attribution);
        }
        for text in [item.key, item.content_type.unwrap_or_default(), item.value] {
            hash.bytes(text);
        }
    }
}

fn unpack_text(bytes: &[u8]) -> Arc<str> {
    std::str::from_utf8(bytes).expect("it was encoded from text").into()
}

fn unpack_attribution(bytes: &[u8]) -> Attribution {
    let writer = std::str::from_utf8(&bytes[ATTRIBUTION_HEADER_BYTES..]).expect("it was encoded from text");
    Attribution { time_s: u64_at(bytes, 1), writer: writer.into() }
}

fn hash_packed_numbers(hash: &mut StateHash, bytes: &[u8]) {
    let (numbers, _) = bytes.as_chunks();
    hash.numbers(numbers.iter().copied().map(u64::from_le_bytes));
}

fn hash_packed_attribution(hash: &mut StateHash, bytes: &[u8]) {
    let writer = &bytes[ATTRIBUTION_HEADER_BYTES..];
    hash.numbers([u64_at(bytes, 1), writer.len() as u64]);
    hash.bytes(writer);
}
