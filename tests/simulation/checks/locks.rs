//! Checks of locks and slots: on the state of the nodes, and on what the clients were told.

use keva::node::kv::range::KeyRange;
use keva::node::kv::store::Store;

use super::record::{Record, value_number};

/// All keys of holders begin with it.
pub(crate) const HOLDERS_PREFIX: &str = "l/";
/// The locks that holders take, and release.
pub(crate) const LOCKS: [&str; 2] = ["l/lock", "l/lock2"];
/// A lock without a TTL, which is never released. So its line only shrinks when waiters leave.
pub(crate) const CLOSED_LOCK: &str = "l/closed";
/// Every write below it asks for a slot.
pub(crate) const SLOTS_PREFIX: &str = "l/slots/";

/// What a client was told about its request for a key.
#[derive(Debug)]
pub(super) struct Outcome {
    key: String,
    tag: u64,
    revision: u64,
    is_granted: bool,
}

impl Record {
    /// Compares the keys of holders and their lines with the model. `store` has no partly applied entry.
    pub(super) fn check_locks(&self, store: &Store) {
        self.check_slots(store);
        for lock in LOCKS {
            self.check_fairness(store, lock);
        }

        let index = store.applied_index().0;
        let range = KeyRange::prefix(HOLDERS_PREFIX);
        let mut items = store.range(&range);
        for (key, content) in self.model.range(HOLDERS_PREFIX, index) {
            let found = items.next();
            let is_same = found.as_ref().is_some_and(|(found, item)| {
                *found == &**key
                    && *item.value == *content.value
                    && item.revision.0 == content.revision
                    && item.expires_at.map(|end| end.0) == content.ends_at
                    && item.lease.as_ref().map(|lease| lease.entry.0) == content.lease
            });
            assert!(is_same, "after entry {index}, {key} should be {content:?}, and a node has {found:?}");
        }
        let extra = items.next();
        assert!(extra.is_none(), "after entry {index}, a node still has {extra:?}");

        for line in [LOCKS[0], LOCKS[1], CLOSED_LOCK, SLOTS_PREFIX] {
            let found = store.waiters(line);
            let found: Vec<_> = found.iter().map(|waiter| (waiter.joined.0, waiter.owner)).collect();
            let expected = self.model.lines.at(line, index);
            let expected: Vec<_> = expected.iter().map(|waiter| (waiter.joined, waiter.owner)).collect();
            assert_eq!(found, expected, "after entry {index}, a node has other waiters for {line}");
        }
    }

    fn check_slots(&self, store: &Store) {
        let range = KeyRange::prefix(SLOTS_PREFIX);
        let holders = store.range(&range).count();
        let index = store.applied_index().0;
        let slots = self.slots;
        assert!(
            holders <= slots as usize,
            "after entry {index}, there are {holders} holders of {slots} slots"
        );
    }

    /// A lock's holder has not arrived after a client that still waits.
    fn check_fairness(&self, store: &Store, lock: &str) {
        let Some(holder) = store.get(lock) else { return };
        let Some(first) = store.waiters(lock).into_iter().min_by_key(|waiter| waiter.joined) else { return };
        let tag = value_number(&holder.value).expect("holders write their tags");
        let arrived = self.arrivals[&tag];
        assert!(arrived <= first.joined.0, "{tag} came at {arrived}, and has overtaken {first:?}");
    }

    /// A client has got 200 for a lock or a slot.
    pub(crate) fn on_told_granted(&mut self, key: &str, tag: u64, revision: u64) -> Result<(), String> {
        let content = self.model.at(key, revision);
        let is_own =
            content.is_some_and(|it| it.revision == revision && value_number(&it.value) == Some(tag));
        if !is_own {
            return Err(format!("the key holds {content:?}"));
        }

        self.outcomes.push(Outcome { key: key.to_owned(), tag, revision, is_granted: true });
        Ok(())
    }

    /// A client was told that it does not have the key, from this revision on.
    pub(crate) fn on_told_refused(&mut self, key: &str, tag: u64, revision: u64) {
        self.outcomes.push(Outcome { key: key.to_owned(), tag, revision, is_granted: false });
    }

    /// At the end: a client that was refused never holds the key, and no grant that a client knows of was taken back.
    pub(crate) fn check_outcomes(&self) {
        for outcome in &self.outcomes {
            let Outcome { key, tag, revision, is_granted } = outcome;
            if *is_granted {
                let is_taken_back = self.model.lines.taken_back.contains(&(*tag, *revision));
                assert!(!is_taken_back, "a grant was taken back after its client got 200: {outcome:?}");
                continue;
            }

            let mut contents =
                self.model.versions_from(key, *revision).iter().flat_map(|(_, content)| content);
            let held = contents.find(|content| value_number(&content.value) == Some(*tag));
            assert!(held.is_none(), "a client that was refused holds the key: {outcome:?}, {held:?}");
        }
    }
}
