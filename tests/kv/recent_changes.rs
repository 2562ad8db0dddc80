//! The history of recent changes that watches read.

use std::collections::BTreeMap;

use keva::node::kv::recent_changes::{Change, ChangeKind, RecentChanges};
use keva::node::raft::types::Index;
use proptest::prelude::*;

use crate::writes::Machine;
use support::commands::typed;

fn revisions(recent_changes: &RecentChanges) -> Vec<u64> {
    let numbers = recent_changes.first_number()..recent_changes.next_number();
    numbers.map(|number| recent_changes.get(number).expect("it is kept").revision.0).collect()
}

/// Deletes of one-byte keys, so all have the same size.
fn changes(revision: u64, count: usize) -> Vec<Change> {
    let change = |at: usize| Change {
        revision: Index(revision),
        key: char::from(b'a' + at as u8).to_string().into(),
        kind: ChangeKind::Delete,
        attribution: None,
        is_last: at + 1 == count,
    };
    (0..count).map(change).collect()
}

/// The size of one such change.
fn bytes() -> usize {
    size_of::<Change>() + 1
}

/// A node clears the history when it installs a snapshot. The numbers of the changes continue.
#[test]
fn a_cleared_history_reports_a_gap() {
    let mut recent_changes = RecentChanges::new(Index(10), 5 * bytes());
    let found = |recent_changes: &RecentChanges, revision| recent_changes.number_after(Index(revision));
    assert_eq!([9, 10, 99].map(|revision| found(&recent_changes, revision)), [None, Some(1), Some(1)]);
    recent_changes.push(changes(12, 2));
    assert_eq!((recent_changes.get(0), recent_changes.get(3)), (None, None));
    recent_changes.clear(Index(40));
    assert_eq!(
        (recent_changes.floor(), recent_changes.first_number(), recent_changes.next_number()),
        (Index(40), 3, 3)
    );
    assert_eq!(
        (recent_changes.get(2), found(&recent_changes, 12), found(&recent_changes, 40)),
        (None, None, Some(3))
    );
    recent_changes.push(changes(41, 5));
    assert_eq!(revisions(&recent_changes), [41; 5], "cleared changes no longer count towards the bound");
}

/// Values and content types count towards the bound.
#[test]
fn history_has_a_bound_in_bytes() {
    let change = |value: usize, content_type: Option<&str>| {
        let mut state = Machine::default();
        let _ = state.run(typed("k", &vec![0; value], content_type));
        state.changes()
    };
    for (value, content_type, is_kept) in
        [(10, None, true), (11, None, false), (8, Some("xy"), true), (9, Some("xy"), false)]
    {
        let mut recent_changes = RecentChanges::new(Index(0), bytes() + 10);
        recent_changes.push(change(value, content_type));
        assert_eq!(revisions(&recent_changes).len(), usize::from(is_kept), "{value}");
    }
}

#[test]
#[should_panic(expected = "changes must come in log order")]
fn old_changes_are_a_mistake() {
    let mut recent_changes = RecentChanges::new(Index(5), 1000);
    recent_changes.push(changes(5, 1));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(300) })]

    /// Compares the history with a list of all changes.
    #[test]
    fn history_is_the_end_of_what_happened(
        entries in prop::collection::vec((1..4u64, 0..9usize), 1..60),
        bound in 1..30usize,
    ) {
        let mut recent_changes = RecentChanges::new(Index(0), bound * bytes());
        let mut all: Vec<(u64, u64)> = Vec::new(); // revision and number
        let mut revision = 0;
        for (step, count) in entries {
            revision += step;
            recent_changes.push(changes(revision, count));
            let next = all.len() as u64 + 1;
            all.extend((0..count as u64).map(|at| (revision, next + at)));
            prop_assert_eq!(recent_changes.next_number(), all.len() as u64 + 1);
            // The newest entries are kept, as many whole ones as fit.
            let mut kept = BTreeMap::<u64, usize>::new();
            for (revision, _) in &all {
                *kept.entry(*revision).or_default() += 1;
            }
            while kept.values().sum::<usize>() > bound {
                kept.pop_first();
            }
            let kept: Vec<u64> = kept.into_iter().flat_map(|(revision, count)| vec![revision; count]).collect();
            prop_assert_eq!(revisions(&recent_changes), kept);
            for asked in 0..=revision + 1 {
                let first = all.iter().find(|(revision, _)| *revision > asked).map(|(_, number)| *number);
                let number = first.unwrap_or(recent_changes.next_number());
                let is_kept = asked >= recent_changes.floor().0;
                prop_assert!(!is_kept || number >= recent_changes.first_number());
                prop_assert_eq!(recent_changes.number_after(Index(asked)), is_kept.then_some(number));
            }
        }
    }
}
