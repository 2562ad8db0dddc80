//! The model's rules for versions. It has one list, and sums all costs again for each decision.

use std::collections::{BTreeMap, BTreeSet};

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
    /// From level 6: the new value has a time to live.
    is_expiring: bool,
}

impl Record {
    fn of(version: &Version) -> Record {
        Record {
            name: version.key.to_string(),
            revision: version.position.revision.0,
            number: version.position.number,
            attribution: Attribution::clone(&version.attribution),
            size: match version.after {
                After::Value { bytes } | After::Expiring { bytes } => Some(bytes),
                After::Deleted | After::Unchanged => None,
            },
            old: Old::of(&version.before),
            is_repeat: version.is_repeat(),
            is_expiring: matches!(version.after, After::Expiring { .. }),
        }
    }

    fn is_creation(&self) -> bool {
        self.old == Old::Absent
    }

    fn deadline(&self) -> Option<u64> {
        let Old::Kept(key) = &self.old else { return None };
        key.end
    }

    fn cost(&self) -> u64 {
        let mut bytes = 320 + 2 * self.name.len();
        if let Old::Kept(key) = &self.old {
            bytes += key.value.len() + key.content_type.as_ref().map_or(0, String::len);
        }
        if self.deadline().is_some() {
            bytes += 64;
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
    OlderWriterSpared,
    MoreThanTenOfOneKey,
    DeletionLost,
    ExpiringValueKept,
    RenewedValueKept,
    DeadlineOfValue,
    DeadlineOfDeletion,
    LockHandedOver,
}

pub(super) struct Versions {
    /// Oldest first.
    pub(super) records: Vec<Record>,
    /// The revision of each version that was ever dropped.
    dropped: Vec<u64>,
    pub(super) keep_bytes: u64,
    pub(super) limits: VersionLimits,
    pub(super) level: u16,
    /// The first revision of level 6, and the revision up to which any key may have lost a deletion before it.
    level_6: Option<(u64, u64)>,
    /// For each key, the newest deletion that was dropped at level 6.
    pub(super) lost: BTreeMap<String, u64>,
    /// Whether the write that is being executed leaves versions of expiring keys.
    pub(super) records_expiring: bool,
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
            level_6: None,
            lost: BTreeMap::new(),
            records_expiring: false,
            reached: BTreeSet::new(),
        }
    }
}

impl Versions {
    /// Raises the level for the entries after `applied`.
    pub(super) fn upgrade(&mut self, applied: u64) {
        self.level = (self.level + 1).clamp(4, 6);
        if self.level == 6 {
            let oldest = self.records.first().map_or(applied, |oldest| oldest.revision);
            self.level_6.get_or_insert((applied + 1, oldest));
        }
    }

    /// The writer that pays for a version. All addresses are one writer, together with all writers below level 6.
    fn payer<'a>(&self, record: &'a Record) -> &'a str {
        let has_own = self.level_6.is_some_and(|(since, _)| since <= record.revision);
        if has_own && !record.attribution.writer.contains(['.', ':']) {
            &record.attribution.writer
        } else {
            ""
        }
    }

    fn cost_of(&self, payer: &str) -> u64 {
        self.cost(&self.places(|record| self.payer(record) == payer && !record.is_repeat))
    }

    /// The cost and the name of the writer with the most bytes.
    fn largest_payer(&self) -> Option<(u64, &str)> {
        let payers: BTreeSet<&str> = self.records.iter().map(|record| self.payer(record)).collect();
        payers.into_iter().map(|payer| (self.cost_of(payer), payer)).max()
    }

    fn note_loss(&mut self, record: &Record) {
        if record.is_repeat {
            return;
        }
        self.dropped.push(record.revision);
        if self.level >= 6 && !record.is_creation() && (record.size.is_none() || record.is_expiring) {
            let newest = self.lost.entry(record.name.clone()).or_default();
            *newest = record.revision.max(*newest);
            self.reached.insert(Rule::DeletionLost);
        }
    }

    /// Removes the values that would have expired, and the records of their deletions.
    pub(super) fn expire(&mut self, time: u64) {
        self.records.retain_mut(|record| {
            if record.deadline().is_none_or(|deadline| deadline > time) {
                return true;
            }
            record.old.drop_value();
            self.reached.insert(if record.size.is_some() {
                Rule::DeadlineOfValue
            } else {
                Rule::DeadlineOfDeletion
            });
            record.size.is_some()
        });
    }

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
        let (bytes, payer) = self.largest_payer().expect("the history is full");
        let share = bytes.min(budget) / 8;
        let is_own = |place: &usize| self.payer(&self.records[*place]) == payer;
        let own = |places: Vec<usize>| -> Vec<usize> { places.into_iter().filter(is_own).collect() };

        let creations = own(self.places(Record::is_creation));
        if self.cost(&creations) > share {
            return (creations[0], Rule::OldestCreation);
        }

        let names: BTreeSet<&str> = self.records.iter().map(|record| record.name.as_str()).collect();
        let earlier: Vec<Vec<usize>> = names.into_iter().map(|name| own(self.earlier(name))).collect();
        if self.cost(&earlier.concat()) > share {
            let busiest = earlier.iter().max_by_key(|places| (self.cost(places), places.first().copied()));
            return (busiest.expect("they have a cost")[0], Rule::BusiestKey);
        }
        let oldest = own(self.places(|_| true))[0];
        (oldest, if oldest == 0 { Rule::OldestOfAll } else { Rule::OlderWriterSpared })
    }

    fn evict(&mut self, place: usize, rule: Rule) {
        let record = self.records.remove(place);
        self.note_loss(&record);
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
        if places.len() > if self.level >= 6 { 55 } else { 10 } {
            self.evict(places[0], Rule::TooManyOfOneKey);
        } else if places.len() > 10 {
            self.reached.insert(Rule::MoreThanTenOfOneKey);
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
        // The key's repeat counts as an older version of its writer.
        let older = self.versions.records.iter().filter(|record| record.revision < revision);
        let payers_of_older: BTreeSet<String> =
            older.map(|record| self.versions.payer(record).into()).collect();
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
            is_expiring: self.versions.level >= 6 && new.is_some_and(|new| new.end.is_some()),
        };
        if let (Some(old), Some(new)) = (&old, new)
            && self.versions.level >= 4
            && (&old.value, &old.content_type, old.end, new.end)
                == (&new.value, &new.content_type, None, None)
        {
            return self.record_repeat(record, old.clone());
        }

        let is_new_permanent = new.is_some_and(|new| new.end.is_none());
        let Some(old) = self.old_of(&record, old, is_new_permanent) else { return };
        record.old = old;
        if !keeps_value {
            record.old.drop_value();
        }

        if matches!(record.old, Old::Kept(_)) && record.cost() > self.budget() {
            record.old.drop_value();
            self.versions.reached.insert(Rule::TooLargeToKeep);
        }

        let payer = self.versions.payer(&record);
        let own_cost = self.versions.cost_of(payer) + record.cost();
        let is_largest = self.versions.largest_payer().is_none_or(|(cost, _)| cost <= own_cost);
        let has_only_own = is_largest && !payers_of_older.contains(payer);
        if has_only_own && self.versions.total_cost() + record.cost() > self.budget() {
            self.versions.note_loss(&record);
            self.versions.reached.insert(Rule::RestOfOneWrite);
            return;
        }
        self.versions.push(record);
    }

    /// What the record of a change says of the key before it. `None` if the change leaves no record.
    fn old_of(&mut self, record: &Record, old: Option<Key>, is_new_permanent: bool) -> Option<Old> {
        let versions = &mut self.versions;
        if let [place] =
            versions.places(|same| same.name == record.name && same.revision == record.revision)[..]
        {
            let mut deletion = versions.records.remove(place);
            versions.reached.insert(Rule::GrantAfterDeletion);
            if deletion.deadline().is_none() {
                return Some(deletion.old);
            }
            versions.reached.insert(Rule::LockHandedOver);
            deletion.old.drop_value();
            return if is_new_permanent { Some(deletion.old) } else { None };
        }

        match old {
            Some(old) if old.end.is_none() => Some(Old::Kept(old)),
            Some(mut old) if versions.records_expiring => {
                versions.reached.insert(Rule::ExpiringValueKept);
                if let Some((ttl_ms, _)) = old.lease.take() {
                    old.end = old.end.min(Some(self.time + ttl_ms));
                    versions.reached.insert(Rule::RenewedValueKept);
                }
                Some(Old::Kept(old))
            }
            None if versions.records_expiring || is_new_permanent => Some(Old::Absent),
            Some(old) if is_new_permanent => Some(Old::NotKept(old.revision)),
            _ => None,
        }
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

        assert_eq!(
            versions.next_deadline().map(|end| end.0),
            expected.records.iter().filter_map(Record::deadline).min()
        );
        for name in expected.lost.keys().chain(self.keys.keys()) {
            let own = expected.lost.get(name).copied().unwrap_or(0);
            let lost = expected.level_6.map(|(_, earlier)| Index(own.max(earlier)));
            assert_eq!(versions.lost_of_key(name), lost, "{name}");
        }

        for revision in BTreeSet::from_iter(expected.dropped.iter().copied()) {
            assert_eq!(versions.dropped_of(Index(revision)), expected.dropped_of(revision), "of {revision}");
        }
    }
}
