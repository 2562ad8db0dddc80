//! Stores the outcomes of writes that have an idempotency key. A client that does not know whether its write
//! was executed sends it again, and receives the stored outcome instead of a second execution.
//!
//! Records are kept in log order. The oldest are evicted when they exceed the limit on age (in logical time),
//! count or total size. So all nodes evict the same records at the same entry. A write whose record goes before
//! its time leaves its key in [`DroppedKeys`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::common::limits::{
    IDEMPOTENCY_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_MS_MIN, IDEMPOTENCY_RECORDS_MAX,
    IDEMPOTENT_OUTCOME_BYTES_MAX,
};
use crate::common::util::fair_queue::ClientId;
use crate::common::util::pack::{pack, unpack_compact};
use crate::common::util::time::LogicalTime;
use crate::node::kv::command::Command;
use crate::node::kv::dropped_keys::DroppedKeys;
use crate::node::kv::outcome::Applied;
use crate::node::kv::snapshot::state_hash::StateHash;
use crate::node::raft::types::Index;

const _: () = assert!(
    2 * (IDEMPOTENT_OUTCOME_BYTES_MAX + IDEMPOTENCY_KEY_BYTES_MAX) < IDEMPOTENCY_BYTES_MAX,
    "the newest record must always fit"
);
/// The size of a transaction's read values above which its stored outcome shares them with the store instead of copying
/// them. The values must also make up over nine tenths of the outcome.
const SHARED_BYTES_MIN: usize = 4 << 10;
/// The size of a record in a snapshot, without its key and outcome, in bytes.
pub(super) const RECORD_HEADER_BYTES: usize = 29;

/// Identifies a write across its retries: the idempotency key and a hash of the command.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct RetryId {
    /// The idempotency key.
    pub(super) key: String,
    /// The hash of the command: see [`fingerprint`].
    pub(super) fingerprint: u64,
}

/// The revision and the idempotency key of a record.
pub(super) type RecordId = (Index, Arc<str>);

/// The stored outcome of one write.
#[derive(Clone, Debug)]
pub(super) struct Record {
    /// The idempotency key.
    pub(super) key: Arc<str>,
    /// The hash of the command: see [`fingerprint`].
    pub(super) fingerprint: u64,
    /// When the write was applied.
    pub(super) time: LogicalTime,
    /// The index of the write's entry.
    pub(super) revision: Index,
    pub(super) outcome: StoredOutcome,
    /// The client of the write. It is not part of the state, and a snapshot does not have it.
    pub(super) client: ClientId,
    /// Whether the write has written or deleted anything: see [`Applied::has_written`].
    pub(super) has_written: bool,
    /// The total bytes of all records added before this one, counted only in memory. [`Idempotency::push`] sets it.
    pub(super) offset: u64,
}

impl PartialEq for Record {
    fn eq(&self, other: &Record) -> bool {
        self.key == other.key
            && self.fingerprint == other.fingerprint
            && self.time == other.time
            && self.revision == other.revision
            && self.outcome == other.outcome
    }
}

/// An outcome, in the form that needs less memory.
#[derive(Clone, Debug)]
pub(super) enum StoredOutcome {
    /// The outcome encoded as in a snapshot: see [`decode_outcome`].
    Encoded(Box<[u8]>),
    /// A large outcome, with its encoded length. It shares the values that were read with the store and with
    /// other outcomes, so reading one value many times costs its memory once.
    Shared(Box<Applied>, usize),
}

impl StoredOutcome {
    pub(super) fn of(outcome: &Applied) -> StoredOutcome {
        let encoded = encode_outcome(outcome);
        // A transaction's list of results is larger in memory than encoded, so only values make sharing
        // worthwhile.
        let read_bytes = outcome.read_bytes();
        let is_mostly_values = read_bytes > encoded.len() / 10 * 9;
        if read_bytes > SHARED_BYTES_MIN && is_mostly_values {
            return StoredOutcome::Shared(Box::new(outcome.clone()), encoded.len());
        }
        StoredOutcome::Encoded(encoded)
    }

    pub(super) fn encoded(&self) -> Cow<'_, [u8]> {
        match self {
            StoredOutcome::Encoded(bytes) => Cow::Borrowed(bytes),
            StoredOutcome::Shared(outcome, _) => Cow::Owned(encode_outcome(outcome).into()),
        }
    }

    pub(super) fn decoded(&self) -> Applied {
        match self {
            StoredOutcome::Encoded(bytes) => decode_outcome(bytes).expect("stored outcomes were validated"),
            StoredOutcome::Shared(outcome, _) => (**outcome).clone(),
        }
    }

    pub(super) fn encoded_len(&self) -> usize {
        match self {
            StoredOutcome::Encoded(bytes) => bytes.len(),
            StoredOutcome::Shared(_, len) => *len,
        }
    }
}

impl PartialEq for StoredOutcome {
    fn eq(&self, other: &StoredOutcome) -> bool {
        self.encoded() == other.encoded()
    }
}

impl Record {
    fn id(&self) -> RecordId {
        (self.revision, Arc::clone(&self.key))
    }

    /// The record's size in a snapshot, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        (RECORD_HEADER_BYTES + self.key.len() + self.outcome.encoded_len()) as u64
    }
}

/// The limits on stored outcomes. Tests lower them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutcomeLimits {
    pub(crate) records_max: usize,
    /// The bytes of outcomes above which the leader lets some expire, even if all nodes have the memory.
    pub(crate) memory_bytes_max: u64,
}

impl Default for OutcomeLimits {
    fn default() -> OutcomeLimits {
        OutcomeLimits { records_max: IDEMPOTENCY_RECORDS_MAX, memory_bytes_max: u64::MAX }
    }
}

/// The idempotency records, indexed by key.
#[derive(Clone, Default, Debug)]
pub(super) struct Idempotency {
    /// The records in log order. They are shared with a snapshot in progress.
    pub(super) records: VecDeque<Arc<Record>>,
    by_key: BTreeMap<Arc<str>, Arc<Record>>,
    /// The records whose outcomes contain values that a transaction has read.
    with_values: BTreeSet<RecordId>,
    /// The size of all records in a snapshot, in bytes.
    pub(super) bytes: u64,
    /// The [`Record::offset`] of the next record.
    next_offset: u64,
    pub(super) dropped: DroppedKeys,
    pub(super) limits: OutcomeLimits,
}

impl PartialEq for Idempotency {
    fn eq(&self, other: &Idempotency) -> bool {
        self.records == other.records
            && self.by_key == other.by_key
            && self.with_values == other.with_values
            && self.bytes == other.bytes
    }
}

impl Idempotency {
    pub(super) fn get(&self, key: &str) -> Option<&Record> {
        self.by_key.get(key).map(Arc::as_ref)
    }

    /// Adds the record of the newest entry. Returns whether its key is new; the caller must treat `false` as
    /// an error. `has_values`: see [`Applied::has_values`].
    #[must_use]
    pub(super) fn push(&mut self, record: Record, has_values: bool) -> bool {
        if has_values {
            self.with_values.insert(record.id());
        }
        let record = Arc::new(Record { offset: self.next_offset, ..record });
        self.next_offset += record.bytes();
        self.bytes += record.bytes();
        self.records.push_back(Arc::clone(&record));
        let replaced = self.by_key.insert(Arc::clone(&record.key), record);
        replaced.is_none()
    }

    /// Removes the record of a write that was undone, so that a retry is executed as a new write.
    pub(super) fn forget(&mut self, key: &str, revision: Index) {
        if let Some(position) = self.position(key, revision) {
            self.remove(position);
        }
    }

    /// Removes a record early, because a node is short of memory.
    pub(super) fn expire(&mut self, key: &str, revision: Index) {
        if let Some(position) = self.position(key, revision) {
            let record = self.remove(position);
            self.note_dropped(&record);
        }
    }

    /// Remembers the idempotency key of a record that is dropped early, so that its retry can be rejected. A
    /// command that has changed nothing is left out, because it may be executed again.
    fn note_dropped(&mut self, record: &Record) {
        if record.has_written {
            self.dropped.insert(&record.key, record.time);
        }
    }

    /// Takes over from `earlier`, the records that a snapshot has just replaced. Idempotency keys whose outcomes were
    /// dropped early stay known, and records that the snapshot lacks count as dropped too.
    pub(super) fn inherit(&mut self, earlier: Idempotency) {
        self.limits = earlier.limits;
        self.dropped = earlier.dropped;
        for record in earlier.records {
            if self.position(&record.key, record.revision).is_none() {
                self.note_dropped(&record);
            }
        }
    }

    fn position(&self, key: &str, revision: Index) -> Option<usize> {
        let first = self.records.partition_point(|record| record.revision < revision);
        let mut of_entry = self.records.range(first..).take_while(|record| record.revision == revision);
        let offset = of_entry.position(|record| *record.key == *key)?;
        Some(first + offset)
    }

    fn remove(&mut self, position: usize) -> Arc<Record> {
        let record = self.records.remove(position).expect("the position is that of a record");
        self.bytes -= record.bytes();
        self.by_key.remove(&record.key);
        self.with_values.remove(&record.id());
        record
    }

    /// Whether any stored outcome contains a value that a transaction has read.
    pub(super) fn has_values(&self) -> bool {
        !self.with_values.is_empty()
    }

    /// The first stored outcome after `last` that contains a value which a transaction has read.
    pub(super) fn next_with_values(&self, last: Option<&RecordId>) -> Option<(RecordId, Applied)> {
        let start = last.map_or(Bound::Unbounded, Bound::Excluded);
        let id = self.with_values.range::<RecordId, _>((start, Bound::Unbounded)).next()?;
        let (_, key) = id;
        Some((id.clone(), self.by_key[key].outcome.decoded()))
    }

    /// Replaces the outcome of a record by one that is not longer. A snapshot in progress keeps the old one.
    pub(super) fn replace_outcome(&mut self, id: &RecordId, outcome: &Applied) {
        let (revision, key) = id;
        let position = self.position(key, *revision).expect("the record exists");
        let old = &self.records[position];
        let new = Arc::new(Record { key: Arc::clone(key), outcome: StoredOutcome::of(outcome), ..**old });

        self.bytes = self.bytes - old.bytes() + new.bytes();
        self.by_key.insert(Arc::clone(key), Arc::clone(&new));
        self.records[position] = new;
        if !outcome.has_values() {
            self.with_values.remove(id);
        }
    }

    /// Evicts the oldest records until all limits are met at `now`.
    pub(super) fn evict(&mut self, now: LogicalTime) {
        self.dropped.expire(now);
        while self.records.front().is_some_and(|oldest| now - oldest.time > IDEMPOTENCY_MS_MIN) {
            self.remove(0);
        }
        while self.is_over_limit() {
            let oldest = self.remove(0);
            self.note_dropped(&oldest);
        }
    }

    /// Whether the records exceed the limit on count or size.
    pub(super) fn is_over_limit(&self) -> bool {
        self.exceeds_limit(self.records.len(), self.bytes)
    }

    /// Whether adding `count` records of `bytes` in total could evict the record of `key`. That record may exist
    /// already, or be among the new ones. Records older than it are evicted first, so they are not counted.
    pub(super) fn may_evict(&self, key: &str, mut count: usize, mut bytes: u64) -> bool {
        if let Some(record) = self.get(key) {
            count += self.records.len() - self.records.partition_point(|other| other.offset < record.offset);
            // Some of the later records may be gone, or have become shorter.
            bytes += self.bytes.min(self.next_offset - record.offset);
        }
        self.exceeds_limit(count, bytes)
    }

    fn exceeds_limit(&self, count: usize, bytes: u64) -> bool {
        count > self.limits.records_max || bytes > IDEMPOTENCY_BYTES_MAX as u64
    }
}

/// A hash of the encoded command, which detects an idempotency key that is reused for a different command.
/// The `bytes_max` of an append is left out: it is a setting of the node that received the request, and may
/// differ on a retry. So may the time that a write waits in a queue.
pub(super) fn fingerprint(command: &mut Command) -> u64 {
    if let Command::Acquire(acquisition) = command
        && acquisition.wait_ms.is_some()
    {
        return fingerprint(&mut Command::without_wait((**acquisition).clone()));
    }

    let mut limit = 0;
    if let Command::Append { bytes_max, .. } = command {
        limit = *bytes_max;
        *bytes_max = 0;
    }
    let mut hash = StateHash::new();
    hash.packed(command);
    if let Command::Append { bytes_max, .. } = command {
        *bytes_max = limit;
    }
    hash.get()
}

/// Encodes an outcome as MessagePack.
pub(crate) fn encode_outcome(outcome: &Applied) -> Box<[u8]> {
    let bytes = pack(outcome);
    assert!(bytes.len() <= IDEMPOTENT_OUTCOME_BYTES_MAX, "longer outcomes were refused earlier");
    bytes.into()
}

/// Decodes an outcome. Returns `None` if the bytes are invalid, or if the outcome is of a kind that is never
/// stored.
pub(crate) fn decode_outcome(bytes: &[u8]) -> Option<Applied> {
    let outcome: Applied = unpack_compact(bytes).ok()??;
    let is_storable =
        !matches!(outcome, Applied::Retry { .. } | Applied::KeyReused | Applied::Skipped | Applied::Waiting);
    if is_storable { Some(outcome) } else { None }
}
