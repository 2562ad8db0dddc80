//! The keys and their values: what all nodes compute alike from the same log.

use std::ops::Bound;
use std::vec::Drain;

use crate::kv::capture::Capture;
use crate::kv::count::Count;
use crate::kv::history::{Change, Changes};
use crate::kv::idempotency::Idempotency;
use crate::kv::items::{ITEM_HEADER_BYTES, Item, Items};
use crate::kv::outcome::Applied;
use crate::kv::page::Page;
use crate::kv::past::Past;
use crate::kv::payload::Payload;
use crate::kv::range::KeyRange;
use crate::kv::session::{Sessions, WriteId};
use crate::kv::snapshot::{Header, frame_bytes, hash_item, hash_record};
use crate::kv::views::Views;
use crate::raft::types::Index;
use crate::util::time::LogicalTime;

/// The state machine. Everything in it follows from the log up to [`Store::applied_index`], and from nothing else; but
/// for earlier states that are still read, the changes of the last entry and a count that goes on, which are no part of
/// the state and do not matter when two are compared.
///
/// An entry may be carried out in several parts. In between, the keys are as they are after no entry: see
/// [`Store::is_settled`].
#[derive(Clone, Default, Debug)]
pub struct Store {
    pub(super) applied_index: Index,
    pub(super) logical_time: LogicalTime,
    pub(super) items: Items,
    pub(super) sessions: Sessions,
    pub(super) idempotency: Idempotency,
    /// What the last entry changed, until somebody takes it.
    pub(super) changes: Changes,
    /// The next entry has been begun, and has removed so many keys.
    pub(super) removed: Option<u64>,
    pub(super) views: Views,
}

impl PartialEq for Store {
    fn eq(&self, other: &Store) -> bool {
        self.applied_index == other.applied_index
            && self.logical_time == other.logical_time
            && self.items == other.items
            && self.sessions == other.sessions
            && self.idempotency == other.idempotency
    }
}

impl Store {
    /// Carries out the command of the entry at `index`. Its conditions are judged against the state that all entries
    /// before it have left, which is the only state that is the same on every node.
    ///
    /// # Panics
    /// When an entry is left out or repeated.
    pub fn apply(&mut self, index: Index, payload: Payload) -> Applied {
        self.apply_some(index, payload, usize::MAX).expect("without a bound an entry has one part")
    }

    /// Like [`Store::apply`], but removes at most `removals_max` keys of those that a prefix names. `None`: that was
    /// not all; the same call goes on with it.
    ///
    /// # Panics
    /// When an entry is left out or repeated.
    pub fn apply_some(&mut self, index: Index, payload: Payload, removals_max: usize) -> Option<Applied> {
        assert_eq!(index, self.applied_index.next(), "entries are applied in order, each once");
        let Payload { id, time, write } = payload;
        let is_new = !self.is_settled() || self.begin(id, time);
        let outcome = if is_new { self.execute(index, write, removals_max)? } else { Applied::Skipped };
        self.applied_index = index;
        Some(outcome)
    }

    /// Whether the state is that after [`Store::applied_index`], and not on the way to the next one. Nobody may be told
    /// of any key before it is, and no snapshot may begin.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.removed.is_none()
    }

    /// Begins an entry with a write. Says whether it is carried out for the first time.
    fn begin(&mut self, id: WriteId, time: LogicalTime) -> bool {
        self.changes.clear();
        self.logical_time = self.logical_time.max(time);
        self.idempotency.evict(self.logical_time);
        // A leader's own commands have no number: doing one twice is harmless, because it depends on the time alone.
        id.seq == 0 || self.sessions.advance(id)
    }

    /// Changes of one entry that are more than this, in bytes, are not kept until they are taken.
    pub fn set_changes_max(&mut self, bytes: usize) {
        self.changes.bytes_max = Some(bytes);
    }

    /// About how many bytes the last entry has written, until its changes are taken.
    #[must_use]
    pub fn changes_bytes(&self) -> usize {
        self.changes.bytes
    }

    /// What the last entry changed, in the order of the keys; given once, and only until the next entry. `None`: too
    /// much to be kept.
    pub fn take_changes(&mut self) -> Option<Drain<'_, Change>> {
        self.changes.take()
    }

    /// Whether it is known what became of a write with this idempotency key.
    #[must_use]
    pub fn remembers(&self, idempotency_key: &str) -> bool {
        self.idempotency.get(idempotency_key).is_some()
    }

    /// The time of the newest entry that has one. It never goes back.
    #[must_use]
    pub fn logical_time(&self) -> LogicalTime {
        self.logical_time
    }

    /// When the next key's life is over.
    #[must_use]
    pub fn next_expiry(&self) -> Option<LogicalTime> {
        self.items.next_expiry()
    }

    /// Keys whose life is over at `now`, with their revisions, earliest first, at most `max`.
    #[must_use]
    pub fn expired(&self, now: LogicalTime, max: usize) -> Vec<(String, Index)> {
        self.items.expired(now).take(max).collect()
    }

    /// The keys of a range with what is known about them, in order.
    pub fn range(&self, range: &KeyRange) -> impl Iterator<Item = (&str, &Item)> {
        self.items.iter_from(range.first()).take_while(|(key, _)| range.contains(key))
    }

    /// One page of a range: at most `limit` keys, and at most `PAGE_BYTES_MAX` bytes of keys, of what is known about
    /// them and, `with_values`, of values; at least one key if there is one.
    #[must_use]
    pub fn page(&self, range: &KeyRange, limit: usize, with_values: bool) -> Page {
        let mut page = Page::default();
        for (key, item) in self.range(range) {
            if !page.push(key, item, limit, with_values) {
                break;
            }
        }
        page
    }

    /// Goes on to find out how many keys a range has, or begins to if the last call was for another `number`. Counts at
    /// most `left` keys, and takes them off that. `None`: that was not all. Otherwise it is the number in the present
    /// state.
    pub fn advance_count(&mut self, number: u64, range: &KeyRange, left: &mut usize) -> Option<u64> {
        let count = match &mut self.views.count {
            Some(count) if count.number == number => count,
            other => other.insert(Count::new(number, range.clone())),
        };
        count.advance(&self.items, left)
    }

    /// Nobody wants to know any more how many keys there are.
    pub fn stop_counting(&mut self) {
        self.views.count = None;
    }

    /// Notes that the entry at `index` is done: one without a command changes nothing.
    ///
    /// # Panics
    /// When an entry is left out or repeated.
    pub fn pass(&mut self, index: Index) {
        assert_eq!(index, self.applied_index.next(), "entries are applied in order, each once");
        self.leap(index);
    }

    /// Goes on behind an entry that nobody has written: everything before it counts as done.
    ///
    /// # Panics
    /// When it is not behind the last one, or that one is not done.
    pub fn leap(&mut self, index: Index) {
        assert!(index > self.applied_index && self.is_settled(), "a leap leads on from what is done");
        self.applied_index = index;
        self.changes.clear();
    }

    /// The last entry applied.
    #[must_use]
    pub fn applied_index(&self) -> Index {
        self.applied_index
    }

    /// The key's value, if it has one.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Item> {
        self.items.get(key)
    }

    /// How many keys there are.
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.items.count()
    }

    /// Bytes of all keys and values, and of what the writers called these.
    #[must_use]
    pub fn data_bytes(&self) -> u64 {
        self.items.bytes() - ITEM_HEADER_BYTES as u64 * self.key_count()
    }

    /// The newest write applied of each origin.
    #[must_use]
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// A hash over everything: equal on any two nodes that have applied the same entries. Reads the whole state, so
    /// it is for tests and simulators, not for every turn.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let mut hash = self.header().hash(&self.sessions);
        self.idempotency.records.iter().for_each(|record| hash_record(&mut hash, record));
        self.items.iter_from(Bound::Unbounded).for_each(|(key, item)| hash_item(&mut hash, key, item));
        hash.get()
    }

    /// Exactly how long a snapshot of the present state would be.
    #[must_use]
    pub fn snapshot_bytes(&self) -> u64 {
        frame_bytes(&self.sessions) + self.idempotency.bytes + self.items.bytes()
    }

    fn header(&self) -> Header {
        Header {
            applied_index: self.applied_index,
            logical_time: self.logical_time,
            sessions: u32::try_from(self.sessions.count()).expect("origins are nodes, and few"),
            records: self.idempotency.records.len() as u64,
            items: self.key_count(),
            bytes: self.snapshot_bytes(),
        }
    }

    /// Begins a snapshot of the present state; says how long it will be. What is applied from here on does not show in
    /// it. That costs next to nothing before it is written, and a key per item that changes meanwhile.
    ///
    /// # Panics
    /// When one is being taken already, or the state is not settled.
    pub fn begin_snapshot(&mut self) -> u64 {
        assert!(self.is_settled(), "a snapshot is of what an entry has left");
        assert!(self.views.capture.is_none(), "one snapshot at a time");
        let header = self.header();
        self.views.capture = Some(Capture::new(&header, &self.sessions, self.idempotency.records.clone()));
        header.bytes
    }

    /// Appends the next part of the snapshot to `out`: about `budget` bytes, at most that and one item or record. Says
    /// whether this was the last one.
    ///
    /// # Panics
    /// When none is being taken.
    pub fn write_snapshot(&mut self, out: &mut Vec<u8>, budget: usize) -> bool {
        let capture = self.views.capture.as_mut().expect("a snapshot was begun");
        let is_whole = capture.write(&self.items, out, budget);
        if is_whole {
            self.views.capture = None;
        }
        is_whole
    }

    /// Forgets the snapshot that is being taken, if there is one.
    pub fn abandon_snapshot(&mut self) {
        self.views.capture = None;
    }

    /// The last entry whose effects are in the snapshot that is being taken.
    #[must_use]
    pub fn snapshot_index(&self) -> Option<Index> {
        self.views.capture.as_ref().map(|capture| capture.past.index)
    }

    /// Begins to hand out the present state. What is applied from here on does not show in it. A backup that was begun
    /// before is forgotten.
    ///
    /// # Panics
    /// When the state is not settled.
    pub fn begin_backup(&mut self) {
        assert!(self.is_settled(), "a backup is of what an entry has left");
        self.views.end_backup();
        self.views.backup = Some(Past::new(self.applied_index));
    }

    /// Hands out the next keys in their order: `give` says how many bytes of the budget each takes. Says whether there
    /// are no more. `None`: the state that was begun with is not known any more, because too much of it has changed
    /// meanwhile, or a snapshot of the leader has taken its place.
    pub fn advance_backup(&mut self, budget: usize, give: impl FnMut(&str, &Item) -> usize) -> Option<bool> {
        Some(self.views.backup.as_mut()?.hand_out(&self.items, budget, give))
    }

    /// Nobody wants the rest.
    pub fn end_backup(&mut self) {
        self.views.end_backup();
    }

    /// A later state takes the place of this one. Whoever reads the keys bit by bit has to begin anew.
    pub fn replace(&mut self, later: Store) {
        let mut earlier = std::mem::replace(self, later);
        earlier.views.end_backup();
        self.changes.bytes_max = earlier.changes.bytes_max;
        self.views.discarded = earlier.views.discarded;
        self.views.discarded.push(earlier.items.into_map());
    }

    /// Frees memory of earlier states, and of backups that ended: at most `keys_max` keys.
    pub fn free_discarded(&mut self, keys_max: usize) {
        self.views.discarded.pop_if(|aside| {
            (0..keys_max).for_each(|_| drop(aside.pop_first()));
            aside.is_empty()
        });
    }

    /// How many keys [`Store::free_discarded`] has still to free.
    #[must_use]
    pub fn discarded_count(&self) -> u64 {
        self.views.discarded.iter().map(|items| items.len() as u64).sum()
    }

    /// Whether [`Store::free_discarded`] has something to do.
    #[must_use]
    pub fn has_discarded(&self) -> bool {
        !self.views.discarded.is_empty()
    }
}
