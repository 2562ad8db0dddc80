//! Parses and validates each part of a snapshot that is being loaded.

use std::sync::Arc;

use crate::common::limits::{
    CONTENT_TYPE_BYTES_MAX, COUNTER_MAX, IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_MS_MIN,
    IDEMPOTENT_OUTCOME_BYTES_MAX, KEY_BYTES_MAX, LEASE_HORIZON_MS, TTL_MS_MAX, VALUE_BYTES_MAX,
};
use crate::common::util::bytes::{u16_at, u32_at, u64_at};
use crate::common::util::fair_queue::ClientId;
use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::{ATTRIBUTION_HEADER_BYTES, Attribution, SharedWriters};
use crate::node::kv::command::ensure;
use crate::node::kv::idempotency::{RECORD_HEADER_BYTES, Record, StoredOutcome, decode_outcome};
use crate::node::kv::item::{ITEM_HEADER_BYTES, Item, LEASE_BYTES, Lease};
use crate::node::kv::restore::{Restore, RestoreError};
use crate::node::kv::session::{Sessions, WriteId};
use crate::node::kv::snapshot::format::{
    HEADER_BYTES, Header, MAGIC, SECTIONS_HEADER_BYTES, SESSION_BYTES, TRAILER_BYTES, VERSION,
    VERSION_WITH_TOKENS, VERSION_WITHOUT_TOKENS,
};
use crate::node::kv::snapshot::item_format::{HAS_ATTRIBUTION, HAS_LEASE, NO_TYPE};
use crate::node::kv::version::{After, Before, Position, Version};
use crate::node::kv::versions::format::VERSION_HEADER_BYTES;
use crate::node::raft::types::{Incarnation, Index, NodeId};

impl Restore {
    pub(super) fn read_header(&mut self) -> Result<Header, RestoreError> {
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
            // The number follows the sections.
            versions: 0,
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
    pub(super) fn take_sections(
        &mut self,
        header: &Header,
        error: RestoreError,
    ) -> Result<&[u8], RestoreError> {
        let numbers = self.take(SECTIONS_HEADER_BYTES)?;
        let length = u64_at(numbers, 0);
        ensure(length < header.bytes, error)?;
        let length = usize::try_from(length).map_err(|_| error)?;
        self.take(length)
    }

    pub(super) fn read_sessions(&mut self, header: &Header) -> Result<Sessions, RestoreError> {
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

    /// Parses an idempotency record. Also returns whether its outcome contains values of keys.
    pub(super) fn read_record(
        &mut self,
        header: &Header,
        broken: impl Fn(&'static str) -> RestoreError,
    ) -> Result<(Record, bool), RestoreError> {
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
        let decoded = decode_outcome(outcome).ok_or(broken("has an invalid outcome"))?;

        let record = Record {
            client: ClientId::default(),
            has_written: decoded.has_written(),
            offset: 0,
            key: key.into(),
            fingerprint,
            time,
            revision,
            outcome: StoredOutcome::Encoded(outcome.into()),
        };
        Ok((record, decoded.has_values()))
    }

    pub(super) fn read_item(
        &mut self,
        header: &Header,
        broken: impl Fn(&'static str) -> RestoreError,
    ) -> Result<(Box<str>, Item), RestoreError> {
        let numbers = self.take(ITEM_HEADER_BYTES)?;
        let revision = Index(u64_at(numbers, 0));
        let end = u64_at(numbers, 8);
        let known_flags = if header.version == VERSION { HAS_LEASE | HAS_ATTRIBUTION } else { 0 };
        let flags = u16_at(numbers, 16) & known_flags;
        let key_len = usize::from(u16_at(numbers, 16) ^ flags);
        let type_len = u16_at(numbers, 18);
        let value_len = u32_at(numbers, 20) as usize;
        let has_type = type_len != NO_TYPE;
        let type_len = if has_type { usize::from(type_len) } else { 0 };

        let has_valid_revision = revision > Index(0) && revision <= header.applied_index;
        ensure(has_valid_revision, broken("has an invalid revision"))?;
        let lease = if flags & HAS_LEASE != 0 { Some(self.read_lease(header, &broken)?) } else { None };
        let attribution =
            if flags & HAS_ATTRIBUTION != 0 { Some(self.read_attribution(&broken)?) } else { None };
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
        Ok((key.into(), Item { value: value.into(), content_type, revision, expires_at, lease, attribution }))
    }

    fn read_attribution(
        &mut self,
        broken: impl Fn(&'static str) -> RestoreError,
    ) -> Result<Attribution, RestoreError> {
        let writer_len = usize::from(self.take(1)?[0]);
        let rest = self.take(ATTRIBUTION_HEADER_BYTES - 1 + writer_len)?;
        let attribution = Attribution::decode(rest, &SharedWriters::default())
            .ok_or(broken("has an invalid writer or time"))?;
        Ok(self.store.shared_writers.share(attribution))
    }

    pub(super) fn read_version(
        &mut self,
        header: &Header,
        broken: impl Fn(&'static str) -> RestoreError,
    ) -> Result<Version, RestoreError> {
        let numbers = self.take(VERSION_HEADER_BYTES)?;
        let position = Position { revision: Index(u64_at(numbers, 0)), number: u32_at(numbers, 8) };
        let size = u32_at(numbers, 12);
        let replaced = Index(u64_at(numbers, 16));
        let key_len = u64_at(numbers, 24);

        let has_valid_revisions = replaced < position.revision && position.revision <= header.applied_index;
        ensure(has_valid_revisions, broken("has an invalid revision"))?;
        let after = After::decode(size);
        let has_level_6 = self.store.versions.level_6_since().is_some();
        let has_valid_size = match after {
            After::Deleted => true,
            After::Unchanged => key_len == 0,
            After::Value { bytes } => bytes as usize <= VALUE_BYTES_MAX,
            After::Expiring { bytes } => has_level_6 && bytes as usize <= VALUE_BYTES_MAX,
        };
        ensure(has_valid_size && key_len <= KEY_BYTES_MAX as u64, broken("has an invalid length"))?;
        let attribution = self.read_attribution(&broken)?;

        if key_len == 0 {
            let (key, item) = self.read_item(header, &broken)?;
            let is_repeat = after == After::Unchanged;
            let may_expire = has_level_6 && !is_repeat && item.lease.is_none();
            let has_valid_end = may_expire || item.expires_at.is_none();
            ensure(item.revision == replaced && has_valid_end, broken("has an invalid item"))?;
            ensure(!is_repeat || item.bytes() == 0, broken("repeats a value, and has one of its own"))?;
            return Ok(Version { key: key.into(), position, attribution, after, before: Before::Kept(item) });
        }

        let key = self.take(key_len as usize)?;
        let key = std::str::from_utf8(key).map_err(|_| broken("has a key that is not UTF-8"))?;
        let before = if replaced == Index(0) { Before::Absent } else { Before::NotKept(replaced) };
        Ok(Version { key: key.into(), position, attribution, after, before })
    }

    /// Reads the lease of an item. It is older than the item's revision if a write has kept it.
    fn read_lease(
        &mut self,
        header: &Header,
        broken: impl Fn(&'static str) -> RestoreError,
    ) -> Result<Arc<Lease>, RestoreError> {
        let numbers = self.take(LEASE_BYTES)?;
        let ttl_ms = u64_at(numbers, 0);
        let entry = Index(u64_at(numbers, 8));

        let has_valid_entry = entry > Index(0) && entry <= header.applied_index;
        ensure((1..=TTL_MS_MAX).contains(&ttl_ms) && has_valid_entry, broken("has an invalid lease"))?;
        Ok(Arc::new(Lease { ttl_ms, entry }))
    }
}
