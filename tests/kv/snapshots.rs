//! Snapshots of the state machine: their format, and how damaged ones are refused. Also the memory bound of backups.

use keva::common::limits::{
    CONTENT_TYPE_BYTES_MAX, COUNTER_MAX, IDEMPOTENCY_MS_MIN, KEY_BYTES_MAX, LEASE_HORIZON_MS,
    SNAPSHOT_SLICE_BYTES, TTL_MS_MAX, VALUE_BYTES_MAX,
};
use keva::common::util::time::LogicalTime;
use keva::node::kv::command::{Command, Condition};
use keva::node::kv::item::Item;
use keva::node::kv::outcome::{Applied, Refusal};
use keva::node::kv::restore::RestoreError;
use keva::node::kv::store::Store;
use keva::node::kv::views::BACKUP_ASIDE_BYTES_MAX;
use keva::node::raft::types::Index;
use keva::node::replica::io::{KeyRange, ScanId};

use crate::writes::{Machine, applied, id, payload};
use support::commands::{
    acquire, add, delete, delete_prefix, lock, op_delete, op_get, put, put_if, put_token, put_with_ttl,
    renew, revisions, slot, typed, when,
};

pub(crate) const HEADER_BYTES: usize = 56;
pub(crate) const SESSION_BYTES: usize = 24;
pub(crate) const RECORD_HEADER_BYTES: usize = 29;
pub(crate) const ITEM_HEADER_BYTES: usize = 24;

pub(crate) fn snapshot(store: &mut Store) -> Vec<u8> {
    let expected = store.begin_snapshot();
    let mut bytes = Vec::new();
    while !store.write_snapshot(&mut bytes, usize::MAX) {}
    assert_eq!(bytes.len() as u64, expected);
    bytes
}

#[test]
fn a_long_value_is_written_in_slices() {
    let mut state = Machine { store: Store::default() };
    for (key, len) in [("a", 5), ("b", 3 * SNAPSHOT_SLICE_BYTES + 1), ("c", 2 * SNAPSHOT_SLICE_BYTES)] {
        let value: Vec<u8> = (0..len).map(|position| (position % 251) as u8).collect();
        let _ = state.run_at(1, typed(key, &value, Some("text/plain")));
    }
    let whole = snapshot(&mut state.store);

    let mut sliced = Vec::new();
    let mut is_complete = false;
    state.store.begin_snapshot();
    while !is_complete {
        let before = sliced.len();
        is_complete = state.store.write_snapshot(&mut sliced, 1_000);
        assert!(sliced.len() - before <= SNAPSHOT_SLICE_BYTES);
        let _ = state.run_at(1, put("b", "changed meanwhile"));
    }
    assert!(sliced == whole);
}

/// A state with some of everything: several origins, an old incarnation, keys with and without a content type, empty
/// values and types, TTLs, idempotency keys and a time.
fn varied() -> Store {
    let mut store = Store::default();
    let commands = [
        (id(7, 1, 1), put("gone", "x")),
        (id(3, 2, 9), typed("a", b"", Some(""))),
        (id(7, 1, 2), delete("gone")),
        (id(3, 1, 20), put("never", "an old incarnation")),
        (id(7, 3, 1), typed("\u{e9}", &[0, 255], Some("text/plain"))),
        (id(1, 1, 4), typed("b", b"", None)),
        (id(3, 2, 10), put(&"k".repeat(KEY_BYTES_MAX), "v")),
        (id(1, 1, 5), typed("c", b"0123456789", Some(&"t".repeat(CONTENT_TYPE_BYTES_MAX)))),
    ];
    for ((id, command), index) in commands.into_iter().zip(1..) {
        let _ = store.apply(Index(index), payload(id, command));
    }
    let mut state = Machine { store };
    let _ = state.run_at(70, put_with_ttl("l", "1", 9));
    let _ = state.run_once(71, "name", put("m", "1"));
    let _ = state.run_once(
        72,
        "\u{e9}",
        put_if("m", "1", Condition { if_match: revisions(&[1]), if_none_match: None }),
    );
    let _ = state.run_once(73, "read", when(vec![], vec![op_get("b"), op_get("none"), op_delete("m")]));
    let _ = state.run_once(73, "add", add("a", 1));
    state.store
}

/// The same with every section, and a lease.
fn varied_at_level_3() -> Store {
    let mut state = Machine { store: varied() };
    let _ = state.run(put_token("web", "t", &["app/"], false));
    assert!(state.run(renew("l", 9)).has_renewed());
    assert_eq!(state.run_once(74, "granted", acquire(slot("s/a", "1", 1))), Applied::Written);
    assert_eq!(state.run_once(74, "waits", acquire(slot("s/b", "2", 1))), Applied::Waiting);
    assert_eq!(state.run(acquire(lock("l", "3"))), Applied::Waiting);
    state.store
}

/// The snapshot is a disk and wire format: these bytes must stay readable.
#[test]
fn the_layout_is_fixed() {
    let mut store = Store::default();
    let _ = store.apply(Index(1), payload(id(0x0102, 3, 4), typed("k", b"va", Some("t"))));
    let mut once = payload(id(0x0102, 3, 5), put_with_ttl("l", "", 9));
    once.time = LogicalTime(0x0304);
    once.write.idempotency_key = Some("i".into());
    let _ = store.apply(Index(2), once);
    let hash = store.state_hash();
    let bytes = snapshot(&mut store);
    let mut expected = b"KEVAKEYS\x03\0\0\0\x01\0\0\0".to_vec();
    let length = 56 + 24 + (29 + 1 + 8) + (24 + 4) + (24 + 1) + 8;
    for number in [2u64, 2, length, 0x0304, 1, 0x0102, 3, 5, 2, 0x0304, 10_722_490_412_518_854_800] {
        expected.extend(number.to_le_bytes());
    }
    expected.extend(b"\x01\x08\0\0\0i\xa7Written");
    expected.extend(b"\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\x01\0\x02\0\0\0ktva");
    expected.extend(b"\x02\0\0\0\0\0\0\0\x0d\x03\0\0\0\0\0\0\x01\0\xff\xff\0\0\0\0l");
    expected.extend(hash.to_le_bytes());
    assert_eq!(bytes, expected);
    assert_eq!(hash, 15_724_973_874_087_892_088, "the hash is part of the format");
}

/// Advances the backup, and collects the items that it yields.
fn advance_backup(store: &mut Store, budget: usize, items: &mut Vec<(String, Item)>) -> Option<bool> {
    store.advance_scan(ScanId::Backup, budget, |key, item| {
        items.push((key.to_owned(), item.clone()));
        key.len() + item.value.len()
    })
}

#[test]
fn listings_share_the_bound_of_a_backup_and_give_way_to_it() {
    let large = "x".repeat(VALUE_BYTES_MAX / 2);
    assert_eq!(8 * large.len() as u64, BACKUP_ASIDE_BYTES_MAX);
    let keys = ["a/1", "a/2", "a/3", "b/1"];
    let mut state = Machine { store: applied(keys.map(|key| put(key, &large)).into()) };
    let scans = [
        (ScanId::Backup, ""),
        (ScanId::Listing(1), "a/"),
        (ScanId::Listing(2), "b/"),
        (ScanId::Listing(3), "c/"),
    ];
    for (id, prefix) in scans {
        state.store.begin_scan(id, KeyRange::prefix(prefix));
    }
    let running = |store: &mut Store| scans.map(|(id, _)| store.advance_scan(id, 0, |_, _| 0).is_some());

    let _ = state.run(delete_prefix("a/"));
    assert_eq!(running(&mut state.store), [true; 4]);
    let _ = state.run(delete_prefix("b/"));
    assert_eq!(running(&mut state.store), [true, false, true, true]);
}

#[test]
fn a_listing_ends_rather_than_send_a_forgotten_value() {
    let forget_key = Command::Forget { key: "a/1".into(), condition: Condition::default() };
    for forget in [forget_key, Command::ForgetPrefix { prefix: "a/".into() }] {
        let mut state = Machine { store: applied(["a/1", "b/1"].map(|key| put(key, "secret")).into()) };
        let scans = [(ScanId::Backup, ""), (ScanId::Listing(1), ""), (ScanId::Listing(2), "b/")];
        for (id, prefix) in scans {
            state.store.begin_scan(id, KeyRange::prefix(prefix));
        }

        for command in [delete("a/1"), delete("b/1"), forget] {
            let _ = state.run(command);
        }
        let running = scans.map(|(id, _)| state.store.advance_scan(id, 0, |_, _| 0).is_some());
        assert_eq!(running, [true, false, true]);
    }
}

/// A slow client must not make the node keep all data twice.
#[test]
fn a_backup_ends_when_too_much_has_changed() {
    let large = "x".repeat(VALUE_BYTES_MAX / 2);
    let count = usize::try_from(BACKUP_ASIDE_BYTES_MAX).expect("a 64-bit host") / large.len() + 2;
    let keys: Vec<String> = (0..count).map(|number| format!("{number:03}")).collect();
    let mut store = applied(keys.iter().map(|key| put(key, &large)).collect());
    store.begin_scan(ScanId::Backup, KeyRange::default());
    let mut items = Vec::new();
    assert_eq!(advance_backup(&mut store, 1, &mut items), Some(false));
    let mut state = Machine { store };
    // The backup has already yielded the first key.
    for key in &keys[..count - 2] {
        let _ = state.run(put(key, "small"));
        assert_eq!(advance_backup(&mut state.store, 0, &mut items), Some(false), "{key}");
    }
    let _ = state.run(delete_prefix(""));
    assert_eq!(advance_backup(&mut state.store, 1, &mut items), None);
    assert_eq!(items.len(), 1);
    state.store.begin_scan(ScanId::Backup, KeyRange::default());
    assert_eq!(
        advance_backup(&mut state.store, 1, &mut items),
        Some(true),
        "the next backup starts from scratch"
    );
    state.store.end_scan(ScanId::Backup);
    assert_eq!(advance_backup(&mut state.store, 1, &mut items), None);
}

#[test]
#[should_panic(expected = "one snapshot at a time")]
fn two_snapshots_at_a_time_are_a_mistake() {
    let mut store = varied();
    store.begin_snapshot();
    store.begin_snapshot();
}

/// Puts the right length into the header.
pub(crate) fn with_length(mut bytes: Vec<u8>) -> Vec<u8> {
    let length = (bytes.len() as u64).to_le_bytes();
    bytes[32..40].copy_from_slice(&length);
    bytes
}

pub(crate) fn patched(bytes: &[u8], at: usize, patch: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[at..at + patch.len()].copy_from_slice(patch);
    bytes
}

#[track_caller]
pub(crate) fn refused(bytes: &[u8]) -> RestoreError {
    let error = Store::restore(bytes).expect_err("it is damaged");
    assert!(!error.to_string().is_empty());
    error
}

#[test]
fn every_damaged_or_missing_byte_is_noticed() {
    check_damage(varied());
    check_damage(varied_at_level_3());
}

pub(crate) fn check_damage(mut store: Store) {
    let bytes = snapshot(&mut store);
    assert_eq!(Store::restore(&bytes), Ok(store));
    for at in 0..bytes.len() {
        for bit in [1, 0x80] {
            refused(&patched(&bytes, at, &[bytes[at] ^ bit]));
        }
        refused(&bytes[..at]);
        if at >= HEADER_BYTES {
            refused(&with_length(bytes[..at].to_vec()));
        }
    }
    for tail in [&b"\0"[..], &bytes] {
        refused(&[&bytes, tail].concat());
        refused(&with_length([&bytes, tail].concat()));
    }
}

/// The invariants of the state are checked too, because another program may have written the snapshot.
#[test]
fn broken_rules_are_refused() {
    let mut state = Machine::after(vec![typed("ab", b"1", Some("t")), put("cd", "2")]);
    let _ = state.store.apply(Index(3), payload(id(2, 1, 1), put("ef", "3")));
    let bytes = snapshot(&mut state.store);
    let first = HEADER_BYTES + 2 * SESSION_BYTES;
    let second = first + ITEM_HEADER_BYTES + 4;
    let number = |number: u64| number.to_le_bytes();

    assert_eq!(refused(b""), RestoreError::Length { expected: 0, found: 0 });
    assert_eq!(refused(b"KEVASNAP"), RestoreError::NoSnapshot);
    assert_eq!(refused(&patched(&bytes, 8, &[6])), RestoreError::Version(6));
    let length = bytes.len() as u64;
    let other_length = RestoreError::Length { expected: length - 1, found: length };
    assert_eq!(refused(&patched(&bytes, 32, &number(length - 1))), other_length);
    let header = [
        (12, u64::from(u32::MAX)),
        (24, u64::MAX),
        (24, 9),
        (16, u64::MAX),
        (40, COUNTER_MAX + 1),
        (48, u64::MAX),
        (48, 9),
    ];
    for (at, value) in header {
        let patch = number(value);
        let patch = if at == 12 { &patch[..4] } else { &patch };
        assert_eq!(refused(&patched(&bytes, at, patch)), RestoreError::Header, "{value} at {at}");
    }
    for (at, value) in [(0, 0), (8, 0), (16, 0), (8, u64::MAX), (0, 9), (24, 1)] {
        let session = if at < 24 && value != 9 { 1 } else { 2 };
        let bytes = patched(&bytes, HEADER_BYTES + at, &number(value));
        assert_eq!(refused(&bytes), RestoreError::Session(session), "{value} at {at}");
    }
    let rule = |at: usize, patch: &[u8]| match refused(&patched(&bytes, at, patch)) {
        RestoreError::Item(number, rule) => (number, rule),
        other => panic!("{other:?}"),
    };
    let revision = "has an invalid revision";
    assert_eq!(rule(first, &number(0)), (1, revision));
    assert_eq!(rule(second, &number(4)), (2, revision));
    let end = "has an invalid expiry time";
    assert_eq!(rule(first + 8, &number(TTL_MS_MAX + 1)), (1, end));
    assert_eq!(rule(second + 8, &number(u64::MAX)), (2, end));
    let length = "has an invalid length";
    assert_eq!(rule(first + 16, &[0, 0]), (1, length));
    assert_eq!(rule(first + 16, &(KEY_BYTES_MAX as u16 + 1).to_le_bytes()), (1, length));
    assert_eq!(rule(first + 18, &(CONTENT_TYPE_BYTES_MAX as u16 + 1).to_le_bytes()), (1, length));
    assert_eq!(rule(second + 20, &(VALUE_BYTES_MAX as u32 + 1).to_le_bytes()), (2, length));
    assert_eq!(rule(first + 24, &[0xff]), (1, "has a key that is not UTF-8"));
    assert_eq!(rule(first + 26, &[0xff]), (1, "has a type that is not UTF-8"));
    assert_eq!(rule(second + 24, b"ab"), (2, "is out of order"));
    assert_eq!(rule(second + 24, b"aa"), (2, "is out of order"));
    assert_eq!(refused(&patched(&bytes, second + 24, b"zz")), RestoreError::Item(3, "is out of order"));
    // A value that is said to be as long as can be, and is not there.
    let missing = patched(&bytes, second + 20, &(VALUE_BYTES_MAX as u32).to_le_bytes());
    assert!(matches!(refused(&missing), RestoreError::Length { .. }));
    assert_eq!(refused(&patched(&bytes, second + 26, b"X")), RestoreError::Hash);
}

/// The same for the records of idempotency keys.
#[test]
fn broken_records_are_refused() {
    let mut state = Machine::default();
    let _ = state.run_once(100, "ab", add("n", 1));
    let _ = state.run_once(200, "cd", delete("k"));
    let _ = state.run_once(201, "ef", add("text", i64::MAX));
    assert_eq!(
        state.run_once(202, "gh", add("text", 1)),
        Applied::Refused(Refusal::Overflow { key: "text".into() })
    );
    let bytes = snapshot(&mut state.store);
    let first = HEADER_BYTES + SESSION_BYTES;
    assert_eq!(&bytes[first + RECORD_HEADER_BYTES..][..12], b"ab\x81\xa7Counted\x01");
    let second = first + RECORD_HEADER_BYTES + 12;
    let third = second + RECORD_HEADER_BYTES + 10;
    assert_eq!(&bytes[third - 10..third], b"cd\xa7Written");
    let number = |number: u64| number.to_le_bytes();
    let rule = |at: usize, patch: &[u8]| match refused(&patched(&bytes, at, patch)) {
        RestoreError::Record(number, rule) => (number, rule),
        other => panic!("{other:?}"),
    };
    let revision = "has an invalid revision";
    assert_eq!(rule(first, &number(0)), (1, revision));
    assert_eq!(rule(second, &number(0)), (2, revision));
    assert_eq!(rule(second, &number(5)), (2, revision));
    assert_eq!(rule(first, &number(3)), (2, revision));
    let time = "has an invalid time";
    assert_eq!(rule(first + 8, &number(203)), (1, time));
    assert_eq!(rule(second + 8, &number(99)), (2, time));
    assert_eq!(rule(40, &number(100 + IDEMPOTENCY_MS_MIN + 1)), (1, time));
    assert_eq!(rule(40, &number(99)), (1, time));
    let length = "has an invalid length";
    assert_eq!(rule(first + 24, &[0]), (1, length));
    assert_eq!(rule(first + 24, &[65]), (1, length));
    assert_eq!(rule(first + 25, &((2u32 << 20) + 1).to_le_bytes()), (1, length));
    assert_eq!(rule(first + RECORD_HEADER_BYTES, &[0xff]), (1, "has a key that is not UTF-8"));
    assert_eq!(rule(second + RECORD_HEADER_BYTES, b"ab"), (2, "has a duplicate key"));
    let outcome = "has an invalid outcome";
    let outcome_at = second + RECORD_HEADER_BYTES + 2;
    assert_eq!(rule(outcome_at, b"\xa7written"), (2, outcome));
    assert_eq!(rule(outcome_at, b"\xa7Skipped"), (2, outcome));
    assert_eq!(rule(second + 25, &[7, 0, 0, 0]), (2, outcome));
    assert_eq!(rule(second + 25, &[9, 0, 0, 0]), (2, outcome));
    assert_eq!(refused(&patched(&bytes, first + 16, &number(1))), RestoreError::Hash);
    assert_eq!(refused(&patched(&bytes, second + 8, &number(201))), RestoreError::Hash);
}

/// The same for leases.
#[test]
fn broken_leases_are_refused() {
    let bytes = snapshot(&mut applied(vec![put_with_ttl("k", "v", 5), renew("k", 9)]));
    // The length of the sections and the number of versions come first.
    let item = HEADER_BYTES + SESSION_BYTES + 16;
    let lease = item + ITEM_HEADER_BYTES;
    assert_eq!(bytes[lease..lease + 16], [9u64.to_le_bytes(), 2u64.to_le_bytes()].concat());
    for (at, number, rule) in [
        (lease, 0, "has an invalid lease"),
        (lease, TTL_MS_MAX + 1, "has an invalid lease"),
        (lease + 8, 0, "has an invalid lease"),
        (lease + 8, 3, "has an invalid lease"),
        (item + 8, 0, "has an invalid expiry time"),
        (item + 8, 9 + LEASE_HORIZON_MS + 1, "has an invalid expiry time"),
    ] {
        let error = refused(&patched(&bytes, at, &number.to_le_bytes()));
        assert_eq!(error, RestoreError::Item(1, rule), "{number} at {at}");
    }
    assert_eq!(refused(&patched(&bytes, lease, &[10])), RestoreError::Hash);
}

#[test]
fn only_a_lease_a_waiter_or_a_recent_grant_needs_version_5() {
    let renewed = vec![put_with_ttl("k", "v", 5), renew("k", 5)];
    let waiting = vec![put("k", "v"), acquire(lock("k", "w"))];
    let granted = vec![acquire(lock("k", "w"))];
    let ends = [
        put("k", "v"),
        Command::Leave { seq: 2, is_client_gone: false },
        Command::Leave { seq: 1, is_client_gone: true },
    ];
    for (commands, end) in [renewed, waiting, granted].into_iter().zip(ends) {
        let mut state = Machine::after(commands);
        assert_eq!(snapshot(&mut state.store)[8], 5, "before {end:?}");
        let _ = state.run(end.clone());
        assert_eq!(snapshot(&mut state.store)[8], 3, "after {end:?}");
    }
}

/// A renewal keeps the revision, by which a snapshot in progress otherwise knows that a key has changed before.
#[test]
fn renewals_do_not_reach_a_snapshot_or_backup_in_progress() {
    let mut state = Machine::after(vec![put_with_ttl("k", "v", 5)]);
    let before = state.store.clone();
    state.store.begin_snapshot();
    state.store.begin_scan(ScanId::Backup, KeyRange::default());
    for command in [renew("k", 6), renew("k", 7), delete("k")] {
        let _ = state.run_at(1, command);
        let mut store = state.store.clone();
        let mut bytes = Vec::new();
        while !store.write_snapshot(&mut bytes, usize::MAX) {}
        assert_eq!(Store::restore(&bytes).as_ref(), Ok(&before));

        let mut items = Vec::new();
        assert_eq!(advance_backup(&mut store, usize::MAX, &mut items), Some(true));
        assert_eq!(items, [("k".to_owned(), before.get("k").expect("it was written").clone())]);
    }
}

/// A deeply nested outcome must not overflow the stack.
#[test]
fn deep_outcomes_are_refused() {
    let mut state = Machine::default();
    let _ = state.run_once(1, "ab", delete("k"));
    let bytes = snapshot(&mut state.store);
    let first = HEADER_BYTES + SESSION_BYTES;
    let outcome = b"\x81\xa5Retry\x92\x01".repeat(80_000);
    let mut deep = patched(&bytes, first + 25, &(outcome.len() as u32).to_le_bytes());
    deep.splice(first + RECORD_HEADER_BYTES + 2.., outcome);
    let error = refused(&with_length(deep));
    assert_eq!(error, RestoreError::Record(1, "has an invalid outcome"));
}
