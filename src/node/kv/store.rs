//! [`Store`]: the key-value state that every node computes from the same log.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::vec::Drain;

use crate::common::limits::levels::FAIR_HISTORY_LEVEL;
use crate::common::limits::{PAGE_KEYS_MAX, WHOLE_RANGE_BYTES_MAX};
use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::{Attribution, SharedWriters};
use crate::node::kv::idempotency::{Idempotency, RecordId};
use crate::node::kv::item::{ITEM_HEADER_BYTES, Item, Lease};
use crate::node::kv::items::Items;
use crate::node::kv::outcome::{Applied, WaitEnd};
use crate::node::kv::page::Page;
use crate::node::kv::payload::Payload;
use crate::node::kv::queues::{QueueName, Queues};
use crate::node::kv::quotas::Quotas;
use crate::node::kv::range::KeyRange;
use crate::node::kv::recent_changes::{Change, Changes};
use crate::node::kv::session::{Sessions, WriteId};
use crate::node::kv::snapshot::capture::Capture;
use crate::node::kv::snapshot::format::{Header, frame_bytes, hash_record, version_for};
use crate::node::kv::snapshot::item_format::hash_item;
use crate::node::kv::snapshot::sections::Sections;
use crate::node::kv::tokens::Tokens;
use crate::node::kv::version::Position;
use crate::node::kv::versions::Versions;
use crate::node::kv::views::count::Count;
use crate::node::kv::views::frozen_view::FrozenView;
use crate::node::kv::views::{ScanId, Views};
use crate::node::raft::types::Index;

/// The maximum number of bytes in one page of a listing: keys, values if requested, and
/// [`LISTED_OVERHEAD_BYTES`](crate::node::kv::page::LISTED_OVERHEAD_BYTES) for each key. A page should take about as long as a
/// disk sync. It always has at least one key, and 1,000 keys of 100 bytes fit.
pub const PAGE_BYTES_MAX: usize = 160 << 10;

/// The state machine. Its state is determined only by the log up to [`Store::applied_index`]. The snapshot,
/// scans and count in progress (`views`) and the effects of the last entry are not part of that state, and
/// equality ignores them.
///
/// An entry may be applied in several steps. Between the steps, the keys are in an intermediate state: see
/// [`Store::is_settled`].
#[derive(Clone, Default, Debug)]
pub struct Store {
    pub(super) applied_index: Index,
    pub(super) logical_time: LogicalTime,
    pub(super) items: Items,
    pub(super) sessions: Sessions,
    pub(super) idempotency: Idempotency,
    pub(super) tokens: Tokens,
    /// The use of the tokens' quotas. It follows from the keys and the tokens, so equality ignores it.
    pub(super) quotas: Quotas,
    pub(super) queues: Queues,
    pub(super) versions: Versions,
    /// The format level by whose rules entries are applied: see [`Store::set_level`].
    pub(super) level: u16,
    /// The queues in which a waiter may be able to get its key. The set may include other queues too, so it
    /// is not part of the replicated state.
    pub(super) due_queues: BTreeSet<QueueName>,
    /// The changes of the last entry, until the caller takes them.
    pub(super) changes: Changes,
    /// The keys whose lease the last step of applying has set or ended.
    pub(super) lease_changes: Vec<Arc<str>>,
    /// The leases that keys have lost in the last step of applying.
    pub(super) replaced_leases: Vec<Lease>,
    /// About how many keys, waiters and versions the last entry has handled, beyond the keys that it has changed.
    pub(super) scanned: usize,
    /// The waits for locks and slots that the last entry has ended.
    pub(super) ended_waits: Vec<(WriteId, WaitEnd)>,
    /// The attribution of the last write that was executed.
    pub(super) attribution: Option<Attribution>,
    /// Whether the write that is being executed leaves versions of keys with a time to live.
    pub(super) records_expiring: bool,
    pub(super) shared_writers: SharedWriters,
    /// The progress of a partly applied entry. Set while the state is not settled.
    pub(super) progress: Option<PartialEntry>,
    pub(super) views: Views,
}

/// How far an entry is applied.
#[derive(Clone, Default, Debug)]
pub(super) struct PartialEntry {
    /// The number of keys that the entry has deleted.
    pub(super) deleted: u64,
    /// The key and position of the last version that the entry has searched for values to forget.
    pub(super) searched: Option<(String, Position)>,
    /// The last stored outcome that the entry has searched for values to forget.
    pub(super) last_outcome: Option<RecordId>,
}

impl PartialEq for Store {
    fn eq(&self, other: &Store) -> bool {
        self.applied_index == other.applied_index
            && self.logical_time == other.logical_time
            && self.items == other.items
            && self.sessions == other.sessions
            && self.idempotency == other.idempotency
            && self.tokens == other.tokens
            && self.queues == other.queues
            && self.versions == other.versions
    }
}

impl Store {
    /// Applies the command of the entry at `index`. Conditions are evaluated against the state after all
    /// earlier entries, which is the same on every node.
    ///
    /// # Panics
    /// When `index` does not directly follow the applied index.
    pub fn apply(&mut self, index: Index, payload: Payload) -> Applied {
        self.apply_some(index, payload, usize::MAX).expect("without a limit, an entry is applied in one step")
    }

    /// Like [`Store::apply`], but in steps. A command that deletes a prefix or lowers the budget for old versions stops
    /// after about `removals_max` keys or versions. It then returns `None`; call it again to continue.
    ///
    /// # Panics
    /// When `index` does not directly follow the applied index.
    pub fn apply_some(&mut self, index: Index, payload: Payload, removals_max: usize) -> Option<Applied> {
        assert_eq!(index, self.applied_index.next(), "entries are applied in order, each once");

        let Payload { id, time, write } = payload;
        self.lease_changes.clear();
        self.replaced_leases.clear();
        self.ended_waits.clear();
        self.scanned = 0;
        self.views.begin_step();
        // A partly applied entry has begun in an earlier call.
        if self.is_settled() {
            let is_new = self.begin(id, time);
            if !is_new {
                self.remove_ended_tokens();
                self.applied_index = index;
                return Some(Applied::Skipped);
            }
        }

        let outcome = self.execute(index, id, write, removals_max)?;
        self.records_expiring = false;
        self.remove_ended_tokens();
        self.advance_queues(index);
        self.scanned += self.versions.expire(self.logical_time, index);
        // Waiters and leases take memory too.
        self.trim_versions(index, usize::MAX);
        self.versions.end_entry(index);
        self.applied_index = index;
        Some(outcome)
    }

    /// Whether the keys reflect exactly the applied index. That is false while an entry is partly applied, and after
    /// `discard_keys`. While it is false, no key may be read and no snapshot may start.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.progress.is_none()
    }

    /// Starts to apply a write. Returns `false` if it is a duplicate or was overtaken.
    fn begin(&mut self, id: WriteId, time: LogicalTime) -> bool {
        self.changes.clear();
        self.logical_time = self.logical_time.max(time);
        self.idempotency.evict(self.logical_time);
        // The leader's own commands have no sequence number. They are proposed once, and name what they
        // remove.
        id.seq == 0 || self.sessions.advance(id)
    }

    /// Sets the format level whose rules apply to the next entries. The level comes from the latest configuration entry
    /// before them. It is stored with that configuration, so the store's own snapshot leaves it out.
    pub fn set_level(&mut self, level: u16) {
        self.level = level;
        if level >= FAIR_HISTORY_LEVEL {
            self.versions.begin_level_6(self.applied_index);
        }
    }

    /// Sets the size in bytes above which the changes of an entry are discarded.
    pub fn set_changes_max(&mut self, bytes: usize) {
        self.changes.bytes_max = Some(bytes);
    }

    /// The approximate size of the last entry's changes, in bytes. 0 once they are taken.
    #[must_use]
    pub fn changes_bytes(&self) -> usize {
        self.changes.bytes
    }

    /// About how many keys, waiters and versions the last entry has handled, beyond the keys that it has
    /// changed.
    #[must_use]
    pub(crate) fn scanned(&self) -> usize {
        self.scanned
    }

    /// Takes the changes of the last entry, in key order. They are available once, until the next entry is
    /// applied. Returns `None` if they were discarded because of their size.
    pub fn take_changes(&mut self) -> Option<Drain<'_, Change>> {
        self.changes.take()
    }

    /// The range of the keys that the last entry has changed, if its changes were discarded.
    pub(crate) fn take_discarded_range(&mut self) -> Option<KeyRange> {
        self.changes.take_discarded_range()
    }

    /// How many keys the last entry has changed.
    pub(crate) fn changed(&self) -> usize {
        self.changes.count
    }

    /// Whether a write with this idempotency key has a stored outcome, or waits in a queue.
    #[must_use]
    pub fn remembers(&self, idempotency_key: &str) -> bool {
        self.idempotency.get(idempotency_key).is_some()
            || self.queues.with_idempotency_key(idempotency_key).is_some()
    }

    /// The highest time of any applied entry. It never decreases.
    #[must_use]
    pub fn logical_time(&self) -> LogicalTime {
        self.logical_time
    }

    /// The earliest expiry time of any key without a lease.
    #[must_use]
    pub fn next_expiry(&self) -> Option<LogicalTime> {
        self.items.next_expiry()
    }

    /// At most `max` keys without a lease that have expired at `now`, with their revisions, earliest first.
    #[must_use]
    pub fn expired(&self, now: LogicalTime, max: usize) -> Vec<(String, Index)> {
        self.items.expired(now).take(max).collect()
    }

    /// The keys of a range with their items, in order.
    pub fn range(&self, range: &KeyRange) -> impl Iterator<Item = (&str, Item)> {
        self.items.iter_from(range.first()).take_while(|(key, _)| range.contains(key))
    }

    /// One page of a range: at most `limit` keys and `PAGE_BYTES_MAX` bytes, including metadata and any
    /// values. The page has at least one key unless the range is empty.
    #[must_use]
    pub fn page(&self, range: &KeyRange, limit: usize, with_values: bool) -> Page {
        Page::of(self.range(range), limit, PAGE_BYTES_MAX, with_values)
    }

    /// A whole range with its values, unless it has more than `PAGE_KEYS_MAX` keys or `WHOLE_RANGE_BYTES_MAX`
    /// bytes.
    #[must_use]
    pub fn whole(&self, range: &KeyRange) -> Page {
        Page::of(self.range(range), PAGE_KEYS_MAX, WHOLE_RANGE_BYTES_MAX, true)
    }

    /// Continues to count the keys of a range, or restarts if `request` differs from the last call. Counts at
    /// most `left` keys and subtracts them from `left`. Returns the count for the current state, or `None` if
    /// it is not finished.
    pub fn advance_count(&mut self, request: u64, range: &KeyRange, left: &mut usize) -> Option<u64> {
        if let Some(count) = &mut self.views.count
            && count.request == request
        {
            return count.advance(&self.items, left);
        }

        let count = self.views.count.insert(Count::new(request, range.clone()));
        count.advance(&self.items, left)
    }

    /// Cancels the count in progress.
    pub fn stop_counting(&mut self) {
        self.views.count = None;
    }

    /// Applies an entry that has no command: only the applied index advances.
    ///
    /// # Panics
    /// When `index` does not directly follow the applied index.
    pub fn apply_empty(&mut self, index: Index) {
        assert_eq!(index, self.applied_index.next(), "entries are applied in order, each once");
        self.skip_to(index);
    }

    /// Advances the applied index to `index` without applying any entries. `keva recover` uses this to skip
    /// revisions.
    ///
    /// # Panics
    /// When `index` is not above the applied index, or an entry is partly applied.
    pub fn skip_to(&mut self, index: Index) {
        assert!(
            index > self.applied_index && self.is_settled(),
            "can only skip forward from a settled state"
        );
        self.applied_index = index;
        self.changes.clear();
    }

    /// The index of the last applied entry.
    #[must_use]
    pub fn applied_index(&self) -> Index {
        self.applied_index
    }

    /// The key's item, if the key exists.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<Item> {
        self.items.get(key)
    }

    /// Like [`Store::get`], and remembers where the key is, so that the next read of it needs no search.
    pub(crate) fn get_and_remember(&mut self, key: &str) -> Option<Item> {
        self.items.get_and_remember(key)
    }

    /// The number of keys.
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.items.count()
    }

    /// The total size of all keys, values and content types, in bytes.
    #[must_use]
    pub(crate) fn data_bytes(&self) -> u64 {
        self.items.bytes() - ITEM_HEADER_BYTES as u64 * self.key_count() - self.items.extra_bytes()
    }

    /// The approximate memory of all keys, values and waiters, in bytes. It is computed, and so is the same
    /// on all nodes. Old versions do not count, because they are dropped when keys need the memory.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.items.memory_bytes() + self.queues.memory_bytes()
    }

    /// The approximate memory of keys, waiters and versions, in bytes.
    #[must_use]
    pub fn total_memory_bytes(&self) -> u64 {
        self.memory_bytes() + self.versions.bytes() + self.versions.repeat_bytes()
    }

    /// The recent changes of permanent keys, with the values that they have replaced.
    #[must_use]
    pub fn versions(&self) -> &Versions {
        &self.versions
    }

    /// The memory that the old versions of keys may use now, in bytes.
    #[must_use]
    pub fn versions_budget(&self) -> u64 {
        self.versions.budget(self.memory_bytes()).without_repeats
    }

    /// For each node, the ID of the newest applied write that came through it.
    #[must_use]
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(crate) fn writers(&self) -> &SharedWriters {
        &self.shared_writers
    }

    /// The stored tokens.
    #[must_use]
    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// A hash of the whole state. It is equal on nodes that have applied the same entries. It reads every
    /// item, so it is meant for tests and simulators.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let mut hash = self.header().hash(&self.sessions, self.sections());
        for record in &self.idempotency.records {
            hash_record(&mut hash, record);
        }
        for version in self.versions.stored() {
            version.hash(&mut hash);
        }
        for (key, item) in self.items.iter_from(Bound::Unbounded) {
            hash_item(&mut hash, key, &item);
        }
        hash.get()
    }

    /// The exact size of a snapshot of the current state, in bytes.
    #[must_use]
    pub fn snapshot_bytes(&self) -> u64 {
        frame_bytes(self.snapshot_version(), &self.sessions, self.sections())
            + self.idempotency.bytes
            + self.versions.snapshot_bytes()
            + self.items.bytes()
    }

    pub(super) fn sections(&self) -> Sections<'_> {
        Sections { tokens: &self.tokens, queues: &self.queues, versions: &self.versions }
    }

    fn snapshot_version(&self) -> u32 {
        version_for(self.sections(), self.items.extra_bytes() > 0)
    }

    fn header(&self) -> Header {
        Header {
            version: self.snapshot_version(),
            applied_index: self.applied_index,
            logical_time: self.logical_time,
            sessions: u32::try_from(self.sessions.count()).expect("there are few origins"),
            records: self.idempotency.records.len() as u64,
            versions: self.versions.count() as u64,
            items: self.key_count(),
            bytes: self.snapshot_bytes(),
        }
    }

    /// Starts a snapshot of the current state, and returns its size in bytes. Later entries do not affect it.
    /// Starting is cheap; each item that changes before it is written costs a copy of its key.
    ///
    /// # Panics
    /// When a snapshot is already in progress, or the state is not settled.
    pub fn begin_snapshot(&mut self) -> u64 {
        assert!(self.is_settled(), "a snapshot needs a settled state");
        assert!(self.views.capture.is_none(), "one snapshot at a time");

        let header = self.header();
        let records = self.idempotency.records.clone();
        self.views.capture = Some(Capture::new(&header, &self.sessions, self.sections(), records));
        header.bytes
    }

    /// Appends about `budget` bytes of the snapshot to `out`, and at most one item, record or version more.
    /// Returns whether the snapshot is complete.
    ///
    /// # Panics
    /// When no snapshot is in progress.
    pub fn write_snapshot(&mut self, out: &mut Vec<u8>, budget: usize) -> bool {
        let capture = self.views.capture.as_mut().expect("a snapshot was begun");
        let is_complete = capture.write(&self.items, out, budget);
        if is_complete {
            self.views.capture = None;
        }
        is_complete
    }

    /// Cancels the snapshot in progress, if there is one.
    pub fn abandon_snapshot(&mut self) {
        self.views.capture = None;
    }

    /// The last index that the snapshot in progress covers.
    #[must_use]
    pub fn snapshot_index(&self) -> Option<Index> {
        self.views.capture.as_ref().map(|capture| capture.view.index)
    }

    /// Starts a scan of the keys that `range` has now. Later entries do not affect it. An earlier scan with
    /// this ID is cancelled.
    ///
    /// # Panics
    /// When the state is not settled.
    pub fn begin_scan(&mut self, id: ScanId, range: KeyRange) {
        assert!(self.is_settled(), "a scan needs a settled state");
        self.views.end_scan(id);
        self.views.scans.insert(id, FrozenView::new(self.applied_index, range));
    }

    /// Passes the next keys of a scan to `visit`, in order, until `budget` bytes are used. `visit` returns
    /// the cost of each key. Returns whether the scan is complete.
    ///
    /// Returns `None` if the scan was cancelled, because too much has changed since it started or a snapshot
    /// from the leader has replaced the state.
    pub fn advance_scan(
        &mut self,
        id: ScanId,
        budget: usize,
        visit: impl FnMut(&str, &Item) -> usize,
    ) -> Option<bool> {
        let scan = self.views.scans.get_mut(&id)?;
        Some(scan.scan(&self.items, budget, visit))
    }

    /// Ends a scan, if it is in progress.
    pub fn end_scan(&mut self, id: ScanId) {
        self.views.end_scan(id);
    }

    /// Gives up the keys and versions, to make room for a later state. Any snapshot, scan or count in
    /// progress is cancelled. The state is not settled until [`Store::replace`].
    pub fn discard_keys(&mut self) {
        self.progress = Some(PartialEntry::default());
        self.abandon_snapshot();
        self.stop_counting();
        self.quotas = Quotas::default();
        self.views.end_all_scans();
        self.views.discarded.push(std::mem::take(&mut self.items));
        self.views.discarded_versions.push(std::mem::take(&mut self.versions));
    }

    /// Replaces this state with a later one.
    pub fn replace(&mut self, later: Store) {
        self.discard_keys();
        let earlier = std::mem::replace(self, later);
        self.changes.bytes_max = earlier.changes.bytes_max;
        self.views = earlier.views;
        self.idempotency.inherit(earlier.idempotency);
    }

    /// Frees at most `keys_max` keys, and as many versions, of replaced states and ended scans.
    pub(crate) fn free_discarded(&mut self, keys_max: usize) {
        if let Some(versions) = self.views.discarded_versions.last_mut() {
            versions.free(keys_max);
        }
        self.views.discarded_versions.pop_if(|versions| versions.count() == 0);

        let Some(items) = self.views.discarded.last_mut() else { return };
        for _ in 0..keys_max {
            items.pop_first();
        }
        if items.count() == 0 {
            self.views.discarded.pop();
        }
    }

    /// The number of keys that [`Store::free_discarded`] has yet to free.
    #[must_use]
    pub(crate) fn discarded_count(&self) -> u64 {
        self.views.discarded.iter().map(Items::count).sum()
    }

    /// Whether [`Store::free_discarded`] has something to do.
    #[must_use]
    pub(crate) fn has_discarded(&self) -> bool {
        !self.views.discarded.is_empty() || !self.views.discarded_versions.is_empty()
    }
}
