//! Which keys expire.

use keva::common::util::time::LogicalTime;
use keva::node::kv::command::Command;
use keva::node::kv::outcome::Applied;
use keva::node::raft::types::Index;

use crate::writes::{Machine, summary};
use support::commands::{expire, put, put_with_ttl};

fn times(state: &Machine) -> (u64, Option<u64>) {
    (state.store.logical_time().0, state.store.next_expiry().map(|end| end.0))
}

fn expired(state: &Machine, now: u64, max: usize) -> Vec<(String, u64)> {
    let expired = state.store.expired(LogicalTime(now), max);
    expired.into_iter().map(|(key, revision)| (key, revision.0)).collect()
}

/// An entry removes a key only if it names the key's current revision and the TTL is over.
#[test]
fn only_what_is_over_and_unchanged_expires() {
    let mut state = Machine::default();
    for key in ["a", "b", "c", "d", "e"] {
        let _ = state.run_at(10, put_with_ttl(key, "1", 10));
    }
    let _ = state.run_at(11, put_with_ttl("b", "2", 9)); // renewed, and due at the same time
    let _ = state.run_at(11, put("c", "2")); // no TTL any more
    let _ = state.run_at(11, put_with_ttl("d", "2", 90));
    // One millisecond too early.
    assert_eq!(state.run_at(19, expire(&[("a", 1)])), Applied::Written);
    assert_eq!((state.store.key_count(), state.changes()), (5, vec![]));
    let named =
        [("e", 5), ("d", 4), ("d", 8), ("c", 3), ("c", 7), ("b", 2), ("a", 1), ("absent", 1), ("a", 1)];
    assert_eq!(state.run_at(20, expire(&named)), Applied::Written);
    let changes = state.changes();
    assert_eq!(summary(&changes), [("a", "expire", false), ("e", "expire", true)]);
    assert!(changes.iter().all(|change| change.revision == Index(10)));
    assert_eq!(["b", "c", "d"].map(|key| state.value(key)), ["2"; 3].map(|value| Some(value.into())));
    assert_eq!(times(&state), (20, Some(20)));
    assert_eq!(expired(&state, 20, 9), [("b".to_owned(), 6)]);
}

#[test]
fn internal_commands_use_no_sequence_numbers() {
    let mut state = Machine::after(vec![put("a", "1")]);
    let newest = state.store.sessions().clone();
    let _ = state.run_at(1, Command::Tick);
    let _ = state.run_at(2, Command::Tick);
    assert_eq!((state.store.sessions(), times(&state).0), (&newest, 2));
    assert_eq!(state.changes(), []);
}
