//! The history of recent changes that watches read.

use std::collections::BTreeMap;

use keva::node::kv::history::{Change, ChangeKind, History};
use keva::node::raft::types::Index;
use proptest::prelude::*;

use crate::writes::Machine;
use support::commands::typed;

fn revisions(history: &History) -> Vec<u64> {
    let numbers = history.first_number()..history.next_number();
    numbers.map(|number| history.get(number).expect("it is kept").revision.0).collect()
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
    let mut history = History::new(Index(10), 5 * bytes());
    let found = |history: &History, revision| history.number_after(Index(revision));
    assert_eq!([9, 10, 99].map(|revision| found(&history, revision)), [None, Some(1), Some(1)]);
    history.push(changes(12, 2));
    assert_eq!((history.get(0), history.get(3)), (None, None));
    history.clear(Index(40));
    assert_eq!((history.floor(), history.first_number(), history.next_number()), (Index(40), 3, 3));
    assert_eq!((history.get(2), found(&history, 12), found(&history, 40)), (None, None, Some(3)));
    history.push(changes(41, 5));
    assert_eq!(revisions(&history), [41; 5], "cleared changes no longer count towards the bound");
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
        let mut history = History::new(Index(0), bytes() + 10);
        history.push(change(value, content_type));
        assert_eq!(revisions(&history).len(), usize::from(is_kept), "{value}");
    }
}

#[test]
#[should_panic(expected = "changes must come in log order")]
fn old_changes_are_a_mistake() {
    let mut history = History::new(Index(5), 1000);
    history.push(changes(5, 1));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(300) })]

    /// Compares the history with a list of all changes.
    #[test]
    fn history_is_the_end_of_what_happened(
        entries in prop::collection::vec((1..4u64, 0..9usize), 1..60),
        bound in 1..30usize,
    ) {
        let mut history = History::new(Index(0), bound * bytes());
        let mut all: Vec<(u64, u64)> = Vec::new(); // revision and number
        let mut revision = 0;
        for (step, count) in entries {
            revision += step;
            history.push(changes(revision, count));
            let next = all.len() as u64 + 1;
            all.extend((0..count as u64).map(|at| (revision, next + at)));
            prop_assert_eq!(history.next_number(), all.len() as u64 + 1);
            // The newest entries are kept, as many whole ones as fit.
            let mut kept = BTreeMap::<u64, usize>::new();
            for (revision, _) in &all {
                *kept.entry(*revision).or_default() += 1;
            }
            while kept.values().sum::<usize>() > bound {
                kept.pop_first();
            }
            let kept: Vec<u64> = kept.into_iter().flat_map(|(revision, count)| vec![revision; count]).collect();
            prop_assert_eq!(revisions(&history), kept);
            for asked in 0..=revision + 1 {
                let first = all.iter().find(|(revision, _)| *revision > asked).map(|(_, number)| *number);
                let number = first.unwrap_or(history.next_number());
                let is_kept = asked >= history.floor().0;
                prop_assert!(!is_kept || number >= history.first_number());
                prop_assert_eq!(history.number_after(Index(asked)), is_kept.then_some(number));
            }
        }
    }
}
