//! A page of a [`PackedMap`](crate::node::kv::packed::map::PackedMap): a list of records in one allocation.
//!
//! ```text
//!  | key len | key | body |      one record; `key len` has 16 bits
//! ```

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use arrayvec::ArrayVec;

use crate::common::util::bytes::u64_at;

/// The maximum number of records in a page. An insertion moves half of them.
pub(in crate::node::kv) const PAGE_RECORDS_MAX: usize = 32;
/// The maximum number of bytes in the key and the body of a record together, so that 16 bits can name each byte of a
/// page.
pub(in crate::node::kv) const RECORD_BYTES_MAX: usize = u16::MAX as usize / PAGE_RECORDS_MAX - HEADER_BYTES;
const HEADER_BYTES: usize = 2;
/// When a growing record forces a page to be reallocated, the page gets spare capacity of up to this many times that
/// growth.
const SPARE_GROWTHS: usize = 8;

/// A key, and what the map holds for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node::kv) struct Record<'a> {
    pub(in crate::node::kv) key: &'a [u8],
    pub(in crate::node::kv) body: &'a [u8],
    /// Bytes that are too long for the body. They are shared, and never copied.
    pub(in crate::node::kv) attachment: Option<&'a Arc<[u8]>>,
}

/// Records, sorted by key. It has little spare capacity, because pages are most of a node's memory.
#[derive(Clone, Debug, Default)]
pub(in crate::node::kv) struct Page {
    bytes: Vec<u8>,
    /// Where each record begins in `bytes`.
    starts: ArrayVec<u16, PAGE_RECORDS_MAX>,
    /// The long values that are stored outside the page, in the order of their records.
    attachments: Vec<Arc<[u8]>>,
    /// One bit for each record, set if it has an attachment.
    attached: u64,
}

impl Record<'_> {
    /// A record that is only a key.
    pub(in crate::node::kv) fn of_key(key: &[u8]) -> Record<'_> {
        Record { key, body: &[], attachment: None }
    }
}

/// A mask with the bits of the first `count` records.
fn first_bits(count: usize) -> u64 {
    (1 << count) - 1
}

fn offset(bytes: usize) -> u16 {
    u16::try_from(bytes).expect("records are short enough")
}

/// Like `left.cmp(right)`. For short keys, calling `memcmp` takes longer than comparing two words.
#[inline(always)]
pub(in crate::node::kv) fn compare_keys(left: &[u8], right: &[u8]) -> Ordering {
    const WORD_BYTES: usize = size_of::<u64>();
    let len = left.len().min(right.len());
    if !(WORD_BYTES..=2 * WORD_BYTES).contains(&len) {
        return left.cmp(right);
    }

    // The two words may overlap.
    for start in [0, len - WORD_BYTES] {
        let left_word = u64_at(&left[..len], start);
        let right_word = u64_at(&right[..len], start);
        if left_word != right_word {
            return left_word.swap_bytes().cmp(&right_word.swap_bytes());
        }
    }
    left.len().cmp(&right.len())
}

/// Frees unused capacity, unless it is so little that the next write may need it again.
pub(in crate::node::kv) fn release_spare<T>(list: &mut Vec<T>) {
    if list.capacity() - list.len() > list.len() / 4 {
        list.shrink_to_fit();
    }
}

impl Page {
    pub(in crate::node::kv) fn len(&self) -> usize {
        self.starts.len()
    }

    pub(in crate::node::kv) fn is_full(&self) -> bool {
        self.starts.is_full()
    }

    /// The key of the first record.
    pub(in crate::node::kv) fn first_key(&self) -> &[u8] {
        self.key_at(0)
    }

    pub(in crate::node::kv) fn key(&self, position: usize) -> &[u8] {
        self.key_at(usize::from(self.starts[position]))
    }

    /// The position of a key, or else the position at which it belongs.
    pub(in crate::node::kv) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.starts.binary_search_by(|start| compare_keys(self.key_at(usize::from(*start)), key))
    }

    #[inline(always)]
    pub(in crate::node::kv) fn get(&self, position: usize) -> Record<'_> {
        let span = self.span(position);
        let key = self.key_at(span.start);
        let body = &self.bytes[span.start + HEADER_BYTES + key.len()..span.end];

        let mut attachment = None;
        if self.has_attachment(position) {
            attachment = Some(&self.attachments[self.attachments_before(position)]);
        }
        Record { key, body, attachment }
    }

    pub(in crate::node::kv) fn records_from(&self, first: usize) -> impl Iterator<Item = Record<'_>> {
        (first..self.len()).map(|position| self.get(position))
    }

    /// Adds a record before the one at `position`. The page must not be full.
    pub(in crate::node::kv) fn insert(&mut self, position: usize, record: Record<'_>) {
        self.starts.insert(position, offset(self.start(position)));
        let before = self.attached & first_bits(position);
        self.attached = before | (self.attached ^ before) << 1;
        self.replace(position, record);
    }

    pub(in crate::node::kv) fn replace(&mut self, position: usize, record: Record<'_>) {
        self.replace_content(position, record);
        let start = self.start(position);
        let (header, rest) = self.bytes[start..].split_at_mut(HEADER_BYTES);
        header.copy_from_slice(&offset(record.key.len()).to_le_bytes());
        rest[..record.key.len()].copy_from_slice(record.key);
    }

    /// Replaces the body and the attachment of a record. Unlike with [`Page::replace`], the key must stay the same.
    #[inline(always)]
    pub(in crate::node::kv) fn replace_content(&mut self, position: usize, record: Record<'_>) {
        let Record { key, body, attachment } = record;
        assert!(key.len() + body.len() <= RECORD_BYTES_MAX, "records are short enough");

        let body_start = HEADER_BYTES + key.len();
        let mut span = self.span(position);
        if span.len() != body_start + body.len() {
            span = self.resize(position, body_start + body.len());
        }
        self.bytes[span][body_start..].copy_from_slice(body);
        if attachment.is_some() || self.has_attachment(position) {
            self.attach(position, attachment.cloned());
        }
    }

    pub(in crate::node::kv) fn remove(&mut self, position: usize) {
        self.resize(position, 0);
        self.attach(position, None);
        self.starts.remove(position);
        let before = self.attached & first_bits(position);
        self.attached = before | (self.attached ^ before) >> 1;
    }

    /// Moves the long value (attachment) out of a record that is about to be replaced or removed, and leaves an empty
    /// one. Cloning the `Arc` instead would have to load its reference count from memory.
    pub(in crate::node::kv) fn take_attachment(&mut self, position: usize) -> Option<Arc<[u8]>> {
        if !self.has_attachment(position) {
            return None;
        }
        let place = self.attachments_before(position);
        Some(std::mem::take(&mut self.attachments[place]))
    }

    /// Keeps the first `count` records, and returns a page with the others.
    pub(in crate::node::kv) fn split_off(&mut self, count: usize) -> Page {
        let kept_bytes = self.starts[count];
        let rest = Page {
            bytes: self.bytes.split_off(usize::from(kept_bytes)),
            starts: self.starts.drain(count..).map(|start| start - kept_bytes).collect(),
            attachments: self.attachments.split_off(self.attachments_before(count)),
            attached: self.attached >> count,
        };

        self.attached &= first_bits(count);
        // Shrinking in place would leave a gap in the heap that is too small for a page.
        self.bytes = self.bytes.as_slice().to_vec();
        self.attachments.shrink_to_fit();
        rest
    }

    /// Adds the records of the next page. They must fit.
    pub(in crate::node::kv) fn append(&mut self, mut next: Page) {
        self.attached |= next.attached << self.len();
        let own_bytes = offset(self.bytes.len());
        self.starts.extend(next.starts.iter().map(|start| own_bytes + start));

        self.bytes.reserve_exact(next.bytes.len());
        self.bytes.append(&mut next.bytes);
        self.attachments.reserve_exact(next.attachments.len());
        self.attachments.append(&mut next.attachments);
    }

    fn key_at(&self, start: usize) -> &[u8] {
        let (header, rest) = self.bytes[start..].split_first_chunk().expect("a record has a header");
        &rest[..usize::from(u16::from_le_bytes(*header))]
    }

    /// Where a record begins, or would begin after the last one.
    fn start(&self, position: usize) -> usize {
        self.starts.get(position).map_or(self.bytes.len(), |start| usize::from(*start))
    }

    fn span(&self, position: usize) -> Range<usize> {
        self.start(position)..self.start(position + 1)
    }

    fn has_attachment(&self, position: usize) -> bool {
        self.attached & 1 << position != 0
    }

    fn attachments_before(&self, position: usize) -> usize {
        (self.attached & first_bits(position)).count_ones() as usize
    }

    /// Gives a record another length, and returns its new span. Its beginning stays as it is.
    fn resize(&mut self, position: usize, len: usize) -> Range<usize> {
        let old = self.span(position);
        let end = old.start + len;
        if end > old.end {
            let growth = end - old.end;
            let old_total = self.bytes.len();
            // A record that grows, such as the list of a key's versions, is likely to grow again.
            let spare = if old.is_empty() { 0 } else { (growth * SPARE_GROWTHS).min(old_total / 8) };
            self.reserve(old_total + growth, spare);
            self.bytes.resize(old_total + growth, 0);
            self.bytes.copy_within(old.end..old_total, end);
        } else {
            self.bytes.drain(end..old.end);
            release_spare(&mut self.bytes);
        }

        let shift = offset(end).wrapping_sub(offset(old.end));
        for start in &mut self.starts[position + 1..] {
            *start = start.wrapping_add(shift);
        }
        old.start..end
    }

    /// Makes room for `total_bytes`, by copying the page to a new allocation if necessary. Growing in place would use
    /// part of the free heap block after the page, and leave a remainder too small for any other page.
    fn reserve(&mut self, total_bytes: usize, spare_bytes: usize) {
        if total_bytes > self.bytes.capacity() {
            let mut bytes = Vec::with_capacity(total_bytes + spare_bytes);
            bytes.extend_from_slice(&self.bytes);
            self.bytes = bytes;
        }
    }

    fn attach(&mut self, position: usize, attachment: Option<Arc<[u8]>>) {
        let place = self.attachments_before(position);
        let has_old = self.has_attachment(position);
        match attachment {
            Some(attachment) if has_old => self.attachments[place] = attachment,
            Some(attachment) => {
                self.attachments.reserve_exact(1);
                self.attachments.insert(place, attachment);
                self.attached |= 1 << position;
            }
            None if has_old => {
                self.attachments.remove(place);
                release_spare(&mut self.attachments);
                self.attached &= !(1 << position);
            }
            None => {}
        }
    }
}
