//! Key ranges and their pages.

use keva::node::kv::page::{LISTED_OVERHEAD_BYTES, Listed};
use keva::node::kv::range::KeyRange;
use keva::node::kv::store::{PAGE_BYTES_MAX, Store};
use keva::node::replica::io::ScanId;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::writes::{Machine, applied};
use support::commands::{delete, delete_prefix, op_delete_prefix, put, typed, when};

/// Counts two keys at a time.
fn counted(store: &mut Store, range: &KeyRange) -> u64 {
    loop {
        if let Some(count) = store.advance_count(1, range, &mut 2) {
            return count;
        }
    }
}

fn keys(store: &Store, range: &KeyRange) -> Vec<String> {
    store.range(range).map(|(key, _)| key.to_owned()).collect()
}

#[test]
fn pages_are_short() {
    let keys = ["a", "b", "c", "d"];
    let store = applied(keys.map(|key| put(key, "1")).into());
    for (limit, expected, has_more) in
        [(0, 1, true), (1, 1, true), (3, 3, true), (4, 4, false), (9, 4, false)]
    {
        let page = store.page(&KeyRange::default(), limit, false);
        let found: Vec<&str> = page.iter().map(|listed| listed.key).collect();
        assert_eq!((&found[..], page.has_more), (&keys[..expected], has_more), "{limit}");
    }
    let none = store.page(&KeyRange::prefix("x"), 9, false);
    assert_eq!((none.iter().next(), none.last_key()), (None, None));
    let item = store.get("a").expect("it is there");
    for value in [None, Some(&*item.value)] {
        let page = store.page(&KeyRange::prefix("a"), 9, value.is_some());
        let listed = Listed {
            key: "a",
            revision: item.revision,
            size: 1,
            expires_at: None,
            lease: None,
            attribution: None,
            content_type: None,
            value,
        };
        assert_eq!(page.iter().collect::<Vec<_>>(), [listed]);
    }
}

/// Values count only if they are requested. A page has at least one key, however large its value is.
#[test]
fn pages_have_a_bound_in_bytes() {
    let sizes = [
        ("a", PAGE_BYTES_MAX / 2),
        ("b", PAGE_BYTES_MAX / 2 - 3 * (LISTED_OVERHEAD_BYTES + 1)),
        ("c", 0),
        ("d", 2 * PAGE_BYTES_MAX),
        ("e", 1),
    ];
    let store = applied(sizes.map(|(key, size)| typed(key, &vec![0; size], None)).into());
    let mut range = KeyRange::default();
    for (count, has_more) in [(3, true), (1, true), (1, false)] {
        let page = store.page(&range, 9, true);
        assert_eq!((page.len(), page.has_more), (count, has_more));
        range.after = page.last_key().map(str::to_owned);
    }
    assert_eq!(store.page(&KeyRange::default(), 9, false).len(), 5);
    // Keys count, too: a page of the longest ones has as many as fit.
    let long = |n: usize| put(&format!("{n:01024}"), "");
    let count = PAGE_BYTES_MAX / (1024 + LISTED_OVERHEAD_BYTES);
    let store = applied((0..count + 1).map(long).collect());
    let page = store.page(&KeyRange::default(), usize::MAX, false);
    assert_eq!((page.len(), page.has_more), (count, true));
}

fn bound() -> impl Strategy<Value = Option<String>> {
    prop::option::of("[abé]{0,3}")
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(500) })]

    /// A range matches its definition, and its pages together are the range.
    #[test]
    fn pages_make_up_the_range(
        all in prop::collection::btree_set("[abé]{1,3}", 0..40),
        prefix in "[abé]{0,2}",
        start in bound(),
        end in bound(),
        after in bound(),
        limit in 1..5usize,
    ) {
        let store = applied(all.iter().map(|key| put(key, "1")).collect());
        let mut range = KeyRange { prefix, start, end, after };
        let within = |key: &&String| {
            key.starts_with(&range.prefix)
                && range.start.as_ref().is_none_or(|start| *key >= start)
                && range.end.as_ref().is_none_or(|end| end.is_empty() || *key < end)
                && range.after.as_ref().is_none_or(|after| *key > after)
        };
        let expected: Vec<String> = all.iter().filter(within).cloned().collect();
        prop_assert_eq!(keys(&store, &range), &expected[..]);
        prop_assert_eq!(counted(&mut store.clone(), &range), expected.len() as u64);
        let mut paged: Vec<String> = Vec::new();
        loop {
            let page = store.page(&range, limit, true);
            prop_assert!(page.len() <= limit);
            paged.extend(page.iter().map(|listed| listed.key.to_owned()));
            if !page.has_more {
                break;
            }
            range.after = paged.last().cloned();
        }
        prop_assert_eq!(paged, expected);
    }
}

/// One of 14 keys, so that keys and bounds often meet.
fn short_key() -> impl Strategy<Value = String> {
    vec(prop_oneof![Just('a'), Just('b')], 1..4).prop_map(String::from_iter)
}

fn short_range() -> impl Strategy<Value = KeyRange> {
    let bound = || option::weighted(0.3, short_key());
    (bound(), bound(), bound(), bound()).prop_map(|(prefix, start, end, after)| KeyRange {
        prefix: prefix.unwrap_or_default(),
        start,
        end,
        after,
    })
}

#[test]
fn a_step_that_cannot_be_sliced_ends_the_listings_beyond_its_budget_of_copies() {
    for (keys, expected) in [(200, 64), (2_000, 1)] {
        let mut state = Machine::after((0..keys).map(|number| put(&format!("a/{number}"), "")).collect());
        let listings = || (0..64).map(ScanId::Listing);
        for id in listings().chain([ScanId::Backup]) {
            state.store.begin_scan(id, KeyRange::default());
        }
        let _ = state.run(when(vec![], vec![op_delete_prefix("a/")]));

        let mut count_keys = |id| {
            let mut count = 0;
            state.store.advance_scan(id, usize::MAX, |_, _| {
                count += 1;
                1
            })?;
            Some(count)
        };
        assert_eq!(count_keys(ScanId::Backup), Some(keys));
        assert_eq!(Vec::from_iter(listings().filter_map(count_keys)), vec![keys; expected]);
    }
}

proptest! {
    // Before each write a new scan begins, and each earlier one reads a key.
    #[test]
    fn each_scan_shows_its_range_as_it_was(steps in vec((short_range(), 0..6, short_key()), 1..24)) {
        let mut state = Machine { store: applied(["a", "ab", "aba", "b", "bb"].map(|key| put(key, "")).into()) };
        let mut expected = Vec::new();
        let mut found = vec![Vec::new(); steps.len()];
        let mut advance = |store: &mut Store, scans: usize, budget: usize| {
            for (number, items) in found.iter_mut().enumerate().take(scans) {
                store.advance_scan(ScanId::Listing(number as u64), budget, |key, item| {
                    items.push((key.to_owned(), item.clone()));
                    1
                });
            }
        };

        for (number, (range, kind, key)) in steps.into_iter().enumerate() {
            let items = state.store.range(&range).map(|(key, item)| (key.to_owned(), item));
            expected.push(items.collect::<Vec<_>>());
            state.store.begin_scan(ScanId::Listing(number as u64), range);
            advance(&mut state.store, number, 1);

            let _ = state.run(match kind {
                0 => delete_prefix(&key),
                1 => delete(&key),
                _ => put(&key, &number.to_string()),
            });
        }
        advance(&mut state.store, usize::MAX, usize::MAX);
        prop_assert_eq!(found, expected);
    }
}
