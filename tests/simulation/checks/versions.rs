//! The part of the model that keeps versions. It has one list of them, and searches all of it for each one that must go.
//!
//! The model does not know how much memory the keys need. So after a leader has logged a memory limit, it no longer knows
//! which versions are left. Those of the nodes must still be true, the same everywhere, and within the budget.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use keva::common::limits::{
    KEY_VERSIONS_MAX, KEY_VERSIONS_MAX_BELOW_LEVEL_6, VERSION_DEADLINE_BYTES, VERSION_OVERHEAD_BYTES,
    VERSIONS_BYTES_DEFAULT,
};
use keva::node::kv::command::{Command, Operation, Write};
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
    /// When the kept value would have expired.
    pub(crate) deadline: Option<u64>,
    /// Whether the change has deleted the key.
    is_deletion: bool,
    /// From level 6: the new value has a time to live.
    is_expiring: bool,
    /// The writer that pays for the version: see [`Versions::payer`].
    payer: Rc<str>,
}

impl Recorded {
    fn of(version: &Version, versions: &Versions) -> Recorded {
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
            deadline: version.kept().and_then(|item| item.expires_at).map(|end| end.0),
            is_deletion: version.after == After::Deleted,
            is_expiring: matches!(version.after, After::Expiring { .. }),
            payer: versions.payer(&version.attribution.writer, revision),
        }
    }

    fn cost(&self) -> u64 {
        let deadline_bytes = if self.deadline.is_some() { VERSION_DEADLINE_BYTES } else { 0 };
        VERSION_OVERHEAD_BYTES + deadline_bytes + 2 * self.key.len() as u64 + self.kept_bytes.unwrap_or(0)
    }

    fn drop_value(&mut self) {
        self.kept_bytes = None;
        self.deadline = None;
    }
}

/// What counts towards the budget.
fn cost_without_repeats(list: &[Recorded]) -> u64 {
    list.iter().filter(|version| !version.is_repeat).map(Recorded::cost).sum()
}

fn cost_of_payer(list: &[Recorded], payer: &str) -> u64 {
    list.iter().filter(|version| !version.is_repeat && *version.payer == *payer).map(Recorded::cost).sum()
}

/// The cost and the name of the writer with the most bytes.
fn largest_payer(list: &[Recorded]) -> Option<(u64, &str)> {
    let payers: BTreeSet<&str> = list.iter().map(|version| &*version.payer).collect();
    payers.into_iter().map(|payer| (cost_of_payer(list, payer), payer)).max()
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
    /// The first entry of level 6.
    level_6_since: Option<u64>,
    /// Whether the write that is being executed leaves versions of expiring keys.
    records_expiring: bool,
    /// The deletions that were dropped at level 6: the entry that has dropped each, its key, and its revision.
    lost: Vec<(u64, Rc<str>, u64)>,
    /// The entries whose deletions were removed at their deadlines, each with the entry that has removed one.
    expired: Vec<(u64, u64)>,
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
            level_6_since: None,
            records_expiring: false,
            lost: Vec::new(),
            expired: Vec::new(),
            states: vec![(0, state.clone())],
            state,
            made: BTreeMap::new(),
            forgets: BTreeMap::new(),
        }
    }
}

impl Versions {
    pub(super) fn set_level(&mut self, revision: u64, level: u16) {
        self.level = level;
        if level >= 6 {
            self.level_6_since.get_or_insert(revision);
        }
    }

    /// The writer that pays for a version. All addresses are one writer, together with all writers below level 6.
    fn payer(&self, writer: &str, revision: u64) -> Rc<str> {
        let has_own =
            self.level_6_since.is_some_and(|since| since <= revision) && !writer.contains(['.', ':']);
        Rc::from(if has_own { writer } else { "" })
    }

    /// Begins to record the changes of a write, or with `None` those of grants.
    pub(super) fn begin(&mut self, write: Option<&Write>) {
        let deletes_in_bulk = |command: &Command| match command {
            Command::Transaction(transaction) => {
                transaction.operations().any(|operation| matches!(operation, Operation::DeletePrefix { .. }))
            }
            _ => matches!(
                command,
                Command::DeletePrefix { .. } | Command::ForgetPrefix { .. } | Command::Forget { .. }
            ),
        };
        self.records_expiring = self.level >= 6
            && write.is_some_and(|write| write.is_recorded || deletes_in_bulk(&write.command));
    }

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

    /// How many versions this entry has made, without repeats, and without those that had expired by the entry `now`.
    pub(crate) fn made_by(&self, revision: u64, now: u64) -> usize {
        let expired = self.expired.iter().filter(|(made, removed)| *made == revision && *removed <= now);
        self.made.get(&revision).copied().unwrap_or(0) - expired.count()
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
                version.drop_value();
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

    /// The `writer` has changed a key from `old` to `new`, at this logical time.
    pub(super) fn record(
        &mut self,
        key: &Rc<str>,
        (revision, time, writer): (u64, u64, &str),
        (old, new): (Option<&Content>, Option<&Content>),
        marks: &mut Vec<Mark>,
    ) {
        let payer = self.payer(writer, revision);
        let has_older =
            self.state.list.iter().flatten().any(|other| other.payer == payer && other.revision < revision);
        let repeated = self.take_repeat(key);
        if repeated.is_some() {
            marks.push(Mark::RepeatTakenOver);
        }
        let is_new_permanent = new.is_some_and(|new| new.ttl_ms.is_none());
        let mut version = Recorded {
            key: Rc::clone(key),
            revision,
            replaced: repeated.or(old.map(|old| old.revision)),
            kept_bytes: None,
            is_repeat: false,
            deadline: None,
            is_deletion: new.is_none(),
            is_expiring: self.level >= 6 && new.is_some() && !is_new_permanent,
            payer,
        };
        if self.level >= 4 && old.zip(new).is_some_and(|(old, new)| new.repeats(old)) {
            return self.record_repeat(Recorded { kept_bytes: Some(0), is_repeat: true, ..version }, marks);
        }
        let Some(list) = &mut self.state.list else { return };

        if let Some(place) = list.iter().position(|same| same.revision == revision && same.key == *key) {
            // A grant after a deletion in the same entry. The value of an expiring lock is not kept.
            let deletion = list.remove(place);
            *self.made.entry(revision).or_default() -= 1;
            if deletion.deadline.is_some() && !is_new_permanent {
                return marks.push(Mark::RecordedLockHandedOver);
            }
            version.replaced = deletion.replaced;
            version.kept_bytes = deletion.kept_bytes.filter(|_| deletion.deadline.is_none());
        } else if let Some(old) = old.filter(|old| old.ttl_ms.is_none() || self.records_expiring) {
            self.keep_value(&mut version, old, time, marks);
        } else if !is_new_permanent && !self.records_expiring {
            return;
        }
        self.push(version, has_older, marks);
    }

    fn keep_value(&self, version: &mut Recorded, old: &Content, time: u64, marks: &mut Vec<Mark>) {
        if self.is_forgotten(&version.key, old.revision, version.revision) {
            return;
        }
        let budget = self.state.budget(0);
        let mut kept = version.clone();
        kept.kept_bytes = Some(content_bytes(&old.value, old.content_type.as_deref()));
        kept.deadline = old.ends_at;
        if old.lease.is_some() {
            kept.deadline = old.ends_at.min(old.ttl_ms.map(|ttl_ms| time + ttl_ms));
        }
        if kept.cost() <= budget {
            marks.extend(kept.deadline.map(|_| Mark::ExpiringValueKept));
            *version = kept;
        } else if version.cost() <= budget {
            marks.push(Mark::ValueTooLargeToKeep);
        }
    }

    /// Adds a version, unless nothing but versions of its own entry could make room for it.
    fn push(&mut self, version: Recorded, has_older: bool, marks: &mut Vec<Mark>) {
        let revision = version.revision;
        let budget = self.state.budget(0);
        let Some(list) = &mut self.state.list else { return };
        *self.made.entry(revision).or_default() += 1;
        let own_cost = cost_of_payer(list, &version.payer) + version.cost();
        let is_largest = largest_payer(list).is_none_or(|(cost, _)| cost <= own_cost);
        if is_largest && !has_older && cost_without_repeats(list) + version.cost() > budget {
            return self.note_loss(&version, revision, marks);
        }

        let key = Rc::clone(&version.key);
        list.push(version);
        let own: Vec<usize> = (0..list.len()).filter(|place| list[*place].key == key).collect();
        if own.len() > if self.level >= 6 { KEY_VERSIONS_MAX } else { KEY_VERSIONS_MAX_BELOW_LEVEL_6 } {
            let dropped = list.remove(own[0]);
            self.note_loss(&dropped, revision, marks);
            marks.push(Mark::VersionDroppedForItsKey);
        }
        self.shrink(revision, marks);
    }

    fn note_loss(&mut self, dropped: &Recorded, revision: u64, marks: &mut Vec<Mark>) {
        if self.level >= 6 && dropped.replaced.is_some() && (dropped.is_deletion || dropped.is_expiring) {
            self.lost.push((revision, Rc::clone(&dropped.key), dropped.revision));
            marks.push(Mark::DeletionLost);
        }
    }

    fn record_repeat(&mut self, repeat: Recorded, marks: &mut Vec<Mark>) {
        let revision = repeat.revision;
        let budget = self.state.budget_with_repeats(0);
        let Some(list) = &mut self.state.list else { return };
        if cost_without_repeats(list) + repeat.cost() <= budget {
            list.push(repeat);
            self.shrink(revision, marks);
        }
    }

    /// Completes an entry at this logical time.
    pub(super) fn finish(&mut self, revision: u64, time: u64, marks: &mut Vec<Mark>) {
        self.shrink(revision, marks);
        if let Some(list) = &mut self.state.list {
            list.retain_mut(|version| {
                if version.deadline.is_none_or(|deadline| deadline > time) {
                    return true;
                }
                marks.push(Mark::KeptValueExpired);
                version.drop_value();
                if version.is_deletion {
                    self.expired.push((version.revision, revision));
                }
                !version.is_deletion
            });
        }
        if self.state != *self.state_at(revision) {
            self.states.push((revision, self.state.clone()));
        }
    }

    fn shrink(&mut self, revision: u64, marks: &mut Vec<Mark>) {
        let budget = self.state.budget(0);
        let budget_with_repeats = self.state.budget_with_repeats(0);
        let Some(mut list) = self.state.list.take() else { return };
        while cost_without_repeats(&list) > budget {
            let (place, mark) = next_to_go(&list, budget);
            self.note_loss(&list.remove(place), revision, marks);
            marks.push(mark);
        }
        while list.iter().map(Recorded::cost).sum::<u64>() > budget_with_repeats {
            let oldest = list.iter().position(|version| version.is_repeat).expect("the others fit");
            list.remove(oldest);
            marks.push(Mark::RepeatDropped);
        }
        self.state.list = Some(list);
    }
}

/// The place of the version that goes next, and the rule that has chosen it.
fn next_to_go(list: &[Recorded], budget: u64) -> (usize, Mark) {
    let (bytes, payer) = largest_payer(list).expect("the history is full");
    let share = bytes.min(budget) / 8;
    let is_own = |place: &usize| *list[*place].payer == *payer;
    let cost = |places: &[usize]| places.iter().map(|place| list[*place].cost()).sum::<u64>();

    let creations: Vec<usize> =
        (0..list.len()).filter(|place| is_own(place) && list[*place].replaced.is_none()).collect();
    if cost(&creations) > share {
        return (creations[0], Mark::CreationDropped);
    }

    let mut replacements: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (place, version) in list.iter().enumerate() {
        if version.replaced.is_some() && !version.is_repeat {
            replacements.entry(&version.key).or_default().push(place);
        }
    }

    // For each key: the cost of this writer's earlier versions, and the place of the oldest.
    let mut earlier = Vec::new();
    for mut places in replacements.into_values() {
        places.pop();
        places.retain(is_own);
        earlier.extend(places.first().map(|oldest| (cost(&places), *oldest)));
    }
    if earlier.iter().map(|(cost, _)| cost).sum::<u64>() > share {
        let (_, place) = earlier.into_iter().max().expect("they have a cost");
        return (place, Mark::EarlierVersionDropped);
    }
    let oldest = (0..list.len()).find(is_own).expect("the writer has a cost");
    (oldest, if oldest == 0 { Mark::OldestVersionDropped } else { Mark::OlderWriterSpared })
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
        let found: Vec<Recorded> =
            versions.iter().map(|version| Recorded::of(version, &self.versions)).collect();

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
        for (_, key, revision) in self.versions.lost.iter().filter(|(dropped_at, ..)| *dropped_at <= index) {
            let is_known = versions.lost_of_key(key).is_some_and(|lost| lost.0 >= *revision);
            assert!(
                is_known,
                "after entry {index}, a node denies that it has dropped the deletion {revision} of {key}"
            );
        }
    }

    fn is_true(&self, version: &Version) -> bool {
        let revision = version.position.revision.0;
        let Some(change) = self.change_of(&version.key, revision) else { return false };
        let has_level_6 = self.versions.level_6_since.is_some_and(|since| since <= revision);
        let is_expiring =
            has_level_6 && self.at(&version.key, revision).is_some_and(|new| new.ttl_ms.is_some());
        let after = match &change.value {
            Some(value) if is_expiring => After::Expiring { bytes: value.len() as u32 },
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
                    && old.ttl_ms.is_some() == item.expires_at.is_some()
                    && item.expires_at.map(|end| end.0) <= old.ends_at
            }),
        };
        is_same_change && is_same_before
    }

    /// Whether this entry has granted the key. If it has also freed it, the version may be that of a creation.
    pub(crate) fn is_handed_over(&self, key: &str, revision: u64) -> bool {
        self.at(key, revision).is_some_and(|content| content.is_granted && content.revision == revision)
    }
}
