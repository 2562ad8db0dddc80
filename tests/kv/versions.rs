//! What the history promises, by example. `model` checks its rules.

use keva::common::limits::{
    KEY_BYTES_MAX, KEY_VERSIONS_MAX, KEY_VERSIONS_MAX_BELOW_LEVEL_6, VERSION_OVERHEAD_BYTES,
    VERSIONS_BYTES_ON_FULL_DISK,
};
use keva::node::kv::attribution::Attribution;
use keva::node::kv::command::{Acquisition, Command, Condition};
use keva::node::kv::history_page::{HistoryQuery, HistoryScope, SCANNED_VERSIONS_MAX};
use keva::node::kv::outcome::Applied;
use keva::node::kv::store::Store;
use keva::node::kv::version::{After, Before, VersionLimits};
use keva::node::raft::types::Index;

use crate::snapshots::snapshot;
use crate::writes::{Machine, WRITTEN_S, id, payload};
use support::commands::{acquire, delete, delete_prefix, lock, op_put, put, put_with_ttl, typed, when};

const KEEP_BYTES: u64 = 64 << 10;

/// The oldest version of this state has the value that `quiet` had at revision 2.
fn with_quiet_key() -> Machine {
    let mut state = Machine::after(vec![
        Command::KeepVersions { bytes: KEEP_BYTES },
        typed("quiet", b"precious", Some("text/csv")),
    ]);
    state.run_as("culprit", put("quiet", "wrong"));
    state
}

#[track_caller]
fn assert_quiet_key_can_be_undone(state: &Machine) {
    let versions = state.store.versions();
    assert!(versions.bytes() <= KEEP_BYTES);
    let last = versions.of("quiet").next_back().expect("its last version is kept");
    assert_eq!(&*last.attribution.writer, "culprit");

    let item = state.store.item_at("quiet", Index(2), Index(0)).expect("its value is kept");
    assert_eq!((&*item.value, item.content_type.as_deref()), (&b"precious"[..], Some("text/csv")));
}

/// Creates keys below the prefix, in one entry.
fn import(prefix: &str, count: usize) -> Command {
    when(Vec::new(), (0..count).map(|number| op_put(&format!("{prefix}{number:03}"), "v")).collect())
}

#[test]
fn busy_keys_do_not_push_out_the_last_version_of_a_quiet_key() {
    let mut state = with_quiet_key();
    for round in 0..2 * KEY_VERSIONS_MAX_BELOW_LEVEL_6 {
        for number in 0..100 {
            state.run_as("job", put(&format!("busy/{number}"), &round.to_string()));
        }
    }
    assert!(state.store.versions().bytes() > KEEP_BYTES - 2 * VERSION_OVERHEAD_BYTES, "the budget is used");
    assert_quiet_key_can_be_undone(&state);
    for number in 0..100 {
        assert!(state.store.versions().of(&format!("busy/{number}")).next().is_some(), "{number}");
    }
}

#[test]
fn from_level_4_repeats_push_out_nothing() {
    let mut state = with_quiet_key();
    state.store.set_level(4);
    let _ = state.run(import("app/", 500));
    let change = |number| put(&format!("app/{number:03}"), "w");
    for number in 0..500 {
        if state.store.versions().bytes() + 2 * VERSION_OVERHEAD_BYTES > KEEP_BYTES {
            let _ = state.run(change(number));
        } else {
            state.run_as("job", change(number));
        }
    }
    let changes = |state: &Machine| {
        Vec::from_iter(state.store.versions().iter().filter(|version| !version.is_repeat()).cloned())
    };
    let before = changes(&state);

    for _ in 0..2 * KEY_VERSIONS_MAX_BELOW_LEVEL_6 {
        for number in 0..500 {
            state.run_as("job", change(number));
        }
        state.run_as("job", put("quiet", "wrong"));
    }
    assert_eq!(changes(&state), before);
    assert!(state.store.versions().count() < before.len() + 500, "the repeats have filled their room");
}

#[test]
fn a_repeat_names_the_write_that_has_changed_the_value() {
    let mut state = with_quiet_key();
    state.store.set_level(4);
    for _ in 0..3 {
        state.run_as("job", put("quiet", "wrong"));
    }
    let scope = HistoryScope::Key("quiet".into());
    let query = HistoryQuery {
        scope,
        revision: None,
        after: None,
        limit: 1,
        with_values: true,
        hidden_until: vec![(String::new(), Index(0))],
    };
    let page = state.store.changes_page(&query);
    let Some(Before::Kept(item)) = &page.changes[0].before else { panic!("{page:?}") };
    assert_eq!((&*item.value, item.revision), (&b"wrong"[..], Index(3)));
}

#[test]
fn a_large_busy_key_does_not_push_it_out() {
    for value_bytes in [KEEP_BYTES / 10, KEEP_BYTES / 2, 2 * KEEP_BYTES] {
        let mut state = with_quiet_key();
        let value = "v".repeat(value_bytes as usize);
        for _ in 0..2 * KEY_VERSIONS_MAX_BELOW_LEVEL_6 {
            state.run_as("job", put("large", &value));
        }
        assert_quiet_key_can_be_undone(&state);

        let last = state.store.versions().of("large").next_back().expect("its writer is known");
        assert_eq!(last.kept().is_some(), value_bytes < KEEP_BYTES, "{value_bytes}");
    }
}

#[test]
fn a_large_import_does_not_push_it_out() {
    let mut state = with_quiet_key();
    state.run_as("importer", import("new/", 1_000));
    assert_quiet_key_can_be_undone(&state);

    let versions = state.store.versions();
    let imported = versions.count() as u64 - 1;
    assert!((1..1_000).contains(&imported));
    assert_eq!(versions.dropped_of(state.store.applied_index()), 1_000 - imported);
}

#[test]
fn locks_and_heartbeats_leave_no_versions() {
    let mut state = with_quiet_key();
    let before = state.store.versions().clone();
    let with_ttl = || acquire(Acquisition { ttl_ms: Some(5), ..lock("lock", "holder") });
    let beat = || put_with_ttl("alive", "yes", 5);
    for command in [with_ttl(), with_ttl(), delete("lock"), delete("lock"), beat(), beat(), delete("missing")]
    {
        state.run_as("job", command);
    }
    assert_eq!(state.store.versions(), &before);
}

#[test]
fn a_new_key_has_a_history_after_a_mass_deletion() {
    let mut state = with_quiet_key();
    let _ = state.run(import("old/", 1_000));
    assert_eq!(state.run_as("culprit", delete_prefix("old/")), Applied::Deleted(1_000));
    for value in ["1", "2", "3"] {
        state.run_as("web", put("new", value));
    }
    assert_eq!(state.store.versions().of("new").count(), 3);
}

#[test]
fn versions_give_way_to_keys() {
    let mut state = with_quiet_key();
    let mut without_versions =
        Machine::after(vec![Command::KeepVersions { bytes: 0 }, put("quiet", "wrong")]);
    let limit = 20_000;
    let _ = state.run(Command::LimitVersions(VersionLimits { memory_bytes: Some(limit), disk_bytes: None }));
    while state.store.memory_bytes() <= limit {
        assert!(state.store.memory_bytes() + state.store.versions().bytes() <= limit);
        assert_eq!(state.store.memory_bytes(), without_versions.store.memory_bytes());

        let command = put(&state.store.applied_index().to_string(), "v");
        state.run_as("web", command.clone());
        without_versions.run_as("web", command);
    }
    assert_eq!(state.store.versions().count(), 0);
}

#[test]
fn a_full_disk_keeps_the_last_versions() {
    let mut state = Machine::default();
    let _ = state.run(import("key/", 1_000));
    state.run_as("web", import("key/", 1_000));
    assert!(state.store.versions().bytes() > VERSIONS_BYTES_ON_FULL_DISK);

    let _ =
        state.run(Command::LimitVersions(VersionLimits { memory_bytes: None, disk_bytes: Some(64 << 10) }));
    let cost = VERSION_OVERHEAD_BYTES + (2 * "key/000".len() + "v".len()) as u64;
    assert_eq!(state.store.versions().count() as u64, VERSIONS_BYTES_ON_FULL_DISK / cost);
    assert!(state.store.item_at("key/999", Index(1), Index(0)).is_some());
}

#[test]
fn a_step_of_a_deletion_ends_when_it_has_dropped_many_versions() {
    const STEP: usize = 20;
    let mut state = with_quiet_key();
    let large = "v".repeat(KEEP_BYTES as usize / 4);
    let _ = state
        .run(when(Vec::new(), (0..4).map(|number| op_put(&format!("large/{number}"), &large)).collect()));
    let _ = state.run(import("small/", 200));
    state.run_as("web", import("small/", 200));

    let index = state.store.applied_index().next();
    let mut deletion = payload(id(1, 1, index.0), delete_prefix("large/"));
    deletion.write.attribution = Some(Attribution { writer: "web".into(), time_s: WRITTEN_S });
    assert_eq!(state.store.apply_some(index, deletion, STEP), None);
    assert_eq!(state.store.key_count(), 1 + 200 + 3, "one large value has pushed out more than a step");
}

/// The memory of a key is computed without its writer.
#[test]
fn the_keys_of_a_writer_share_its_name_even_after_a_snapshot() {
    let mut state = Machine::default();
    for (key, time_s) in [("a", 1), ("b", 2)] {
        let index = state.store.applied_index().next();
        let mut write = payload(id(1, 1, index.0), put(key, "v"));
        write.write.attribution = Some(Attribution { writer: "web".into(), time_s });
        let _ = state.store.apply(index, write);
    }

    let restored = Store::restore(&snapshot(&mut state.store)).expect("a valid snapshot");
    for store in [&state.store, &restored] {
        let name =
            |key| store.get(key).and_then(|item| item.attribution).expect("it has one").writer.as_ptr();
        assert_eq!(name("a"), name("b"));
    }
}

#[test]
fn a_grant_does_not_bring_back_a_forgotten_value() {
    let mut state = Machine::default();
    state.run_as("holder", put("lock", "secret"));
    assert_eq!(state.run_as("waiter", acquire(lock("lock", "next"))), Applied::Waiting);
    state.run_as("operator", Command::Forget { key: "lock".into(), condition: Condition::default() });

    let last = state.store.versions().of("lock").next_back().expect("the grant is a change");
    assert_eq!((&*last.attribution.writer, last.after), ("waiter", After::Value { bytes: 4 }));
    assert_eq!(last.before, Before::NotKept(Index(1)));
}

/// The work for one page is bounded, however many versions of other keys there are.
#[test]
fn a_page_may_be_empty_before_the_end() {
    let mut state = Machine::after(vec![Command::KeepVersions { bytes: 32 << 20 }]);
    for prefix in ["wanted/a", "wanted/b"] {
        state.run_as("web", import(prefix, 600));
    }
    for batch in 0..SCANNED_VERSIONS_MAX.div_ceil(1_000) {
        state.run_as("importer", import(&format!("{batch}/"), 1_000));
    }

    let scope = HistoryScope::Prefixes(vec!["wanted".into()]);
    let query = HistoryQuery {
        scope,
        revision: None,
        after: None,
        limit: 10,
        with_values: false,
        hidden_until: vec![(String::new(), Index(0))],
    };
    let first = state.store.changes_page(&query);
    assert!(first.changes.is_empty() && first.next.is_some());
    let second = state.store.changes_page(&HistoryQuery { after: first.next, ..query.clone() });
    assert_eq!(second.changes.len(), 10);

    let scope = HistoryScope::Prefixes(vec!["wanted/a".into()]);
    assert_eq!(
        state.store.changes_page(&HistoryQuery { scope, ..query }).changes.len(),
        10,
        "few keys need no search"
    );
}

/// Like [`with_quiet_key`], at format level 6.
fn at_level_6() -> Machine {
    let mut state = Machine::after(vec![
        Command::KeepVersions { bytes: KEEP_BYTES },
        typed("quiet", b"precious", Some("text/csv")),
    ]);
    state.store.set_level(6);
    state.run_as("culprit", put("quiet", "wrong"));
    state
}

#[test]
fn a_mass_deletion_pushes_out_nothing_of_another_writer() {
    let mut state = at_level_6();
    for prefix in ["a/", "b/"] {
        state.run_as("cleaner", import(prefix, 1_000));
        state.run_as("cleaner", delete_prefix(prefix));
    }
    assert_quiet_key_can_be_undone(&state);
    assert!(state.store.versions().bytes() > KEEP_BYTES - 2 * VERSION_OVERHEAD_BYTES, "the budget is used");
}

#[test]
fn clients_without_a_token_are_one_writer() {
    let mut state = at_level_6();
    for number in 0..1_000 {
        let address = if number % 2 == 0 {
            format!("10.0.{}.{}", number / 100, number % 100)
        } else {
            format!("::{number}")
        };
        state.run_as(&address, put(&format!("{number:03}"), "v"));
    }
    assert_quiet_key_can_be_undone(&state);
}

#[test]
fn a_key_keeps_55_versions_from_level_6() {
    let longest = "k".repeat(KEY_BYTES_MAX);
    for (level, count) in [(5, KEY_VERSIONS_MAX_BELOW_LEVEL_6), (6, KEY_VERSIONS_MAX)] {
        let mut state = Machine::default();
        state.store.set_level(level);
        for number in 0..100 {
            state.run_as("web", put(&longest, &number.to_string()));
        }
        assert_eq!(state.store.versions().count(), count);
        assert_eq!(Store::restore(&snapshot(&mut state.store)).as_ref(), Ok(&state.store));
    }
}

#[test]
fn the_history_names_only_the_keys_whose_deletions_it_has_dropped() {
    let mut state = at_level_6();
    state.run_as("cleaner", import("a/", 1_000));
    state.run_as("cleaner", delete_prefix("a/"));
    let deletion = state.store.applied_index();

    let restored = Store::restore(&snapshot(&mut state.store)).expect("a valid snapshot");
    for store in [&state.store, &restored] {
        let lost = ["", "a/", "a/999", "b/", "quiet"].map(|prefix| store.versions().lost_below(prefix));
        assert_eq!(lost, [deletion, deletion, deletion, Index(2), Index(2)].map(Some));
    }
}

#[test]
fn a_recorded_value_with_a_time_to_live_stays_until_its_deadline() {
    let mut state = at_level_6();
    for key in ["deleted", "replaced"] {
        let _ = state.run(put_with_ttl(key, "certificate", 1_000));
    }
    state.run_recorded(10, delete("deleted"));
    state.run_recorded(10, put("replaced", "permanent"));
    let kept = |state: &Machine| {
        ["deleted", "replaced"]
            .map(|key| state.store.versions().of(key).next().map(|version| version.kept().is_some()))
    };

    let _ = state.run_at(999, Command::Tick);
    assert_eq!(kept(&state), [Some(true), Some(true)]);
    assert_eq!(Store::restore(&snapshot(&mut state.store)).as_ref(), Ok(&state.store));
    let _ = state.run_at(1_000, Command::Tick);
    assert_eq!(kept(&state), [None, Some(false)]);
    assert!(!snapshot(&mut state.store).windows(11).any(|bytes| bytes == b"certificate"));
}

#[test]
fn a_lock_that_has_a_new_holder_is_not_recorded() {
    let mut state = at_level_6();
    let with_ttl = |holder| acquire(Acquisition { ttl_ms: Some(5_000), ..lock("lock", holder) });
    for holder in ["first", "second"] {
        state.run_as("job", with_ttl(holder));
    }
    state.run_recorded(0, delete("lock"));
    assert_eq!(state.value("lock").as_deref(), Some(&b"second"[..]));
    assert_eq!(state.store.versions().of("lock").count(), 0);
}

/// A node of 0.9.0 must compute the same state, and read its snapshot.
#[test]
fn below_level_6_a_deleted_prefix_leaves_nothing_new() {
    let mut state = with_quiet_key();
    state.store.set_level(5);
    let before = state.store.versions().clone();
    let _ = state.run(put_with_ttl("app/certificate", "pem", 1_000));
    state.run_as("web", delete_prefix("app/"));
    assert_eq!(state.store.versions(), &before);
    assert_eq!(before.lost_below(""), None);
}
