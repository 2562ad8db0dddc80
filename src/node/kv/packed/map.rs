//! A sorted map from byte strings to short records, packed into pages.
//!
//! A tree with a slot and two allocations for each key needs about 190 bytes besides the data. Here, up to 32
//! neighbours share one allocation, and a key needs about 10. The pages stand in groups of up to 32. A lookup
//! is three binary searches: for the group, the page and the record. It tries its hints first.

use std::ops::Bound;
use std::sync::Arc;

use crate::node::kv::packed::hints::{Hint, Hints};
use crate::node::kv::packed::page::{PAGE_RECORDS_MAX, Page, Record, compare_keys, release_spare};

/// A page with fewer records is joined with a neighbour, if both fit in one.
const PAGE_RECORDS_MIN: usize = PAGE_RECORDS_MAX / 4;

/// A sorted map from byte strings to short records, packed into pages. Equal content can be divided into
/// pages in different ways, and equality ignores that.
#[derive(Clone, Debug, Default)]
pub(in crate::node::kv) struct PackedMap {
    /// The groups of pages, in key order. No group and no page is empty.
    groups: Vec<Group>,
    len: usize,
    hints: Hints,
    /// The location of the key that was changed last, if that change removed it.
    last_removal: Option<Location>,
}

/// A run of consecutive pages.
#[derive(Clone, Debug, Default)]
struct Group {
    /// The first key of each page. Searching the pages themselves would miss the cache at every step.
    first_keys: Page,
    pages: Vec<Page>,
    /// The number of records in all pages.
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

impl From<Hint> for Location {
    fn from(hint: Hint) -> Location {
        Location { group: hint.group(), page: hint.page(), record: hint.record(), is_occupied: true }
    }
}

/// The place of one key, to read and then change it with a single lookup.
#[derive(Debug)]
pub(in crate::node::kv) struct Slot<'a> {
    map: &'a mut PackedMap,
    location: Location,
}

impl PackedMap {
    pub(in crate::node::kv) fn len(&self) -> usize {
        self.len
    }

    pub(in crate::node::kv) fn get(&self, key: &[u8]) -> Option<Record<'_>> {
        self.record_at(self.follow_hints(key).unwrap_or_else(|| self.locate(key)))
    }

    /// Like [`PackedMap::get`], and leaves a hint for the next lookup, as a write does.
    pub(in crate::node::kv) fn get_and_remember(&mut self, key: &[u8]) -> Option<Record<'_>> {
        self.hints.grow_for(self.len);
        if let Some(location) = self.follow_hints(key) {
            return self.record_at(location);
        }

        let location = self.locate(key);
        // Polling for missing keys must not displace the hints of the others.
        if location.is_occupied {
            self.add_hint(key, location);
        }
        self.record_at(location)
    }

    pub(in crate::node::kv) fn first(&self) -> Option<Record<'_>> {
        Some(self.groups.first()?.pages[0].get(0))
    }

    /// Iterates in key order, starting at `first`.
    pub(in crate::node::kv) fn iter_from<'a>(
        &'a self,
        first: Bound<&[u8]>,
    ) -> impl Iterator<Item = Record<'a>> + use<'a> {
        let mut start = match first {
            Bound::Included(key) | Bound::Excluded(key) => self.locate(key),
            Bound::Unbounded => Location::default(),
        };
        if start.is_occupied && matches!(first, Bound::Excluded(_)) {
            start.record += 1;
        }

        let pages = self.groups[start.group..].iter().flat_map(|group| &group.pages).skip(start.page);
        pages.flat_map(move |page| page.records_from(std::mem::take(&mut start.record)))
    }

    /// The number of keys from `first` up to, but without, `end`. It adds up whole groups and pages.
    pub(in crate::node::kv) fn count_between(&self, first: &[u8], end: &[u8]) -> usize {
        if self.groups.is_empty() || first >= end {
            return 0;
        }

        let first = self.locate(first);
        let end = self.locate(end);
        let in_groups: usize = self.groups[first.group..end.group].iter().map(|group| group.len).sum();
        in_groups + self.position_in_group(end) - self.position_in_group(first)
    }

    /// The number of keys that begin with `prefix`, without visiting them. The rest of each key must be UTF-8.
    pub(in crate::node::kv) fn count_with_prefix(&self, prefix: &[u8]) -> usize {
        // UTF-8 never has this byte.
        self.count_between(prefix, &[prefix, &[u8::MAX]].concat())
    }

    fn position_in_group(&self, location: Location) -> usize {
        records_in(&self.groups[location.group].pages[..location.page]) + location.record
    }

    pub(in crate::node::kv) fn slot(&mut self, key: &[u8]) -> Slot<'_> {
        // Deleting a prefix removes one key after the other from the same location.
        let location = match self.last_removal.take() {
            Some(location) if self.is_at(location, key) => location,
            _ => self.locate_by_hints(key),
        };
        Slot { map: self, location }
    }

    fn locate_by_hints(&mut self, key: &[u8]) -> Location {
        if let Some(location) = self.follow_hints(key) {
            return location;
        }

        let location = self.locate(key);
        self.add_hint(key, location);
        location
    }

    fn add_hint(&mut self, key: &[u8], location: Location) {
        if let Some(row) = self.hints.row_of(key)
            && let Some(hint) = Hint::new(location.group, location.page, location.record)
        {
            self.hints.add(row, hint);
        }
    }

    #[inline(always)]
    fn follow_hints(&self, key: &[u8]) -> Option<Location> {
        let hints = self.hints.get(self.hints.row_of(key)?);
        for hint in hints {
            if self.is_at(hint.into(), key) {
                return Some(hint.into());
            }
        }
        None
    }

    /// The page of a location that may no longer exist.
    #[inline(always)]
    fn page_at(&self, location: Location) -> Option<&Page> {
        self.groups.get(location.group)?.pages.get(location.page)
    }

    /// Whether the key is at a location that may no longer exist.
    #[inline(always)]
    fn is_at(&self, location: Location, key: &[u8]) -> bool {
        let Some(page) = self.page_at(location) else { return false };
        location.record < page.len() && compare_keys(page.key(location.record), key).is_eq()
    }

    /// Adds a key without a body, for a map that is used as a set.
    pub(in crate::node::kv) fn add_key(&mut self, key: &[u8]) {
        self.slot(key).set(Record::of_key(key));
    }

    fn locate(&self, key: &[u8]) -> Location {
        let Some((_, later_groups)) = self.groups.split_first() else { return Location::default() };
        let group =
            later_groups.partition_point(|group| compare_keys(group.first_keys.first_key(), key).is_le());
        let Group { first_keys, pages, .. } = &self.groups[group];
        let page = first_keys.search(key).unwrap_or_else(|next| next.saturating_sub(1));

        let found = pages[page].search(key);
        let (Ok(record) | Err(record)) = found;
        Location { group, page, record, is_occupied: found.is_ok() }
    }

    #[inline(always)]
    fn record_at(&self, location: Location) -> Option<Record<'_>> {
        if !location.is_occupied {
            return None;
        }
        Some(self.groups[location.group].pages[location.page].get(location.record))
    }

    fn page_mut(&mut self, location: Location) -> &mut Page {
        &mut self.groups[location.group].pages[location.page]
    }

    fn insert(&mut self, mut location: Location, record: Record<'_>) {
        self.len += 1;
        self.hints.free_unless_for(self.len);
        if self.groups.is_empty() {
            let mut page = Page::default();
            page.insert(0, record);
            self.groups.push(Group { len: 1, ..Group::default() });
            return self.groups[0].insert_page(0, page);
        }

        if self.page_mut(location).is_full() {
            self.split(location);
            location = self.locate(record.key);
        }
        self.page_mut(location).insert(location.record, record);
        self.groups[location.group].len += 1;
        if location.record == 0 {
            self.groups[location.group].update_first_key(location.page);
        }
    }

    /// Splits a page, and its group if that is full then.
    fn split(&mut self, location: Location) {
        // Keys often come in order, so the page is split where it grows. The small pages also fill gaps in the heap.
        let kept = location.record.clamp(PAGE_RECORDS_MIN, PAGE_RECORDS_MAX - PAGE_RECORDS_MIN);
        let next_page = self.page_mut(location).split_off(kept);
        let group = &mut self.groups[location.group];
        group.insert_page(location.page + 1, next_page);

        if group.first_keys.is_full() {
            let next_group = group.split_off(group.pages.len() / 2);
            self.groups.insert(location.group + 1, next_group);
        }
    }

    fn remove(&mut self, location: Location) {
        self.len -= 1;
        self.hints.free_unless_for(self.len);
        self.last_removal = Some(location);
        let group = &mut self.groups[location.group];
        group.len -= 1;
        let page = &mut group.pages[location.page];
        page.remove(location.record);

        let left = page.len();
        if left == 0 {
            group.remove_page(location.page);
        } else if location.record == 0 {
            group.update_first_key(location.page);
        }
        if (1..PAGE_RECORDS_MIN).contains(&left) {
            group.join_with_neighbour(location.page);
        }

        if group.pages.is_empty() {
            self.groups.remove(location.group);
            release_spare(&mut self.groups);
        }
    }
}

fn records_in(pages: &[Page]) -> usize {
    pages.iter().map(Page::len).sum()
}

impl Group {
    fn insert_page(&mut self, position: usize, page: Page) {
        self.first_keys.insert(position, Record::of_key(page.first_key()));
        self.pages.reserve_exact(1);
        self.pages.insert(position, page);
    }

    fn remove_page(&mut self, position: usize) -> Page {
        self.first_keys.remove(position);
        let page = self.pages.remove(position);
        release_spare(&mut self.pages);
        page
    }

    fn update_first_key(&mut self, position: usize) {
        self.first_keys.replace(position, Record::of_key(self.pages[position].first_key()));
    }

    /// Keeps the first `count` pages, and returns a group with the others.
    fn split_off(&mut self, count: usize) -> Group {
        let pages = self.pages.split_off(count);
        let rest = Group { first_keys: self.first_keys.split_off(count), len: records_in(&pages), pages };
        self.len -= rest.len;
        self.pages.shrink_to_fit();
        rest
    }

    /// Joins a page with the next one, or the last page with the previous one, if both fit in one.
    fn join_with_neighbour(&mut self, position: usize) {
        let second = (position + 1).min(self.pages.len() - 1);
        if second > 0 && self.pages[second - 1].len() + self.pages[second].len() <= PAGE_RECORDS_MAX {
            let next = self.remove_page(second);
            self.pages[second - 1].append(next);
        }
    }
}

impl Slot<'_> {
    pub(in crate::node::kv) fn get(&self) -> Option<Record<'_>> {
        self.map.record_at(self.location)
    }

    /// Takes the long value out of the record in this slot, if there is one: see [`Page::take_attachment`].
    #[inline(always)]
    pub(in crate::node::kv) fn take_attachment(&mut self) -> Option<Arc<[u8]>> {
        if !self.location.is_occupied {
            return None;
        }
        self.map.page_mut(self.location).take_attachment(self.location.record)
    }

    /// Inserts or replaces the record, which must have the key of this slot.
    #[inline(always)]
    pub(in crate::node::kv) fn set(self, record: Record<'_>) {
        let Slot { map, location } = self;
        if location.is_occupied {
            // A map that only grows gains nothing by hints.
            map.hints.grow_for(map.len);
            map.page_mut(location).replace_content(location.record, record);
        } else {
            map.insert(location, record);
        }
    }

    /// Removes the record, if there is one.
    pub(in crate::node::kv) fn clear(self) {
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

    use proptest::prelude::*;

    use super::*;

    /// The number of keys in the tests: enough for several groups.
    const KEYS: u16 = 2_048;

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
        let run = (0..KEYS, -3..=3_i16, 1..KEYS / 2, any::<Option<u8>>(), 1..5_u16);
        let run = run.prop_map(|(first, step, count, body_len, attached)| Run {
            first,
            step,
            count,
            body_len,
            attached,
        });
        prop::collection::vec(run, 1..12)
    }

    /// The test key for a number. The results include the empty key, and keys that are prefixes of others.
    fn key(number: u16) -> Vec<u8> {
        format!("{number:04}").trim_end_matches('0').into()
    }

    fn record<'a>((key, (body, attachment)): (&'a Vec<u8>, &'a Content)) -> Record<'a> {
        Record { key, body, attachment: attachment.as_ref() }
    }

    fn assert_same(map: &PackedMap, plain: &Plain, first: Bound<&[u8]>) {
        let expected = plain.range::<[u8], _>((first, Bound::Unbounded)).map(record);
        assert!(map.iter_from(first).eq(expected), "from {first:?}");
    }

    fn assert_compact(map: &PackedMap) {
        for Group { first_keys, pages, len } in &map.groups {
            assert!(
                first_keys.records_from(0).map(|record| record.key).eq(pages.iter().map(Page::first_key))
            );
            assert!(pages.iter().all(|page| page.len() > 0));
            let records = records_in(pages);
            assert_eq!(*len, records);
            assert!(pages.len() <= 2 + records / 4, "{} pages for {records} keys", pages.len());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn keys_are_compared_bytewise(keys in prop::collection::vec("a{0,18}[ab\0é]{0,3}", 30)) {
            for left in &keys {
                for right in &keys {
                    assert_eq!(compare_keys(left.as_bytes(), right.as_bytes()), left.cmp(right));
                }
            }
        }

        #[test]
        fn it_behaves_like_a_plain_map(runs in runs()) {
            let mut map = PackedMap::default();
            let mut plain = Plain::new();
            for run in runs {
                for done in 0..run.count {
                    let number = run.first.wrapping_add_signed(run.step * done.cast_signed()) % KEYS;
                    let key = key(number);
                    let slot = map.slot(&key);
                    assert_eq!(slot.get(), plain.get_key_value(&key).map(record));

                    if let Some(len) = run.body_len {
                        let body = (0..len).map(|byte| byte ^ number.to_le_bytes()[0]).collect();
                        let attachment = if number.is_multiple_of(run.attached) { Some(key[..].into()) } else { None };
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
                for (first, end) in [(key(run.first), key(run.count)), (Vec::new(), vec![0xff])] {
                    let between = plain.keys().filter(|key| (&first..&end).contains(key));
                    assert_eq!(map.count_between(&first, &end), between.count());
                }
                assert_compact(&map);

                let key = key(run.first);
                for _ in 0..2 {
                    assert_eq!(map.get_and_remember(&key), plain.get_key_value(&key).map(record));
                }
            }
        }
    }
}
