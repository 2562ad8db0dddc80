//! One page of a key listing.

use std::sync::Arc;

use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::Attribution;
use crate::node::kv::item::{Item, Lease, ms_left};
use crate::node::raft::types::Index;

/// Estimated bytes of metadata for each listed key.
pub const LISTED_OVERHEAD_BYTES: usize = 64;

/// One key of a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed<'a> {
    /// The key.
    pub key: &'a str,
    /// The key's revision.
    pub revision: Index,
    /// Length of its value in bytes.
    pub size: u64,
    /// When the key expires: see [`Item::expires_at`].
    pub expires_at: Option<LogicalTime>,
    /// The key's lease, if it was renewed: see [`Item::lease`].
    pub lease: Option<&'a Lease>,
    /// Who wrote the key, and when: see [`Item::attribution`].
    pub attribution: Option<&'a Attribution>,
    /// The content type that the writer gave, if the value or its beginning was requested.
    pub content_type: Option<&'a str>,
    /// The value or its beginning, if that was requested.
    pub value: Option<&'a [u8]>,
}

impl<'a> Listed<'a> {
    /// What a listing shows of an item.
    #[must_use]
    pub fn of(key: &'a str, item: &'a Item, with_value: bool) -> Listed<'a> {
        Listed {
            key,
            revision: item.revision,
            size: item.value.len() as u64,
            expires_at: item.expires_at,
            lease: item.lease.as_deref(),
            attribution: item.attribution.as_ref(),
            content_type: if with_value { item.content_type.as_deref() } else { None },
            value: if with_value { Some(&item.value) } else { None },
        }
    }

    /// The remaining time to live in milliseconds: see [`Item::ms_left`].
    #[must_use]
    pub fn ms_left(&self, now: LogicalTime) -> Option<u64> {
        ms_left(self.expires_at, self.lease, now)
    }
}

/// Keys in order, with their metadata. It holds their values only if those were requested.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// All keys, concatenated.
    keys: String,
    entries: Vec<PageEntry>,
    /// The size that counts towards limits: see [`Page::bytes`].
    bytes: usize,
    /// Whether the range has more keys after the last one.
    pub has_more: bool,
}

/// The metadata of one listed key, and its value if that was requested.
#[derive(Clone, PartialEq, Eq, Debug)]
struct PageEntry {
    /// Where the key ends in `keys`. It starts where the previous key ends.
    end: usize,
    revision: Index,
    size: u64,
    expires_at: Option<LogicalTime>,
    lease: Option<Arc<Lease>>,
    attribution: Option<Attribution>,
    content_type: Option<Arc<str>>,
    value: Option<Arc<[u8]>>,
}

impl Page {
    /// The first of `items` that fit within `keys_max` and `bytes_max`. The first key always fits.
    pub(super) fn of<'a>(
        items: impl Iterator<Item = (&'a str, Item)>,
        keys_max: usize,
        bytes_max: usize,
        with_values: bool,
    ) -> Page {
        let mut page = Page::default();
        for (key, item) in items {
            let value_len = if with_values { item.bytes() } else { 0 };
            let bytes = page.bytes + LISTED_OVERHEAD_BYTES + key.len() + value_len;
            let fits = page.len() < keys_max && bytes <= bytes_max;
            if !fits && !page.is_empty() {
                page.has_more = true;
                break;
            }

            let value = if with_values { Some(Arc::clone(&item.value)) } else { None };
            page.push(key, item, value);
        }
        page
    }

    /// Adds a key after the last one. `value` is what the page shows of its value.
    pub(super) fn push(&mut self, key: &str, item: Item, value: Option<Arc<[u8]>>) {
        self.bytes += LISTED_OVERHEAD_BYTES + key.len() + value.as_deref().map_or(0, <[u8]>::len);
        let content_type = if value.is_some() { item.content_type } else { None };
        self.bytes += content_type.as_deref().map_or(0, str::len);
        self.keys.push_str(key);
        self.entries.push(PageEntry {
            end: self.keys.len(),
            revision: item.revision,
            size: item.value.len() as u64,
            expires_at: item.expires_at,
            lease: item.lease,
            attribution: item.attribution,
            content_type,
            value,
        });
    }

    /// The number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the page has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The size that counts towards limits, in bytes: the keys, the requested values with their types, and
    /// `LISTED_OVERHEAD_BYTES` per key.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The keys, in order.
    pub fn iter(&self) -> impl Iterator<Item = Listed<'_>> {
        let mut start = 0;
        self.entries.iter().map(move |entry| {
            let key = &self.keys[start..entry.end];
            start = entry.end;
            Listed {
                key,
                revision: entry.revision,
                size: entry.size,
                expires_at: entry.expires_at,
                lease: entry.lease.as_deref(),
                attribution: entry.attribution.as_ref(),
                content_type: entry.content_type.as_deref(),
                value: entry.value.as_deref(),
            }
        })
    }

    /// The last key, or `None` if the page is empty.
    #[must_use]
    pub fn last_key(&self) -> Option<&str> {
        match self.entries.as_slice() {
            [] => None,
            [_] => Some(self.keys.as_str()),
            [.., previous, _] => Some(&self.keys[previous.end..]),
        }
    }
}
