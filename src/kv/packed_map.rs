//! A sorted map from byte strings to short records, packed into pages.
//!
//! A tree with a slot and two allocations for each key needs about 190 bytes besides the data. Here, up to
//! [`PAGE_RECORDS_MAX`] neighbours share one allocation and one slot, and a key needs about 10.
//!
//! ```text
//!  | key len | body len | key | body |      one record of a page
//! ```
//!
//! `key len` has 16 bits, and its top bit says that the record has an attachment. `body len` has 8.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use arrayvec::ArrayVec;

/// Longest body of a record, in bytes.
pub(super) const BODY_BYTES_MAX: usize = u8::MAX as usize;
/// A page with more records is split. A lookup reads half of them, and an insertion moves half of them.
const PAGE_RECORDS_MAX: usize = 32;
/// A page with fewer records takes in the next page, if that fits.
const PAGE_RECORDS_MIN: usize = PAGE_RECORDS_MAX / 4;
const HEADER_BYTES: usize = 3;
const HAS_ATTACHMENT: u16 = 1 << 15;

/// The bytes that a page holds for a key.
pub(super) type Body = ArrayVec<u8, BODY_BYTES_MAX>;

/// What the map holds for a key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Record {
    pub(super) body: Body,
    /// Bytes that are too long for the body. They are shared, and never copied.
    pub(super) attachment: Option<Arc<[u8]>>,
}

/// A record inside the map.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RecordRef<'a> {
    pub(super) key: &'a [u8],
    pub(super) body: &'a [u8],
    pub(super) attachment: Option<&'a Arc<[u8]>>,
}

/// The map. Equal content can be divided into pages in different ways, and equality ignores that.
#[derive(Clone, Debug, Default)]
pub(super) struct PackedMap {
    /// Each page stands under the lowest key that belongs in it. For the first page, that is the empty key.
    pages: BTreeMap<Box<[u8]>, Page>,
    len: usize,
}

#[derive(Clone, Debug, Default)]
struct Page {
    /// The records, sorted by key.
    bytes: Vec<u8>,
    /// The attachments, in the order of their records.
    attachments: Vec<Arc<[u8]>>,
    count: usize,
}

/// The place before a record of a page, or after the last one.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    byte: usize,
    attachment: usize,
}

impl RecordRef<'_> {
    fn to_record(self) -> Record {
        let body = Body::try_from(self.body).expect("the length of a body has 8 bits");
        Record { body, attachment: self.attachment.cloned() }
    }
}

impl Page {
    /// The record at the cursor, and the cursor after it.
    fn read(&self, cursor: Cursor) -> Option<(RecordRef<'_>, Cursor)> {
        let (&[low, high, body_len], rest) = self.bytes[cursor.byte..].split_first_chunk()?;
        let key_field = u16::from_le_bytes([low, high]);
        let (key, rest) = rest.split_at(usize::from(key_field & !HAS_ATTACHMENT));
        let (body, rest) = rest.split_at(usize::from(body_len));

        let mut next = Cursor { byte: self.bytes.len() - rest.len(), ..cursor };
        let mut attachment = None;
        if key_field & HAS_ATTACHMENT != 0 {
            attachment = Some(&self.attachments[cursor.attachment]);
            next.attachment += 1;
        }
        Some((RecordRef { key, body, attachment }, next))
    }

    fn records_from(&self, mut cursor: Cursor) -> impl Iterator<Item = RecordRef<'_>> {
        std::iter::from_fn(move || {
            let (record, next) = self.read(cursor)?;
            cursor = next;
            Some(record)
        })
    }

    /// The place of a key, and its record if it has one. The place is empty otherwise.
    fn find(&self, key: &[u8]) -> (Range<Cursor>, Option<RecordRef<'_>>) {
        let mut cursor = Cursor::default();
        while let Some((record, next)) = self.read(cursor) {
            match record.key.cmp(key) {
                Ordering::Less => cursor = next,
                Ordering::Equal => return (cursor..next, Some(record)),
                Ordering::Greater => break,
            }
        }
        (cursor..cursor, None)
    }

    fn insert(&mut self, place: Range<Cursor>, key: &[u8], record: Record) {
        let mut key_field = u16::try_from(key.len()).expect("keys are short enough");
        assert!(key_field & HAS_ATTACHMENT == 0, "keys are short enough");
        if record.attachment.is_some() {
            key_field |= HAS_ATTACHMENT;
        }
        let [low, high] = key_field.to_le_bytes();
        let body_len = u8::try_from(record.body.len()).expect("the length of a body has 8 bits");

        let space =
            self.resize(place.start.byte..place.end.byte, HEADER_BYTES + key.len() + record.body.len());
        let (header, rest) = space.split_at_mut(HEADER_BYTES);
        header.copy_from_slice(&[low, high, body_len]);
        rest[..key.len()].copy_from_slice(key);
        rest[key.len()..].copy_from_slice(&record.body);
        self.attach(place, record.attachment);
    }

    fn remove(&mut self, place: Range<Cursor>) {
        self.resize(place.start.byte..place.end.byte, 0);
        self.attach(place, None);
    }

    /// Gives a part of the bytes another length, and returns it.
    fn resize(&mut self, part: Range<usize>, len: usize) -> &mut [u8] {
        let old_total = self.bytes.len();
        let total = old_total - part.len() + len;
        let end = part.start + len;
        if total > old_total {
            // Doubling would waste a quarter of all memory.
            self.bytes.reserve_exact(total - old_total);
            self.bytes.resize(total, 0);
            self.bytes.copy_within(part.end..old_total, end);
        } else if total < old_total {
            self.bytes.drain(end..part.end);
            release_spare(&mut self.bytes);
        }
        &mut self.bytes[part.start..end]
    }

    fn attach(&mut self, place: Range<Cursor>, attachment: Option<Arc<[u8]>>) {
        let position = place.start.attachment;
        let has_old = place.end.attachment > position;
        match attachment {
            Some(attachment) if has_old => self.attachments[position] = attachment,
            Some(attachment) => {
                self.attachments.reserve_exact(1);
                self.attachments.insert(position, attachment);
            }
            None if has_old => {
                self.attachments.remove(position);
                release_spare(&mut self.attachments);
            }
            None => {}
        }
    }

    /// Keeps the first `count` records, and returns a page with the others.
    fn split_off(&mut self, count: usize) -> Page {
        let mut cursor = Cursor::default();
        for _ in 0..count {
            (_, cursor) = self.read(cursor).expect("the page has more records");
        }

        let rest = Page {
            bytes: self.bytes.split_off(cursor.byte),
            attachments: self.attachments.split_off(cursor.attachment),
            count: self.count - count,
        };
        self.bytes.shrink_to_fit();
        self.attachments.shrink_to_fit();
        self.count = count;
        rest
    }

    fn append(&mut self, mut next: Page) {
        self.bytes.reserve_exact(next.bytes.len());
        self.bytes.append(&mut next.bytes);
        self.attachments.reserve_exact(next.attachments.len());
        self.attachments.append(&mut next.attachments);
        self.count += next.count;
    }
}

/// Frees unused capacity, unless it is so little that the next write may need it again.
fn release_spare<T>(list: &mut Vec<T>) {
    if list.capacity() - list.len() > list.len() / 4 {
        list.shrink_to_fit();
    }
}

/// The bounds of the pages in which `key` or a lower key belongs.
fn up_to(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(key))
}

/// The bounds of the pages after the one in which `key` belongs.
fn after(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Excluded(key), Bound::Unbounded)
}

impl PackedMap {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<RecordRef<'_>> {
        let (_, record) = self.page_of(key)?.find(key);
        record
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = RecordRef<'_>> {
        self.pages.values().flat_map(|page| page.records_from(Cursor::default()))
    }

    /// Iterates in key order, starting at `first`.
    pub(super) fn iter_from<'a>(
        &'a self,
        first: Bound<&[u8]>,
    ) -> impl Iterator<Item = RecordRef<'a>> + use<'a> {
        let key = match first {
            Bound::Included(key) | Bound::Excluded(key) => key,
            Bound::Unbounded => &[],
        };
        let in_first_page = self.page_of(key).map(|page| {
            let (place, _) = page.find(key);
            let start = if matches!(first, Bound::Excluded(_)) { place.end } else { place.start };
            page.records_from(start)
        });

        let later_pages = self.pages.range::<[u8], _>(after(key));
        let in_later_pages = later_pages.flat_map(|(_, page)| page.records_from(Cursor::default()));
        in_first_page.into_iter().flatten().chain(in_later_pages)
    }

    /// Adds a key with an empty record, for a map that is used as a set.
    pub(super) fn add_key(&mut self, key: &[u8]) {
        self.replace(key, Some(Record::default()));
    }

    /// Sets or removes the record of a key, and returns the previous one.
    pub(super) fn replace(&mut self, key: &[u8], mut other: Option<Record>) -> Option<Record> {
        self.update(key, |record| std::mem::swap(record, &mut other));
        other
    }

    /// Lets `change` set, edit or remove the record of a key, with one lookup.
    pub(super) fn update(&mut self, key: &[u8], change: impl FnOnce(&mut Option<Record>)) {
        if self.pages.is_empty() {
            self.pages.insert(Box::default(), Page::default());
        }
        let page = self.page_of_mut(key);
        let (place, found) = page.find(key);
        let existed = found.is_some();
        let mut record = found.map(RecordRef::to_record);
        change(&mut record);

        match record {
            Some(record) if existed => page.insert(place, key, record),
            Some(record) => {
                let is_last = place.end.byte == page.bytes.len();
                page.insert(place, key, record);
                page.count += 1;
                if page.count > PAGE_RECORDS_MAX {
                    self.split(key, is_last);
                }
                self.len += 1;
            }
            None if existed => {
                page.remove(place);
                page.count -= 1;
                if page.count < PAGE_RECORDS_MIN {
                    self.merge(key);
                }
                self.len -= 1;
            }
            None => {}
        }
    }

    fn page_of(&self, key: &[u8]) -> Option<&Page> {
        let (_, page) = self.pages.range::<[u8], _>(up_to(key)).next_back()?;
        Some(page)
    }

    fn page_of_mut(&mut self, key: &[u8]) -> &mut Page {
        let mut pages = self.pages.range_mut::<[u8], _>(up_to(key));
        let (_, page) = pages.next_back().expect("the first page begins at the empty key");
        page
    }

    /// Splits the page of a new key. Keys often come in order, so a page that has grown at its end stays
    /// fuller.
    fn split(&mut self, key: &[u8], is_last: bool) {
        let page = self.page_of_mut(key);
        let kept = if is_last { page.count - PAGE_RECORDS_MIN } else { page.count / 2 };
        let rest = page.split_off(kept);

        let (first, _) = rest.read(Cursor::default()).expect("both parts have records");
        self.pages.insert(first.key.into(), rest);
    }

    /// Appends the next page to the page of a removed key if both fit in one, and drops an empty last page.
    fn merge(&mut self, key: &[u8]) {
        let count = self.page_of_mut(key).count;
        let Some((next_key, next)) = self.pages.range::<[u8], _>(after(key)).next() else {
            if count == 0 {
                self.pages.pop_last();
            }
            return;
        };

        if count + next.count <= PAGE_RECORDS_MAX {
            let next_key = next_key.clone();
            let next = self.pages.remove(&next_key).expect("it was just found");
            self.page_of_mut(key).append(next);
        }
    }
}

impl PartialEq for PackedMap {
    fn eq(&self, other: &PackedMap) -> bool {
        self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Plain = BTreeMap<Vec<u8>, Record>;

    /// Changes the keys of a run of numbers, so that pages fill and empty in both directions.
    #[derive(Clone, Debug)]
    struct Run {
        first: u16,
        step: i16,
        count: u16,
        /// The length of the bodies. `None` removes the keys.
        body_len: Option<u8>,
        /// Every so many keys have an attachment.
        attached: u16,
    }

    fn runs() -> impl Strategy<Value = Vec<Run>> {
        let run = (0..400_u16, -3..=3_i16, 1..150_u16, any::<Option<u8>>(), 1..5_u16);
        let run = run.prop_map(|(first, step, count, body_len, attached)| Run {
            first,
            step,
            count,
            body_len,
            attached,
        });
        prop::collection::vec(run, 1..20)
    }

    /// The empty key, and keys that are prefixes of others, are among them.
    fn key(number: u16) -> Vec<u8> {
        format!("{number:03}").trim_end_matches('0').into()
    }

    fn assert_same(map: &PackedMap, plain: &Plain, first: Bound<&[u8]>) {
        let found = map.iter_from(first).map(|record| (record.key.to_vec(), record.to_record()));
        let expected = plain.range::<[u8], _>((first, Bound::Unbounded));
        assert!(found.eq(expected.map(|(key, record)| (key.clone(), record.clone()))), "from {first:?}");
    }

    fn assert_compact(map: &PackedMap) {
        assert!(map.pages.len() <= 2 + map.len() / 4, "{} pages for {} keys", map.pages.len(), map.len());
        for page in map.pages.values() {
            assert_eq!(page.records_from(Cursor::default()).count(), page.count);
            assert!((1..=PAGE_RECORDS_MAX).contains(&page.count) || map.len() == 0);
            assert!(page.bytes.capacity() <= page.bytes.len() * 5 / 4);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn it_behaves_like_a_plain_map(runs in runs()) {
            let mut map = PackedMap::default();
            let mut plain = Plain::new();
            for run in runs {
                for done in 0..run.count {
                    let number = run.first.wrapping_add_signed(run.step * done.cast_signed()) % 400;
                    let key = key(number);
                    let mut record = None;
                    if let Some(len) = run.body_len {
                        let body = (0..len).map(|byte| byte ^ number.to_le_bytes()[0]).collect();
                        let attachment = if number % run.attached == 0 { Some(key[..].into()) } else { None };
                        record = Some(Record { body, attachment });
                    }

                    let expected = match record.clone() {
                        Some(record) => plain.insert(key.clone(), record),
                        None => plain.remove(&key),
                    };
                    assert_eq!(map.replace(&key, record.clone()), expected);
                    assert_eq!(map.get(&key).map(RecordRef::to_record), record);
                }

                assert_eq!(map.len(), plain.len());
                assert_same(&map, &plain, Bound::Unbounded);
                assert_same(&map, &plain, Bound::Included(&key(run.first)));
                assert_same(&map, &plain, Bound::Excluded(&key(run.first)));
                assert_compact(&map);
            }
        }
    }
}
