//! The model's rules for versions. It has one list, and sums all costs again for each decision.

use std::collections::BTreeSet;

use keva::node::kv::attribution::Attribution;
use keva::node::kv::store::Store;
use keva::node::kv::version::{After, Before, Version, VersionLimits};
use keva::node::raft::types::Index;

use super::{Key, Model, key_of};

/// What a key was before a change.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Old {
    Absent,
    Kept(Key),
    NotKept(u64),
}

impl Old {
    pub(super) fn of(before: &Before) -> Old {
        match before {
            Before::Absent => Old::Absent,
            Before::Kept(item) => Old::Kept(key_of(item)),
            Before::NotKept(revision) => Old::NotKept(revision.0),
        }
    }

    fn drop_value(&mut self) {
        if let Old::Kept(key) = self {
            *self = Old::NotKept(key.revision);
        }
    }
}

/// A version.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Record {
    pub(super) name: String,
    pub(super) revision: u64,
    pub(super) number: u32,
    pub(super) attribution: Attribution,
    pub(super) size: Option<u32>,
    /// For a repeat: without the value and the content type.
    pub(super) old: Old,
    pub(super) is_repeat: bool,
}

impl Record {
    fn of(version: &Version) -> Record {
        Record {
            name: version.key.to_string(),
            revision: version.position.revision.0,
            number: version.position.number,
            attribution: Attribution::clone(&version.attribution),
            size: match version.after {
                After::Value { bytes } => Some(bytes),
                After::Deleted | After::Unchanged => None,
            },
            old: Old::of(&version.before),
            is_repeat: version.is_repeat(),
        }
    }

    fn is_creation(&self) -> bool {
        self.old == Old::Absent
    }

    fn cost(&self) -> u64 {
        let mut bytes = 320 + 2 * self.name.len();
        if let Old::Kept(key) = &self.old {
            bytes += key.value.len() + key.content_type.as_ref().map_or(0, String::len);
        }
        bytes as u64
    }
}

/// A rule that has taken effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Rule {
    TooManyOfOneKey,
    OldestCreation,
    BusiestKey,
    OldestOfAll,
    RestOfOneWrite,
    TooLargeToKeep,
    ShortOfMemory,
    GrantAfterDeletion,
    Forgotten,
    RepeatTakenOver,
    OldestRepeat,
}

pub(super) struct Versions {
    /// Oldest first.
    pub(super) records: Vec<Record>,
    /// The revision of each version that was ever dropped.
    dropped: Vec<u64>,
    pub(super) keep_bytes: u64,
    pub(super) limits: VersionLimits,
    pub(super) level: u16,
    pub(super) reached: BTreeSet<Rule>,
}

impl Default for Versions {
    fn default() -> Versions {
        Versions {
            records: Vec::new(),
            dropped: Vec::new(),
            keep_bytes: 8 << 20,
            limits: VersionLimits::default(),
            level: 3,
            reached: BTreeSet::new(),
        }
    }
}

impl Versions {
    pub(super) fn dropped_of(&self, revision: u64) -> u64 {
        if self.records.iter().all(|record| record.revision != revision) {
            return 0;
        }
        self.dropped.iter().filter(|dropped| **dropped == revision).count() as u64
    }

    fn places(&self, is_wanted: impl Fn(&Record) -> bool) -> Vec<usize> {
        (0..self.records.len()).filter(|place| is_wanted(&self.records[*place])).collect()
    }

    fn cost(&self, places: &[usize]) -> u64 {
        places.iter().map(|place| self.records[*place].cost()).sum()
    }

    /// Without the repeats.
    fn total_cost(&self) -> u64 {
        self.cost(&self.places(|record| !record.is_repeat))
    }

    fn repeats(&self) -> Vec<usize> {
        self.places(|record| record.is_repeat)
    }

    /// Removes the key's repeat, and returns the write that it has repeated.
    fn take_repeat(&mut self, name: &str) -> Option<Key> {
        let place = self.records.iter().position(|record| record.name == name && record.is_repeat)?;
        let Old::Kept(first) = self.records.remove(place).old else { panic!("a repeat names a write") };
        Some(first)
    }

    /// The versions of a key that are neither creations nor repeats, without the newest of them.
    fn earlier(&self, name: &str) -> Vec<usize> {
        let mut places =
            self.places(|record| record.name == name && !record.is_creation() && !record.is_repeat);
        places.pop();
        places
    }

    /// The place of the version that goes next.
    fn victim(&self, budget: u64) -> (usize, Rule) {
        let creations = self.places(Record::is_creation);
        if self.cost(&creations) > budget / 8 {
            return (creations[0], Rule::OldestCreation);
        }

        let names: BTreeSet<&str> = self.records.iter().map(|record| record.name.as_str()).collect();
        let earlier: Vec<Vec<usize>> = names.into_iter().map(|name| self.earlier(name)).collect();
        if self.cost(&earlier.concat()) > budget / 8 {
            let busiest = earlier.iter().max_by_key(|places| (self.cost(places), places.first().copied()));
            return (busiest.expect("they have a cost")[0], Rule::BusiestKey);
        }
        (0, Rule::OldestOfAll)
    }

    fn evict(&mut self, place: usize, rule: Rule) {
        let record = self.records.remove(place);
        if !record.is_repeat {
            self.dropped.push(record.revision);
        }
        self.reached.insert(rule);
    }

    fn push(&mut self, mut record: Record) {
        if let Some(newest) = self.records.last()
            && newest.revision == record.revision
        {
            record.number = newest.number + 1;
        }
        let name = record.name.clone();
        self.records.push(record);

        let places = self.places(|record| record.name == name && !record.is_repeat);
        if places.len() > 10 {
            self.evict(places[0], Rule::TooManyOfOneKey);
        }
    }
}

fn item_memory(name: &str, value: &[u8], content_type: Option<&str>, has_ttl: bool) -> usize {
    let for_type = content_type.map_or(0, |content_type| 32 + content_type.len());
    let for_ttl = if has_ttl { 64 + name.len() } else { 0 };
    96 + name.len() + value.len() + for_type + for_ttl
}

impl Model {
    fn memory_bytes(&self) -> u64 {
        let mut bytes = 0;
        for (name, key) in &self.keys {
            bytes += item_memory(name, &key.value, key.content_type.as_deref(), key.end.is_some());
            if key.lease.is_some() {
                bytes += 192 + name.len();
            }
        }
        for waiter in &self.waiters {
            let wanted = &waiter.attempt.acquisition;
            let has_ttl = wanted.ttl_ms.is_some();
            bytes += 608 + item_memory(&wanted.key, &wanted.value, wanted.content_type.as_deref(), has_ttl);
        }
        bytes as u64
    }

    fn budget(&self) -> u64 {
        self.budget_with_repeats().min(self.versions.keep_bytes)
    }

    fn budget_with_repeats(&self) -> u64 {
        let mut budget = self.versions.keep_bytes * 3 / 2;
        if let Some(limit) = self.versions.limits.memory_bytes {
            budget = budget.min(limit.saturating_sub(self.memory_bytes()));
        }
        if let Some(limit) = self.versions.limits.disk_bytes {
            budget = budget.min(limit);
        }
        budget
    }

    pub(super) fn trim_versions(&mut self) {
        let budget = self.budget();
        while self.versions.total_cost() > budget {
            let (place, rule) = self.versions.victim(budget);
            self.versions.evict(place, rule);
            if budget < self.versions.keep_bytes {
                self.versions.reached.insert(Rule::ShortOfMemory);
            }
        }

        let room = self.budget_with_repeats() - self.versions.total_cost();
        while self.versions.cost(&self.versions.repeats()) > room {
            self.versions.evict(self.versions.repeats()[0], Rule::OldestRepeat);
        }
    }

    /// Writes or deletes one key.
    pub(super) fn change(&mut self, revision: u64, name: &str, new: Option<Key>) {
        let old = match new {
            Some(new) => self.keys.insert(name.into(), new),
            None => self.keys.remove(name),
        };
        self.record(revision, name, old, true);
        self.trim_versions();
    }

    /// Records that the key, which was `old`, has changed.
    fn record(&mut self, revision: u64, name: &str, mut old: Option<Key>, keeps_value: bool) {
        let has_only_own = self.versions.records.first().is_some_and(|oldest| oldest.revision == revision);
        if let Some(old) = &mut old
            && let Some(first) = self.versions.take_repeat(name)
        {
            old.revision = first.revision;
            old.attribution = first.attribution;
            self.versions.reached.insert(Rule::RepeatTakenOver);
        }

        let Some(attribution) = self.attribution.clone() else { return };
        let new = self.keys.get(name);
        let size = new.map(|new| new.value.len() as u32);
        let mut record = Record {
            name: name.into(),
            revision,
            number: 0,
            attribution,
            size,
            old: Old::Absent,
            is_repeat: false,
        };
        if let (Some(old), Some(new)) = (&old, new)
            && self.versions.level >= 4
            && (&old.value, &old.content_type, old.end, new.end)
                == (&new.value, &new.content_type, None, None)
        {
            return self.record_repeat(record, old.clone());
        }

        let is_permanent = |key: &Key| key.end.is_none();
        let of_this_entry = self.versions.places(|record| record.name == name && record.revision == revision);
        if let [place] = of_this_entry[..] {
            record.old = self.versions.records.remove(place).old;
            self.versions.reached.insert(Rule::GrantAfterDeletion);
        } else if new.is_some_and(is_permanent) || old.as_ref().is_some_and(is_permanent) {
            record.old = match old {
                None => Old::Absent,
                Some(old) if keeps_value && is_permanent(&old) => Old::Kept(old),
                Some(old) => Old::NotKept(old.revision),
            };
        } else {
            return;
        }

        if matches!(record.old, Old::Kept(_)) && record.cost() > self.budget() {
            record.old.drop_value();
            self.versions.reached.insert(Rule::TooLargeToKeep);
        }

        if has_only_own && self.versions.total_cost() + record.cost() > self.budget() {
            self.versions.dropped.push(revision);
            self.versions.reached.insert(Rule::RestOfOneWrite);
            return;
        }
        self.versions.push(record);
    }

    fn record_repeat(&mut self, record: Record, first: Key) {
        let old = Old::Kept(Key { value: Vec::new(), content_type: None, ..first });
        let record = Record { size: None, old, is_repeat: true, ..record };
        if self.versions.total_cost() + record.cost() <= self.budget_with_repeats() {
            self.versions.push(record);
        }
    }

    /// Deletes the keys that match, and the values in their versions. Returns the number of deleted keys.
    pub(super) fn forget(&mut self, revision: u64, is_forgotten: impl Fn(&str) -> bool) -> u64 {
        if self.versions.level >= 4 {
            self.forget_stored_values(&is_forgotten);
        }
        for record in &mut self.versions.records {
            if is_forgotten(&record.name) && !record.is_repeat && matches!(record.old, Old::Kept(_)) {
                record.old.drop_value();
                self.versions.reached.insert(Rule::Forgotten);
            }
        }

        let names: Vec<String> = self.keys.keys().filter(|name| is_forgotten(name)).cloned().collect();
        for name in &names {
            let old = self.keys.remove(name);
            self.record(revision, name, old, false);
            self.trim_versions();
        }
        names.len() as u64
    }

    pub(super) fn check_versions(&self, store: &Store) {
        assert_eq!((store.memory_bytes(), store.versions_budget()), (self.memory_bytes(), self.budget()));

        let versions = store.versions();
        let expected = &self.versions;
        assert_eq!(versions.iter().map(Record::of).collect::<Vec<_>>(), expected.records);
        assert_eq!((versions.count(), versions.bytes()), (expected.records.len(), expected.total_cost()));
        let repeat_bytes = expected.cost(&expected.repeats());
        assert_eq!(store.total_memory_bytes(), self.memory_bytes() + expected.total_cost() + repeat_bytes);
        assert_eq!((versions.keep_bytes(), versions.limits()), (expected.keep_bytes, expected.limits));

        for revision in BTreeSet::from_iter(expected.dropped.iter().copied()) {
            assert_eq!(versions.dropped_of(Index(revision)), expected.dropped_of(revision), "of {revision}");
        }
    }
}
