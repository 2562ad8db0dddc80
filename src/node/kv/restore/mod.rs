//! Loads the state machine from a snapshot incrementally, as the bytes are read from disk.
//!
//! Everything is validated, so the result is always a valid state. Memory is allocated only for data that is
//! present, never on the basis of a length field alone.

mod parts;

use thiserror::Error;

use crate::common::util::bytes::u64_at;
use crate::node::kv::command::ensure;
use crate::node::kv::item::Item;
use crate::node::kv::snapshot::format::{
    Header, TRAILER_BYTES, VERSION, VERSION_COUNT_BYTES, VERSION_WITH_TOKENS, hash_record,
};
use crate::node::kv::snapshot::item_format::hash_item;
use crate::node::kv::snapshot::sections::decode_sections;
use crate::node::kv::snapshot::state_hash::StateHash;
use crate::node::kv::store::Store;
use crate::node::kv::tokens::Tokens;
use crate::node::kv::version::Before;
use crate::node::kv::versions::format::hash_version;
use crate::node::raft::types::Index;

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
    #[error("its tokens, its waiters or the settings of its history are invalid")]
    Sections,
    /// An idempotency record is invalid: its position, from 1, and the reason.
    #[error("its idempotency record number {0} {1}")]
    Record(u64, &'static str),
    /// A version of a key is invalid: its position, from 1, and the reason.
    #[error("its history's entry number {0} {1}")]
    KeyVersion(u64, &'static str),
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
    pub(super) bytes: u64,
    /// Received bytes. Those from `at` onwards are not parsed yet.
    buffer: Vec<u8>,
    at: usize,
    /// The number of bytes parsed so far.
    read: u64,
    /// The last read failed because its bytes have not all arrived yet.
    needs_more: bool,
    /// The header, and the hash of everything parsed so far. `None` until the header is parsed.
    header: Option<(Header, StateHash)>,
    pub(super) store: Store,
    /// The key of the last item. No key is empty.
    last_key: Box<str>,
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

    /// Parses at most `parts_max` records, versions and items from the bytes received, and returns how many it parsed.
    /// Long values that are unchanged from the earlier state `before` are shared with it.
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

    /// The approximate memory of what is loaded so far, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.store.total_memory_bytes()
    }

    /// Returns the state, after all bytes were parsed.
    ///
    /// # Errors
    /// When the snapshot is incomplete.
    pub fn finish(mut self) -> Result<Store, RestoreError> {
        ensure(self.is_complete, self.missing())?;
        let (header, _) = self.header.take().expect("a complete snapshot has a header");
        let Header { applied_index, logical_time, .. } = header;
        let due_queues = self.store.queues.names().cloned().collect();
        Ok(Store { applied_index, logical_time, due_queues, ..self.store })
    }

    fn missing(&self) -> RestoreError {
        let found = self.read + (self.buffer.len() - self.at) as u64;
        RestoreError::Length { expected: self.bytes, found }
    }

    /// Parses the next part: the header, a record, a version, an item or the trailer.
    fn read_next(&mut self, before: &Store) -> Result<(), RestoreError> {
        let Some((header, mut hash)) = self.header.clone() else { return self.load_start() };

        let records = self.store.idempotency.records.len() as u64;
        let versions = self.store.versions.count() as u64;
        let items = self.store.key_count();
        if records < header.records {
            self.load_record(&header, records + 1, &mut hash)?;
        } else if versions < header.versions {
            self.load_version(&header, versions + 1, before, &mut hash)?;
        } else if items < header.items {
            self.load_item(&header, items + 1, before, &mut hash)?;
        } else {
            ensure(self.store.versions.is_consistent(), RestoreError::Sections)?;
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
        let mut header = self.read_header()?;
        self.store.sessions = self.read_sessions(&header)?;
        if header.version == VERSION {
            let encoded = self.take_sections(&header, RestoreError::Sections)?;
            let (tokens, queues, versions) =
                decode_sections(encoded, header.applied_index).ok_or(RestoreError::Sections)?;
            self.store.quotas.follow(&tokens);
            self.store.tokens = tokens;
            self.store.queues = queues;
            self.store.versions = versions;
            header.versions = u64_at(self.take(VERSION_COUNT_BYTES)?, 0);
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
        let (record, has_values) = self.read_record(header, broken)?;
        hash_record(hash, &record);

        let is_waiting = self.store.queues.with_idempotency_key(&record.key).is_some();
        let is_new = self.store.idempotency.push(record, has_values);
        ensure(is_new && !is_waiting, broken("has a duplicate key"))?;
        ensure(!self.store.idempotency.is_over_limit(), broken("exceeds the limit on stored outcomes"))
    }

    /// Loads the next version. `number` is its position, from 1.
    fn load_version(
        &mut self,
        header: &Header,
        number: u64,
        before: &Store,
        hash: &mut StateHash,
    ) -> Result<(), RestoreError> {
        let broken = |rule| RestoreError::KeyVersion(number, rule);
        let mut version = self.read_version(header, broken)?;
        hash_version(hash, &version);

        if let Before::Kept(item) = &mut version.before {
            share_value(item, before.item_at(&version.key, item.revision, Index(0)));
        }
        let fits = self.store.versions.load(&version);
        ensure(fits, broken("is out of order, or exceeds a limit"))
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
        ensure(self.last_key < key, broken("is out of order"))?;
        hash_item(hash, &key, &item);

        share_value(&mut item, before.get(&key));
        self.store.items.put(&key, &item);
        self.last_key = key;
        Ok(())
    }

    /// Consumes the next `len` bytes.
    pub(super) fn take(&mut self, len: usize) -> Result<&[u8], RestoreError> {
        self.needs_more = self.buffer.len() - self.at < len;
        if self.needs_more {
            return Err(self.missing());
        }
        self.at += len;
        self.read += len as u64;
        Ok(&self.buffer[self.at - len..self.at])
    }
}

/// Lets a loaded item use the memory of an equal value in the earlier state.
fn share_value(item: &mut Item, old: Option<Item>) {
    if let Some(old) = old
        && old.value == item.value
    {
        item.value = old.value;
    }
}
