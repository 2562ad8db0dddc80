//! The part of the model that keeps versions. It has one list of them, and searches all of it for each one that must go.
//!
//! The model does not know how much memory the keys need. So after a leader has logged a memory limit, it no longer knows
//! which versions are left. Those of the nodes must still be true, the same everywhere, and within the budget.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use keva::common::limits::{KEY_VERSIONS_MAX, VERSION_OVERHEAD_BYTES, VERSIONS_BYTES_DEFAULT};
use keva::node::kv::command::Command;
use keva::node::kv::store::Store;
use keva::node::kv::version::{After, Before, Version, VersionLimits};

use super::model::{Content, Model};
use crate::runner::marks::Mark;

/// A memory limit of at least this many bytes is never reached in a run.
const DISTANT_LIMIT_BYTES: u64 = 1 << 30;

/// One change of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Recorded {
    pub(crate) key: Rc<str>,
    pub(crate) revision: u64,
    /// The revision of what the key held before. `None`: the change has created the key.
    pub(crate) replaced: Option<u64>,
    /// The size of that value and its content type, if they are kept.
    pub(crate) kept_bytes: Option<u64>,
    /// The write has changed nothing. It keeps 0 bytes, because the key still has the value.
    pub(crate) is_repeat: bool,
}

impl Recorded {
    fn of(version: &Version) -> Recorded {
        let (replaced, kept_bytes) = match &version.before {
            Before::Absent => (None, None),
            Before::NotKept(revision) => (Some(revision.0), None),
            Before::Kept(item) => {
                (Some(item.revision.0), Some(content_bytes(&item.value, item.content_type.as_deref())))
            }
        };
        let revision = version.position.revision.0;
        Recorded {
            key: Rc::from(&*version.key),
            revision,
            replaced,
            kept_bytes,
            is_repeat: version.is_repeat(),
        }
    }

    fn cost(&self) -> u64 {
        VERSION_OVERHEAD_BYTES + 2 * self.key.len() as u64 + self.kept_bytes.unwrap_or(0)
    }
}

/// What counts towards the budget.
fn cost_without_repeats(list: &[Recorded]) -> u64 {
    list.iter().filter(|version| !version.is_repeat).map(Recorded::cost).sum()
}

fn content_bytes(value: &[u8], content_type: Option<&str>) -> u64 {
    (value.len() + content_type.map_or(0, str::len)) as u64
}

/// The versions and their settings after one entry.
#[derive(Clone, PartialEq, Debug)]
struct State {
    /// Oldest first. `None`: the model does not know them.
    list: Option<Vec<Recorded>>,
    keep_bytes: u64,
    limits: VersionLimits,
}

impl State {
    /// The budget while the keys need `memory_bytes`.
    fn budget(&self, memory_bytes: u64) -> u64 {
        self.budget_with_repeats(memory_bytes).min(self.keep_bytes)
    }

    fn budget_with_repeats(&self, memory_bytes: u64) -> u64 {
        let memory = self.limits.memory_bytes.map_or(u64::MAX, |limit| limit.saturating_sub(memory_bytes));
        (self.keep_bytes * 3 / 2).min(memory).min(self.limits.disk_bytes.unwrap_or(u64::MAX))
    }
}

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Versions {
    /// The format level of the last configuration in the log.
    pub(crate) level: u16,
    state: State,
    /// The state after each entry that has changed it.
    states: Vec<(u64, State)>,
    /// By revision: how many versions the entry has made, without repeats.
    made: BTreeMap<u64, usize>,
    /// For each key: the entries that have forgotten its values.
    forgets: BTreeMap<Rc<str>, Vec<u64>>,
}

impl Default for Versions {
    fn default() -> Versions {
        let state = State {
            list: Some(Vec::new()),
            keep_bytes: VERSIONS_BYTES_DEFAULT,
            limits: VersionLimits::default(),
        };
        Versions {
            level: 1,
            states: vec![(0, state.clone())],
            state,
            made: BTreeMap::new(),
            forgets: BTreeMap::new(),
        }
    }
}

impl Versions {
    pub(super) fn is_off(&self) -> bool {
        self.state.keep_bytes == 0
    }

    /// The size of the history that was set at this revision, in bytes.
    pub(super) fn keep_bytes_at(&self, revision: u64) -> u64 {
        self.state_at(revision).keep_bytes
    }

    fn state_at(&self, revision: u64) -> &State {
        let count = self.states.partition_point(|(since, _)| *since <= revision);
        &self.states[count - 1].1
    }

    /// The versions when entry `revision` was the last one, oldest first. `None`: the model does not know them.
    pub(crate) fn at(&self, revision: u64) -> Option<&[Recorded]> {
        self.state_at(revision).list.as_deref()
    }

    pub(crate) fn limits(&self) -> VersionLimits {
        self.state.limits
    }

    /// How many versions this entry has made, without repeats.
    pub(crate) fn made_by(&self, revision: u64) -> usize {
        self.made.get(&revision).copied().unwrap_or(0)
    }

    /// Whether the value that was written at `written` had been forgotten when entry `revision` was the last one.
    pub(crate) fn is_forgotten(&self, key: &str, written: u64, revision: u64) -> bool {
        let mut forgets = self.forgets.get(key).into_iter().flatten();
        forgets.any(|forget| written < *forget && *forget <= revision)
    }

    /// Follows `KeepVersions` and `LimitVersions`.
    pub(super) fn configure(&mut self, command: &Command, marks: &mut Vec<Mark>) {
        match command {
            Command::KeepVersions { bytes } => self.state.keep_bytes = *bytes,
            Command::LimitVersions(limits) => self.state.limits = *limits,
            _ => unreachable!("no other command has settings"),
        }

        let limits = self.state.limits;
        if limits.memory_bytes.is_some_and(|bytes| bytes < DISTANT_LIMIT_BYTES) {
            self.state.list = None;
            marks.push(Mark::VersionsLimitedByMemory);
        }
        if limits.disk_bytes.is_some() {
            marks.push(Mark::VersionsLimitedByDisk);
        }
    }

    /// From this entry on, no earlier value of the key is kept.
    pub(super) fn forget(&mut self, key: &Rc<str>, revision: u64, marks: &mut Vec<Mark>) {
        self.forgets.entry(Rc::clone(key)).or_default().push(revision);
        for version in self.state.list.iter_mut().flatten() {
            if version.key == *key && version.kept_bytes.is_some() && !version.is_repeat {
                version.kept_bytes = None;
                marks.push(Mark::ValueForgotten);
            }
        }
    }

    /// Removes the key's repeat, and returns the revision of the write that it has repeated.
    pub(super) fn take_repeat(&mut self, key: &str) -> Option<u64> {
        let list = self.state.list.as_mut()?;
        let place = list.iter().position(|version| *version.key == *key && version.is_repeat)?;
        list.remove(place).replaced
    }

    /// A write with an attribution has changed a key from `old` to `new`.
    pub(super) fn record(
        &mut self,
        key: &Rc<str>,
        revision: u64,
        (old, new): (Option<&Content>, Option<&Content>),
        marks: &mut Vec<Mark>,
    ) {
        let budget = self.state.budget(0);
        let is_forgotten = old.is_some_and(|old| self.is_forgotten(key, old.revision, revision));
        let oldest = self.state.list.iter().flatten().next();
        let has_only_own = oldest.is_some_and(|oldest| oldest.revision == revision);
        let repeated = self.take_repeat(key);
        if repeated.is_some() {
            marks.push(Mark::RepeatTakenOver);
        }
        let replaced = repeated.or(old.map(|old| old.revision));
        let mut version =
            Recorded { key: Rc::clone(key), revision, replaced, kept_bytes: None, is_repeat: false };
        if self.level >= 4 && old.zip(new).is_some_and(|(old, new)| new.repeats(old)) {
            return self.record_repeat(Recorded { kept_bytes: Some(0), is_repeat: true, ..version }, marks);
        }
        let Some(list) = &mut self.state.list else { return };

        // A grant after a deletion in the same entry.
        if let Some(place) = list.iter().position(|same| same.revision == revision && same.key == *key) {
            let version = list.remove(place);
            list.push(version);
            return;
        }
        if [old, new].into_iter().flatten().all(|content| content.ttl_ms.is_some()) {
            return;
        }

        if let Some(old) = old
            && old.ttl_ms.is_none()
            && !is_forgotten
        {
            let bytes = content_bytes(&old.value, old.content_type.as_deref());
            if version.cost() + bytes <= budget {
                version.kept_bytes = Some(bytes);
            } else if version.cost() <= budget {
                marks.push(Mark::ValueTooLargeToKeep);
            }
        }
        *self.made.entry(revision).or_default() += 1;
        if has_only_own && cost_without_repeats(list) + version.cost() > budget {
            return;
        }
        list.push(version);

        let own: Vec<usize> = (0..list.len()).filter(|place| list[*place].key == *key).collect();
        if own.len() > KEY_VERSIONS_MAX {
            list.remove(own[0]);
            marks.push(Mark::VersionDroppedForItsKey);
        }
        self.shrink(marks);
    }

    fn record_repeat(&mut self, repeat: Recorded, marks: &mut Vec<Mark>) {
        let budget = self.state.budget_with_repeats(0);
        let Some(list) = &mut self.state.list else { return };
        if cost_without_repeats(list) + repeat.cost() <= budget {
            list.push(repeat);
            self.shrink(marks);
        }
    }

    /// Completes an entry.
    pub(super) fn finish(&mut self, revision: u64, marks: &mut Vec<Mark>) {
        self.shrink(marks);
        if self.state != *self.state_at(revision) {
            self.states.push((revision, self.state.clone()));
        }
    }

    fn shrink(&mut self, marks: &mut Vec<Mark>) {
        let budget = self.state.budget(0);
        let budget_with_repeats = self.state.budget_with_repeats(0);
        let Some(list) = &mut self.state.list else { return };
        while cost_without_repeats(list) > budget {
            let (place, mark) = next_to_go(list, budget);
            list.remove(place);
            marks.push(mark);
        }
        while list.iter().map(Recorded::cost).sum::<u64>() > budget_with_repeats {
            let oldest = list.iter().position(|version| version.is_repeat).expect("the others fit");
            list.remove(oldest);
            marks.push(Mark::RepeatDropped);
        }
    }
}

/// The place of the version that goes next, and the rule that has chosen it.
fn next_to_go(list: &[Recorded], budget: u64) -> (usize, Mark) {
    let creations: Vec<usize> = (0..list.len()).filter(|place| list[*place].replaced.is_none()).collect();
    if creations.iter().map(|place| list[*place].cost()).sum::<u64>() > budget / 8 {
        return (creations[0], Mark::CreationDropped);
    }

    let mut replacements: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (place, version) in list.iter().enumerate() {
        if version.replaced.is_some() && !version.is_repeat {
            replacements.entry(&version.key).or_default().push(place);
        }
    }

    // For each key: the cost of its earlier versions, and the place of the oldest.
    let mut earlier = Vec::new();
    for places in replacements.values() {
        let cost: u64 = places[..places.len() - 1].iter().map(|place| list[*place].cost()).sum();
        earlier.push((cost, places[0]));
    }
    if earlier.iter().map(|(cost, _)| cost).sum::<u64>() > budget / 8 {
        let (_, place) = earlier.into_iter().max().expect("they have a cost");
        return (place, Mark::EarlierVersionDropped);
    }
    (0, Mark::OldestVersionDropped)
}

/// The same for stores that have the same state. It does not rely on the product's hash to cover the versions.
pub(crate) fn hash_of(store: &Store) -> u64 {
    let mut hasher = DefaultHasher::new();
    store.state_hash().hash(&mut hasher);
    for Version { key, position, attribution, after, before } in store.versions().iter() {
        (key, position.revision.0, position.number, &*attribution.writer, attribution.time_s, after)
            .hash(&mut hasher);
        match before {
            Before::Absent => {}
            Before::NotKept(revision) => revision.0.hash(&mut hasher),
            Before::Kept(item) => (item.revision.0, item.value.len()).hash(&mut hasher),
        }
    }
    hasher.finish()
}

impl Model {
    /// Compares a node's versions with the model. Those of entries up to `checked` were found true before.
    pub(super) fn check_versions(&self, store: &Store, checked: u64) {
        let index = store.applied_index().0;
        let versions = store.versions();
        let state = self.versions.state_at(index);
        let found: Vec<Recorded> = versions.iter().map(Recorded::of).collect();

        let all_bytes: u64 = found.iter().map(Recorded::cost).sum();
        let fits = all_bytes <= state.budget_with_repeats(store.memory_bytes());
        assert!(fits, "after entry {index}, the versions cost {all_bytes} bytes with the repeats");

        let bytes = cost_without_repeats(&found);
        let budget = state.budget(store.memory_bytes());
        assert!(bytes <= budget, "after entry {index}, the versions cost {bytes} bytes of {budget}");
        assert_eq!((versions.bytes(), store.versions_budget()), (bytes, budget), "after entry {index}");

        for version in versions.iter() {
            if let Before::Kept(item) = &version.before {
                let is_forgotten = self.versions.is_forgotten(&version.key, item.revision.0, index);
                assert!(!is_forgotten, "after entry {index}, a forgotten value is kept: {version:?}");
            }
            if version.position.revision.0 > checked {
                assert!(self.is_true(version), "after entry {index}, a node has a false {version:?}");
            }
        }

        if let Some(expected) = &state.list {
            assert!(found == *expected, "after entry {index}, the versions are {found:?}, not {expected:?}");
        }
    }

    fn is_true(&self, version: &Version) -> bool {
        let revision = version.position.revision.0;
        let Some(change) = self.change_of(&version.key, revision) else { return false };
        let after = match &change.value {
            Some(value) => After::Value { bytes: value.len() as u32 },
            None => After::Deleted,
        };
        let is_same_change = (version.after == after || version.is_repeat())
            && change.attribution.as_deref() == Some(&version.attribution);

        let key = &version.key;
        let is_same_before = match &version.before {
            Before::Absent => self.at(key, revision - 1).is_none() || self.is_handed_over(key, revision),
            Before::NotKept(replaced) => self.held_since(key, replaced.0, revision - 1).is_some(),
            Before::Kept(item) if version.is_repeat() => self
                .held_since(key, item.revision.0, revision)
                .is_some_and(|old| item.attribution.as_ref() == old.attribution.as_deref()),
            Before::Kept(item) => self.held_since(key, item.revision.0, revision - 1).is_some_and(|old| {
                *item.value == *old.value
                    && item.content_type.as_deref() == old.content_type.as_deref()
                    && item.attribution.as_ref() == old.attribution.as_deref()
                    && old.ttl_ms.is_none()
            }),
        };
        is_same_change && is_same_before
    }

    /// Whether this entry has granted the key. If it has also freed it, the version may be that of a creation.
    pub(crate) fn is_handed_over(&self, key: &str, revision: u64) -> bool {
        self.at(key, revision).is_some_and(|content| content.is_granted && content.revision == revision)
    }
}
