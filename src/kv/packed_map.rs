//! A sorted map from byte strings to short records, packed into pages.
//!
//! A tree with a slot and two allocations for each key needs about 190 bytes besides the data. Here, up to 32
//! neighbours share one allocation, and a key needs about 10. The pages stand in groups, so that adding one
//! moves few others. A lookup is three binary searches: for the group, the page and the record.

use std::ops::Bound;

use crate::kv::packed_page::{PAGE_RECORDS_MAX, Page, Record, release_spare};

/// A page with fewer records is joined with a neighbour, if both fit in one.
const PAGE_RECORDS_MIN: usize = PAGE_RECORDS_MAX / 4;
/// A group with more pages is split. It is small in unit tests, so that few keys make many groups.
const GROUP_PAGES_MAX: usize = if cfg!(test) { 4 } else { 256 };

/// The map. Equal content can be divided into pages in different ways, and equality ignores that.
#[derive(Clone, Debug, Default)]
pub(super) struct PackedMap {
    /// No group and no page is empty.
    groups: Vec<Vec<Page>>,
    len: usize,
}

/// Where a key is, or would be. It is valid until the map changes.
#[derive(Clone, Copy, Debug, Default)]
struct Location {
    group: usize,
    page: usize,
    record: usize,
    is_occupied: bool,
}

/// The place of one key, to read and then change it with a single lookup.
#[derive(Debug)]
pub(super) struct Slot<'a> {
    map: &'a mut PackedMap,
    location: Location,
}

/// The position of the last element that begins at or before `key`, or else of the first.
fn position_for<T>(key: &[u8], elements: &[T], first_key: impl Fn(&T) -> &[u8]) -> usize {
    elements[1..].partition_point(|element| first_key(element) <= key)
}

impl PackedMap {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Record<'_>> {
        self.record_at(self.locate(key))
    }

    pub(super) fn first(&self) -> Option<Record<'_>> {
        Some(self.groups.first()?[0].get(0))
    }

    /// Iterates in key order, starting at `first`.
    pub(super) fn iter_from<'a>(&'a self, first: Bound<&[u8]>) -> impl Iterator<Item = Record<'a>> + use<'a> {
        let mut start = match first {
            Bound::Included(key) | Bound::Excluded(key) => self.locate(key),
            Bound::Unbounded => Location::default(),
        };
        if start.is_occupied && matches!(first, Bound::Excluded(_)) {
            start.record += 1;
        }

        let pages = self.groups[start.group..].iter().flatten().skip(start.page);
        pages.flat_map(move |page| page.records_from(std::mem::take(&mut start.record)))
    }

    pub(super) fn slot(&mut self, key: &[u8]) -> Slot<'_> {
        let location = self.locate(key);
        Slot { map: self, location }
    }

    /// Adds a key without a body, for a map that is used as a set.
    pub(super) fn add_key(&mut self, key: &[u8]) {
        self.slot(key).set(Record { key, body: &[], attachment: None });
    }

    fn locate(&self, key: &[u8]) -> Location {
        if self.groups.is_empty() {
            return Location::default();
        }

        let group = position_for(key, &self.groups, |pages| pages[0].first_key());
        let page = position_for(key, &self.groups[group], Page::first_key);
        let found = self.groups[group][page].search(key);
        let (Ok(record) | Err(record)) = found;
        Location { group, page, record, is_occupied: found.is_ok() }
    }

    fn record_at(&self, location: Location) -> Option<Record<'_>> {
        if !location.is_occupied {
            return None;
        }
        Some(self.groups[location.group][location.page].get(location.record))
    }

    fn insert(&mut self, location: Location, record: Record<'_>) {
        if self.groups.is_empty() {
            self.groups.push(vec![Page::default()]);
        }
        self.len += 1;

        let pages = &mut self.groups[location.group];
        let page = &mut pages[location.page];
        if page.len() < PAGE_RECORDS_MAX {
            return page.insert(location.record, record);
        }

        // Keys often come in order, so a page that grows at its end stays fuller.
        let is_last = location.record == page.len();
        let kept = if is_last { PAGE_RECORDS_MAX - PAGE_RECORDS_MIN } else { PAGE_RECORDS_MAX / 2 };
        let mut next = page.split_off(kept);
        match location.record.checked_sub(kept) {
            Some(position) => next.insert(position, record),
            None => page.insert(location.record, record),
        }
        pages.reserve_exact(1);
        pages.insert(location.page + 1, next);

        if pages.len() > GROUP_PAGES_MAX {
            let next_group = pages.split_off(pages.len() / 2);
            pages.shrink_to_fit();
            self.groups.insert(location.group + 1, next_group);
        }
    }

    fn remove(&mut self, location: Location) {
        self.len -= 1;
        let pages = &mut self.groups[location.group];
        pages[location.page].remove(location.record);

        let left = pages[location.page].len();
        if left == 0 {
            pages.remove(location.page);
        } else if left < PAGE_RECORDS_MIN {
            join_with_neighbour(pages, location.page);
        }

        release_spare(pages);
        if pages.is_empty() {
            self.groups.remove(location.group);
        }
    }
}

/// Joins a page with the next one, or the last page with the previous one, if both fit in one.
fn join_with_neighbour(pages: &mut Vec<Page>, position: usize) {
    let second = (position + 1).min(pages.len() - 1);
    if second > 0 && pages[second - 1].len() + pages[second].len() <= PAGE_RECORDS_MAX {
        let next = pages.remove(second);
        pages[second - 1].append(next);
    }
}

impl Slot<'_> {
    pub(super) fn get(&self) -> Option<Record<'_>> {
        self.map.record_at(self.location)
    }

    /// The record must have the key of this slot.
    pub(super) fn set(self, record: Record<'_>) {
        let Slot { map, location } = self;
        if location.is_occupied {
            map.groups[location.group][location.page].replace(location.record, record);
        } else {
            map.insert(location, record);
        }
    }

    /// Removes the record, if there is one.
    pub(super) fn clear(self) {
        if self.location.is_occupied {
            self.map.remove(self.location);
        }
    }
}

impl PartialEq for PackedMap {
    fn eq(&self, other: &PackedMap) -> bool {
        self.iter_from(Bound::Unbounded).eq(other.iter_from(Bound::Unbounded))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;

    /// For each key: the body and the attachment.
    type Plain = BTreeMap<Vec<u8>, Content>;
    type Content = (Vec<u8>, Option<Arc<[u8]>>);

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

    fn record<'a>((key, (body, attachment)): (&'a Vec<u8>, &'a Content)) -> Record<'a> {
        Record { key, body, attachment: attachment.as_ref() }
    }

    fn assert_same(map: &PackedMap, plain: &Plain, first: Bound<&[u8]>) {
        let expected = plain.range::<[u8], _>((first, Bound::Unbounded)).map(record);
        assert!(map.iter_from(first).eq(expected), "from {first:?}");
    }

    fn assert_compact(map: &PackedMap) {
        for pages in &map.groups {
            assert!((1..=GROUP_PAGES_MAX).contains(&pages.len()));
            assert!(pages.iter().all(|page| page.len() > 0));
            let records: usize = pages.iter().map(Page::len).sum();
            assert!(pages.len() <= 2 + records / 4, "{} pages for {records} keys", pages.len());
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
                    let slot = map.slot(&key);
                    assert_eq!(slot.get(), plain.get_key_value(&key).map(record));

                    if let Some(len) = run.body_len {
                        let body = (0..len).map(|byte| byte ^ number.to_le_bytes()[0]).collect();
                        let attachment = if number % run.attached == 0 { Some(key[..].into()) } else { None };
                        let content = (body, attachment);
                        slot.set(record((&key, &content)));
                        plain.insert(key.clone(), content);
                    } else {
                        slot.clear();
                        plain.remove(&key);
                    }
                    assert_eq!(map.get(&key), plain.get_key_value(&key).map(record));
                }

                assert_eq!(map.len(), plain.len());
                assert_eq!(map.first(), plain.first_key_value().map(record));
                assert_same(&map, &plain, Bound::Unbounded);
                assert_same(&map, &plain, Bound::Included(&key(run.first)));
                assert_same(&map, &plain, Bound::Excluded(&key(run.first)));
                assert_compact(&map);
            }
        }
    }
}
