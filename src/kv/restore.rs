//! Loads the state machine from a snapshot incrementally, as the bytes are read from disk.
//!
//! Everything is validated, so the result is always a valid state. Memory is allocated only for data that is
//! present, never on the basis of a length field alone.

use std::sync::Arc;

use thiserror::Error;

use crate::kv::command::ensure;
use crate::kv::idempotency::{RECORD_HEADER_BYTES, Record, StoredOutcome, decode_outcome};
use crate::kv::items::{ITEM_HEADER_BYTES, Item, LEASE_BYTES, Lease};
use crate::kv::sections::decode_sections;
use crate::kv::session::{Sessions, WriteId};
use crate::kv::snapshot::{
    HAS_LEASE, HEADER_BYTES, Header, MAGIC, NO_TYPE, SECTIONS_HEADER_BYTES, SESSION_BYTES, TRAILER_BYTES,
    VERSION, VERSION_WITH_TOKENS, VERSION_WITHOUT_TOKENS, hash_item, hash_record,
};
use crate::kv::state_hash::StateHash;
use crate::kv::store::Store;
use crate::kv::tokens::Tokens;
use crate::limits::{
    CONTENT_TYPE_BYTES_MAX, COUNTER_MAX, IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_MS_MIN,
    IDEMPOTENT_OUTCOME_BYTES_MAX, KEY_BYTES_MAX, LEASE_HORIZON_MS, TTL_MS_MAX, VALUE_BYTES_MAX,
};
use crate::raft::types::{Incarnation, Index, NodeId};
use crate::util::bytes::{u16_at, u32_at, u64_at};
use crate::util::time::LogicalTime;

/// Why a snapshot cannot be loaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum RestoreError {
    /// The magic bytes are missing.
    #[error("it does not start with a snapshot header")]
    NoSnapshot,
    /// Written by a newer Keva.
    #[error("it has version {0}, but this Keva supports version {VERSION}")]
    Version(u32),
    /// The numbers in the header contradict each other or the length of the snapshot.
    #[error("the numbers in its header contradict one another")]
    Header,
    /// The snapshot is too short or too long.
    #[error("it should have {expected} bytes and has {found}")]
    Length {
        /// The expected length, in bytes.
        expected: u64,
        /// The actual length, in bytes.
        found: u64,
    },
    /// The session at this position, from 1, is invalid.
    #[error("its session number {0} is invalid")]
    Session(u32),
    /// The tokens are invalid.
    #[error("its tokens are invalid")]
    Tokens,
    /// A section is invalid.
    #[error("its tokens or its waiters are invalid")]
    Sections,
    /// An idempotency record is invalid: its position, from 1, and the reason.
    #[error("its idempotency record number {0} {1}")]
    Record(u64, &'static str),
    /// An item is invalid: its position, from 1, and the reason.
    #[error("its item number {0} {1}")]
    Item(u64, &'static str),
    /// The content does not match the hash in the trailer.
    #[error("its content does not match its hash")]
    Hash,
}

/// A snapshot that is being loaded.
#[derive(Debug, Default)]
pub struct Restore {
    /// The expected length of the snapshot, in bytes.
    bytes: u64,
    /// Received bytes. Those from `at` onwards are not parsed yet.
    buffer: Vec<u8>,
    at: usize,
    /// The number of bytes parsed so far.
    read: u64,
    /// The last read failed because its bytes have not all arrived yet.
    needs_more: bool,
    /// Once it is parsed: the header, and the hash of everything parsed so far.
    header: Option<(Header, StateHash)>,
    store: Store,
    /// Parsed items that are not in `store` yet.
    items: Vec<(Box<str>, Item)>,
    is_complete: bool,
}

impl Store {
    /// Loads a complete snapshot.
    ///
    /// # Errors
    /// When the snapshot is invalid. Never panics, whatever the input.
    pub fn restore(bytes: &[u8]) -> Result<Store, RestoreError> {
        let mut restore = Restore::new(bytes.len() as u64);
        restore.push(bytes);
        restore.advance(&Store::default(), usize::MAX)?;
        restore.finish()
    }
}

impl Restore {
    /// Starts to load a snapshot that is `bytes` long.
    #[must_use]
    pub fn new(bytes: u64) -> Restore {
        Restore { bytes, ..Restore::default() }
    }

    /// Adds the next bytes of the snapshot.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..self.at);
        self.buffer.extend_from_slice(bytes);
        self.at = 0;
    }

    /// Parses at most `parts_max` records and items from the bytes received, and returns how many it parsed.
    /// Values that are unchanged from the earlier state `before` are shared with it, so two similar states
    /// need little more memory than one.
    ///
    /// # Errors
    /// When the snapshot is invalid. Never panics, whatever the input.
    pub fn advance(&mut self, before: &Store, parts_max: usize) -> Result<usize, RestoreError> {
        for parts in 0..parts_max {
            if self.is_complete {
                return Ok(parts);
            }

            let part_start = self.read;
            let result = self.read_next(before);
            if result.is_err() && self.needs_more {
                // The part is parsed again from its start when more bytes have arrived.
                let consumed = usize::try_from(self.read - part_start).expect("the bytes are in memory");
                self.at -= consumed;
                self.read = part_start;
                return Ok(parts);
            }
            result?;
        }
        Ok(parts_max)
    }

    /// Inserts the items parsed so far into the state. Without this, [`Restore::finish`] inserts them all at
    /// once, which is faster overall.
    pub fn build(&mut self) {
        let items = std::mem::take(&mut self.items);
        self.store.items.append(items);
    }

    /// Returns the state, after all bytes were parsed.
    ///
    /// # Errors
    /// When the snapshot is incomplete.
    pub fn finish(mut self) -> Result<Store, RestoreError> {
        ensure(self.is_complete, self.missing())?;
        let (header, _) = self.header.take().expect("a complete snapshot has a header");
        let Header { applied_index, logical_time, .. } = header;
        self.build();
        let due_lines = self.store.lines.names().cloned().collect();
        Ok(Store { applied_index, logical_time, due_lines, ..self.store })
    }

    fn missing(&self) -> RestoreError {
        let found = self.read + (self.buffer.len() - self.at) as u64;
        RestoreError::Length { expected: self.bytes, found }
    }

    /// Parses the next part: the header, a record, an item or the trailer.
    fn read_next(&mut self, before: &Store) -> Result<(), RestoreError> {
        let Some((header, mut hash)) = self.header.clone() else { return self.load_start() };

        let records = self.store.idempotency.records.len() as u64;
        let items = self.store.key_count() + self.items.len() as u64;
        if records < header.records {
            self.load_record(&header, records + 1, &mut hash)?;
        } else if items < header.items {
            self.load_item(&header, items + 1, before, &mut hash)?;
        } else {
            let trailer = self.take(TRAILER_BYTES)?;
            let stored_hash = u64_at(trailer, 0);
            ensure(stored_hash == hash.get(), RestoreError::Hash)?;
            ensure(self.read == header.bytes, RestoreError::Header)?;
            self.is_complete = true;
        }

        self.header = Some((header, hash));
        Ok(())
    }

    /// Loads the header, the sessions and the sections.
    fn load_start(&mut self) -> Result<(), RestoreError> {
        let header = self.read_header()?;
        self.store.sessions = self.read_sessions(&header)?;
        if header.version == VERSION {
            let encoded = self.take_sections(&header, RestoreError::Sections)?;
            let (tokens, lines) =
                decode_sections(encoded, header.applied_index).ok_or(RestoreError::Sections)?;
            self.store.tokens = tokens;
            self.store.lines = lines;
        } else if header.version == VERSION_WITH_TOKENS {
            let encoded = self.take_sections(&header, RestoreError::Tokens)?;
            self.store.tokens = Tokens::decode(encoded, header.applied_index).ok_or(RestoreError::Tokens)?;
        }

        let hash = header.hash(&self.store.sessions, self.store.sections());
        self.header = Some((header, hash));
        Ok(())
    }

    /// Loads the next record. `number` is its position, from 1.
    fn load_record(
        &mut self,
        header: &Header,
        number: u64,
        hash: &mut StateHash,
    ) -> Result<(), RestoreError> {
        let broken = |rule| RestoreError::Record(number, rule);
        let record = self.read_record(header, broken)?;
        hash_record(hash, &record);

        let is_waiting = self.store.lines.with_idempotency_key(&record.key).is_some();
        let is_new = self.store.idempotency.push(record);
        ensure(is_new && !is_waiting, broken("has a duplicate key"))?;
        ensure(!self.store.idempotency.is_over_limit(), broken("exceeds the limit on stored outcomes"))
    }

    /// Loads the next item. `number` is its position, from 1.
    fn load_item(
        &mut self,
        header: &Header,
        number: u64,
        before: &Store,
        hash: &mut StateHash,
    ) -> Result<(), RestoreError> {
        let broken = |rule| RestoreError::Item(number, rule);
        let (key, mut item) = self.read_item(header, broken)?;
        let last_key: Option<&str> = match self.items.last() {
            Some((last_key, _)) => Some(last_key.as_ref()),
            None => self.store.items.last_key(),
        };
        if let Some(last_key) = last_key {
            ensure(*last_key < *key, broken("is out of order"))?;
        }
        hash_item(hash, &key, &item);

        if let Some(old) = before.get(&key)
            && old.value == item.value
        {
            item.value = Arc::clone(&old.value);
        }
        self.items.push((key, item));
        Ok(())
    }

    /// Consumes the next `len` bytes.
    fn take(&mut self, len: usize) -> Result<&[u8], RestoreError> {
        self.needs_more = self.buffer.len() - self.at < len;
        if self.needs_more {
            return Err(self.missing());
        }
        self.at += len;
        self.read += len as u64;
        Ok(&self.buffer[self.at - len..self.at])
    }

    fn read_header(&mut self) -> Result<Header, RestoreError> {
        let magic = self.take(MAGIC.len())?;
        ensure(magic == MAGIC, RestoreError::NoSnapshot)?;

        let numbers = self.take(HEADER_BYTES - MAGIC.len())?;
        let version = u32_at(numbers, 0);
        let header = Header {
            version,
            sessions: u32_at(numbers, 4),
            applied_index: Index(u64_at(numbers, 8)),
            items: u64_at(numbers, 16),
            bytes: u64_at(numbers, 24),
            logical_time: LogicalTime(u64_at(numbers, 32)),
            records: u64_at(numbers, 40),
        };

        // Version 1 differs from version 3 only in its version number. Nodes neither send nor keep it, but
        // `keva backup` reads it from old files.
        let is_known = [1, VERSION_WITHOUT_TOKENS, VERSION_WITH_TOKENS, VERSION].contains(&version);
        ensure(is_known, RestoreError::Version(version))?;
        let other_length = RestoreError::Length { expected: header.bytes, found: self.bytes };
        ensure(header.bytes == self.bytes, other_length)?;

        let bytes_min = (HEADER_BYTES + TRAILER_BYTES) as u128
            + u128::from(header.sessions) * SESSION_BYTES as u128
            + u128::from(header.records) * (RECORD_HEADER_BYTES + 2) as u128
            + u128::from(header.items) * (ITEM_HEADER_BYTES + 1) as u128;
        ensure(bytes_min <= u128::from(header.bytes), RestoreError::Header)?;
        ensure(header.applied_index.0 <= COUNTER_MAX, RestoreError::Header)?;
        ensure(header.logical_time.0 <= COUNTER_MAX, RestoreError::Header)?;
        Ok(header)
    }

    /// Consumes the length of the sections, and their bytes.
    fn take_sections(&mut self, header: &Header, error: RestoreError) -> Result<&[u8], RestoreError> {
        let numbers = self.take(SECTIONS_HEADER_BYTES)?;
        let length = u64_at(numbers, 0);
        ensure(length < header.bytes, error)?;
        let length = usize::try_from(length).map_err(|_| error)?;
        self.take(length)
    }

    fn read_sessions(&mut self, header: &Header) -> Result<Sessions, RestoreError> {
        let mut sessions = Sessions::default();
        let mut last_origin = NodeId(0);
        for number in 1..=header.sessions {
            let numbers = self.take(SESSION_BYTES)?;
            let origin = NodeId(u64_at(numbers, 0));
            let incarnation = Incarnation(u64_at(numbers, 8));
            let id = WriteId { origin, incarnation, seq: u64_at(numbers, 16) };
            let is_valid = (1..=COUNTER_MAX).contains(&incarnation.0) && id.seq > 0;
            let is_in_order = origin > last_origin;
            ensure(is_in_order && is_valid, RestoreError::Session(number))?;
            sessions.advance(id);
            last_origin = origin;
        }
        Ok(sessions)
    }

    fn read_record(
        &mut self,
        header: &Header,
        broken: impl Fn(&'static str) -> RestoreError,
    ) -> Result<Record, RestoreError> {
        let last = self.store.idempotency.records.back();
        let last_revision = last.map_or(Index(1), |last| last.revision);
        let last_time = last.map_or(LogicalTime(0), |last| last.time);

        let numbers = self.take(RECORD_HEADER_BYTES)?;
        let revision = Index(u64_at(numbers, 0));
        let time = LogicalTime(u64_at(numbers, 8));
        let fingerprint = u64_at(numbers, 16);
        let key_len = usize::from(numbers[24]);
        let outcome_len = u32_at(numbers, 25) as usize;
        let has_valid_lengths =
            (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key_len) && outcome_len <= IDEMPOTENT_OUTCOME_BYTES_MAX;
        ensure(has_valid_lengths, broken("has an invalid length"))?;

        let body = self.take(key_len + outcome_len)?;
        let (key, outcome) = body.split_at(key_len);
        let key = std::str::from_utf8(key).map_err(|_| broken("has a key that is not UTF-8"))?;

        // An entry has several records if it ends waits.
        let has_valid_revision = revision >= last_revision && revision <= header.applied_index;
        ensure(has_valid_revision, broken("has an invalid revision"))?;
        let is_too_old = header.logical_time - time > IDEMPOTENCY_MS_MIN;
        let is_in_order = time >= last_time && time <= header.logical_time;
        ensure(is_in_order && !is_too_old, broken("has an invalid time"))?;
        ensure(decode_outcome(outcome).is_some(), broken("has an invalid outcome"))?;

        Ok(Record {
            key: key.into(),
            fingerprint,
            time,
            revision,
            outcome: StoredOutcome::Encoded(outcome.into()),
        })
    }

    fn read_item(
        &mut self,
        header: &Header,
        broken: impl Fn(&'static str) -> RestoreError,
    ) -> Result<(Box<str>, Item), RestoreError> {
        let numbers = self.take(ITEM_HEADER_BYTES)?;
        let revision = Index(u64_at(numbers, 0));
        let end = u64_at(numbers, 8);
        let key_len = u16_at(numbers, 16);
        let has_lease = header.version == VERSION && key_len & HAS_LEASE != 0;
        let key_len = usize::from(if has_lease { key_len ^ HAS_LEASE } else { key_len });
        let type_len = u16_at(numbers, 18);
        let value_len = u32_at(numbers, 20) as usize;
        let has_type = type_len != NO_TYPE;
        let type_len = if has_type { usize::from(type_len) } else { 0 };

        let has_valid_revision = revision > Index(0) && revision <= header.applied_index;
        ensure(has_valid_revision, broken("has an invalid revision"))?;
        let lease = if has_lease { Some(self.read_lease(header, revision, &broken)?) } else { None };
        // The TTL was set no later than the snapshot's time.
        let valid_ends = match &lease {
            Some(lease) => 1..=header.logical_time.0 + lease.ttl_ms + LEASE_HORIZON_MS,
            None => 0..=header.logical_time.0 + TTL_MS_MAX,
        };
        ensure(valid_ends.contains(&end), broken("has an invalid expiry time"))?;
        let has_valid_lengths = (1..=KEY_BYTES_MAX).contains(&key_len)
            && type_len <= CONTENT_TYPE_BYTES_MAX
            && value_len <= VALUE_BYTES_MAX;
        ensure(has_valid_lengths, broken("has an invalid length"))?;

        let body = self.take(key_len + type_len + value_len)?;
        let (key, rest) = body.split_at(key_len);
        let (content_type, value) = rest.split_at(type_len);
        let key = std::str::from_utf8(key).map_err(|_| broken("has a key that is not UTF-8"))?;
        let content_type =
            std::str::from_utf8(content_type).map_err(|_| broken("has a type that is not UTF-8"))?;

        let content_type = if has_type { Some(Arc::from(content_type)) } else { None };
        let expires_at = if end > 0 { Some(LogicalTime(end)) } else { None };
        Ok((key.into(), Item { value: value.into(), content_type, revision, expires_at, lease }))
    }

    /// Reads the lease of an item that has this revision.
    fn read_lease(
        &mut self,
        header: &Header,
        revision: Index,
        broken: impl Fn(&'static str) -> RestoreError,
    ) -> Result<Arc<Lease>, RestoreError> {
        let numbers = self.take(LEASE_BYTES)?;
        let ttl_ms = u64_at(numbers, 0);
        let entry = Index(u64_at(numbers, 8));

        let has_valid_entry = entry > revision && entry <= header.applied_index;
        ensure((1..=TTL_MS_MAX).contains(&ttl_ms) && has_valid_entry, broken("has an invalid lease"))?;
        Ok(Arc::new(Lease { ttl_ms, entry }))
    }
}
