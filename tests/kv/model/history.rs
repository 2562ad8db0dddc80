//! Runs with many versions and small budgets. All that can be read of the history is compared with the model.

use std::collections::BTreeSet;

use keva::node::kv::attribution::Attribution;
use keva::node::kv::command::Command;
use keva::node::kv::history_page::{HistoryQuery, HistoryScope, ListedChange};
use keva::node::kv::store::Store;
use keva::node::raft::types::Index;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use super::run::{END, Run, Step, step};
use super::versions::{Old, Record, Rule};
use super::{Key, Keys, Model, key_of};
use support::commands::{delete, op_put, typed, when};

/// A change in a page.
#[derive(PartialEq, Debug)]
struct Row {
    name: String,
    revision: u64,
    attribution: Option<Attribution>,
    size: Option<u32>,
    is_kept: bool,
    is_latest: bool,
    old: Option<Old>,
}

impl Row {
    fn of(change: &ListedChange) -> Row {
        Row {
            name: change.key.to_string(),
            revision: change.position.revision.0,
            attribution: change.attribution.clone(),
            size: change.size,
            is_kept: change.is_kept,
            is_latest: change.is_latest,
            old: change.before.as_ref().map(Old::of),
        }
    }
}

impl Model {
    fn records_of(&self, name: &str) -> Vec<&Record> {
        self.versions.records.iter().filter(|record| record.name == name).collect()
    }

    /// A record as clients see it: a repeat has the key's value.
    fn completed(&self, record: &Record) -> Record {
        let mut record = record.clone();
        if record.is_repeat
            && let Old::Kept(first) = &mut record.old
        {
            let current = &self.keys[&record.name];
            first.value.clone_from(&current.value);
            first.content_type.clone_from(&current.content_type);
            record.size = Some(current.value.len() as u32);
        }
        record
    }

    /// Each value of the key that is still there, and the revision that replaced it.
    fn values_of(&self, name: &str) -> Vec<(Key, u64)> {
        let mut values = Vec::new();
        for record in self.records_of(name) {
            if let Old::Kept(key) = self.completed(record).old {
                values.push((key, record.revision));
            }
        }
        values.extend(self.keys.get(name).map(|key| (key.clone(), u64::MAX)));
        values
    }

    fn row_of(&self, record: &Record) -> Row {
        let Record { name, revision, attribution, size, old, .. } = self.completed(record);
        let current = self.keys.get(&name);
        let is_latest = match size {
            Some(_) => current.is_some_and(|key| key.revision == revision),
            None => current.is_none() && self.records_of(&name).last() == Some(&record),
        };
        let is_kept = self.values_of(&name).iter().any(|(key, _)| key.revision == revision);
        Row { name, revision, attribution: Some(attribution), size, is_kept, is_latest, old: Some(old) }
    }

    /// Newest first.
    fn rows_of_key(&self, name: &str) -> Vec<Row> {
        let mut rows: Vec<Row> =
            self.records_of(name).into_iter().map(|record| self.row_of(record)).collect();
        for (key, replaced) in self.values_of(name) {
            if rows.iter().all(|row| row.revision != key.revision) {
                rows.push(Row {
                    name: name.into(),
                    revision: key.revision,
                    attribution: key.attribution.clone(),
                    size: Some(key.value.len() as u32),
                    is_kept: true,
                    is_latest: replaced == u64::MAX,
                    old: None,
                });
            }
        }
        rows.sort_by_key(|row| u64::MAX - row.revision);
        rows
    }

    fn rows(&self, scope: &HistoryScope) -> Vec<Row> {
        let prefixes = match scope {
            HistoryScope::Key(name) => return self.rows_of_key(name),
            HistoryScope::Prefixes(prefixes) => prefixes,
        };
        let is_below = |record: &&Record| prefixes.iter().any(|prefix| record.name.starts_with(prefix));
        self.versions.records.iter().rev().filter(is_below).map(|record| self.row_of(record)).collect()
    }
}

/// `past` has the keys after each entry, from revision 0.
fn check_reads_at(store: &Store, model: &Model, past: &[Keys], name: &str) {
    let values = model.values_of(name);
    for (keys, revision) in past.iter().zip(0..) {
        let found = store.item_at(name, Index(revision), Index(0)).as_ref().map(key_of);
        let expected = values.iter().find(|(key, replaced)| (key.revision..*replaced).contains(&revision));
        assert_eq!(found.as_ref(), expected.map(|(key, _)| key), "{name} at {revision}");

        if let Some(found) = found {
            let then = keys.get(name).expect("a key that did not exist has no value");
            let is_same = (&found.value, &found.content_type) == (&then.value, &then.content_type);
            assert!(is_same, "{name} at {revision}: {found:?} is not {then:?}");
            // The write may have been repeated, and a renewal may have come since.
            let first = &past[found.revision as usize][name];
            assert_eq!(&Key { end: first.end, lease: first.lease, ..found }, first, "{name} at {revision}");
        }
    }
    assert_eq!(store.item_at(name, store.applied_index().next(), Index(0)), None, "{name} in the future");
}

fn check_pages(store: &Store, model: &Model, mut query: HistoryQuery) {
    let mut expected = model.rows(&query.scope);
    expected.retain(|row| query.revision.is_none_or(|revision| revision.0 == row.revision));

    let mut rows = Vec::new();
    loop {
        let page = store.changes_page(&query);
        assert!(page.changes.len() <= query.limit);
        let dropped = match query.revision {
            Some(revision) if !page.changes.is_empty() => model.versions.dropped_of(revision.0),
            _ => 0,
        };
        assert_eq!(page.dropped, dropped, "{query:?}");
        rows.extend(page.changes.iter().map(Row::of));

        let Some(next) = page.next else { break };
        assert!(query.after.is_none_or(|after| next < after), "{query:?} does not advance");
        query.after = Some(next);
    }
    assert_eq!(rows, expected, "{query:?}");
}

fn check_reads(run: &Run, past: &[Keys], limit: usize) {
    let Run { store, model, .. } = run;
    let query = |scope, revision| HistoryQuery {
        scope,
        revision,
        after: None,
        limit,
        with_values: true,
        hidden_until: vec![(String::new(), Index(0))],
    };

    let names: BTreeSet<&String> = past.iter().flat_map(Keys::keys).collect();
    for name in names {
        check_reads_at(store, model, past, name);
        check_pages(store, model, query(HistoryScope::Key(name.clone()), None));

        let records = model.records_of(name);
        let revisions = store.versions().of(name).map(|version| version.position.revision.0);
        assert!(revisions.eq(records.iter().map(|record| record.revision)), "{name}");
        if let Some(oldest) = records.first() {
            check_pages(store, model, query(HistoryScope::Key(name.clone()), Some(Index(oldest.revision))));
        }
    }

    let revisions = model.versions.records.iter().map(|record| Some(Index(record.revision)));
    let revisions: BTreeSet<Option<Index>> = revisions.chain([None]).collect();
    for prefixes in [&[""][..], &["2/", "0/0", "0"]] {
        for revision in &revisions {
            let scope = HistoryScope::Prefixes(prefixes.iter().map(ToString::to_string).collect());
            check_pages(store, model, query(scope, *revision));
        }
    }
}

/// Mostly plain writes: to a busy key, to many keys, and with values that are large for the budget.
fn step_with_versions() -> impl Strategy<Value = Step> {
    let key = || prop_oneof![1 => "0/0", 2 => "[0-2]/[0-3]0?"];
    let len = prop_oneof![12 => 0..3usize, 3 => 0..400usize, 1 => 0..4_000usize];
    let command = prop_oneof![
        6 => key().prop_map(|key| typed(&key, b"1", None)),
        12 => (key(), len, any::<u8>(), prop::option::weighted(0.2, Just("text/plain")))
            .prop_map(|(key, len, byte, content_type)| typed(&key, &vec![byte; len], content_type)),
        2 => key().prop_map(|key| delete(&key)),
        1 => vec(key(), 2..16)
            .prop_map(|keys| when(Vec::new(), keys.iter().map(|key| op_put(key, "1")).collect())),
    ];
    prop_oneof![step(), command.prop_map(|command| Step::Run(command, 1, None))]
}

/// The bytes to keep, the steps, and the length of pages.
fn case() -> impl Strategy<Value = (u64, Vec<Step>, usize)> {
    (prop_oneof![3 => 0..8_000u64, 1 => Just(20_000)], vec(step_with_versions(), 1..200), 1..12usize)
}

/// Returns the rules that have taken effect.
fn run((bytes, steps, limit): (u64, Vec<Step>, usize)) -> BTreeSet<Rule> {
    const STEPS_BETWEEN_READS: u64 = 64;
    let keep = Step::Run(Command::KeepVersions { bytes }, 0, None);
    let mut run = Run::new();
    let mut past = vec![Keys::new()];
    for (step, n) in [keep].into_iter().chain(steps).chain(END).zip(1..) {
        run.step(step, n);
        if past.len() as u64 == run.store.applied_index().0 {
            past.push(run.model.keys.clone());
        }
        if n.is_multiple_of(STEPS_BETWEEN_READS) {
            check_reads(&run, &past, limit);
        }
    }

    check_reads(&run, &past, limit);
    run.model.versions.reached
}

#[test]
fn the_runs_reach_every_rule() {
    let mut missing = BTreeSet::from([
        Rule::TooManyOfOneKey,
        Rule::OldestCreation,
        Rule::BusiestKey,
        Rule::OldestOfAll,
        Rule::RestOfOneWrite,
        Rule::TooLargeToKeep,
        Rule::ShortOfMemory,
        Rule::GrantAfterDeletion,
        Rule::Forgotten,
        Rule::RepeatTakenOver,
        Rule::OldestRepeat,
        Rule::OlderWriterSpared,
        Rule::MoreThanTenOfOneKey,
        Rule::DeletionLost,
        Rule::ExpiringValueKept,
        Rule::RenewedValueKept,
        Rule::DeadlineOfValue,
        Rule::DeadlineOfDeletion,
        Rule::LockHandedOver,
    ]);
    let mut runner = TestRunner::deterministic();
    let cases = case();
    for _ in 0..400 {
        let reached = run(cases.new_tree(&mut runner).expect("no case is rejected").current());
        missing.retain(|rule| !reached.contains(rule));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no run has reached {missing:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(80) })]

    #[test]
    fn the_history_is_what_its_model_says(case in case()) {
        run(case);
    }
}
