//! Versions and attributions in snapshots: their format, and how damaged ones are refused.

use keva::common::limits::{
    KEY_BYTES_MAX, KEY_VERSIONS_MAX_BELOW_LEVEL_6, VALUE_BYTES_MAX, VERSIONS_BYTES_MAX,
};
use keva::node::kv::attribution::TIME_S_MAX;
use keva::node::kv::command::{Command, Condition};
use keva::node::kv::outcome::Applied;
use keva::node::kv::restore::RestoreError;
use keva::node::kv::store::Store;
use keva::node::kv::version::VersionLimits;
use keva::node::raft::types::Index;

use crate::snapshots::{HEADER_BYTES, SESSION_BYTES, check_damage, patched, refused, snapshot, with_length};
use crate::writes::{Machine, WRITTEN_S};
use support::commands::{acquire, delete, lock, op_put, put, put_with_ttl, typed, when};

/// Where the length of the sections is, in a state with one origin.
const SECTIONS: usize = HEADER_BYTES + SESSION_BYTES;
/// A version's numbers, and its attribution with a writer of one byte.
const VERSION_HEAD_BYTES: usize = 32 + 10;

fn numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

/// `a` creates `k`, and `b` deletes it.
fn created_and_deleted() -> Machine {
    let mut state = Machine::default();
    state.run_as("a", typed("k", b"va", Some("t")));
    state.run_as("b", delete("k"));
    state
}

/// Settings, and one write that has lost one of its two versions.
fn with_section() -> Machine {
    let mut state = Machine::after(vec![Command::KeepVersions { bytes: 400 }]);
    state.run_as("a", when(Vec::new(), vec![op_put("k", ""), op_put("l", "")]));
    assert_eq!(state.store.versions().dropped_of(Index(2)), 1);
    state
}

/// The snapshot is a disk and wire format: these bytes must stay readable.
#[test]
fn the_layout_is_fixed() {
    let attribution = |writer: &[u8]| [&[1][..], &WRITTEN_S.to_le_bytes()[..], writer].concat();
    let expected = [
        // No sections, and two versions.
        numbers(&[0, 2]),
        numbers(&[1, 2 << 32, 0, 1]),
        attribution(b"a"),
        b"k".to_vec(),
        numbers(&[2, 0xffff_ffff << 32, 1, 0]),
        attribution(b"b"),
        numbers(&[1, 0, 0x0000_0002_0001_4001]),
        attribution(b"a"),
        b"ktva".to_vec(),
    ];
    let bytes = snapshot(&mut created_and_deleted().store);
    assert_eq!((bytes[8], &bytes[SECTIONS..bytes.len() - 8]), (5, &expected.concat()[..]));
}

#[test]
fn every_damaged_or_missing_byte_is_noticed() {
    let mut state = with_section();
    let limits = VersionLimits { memory_bytes: Some(1 << 20), disk_bytes: Some(64 << 10) };
    let _ = state.run(Command::LimitVersions(limits));
    let _ = state.run(Command::KeepVersions { bytes: 4_000 });
    state.run_as("\u{e9}", typed("k", &[0, 255], Some("text/plain")));
    state.run_as("b", put_with_ttl("k", "short", 9));
    state.run_as("b", put("k", "permanent"));
    state.run_as("a", Command::Forget { key: "k".into(), condition: Condition::default() });
    state.run_as("a", put("l", "held"));
    assert_eq!(state.run_as("waiter", acquire(lock("l", "next"))), Applied::Waiting);
    check_damage(state.store);
    check_damage(created_and_deleted().store);
}

/// The invariants are checked too, because another program may have written the snapshot.
#[test]
fn broken_versions_are_refused() {
    let bytes = snapshot(&mut created_and_deleted().store);
    let first = SECTIONS + 16;
    let second = first + VERSION_HEAD_BYTES + 1;
    let item = second + VERSION_HEAD_BYTES;
    let too_large = (VALUE_BYTES_MAX as u32 + 1).to_le_bytes().to_vec();
    for (at, patch, number, rule) in [
        (first, numbers(&[0]), 1, "has an invalid revision"),
        (second, numbers(&[3]), 2, "has an invalid revision"),
        (first + 16, numbers(&[1]), 1, "has an invalid revision"),
        (first + 12, too_large, 1, "has an invalid length"),
        (first + 24, numbers(&[KEY_BYTES_MAX as u64 + 1]), 1, "has an invalid length"),
        (first + 32, vec![0], 1, "has an invalid writer or time"),
        (first + 33, numbers(&[TIME_S_MAX + 1]), 1, "has an invalid writer or time"),
        (first + 41, vec![0xff], 1, "has an invalid writer or time"),
        (first + 42, vec![0xff], 1, "has a key that is not UTF-8"),
        (item, numbers(&[2]), 2, "has an invalid item"),
        (item + 8, numbers(&[5]), 2, "has an invalid item"),
        (item + 25, numbers(&[u64::MAX]), 2, "has an invalid writer or time"),
        // The same position twice.
        (first, numbers(&[2]), 2, "is out of order, or exceeds a limit"),
    ] {
        assert_eq!(refused(&patched(&bytes, at, &patch)), RestoreError::KeyVersion(number, rule), "at {at}");
    }

    let two_of_one_entry = patched(&patched(&bytes, first, &numbers(&[2])), second + 8, &[1]);
    assert_eq!(
        refused(&two_of_one_entry),
        RestoreError::KeyVersion(2, "is out of order, or exceeds a limit")
    );
    assert_eq!(refused(&patched(&bytes, first + 41, b"c")), RestoreError::Hash);
    let countless = patched(&bytes, SECTIONS + 8, &numbers(&[u64::MAX]));
    assert!(matches!(refused(&countless), RestoreError::Length { .. }));
}

#[test]
fn too_many_versions_of_a_key_are_refused() {
    let count = KEY_VERSIONS_MAX_BELOW_LEVEL_6 as u64 + 1;
    let mut state = Machine::default();
    for _ in 0..count {
        let _ = state.run(Command::Upgrade);
    }
    state.run_as("a", put("k", ""));

    let mut bytes = snapshot(&mut state.store);
    let first = SECTIONS + 16;
    let creation = bytes[first..first + VERSION_HEAD_BYTES + 1].to_vec();
    let earlier = (1..count).flat_map(|revision| patched(&creation, 0, &numbers(&[revision])));
    bytes.splice(first..first, earlier);
    let bytes = with_length(patched(&bytes, SECTIONS + 8, &numbers(&[count])));
    assert_eq!(refused(&bytes), RestoreError::KeyVersion(count, "is out of order, or exceeds a limit"));
}

#[test]
fn broken_settings_are_refused() {
    let bytes = snapshot(&mut with_section().store);
    let content = numbers(&[400, u64::MAX, u64::MAX, 2, 1]);
    let keep = bytes.windows(content.len()).position(|window| window == content).expect("the section");
    for (at, number, error) in [
        (keep, VERSIONS_BYTES_MAX + 1, RestoreError::Sections),
        (keep, 100, RestoreError::KeyVersion(1, "is out of order, or exceeds a limit")),
        (keep, 401, RestoreError::Hash),
        (keep + 8, 1, RestoreError::Hash),
        // An entry without versions has no count.
        (keep + 24, 1, RestoreError::Sections),
        (keep + 32, 0, RestoreError::Sections),
        (keep + 32, u64::MAX, RestoreError::Sections),
    ] {
        assert_eq!(refused(&patched(&bytes, at, &numbers(&[number]))), error, "{number} at {at}");
    }
}

/// Nodes of earlier releases must be able to read the state of a cluster that was not upgraded.
#[test]
fn only_a_writer_a_version_or_a_setting_needs_version_5() {
    let format_of = |store: &mut Store| snapshot(store)[8];
    let mut state = Machine::after(vec![put("k", "1"), put("k", "2")]);
    assert_eq!(format_of(&mut state.store), 3);

    state.run_as("a", put_with_ttl("l", "", 5));
    assert_eq!((state.store.versions().count(), format_of(&mut state.store)), (0, 5));
    assert_eq!(format_of(&mut created_and_deleted().store), 5);
    assert_eq!(format_of(&mut Machine::after(vec![Command::KeepVersions { bytes: 0 }]).store), 5);
}
