//! Pages with folders or filters, against a plain list of the keys.

use std::collections::BTreeMap;

use keva::common::limits::{KEY_BYTES_MAX, PAGE_KEYS_MAX};
use keva::node::kv::page::LISTED_OVERHEAD_BYTES;
use keva::node::kv::range::KeyRange;
use keva::node::kv::selection::{Filter, SCANNED_BYTES_MAX, SelectedPage, Selection, Values};
use keva::node::kv::store::Store;
use proptest::collection::btree_map;
use proptest::prelude::*;

use crate::writes::applied;
use support::commands::{put, put_with_ttl};

/// A key, or a folder with its count.
type Row = (String, Option<u64>);

fn pages(store: &Store, mut range: KeyRange, selection: &Selection) -> Vec<SelectedPage> {
    let mut pages = Vec::new();
    loop {
        let page = store.select(&range, selection);
        assert!(page.keys.len() + page.folders.len() <= selection.limit);
        let next = page.next.clone();
        pages.push(page);
        if next.is_none() {
            return pages;
        }
        assert!(next > range.after, "each page gets further");
        range.after = next;
    }
}

fn rows(page: &SelectedPage) -> Vec<Row> {
    let mut rows: Vec<Row> = page.keys.iter().map(|listed| (listed.key.to_owned(), None)).collect();
    rows.extend(page.folders.iter().map(|folder| (folder.name.clone(), Some(folder.count))));
    rows.sort();
    rows
}

fn all_rows(store: &Store, range: KeyRange, filter: Filter, limit: usize) -> Vec<Row> {
    pages(store, range, &Selection { limit, filter, values: Values::None }).iter().flat_map(rows).collect()
}

/// `keys` says which of them have a time to live.
fn store_of(keys: &BTreeMap<String, bool>) -> Store {
    let write = |(key, has_ttl): (&String, &bool)| {
        if *has_ttl { put_with_ttl(key, "1", 9_000) } else { put(key, "1") }
    };
    applied(keys.iter().map(write).collect())
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(300) })]

    /// `.` and `0` are the neighbours of the slash.
    #[test]
    fn pages_make_up_the_level(
        keys in btree_map("[./0é]{1,5}", any::<bool>(), 0..120),
        prefix in "[./0é]{0,2}",
        after in prop::option::of("[./0é]{1,4}"),
        limit in 1..6usize,
    ) {
        let mut level: BTreeMap<String, Option<u64>> = BTreeMap::new();
        for rest in keys.keys().filter_map(|key| key.strip_prefix(&prefix)) {
            if let Some((folder, _)) = rest.split_once('/') {
                *level.entry(format!("{prefix}{folder}/")).or_default().get_or_insert(0) += 1;
            } else {
                level.insert(format!("{prefix}{rest}"), None);
            }
        }
        level.retain(|name, _| Some(name) > after.as_ref());

        let range = KeyRange { prefix, after, ..KeyRange::default() };
        prop_assert_eq!(all_rows(&store_of(&keys), range, Filter::Folders, limit), Vec::from_iter(level));
    }

    #[test]
    fn pages_make_up_the_matches(
        keys in btree_map("[aAbéÉ]{1,4}", any::<bool>(), 0..60),
        prefix in "[aAb]{0,1}",
        contains in "[aABéÉ]{0,2}",
        needs_ttl in any::<bool>(),
        limit in 1..6usize,
    ) {
        let mut expected = Vec::new();
        for (key, has_ttl) in &keys {
            let has_part = key.to_lowercase().contains(&contains.to_lowercase());
            if key.starts_with(&prefix) && has_part && (*has_ttl || !needs_ttl) {
                expected.push((key.clone(), None));
            }
        }

        let filter = Filter::Matching { contains, needs_ttl };
        prop_assert_eq!(all_rows(&store_of(&keys), KeyRange::prefix(&prefix), filter, limit), expected);
    }
}

#[test]
fn the_work_for_a_page_is_bounded() {
    let key_work = KEY_BYTES_MAX + LISTED_OVERHEAD_BYTES;
    let count = SCANNED_BYTES_MAX / key_work + 100;
    let key = |number: usize| format!("{}/{number:01$}", number % 2, KEY_BYTES_MAX - 2);
    let store = applied((0..count).map(|number| put(&key(number), "")).chain([put("last", "")]).collect());

    let filter = Filter::Matching { contains: "last".into(), needs_ttl: false };
    let search = Selection { limit: PAGE_KEYS_MAX, filter, values: Values::None };
    let [first, second] = &pages(&store, KeyRange::default(), &search)[..] else { panic!("two pages") };
    assert!(first.keys.is_empty() && first.scanned_bytes < SCANNED_BYTES_MAX + key_work);
    assert_eq!(rows(second), [("last".into(), None)]);

    let level = Selection { filter: Filter::Folders, ..search };
    let top = store.select(&KeyRange::default(), &level);
    assert_eq!(top.folders.iter().map(|folder| folder.count).sum::<u64>(), count as u64);
    assert!(top.scanned_bytes < 3 * key_work, "a folder costs as much as one key");

    let inner = store.select(&KeyRange::prefix("0/"), &level);
    assert_eq!(inner.keys.len(), store.page(&KeyRange::prefix("0/"), PAGE_KEYS_MAX, false).len());
}
