//! An item in memory: a record of a [`PackedMap`](crate::node::kv::packed::map::PackedMap).
//!
//! ```text
//!  | flags | revision | expiry time | TTL and entry of the lease | content type | writer and time | value |
//! ```
//!
//! The flags say which of the parts between the revision and the value are present. Each number takes one byte
//! for seven bits. A long value is the record's attachment.

use std::sync::Arc;

use arrayvec::ArrayVec;

use crate::common::limits::KEY_BYTES_MAX;
use crate::common::util::time::LogicalTime;
use crate::common::util::varint::{VARINT_BYTES_MAX, push_varint, take_varint};
use crate::node::kv::attribution::{Attribution, Writer};
use crate::node::kv::item::{Item, Lease};
use crate::node::kv::items::interner::Interner;
use crate::node::kv::packed::page::{RECORD_BYTES_MAX, Record};
use crate::node::raft::types::Index;

/// A value up to this length is stored inline in the record. Copying it costs about as much as sharing it.
const INLINE_BYTES_MAX: usize = 176;
const NUMBERS_MAX: usize = 7;
const BODY_BYTES_MAX: usize = 1 + NUMBERS_MAX * VARINT_BYTES_MAX + INLINE_BYTES_MAX;

const _: () = assert!(KEY_BYTES_MAX + BODY_BYTES_MAX <= RECORD_BYTES_MAX);

const EXPIRES: u8 = 1;
const HAS_LEASE: u8 = 1 << 1;
const HAS_TYPE: u8 = 1 << 2;
const HAS_ATTRIBUTION: u8 = 1 << 3;

/// The space in which the body of a record is built.
pub(super) type Body = ArrayVec<u8, BODY_BYTES_MAX>;

/// Converts between items and records. It holds the texts that the records name by number.
#[derive(Clone, Debug, Default)]
pub(super) struct ItemPacker {
    content_types: Interner<Arc<str>>,
    writers: Interner<Writer>,
}

impl ItemPacker {
    /// Encodes an item as a record in `body`, which must be empty. The record can be unpacked until the item
    /// is passed to [`ItemPacker::release`].
    pub(super) fn pack<'a>(&mut self, key: &'a str, item: &'a Item, body: &'a mut Body) -> Record<'a> {
        let mut flags = 0;
        body.push(flags);
        push_number(body, item.revision.0);

        if let Some(expires_at) = item.expires_at {
            flags |= EXPIRES;
            push_number(body, expires_at.0);
        }
        if let Some(lease) = &item.lease {
            flags |= HAS_LEASE;
            push_number(body, lease.ttl_ms);
            push_number(body, lease.entry.0);
        }
        if let Some(content_type) = &item.content_type {
            flags |= HAS_TYPE;
            push_number(body, self.content_types.acquire(content_type) as u64);
        }
        if let Some(attribution) = &item.attribution {
            flags |= HAS_ATTRIBUTION;
            push_number(body, self.writers.acquire(&attribution.writer) as u64);
            push_number(body, attribution.time_s);
        }
        body[0] = flags;

        let mut attachment = None;
        if item.value.len() > INLINE_BYTES_MAX {
            attachment = Some(&item.value);
        } else {
            body.try_extend_from_slice(&item.value).expect("a short value fits");
        }
        Record { key: key.as_bytes(), body, attachment }
    }

    #[inline(always)]
    pub(super) fn unpack(&self, body: &[u8], attachment: Option<Arc<[u8]>>) -> Item {
        let flags = body[0];
        let mut rest = &body[1..];
        let revision = Index(take_number(&mut rest));

        let mut expires_at = None;
        if flags & EXPIRES != 0 {
            expires_at = Some(LogicalTime(take_number(&mut rest)));
        }
        let mut lease = None;
        if flags & HAS_LEASE != 0 {
            let ttl_ms = take_number(&mut rest);
            let entry = Index(take_number(&mut rest));
            lease = Some(Arc::new(Lease { ttl_ms, entry }));
        }
        let mut content_type = None;
        if flags & HAS_TYPE != 0 {
            content_type = Some(take_text(&mut rest, &self.content_types));
        }
        let mut attribution = None;
        if flags & HAS_ATTRIBUTION != 0 {
            let writer = take_text(&mut rest, &self.writers);
            let time_s = take_number(&mut rest);
            attribution = Some(Attribution { time_s, writer });
        }

        let value = attachment.unwrap_or_else(|| rest.into());
        Item { value, content_type, revision, expires_at, lease, attribution }
    }

    /// Releases the item's interned content type and writer. Call this when the record of an item has left the map.
    #[inline(always)]
    pub(super) fn release(&mut self, item: &Item) {
        if let Some(content_type) = &item.content_type {
            self.content_types.release(content_type);
        }
        if let Some(attribution) = &item.attribution {
            self.writers.release(&attribution.writer);
        }
    }
}

/// Whether the item with this body has a time to live.
pub(super) fn has_ttl(body: &[u8]) -> bool {
    body[0] & EXPIRES != 0
}

/// The revision of the item with this body.
pub(super) fn revision(body: &[u8]) -> Index {
    Index(take_number(&mut &body[1..]))
}

fn push_number(body: &mut Body, number: u64) {
    push_varint(number, |byte| body.push(byte));
}

#[inline(always)]
fn take_number(bytes: &mut &[u8]) -> u64 {
    take_varint(bytes).expect("a record holds whole numbers")
}

fn take_text<T: Ord + Clone>(bytes: &mut &[u8], texts: &Interner<T>) -> T {
    let number = usize::try_from(take_number(bytes)).expect("it was a position in a list");
    texts.get(number).clone()
}
