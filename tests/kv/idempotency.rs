//! Writes with an idempotency key.

use keva::common::limits::{IDEMPOTENCY_BYTES_MAX, IDEMPOTENCY_MS_MIN, IDEMPOTENCY_RECORDS_MAX};
use keva::common::util::time::LogicalTime;
use keva::node::kv::command::{Command, Condition, Matcher, Write};
use keva::node::kv::outcome::{Applied, OperationResult, ReadResult, TransactionResult};
use keva::node::kv::payload::Payload;
use keva::node::kv::store::Store;
use keva::node::raft::types::Index;

use crate::snapshots::snapshot;
use crate::writes::{Machine, id};
use support::commands::{add, append, delete, forget, op_get, put, put_if, typed, when};

fn repeated(revision: u64, first: Applied) -> Applied {
    Applied::Retry { revision: Index(revision), first: Box::new(first) }
}

fn absent() -> Condition {
    Condition { if_match: None, if_none_match: Some(Matcher::Any) }
}

/// A different write with the same key is refused, however small the difference. The first outcome is kept.
#[test]
fn a_key_is_for_one_write() {
    let mut state = Machine::default();
    let _ = state.run_once(0, "name", put("k", "1"));
    let others = [
        put("k", "2"),
        put("l", "1"),
        put_if("k", "1", absent()),
        typed("k", b"1", Some("")),
        delete("k"),
        when(vec![], vec![op_get("k")]),
    ];
    for other in others {
        assert_eq!(state.run_once(0, "name", other.clone()), Applied::KeyReused, "{other:?}");
        assert_eq!(state.changes(), []);
        assert_eq!(state.value("k"), Some("1".into()));
    }
    assert_eq!(state.run_once(0, "name", put("k", "1")), repeated(1, Applied::Written));
    assert_eq!(state.run_once(0, "Name", put("k", "1")), Applied::Written);
}

/// The largest value size is a setting of each node, and the client may retry on another node.
#[test]
fn settings_do_not_make_another_write() {
    let mut state = Machine::default();
    let _ = state.run_once(0, "name", append("k", b"1", 100));
    assert_eq!(state.run_once(0, "name", append("k", b"1", 200)), repeated(1, Applied::Written));
    assert_eq!(state.run_once(0, "name", append("k", b"2", 100)), Applied::KeyReused);
}

/// The check for duplicate entries comes first, so that the waiting client gets no second reply.
#[test]
fn an_entry_that_is_in_the_log_twice_is_skipped() {
    let mut store = Store::default();
    let write = || Write::new(put("k", "1"), Some("name".into()));
    let payload = |seq| Payload { id: id(1, 1, seq), time: LogicalTime(0), write: write() };
    assert_eq!(store.apply(Index(1), payload(1)), Applied::Written);
    assert_eq!(store.apply(Index(2), payload(1)), Applied::Skipped);
    assert_eq!(store.apply(Index(3), payload(2)), repeated(1, Applied::Written));
}

/// The log's time decides when a key is forgotten. A repeat does not extend that.
#[test]
fn keys_are_kept_long_enough() {
    let mut state = Machine::default();
    let _ = state.run_once(100, "name", add("n", 1));
    let last = 100 + IDEMPOTENCY_MS_MIN;
    assert_eq!(state.run_once(last, "name", add("n", 1)), repeated(1, Applied::Counted(1)));
    let _ = state.run_at(last + 1, Command::Tick);
    assert_eq!(state.run_once(0, "name", add("n", 1)), Applied::Counted(2));
    assert_eq!(state.run_once(0, "name", add("n", 1)), repeated(4, Applied::Counted(2)));
    // Even a skipped entry advances the time.
    let late = Payload { id: id(1, 1, 1), time: LogicalTime(2 * last + 2), write: put("k", "1").into() };
    assert_eq!(state.store.apply(Index(6), late), Applied::Skipped);
    assert_eq!(state.run_once(0, "name", add("n", 1)), Applied::Counted(3));
}

#[test]
fn the_oldest_key_is_dropped_when_there_are_too_many() {
    let mut state = Machine::default();
    let most = IDEMPOTENCY_RECORDS_MAX as u64;
    for n in 0..most {
        let _ = state.run_once(0, &n.to_string(), delete("k"));
    }
    assert_eq!(state.run_once(0, "0", delete("k")), repeated(1, Applied::Written));
    assert_eq!(state.run_once(0, "one more", delete("k")), Applied::Written);
    let mut restored = Machine { store: Store::restore(&snapshot(&mut state.store)).expect("just written") };
    for state in [&mut state, &mut restored] {
        assert_eq!(state.run_once(0, "1", delete("k")), repeated(2, Applied::Written));
        assert_eq!(state.run_once(0, "0", delete("k")), Applied::Written, "it is forgotten");
        assert_eq!(state.run_once(0, "1", delete("k")), Applied::Written, "and now the next one");
    }
    assert_eq!(state.store, restored.store);
}

#[test]
fn the_oldest_key_is_dropped_when_the_outcomes_are_too_large() {
    let mut state = Machine::default();
    let value = vec![7; 1 << 19];
    let _ = state.run(typed("k", &value, None));
    let most = IDEMPOTENCY_BYTES_MAX / (value.len() + 60);
    let read = || when(vec![], vec![op_get("k")]);
    for n in 0..most {
        assert!(matches!(state.run_once(0, &n.to_string(), read()), Applied::Transaction(_)));
    }
    assert!(matches!(state.run_once(0, "0", read()), Applied::Retry { .. }));
    let _ = state.run_once(0, "one more", read());
    assert!(state.store.snapshot_bytes() < (IDEMPOTENCY_BYTES_MAX + value.len()) as u64 + 1000);
    assert!(matches!(state.run_once(0, "1", read()), Applied::Retry { .. }));
    assert!(matches!(state.run_once(0, "0", read()), Applied::Transaction(_)));
}

/// A state at this format level with two stored outcomes, which have both read `app/db`, `app/db2` and `other`.
fn with_stored_reads(level: u16) -> (Machine, Command) {
    let mut state =
        Machine::after(vec![put("app/db", "secret"), put("app/db2", "two"), put("other", "kept")]);
    state.store.set_level(level);
    let reads = when(vec![], vec![op_get("app/db"), op_get("app/db2"), op_get("other")]);
    for name in ["first", "second"] {
        let _ = state.run_once(0, name, reads.clone());
    }
    (state, reads)
}

/// The values that a retry gets. A forgotten one is `None`.
fn values_for_retry(state: &mut Machine, name: &str, command: &Command) -> Vec<Option<String>> {
    let Applied::Retry { first, .. } = state.run_once(0, name, command.clone()) else {
        panic!("the retry was executed")
    };
    let Applied::Transaction(TransactionResult { results, .. }) = *first else { panic!("{first:?}") };
    let value_of = |result: &OperationResult| match result {
        OperationResult::Got { found: ReadResult::Forgotten, .. } => None,
        OperationResult::Got { found: ReadResult::Found { value, .. }, .. } => {
            Some(String::from_utf8_lossy(value).into_owned())
        }
        other => panic!("{other:?}"),
    };
    results.iter().map(value_of).collect()
}

#[test]
fn stored_outcomes_lose_forgotten_values_from_level_4() {
    let all = [Some("secret"), Some("two"), Some("kept")];
    let if_absent = Command::Forget { key: "app/db".into(), condition: absent() };
    for (level, command, expected) in [
        (4, forget("app/db"), [None, Some("two"), Some("kept")]),
        (4, Command::ForgetPrefix { prefix: "app/".into() }, [None, None, Some("kept")]),
        (4, if_absent, all),
        (4, delete("app/db"), all),
        (3, forget("app/db"), all),
    ] {
        let (mut state, reads) = with_stored_reads(level);
        // A node that has loaded the outcomes from a snapshot, and takes the smallest steps, has the same state.
        let mut loaded = Store::restore(&snapshot(&mut state.store)).unwrap();
        loaded.set_level(level);
        let payload = Payload { id: id(1, 1, 6), time: LogicalTime(0), write: command.clone().into() };
        let mut steps = 1;
        while loaded.apply_some(Index(6), payload.clone(), 1).is_none() {
            steps += 1;
        }
        let _ = state.run(command.clone());
        assert!(loaded == state.store && loaded.is_settled(), "{command:?}");
        assert_eq!(steps > 1, expected != all, "each outcome is a step: {command:?}");

        let bytes = snapshot(&mut state.store);
        assert_eq!(bytes.windows(6).any(|window| window == b"secret"), expected == all, "{command:?}");
        assert!(Store::restore(&bytes).unwrap() == state.store);
        for name in ["first", "second"] {
            assert_eq!(
                values_for_retry(&mut state, name, &reads),
                expected.map(|value| value.map(String::from))
            );
        }
    }
}
