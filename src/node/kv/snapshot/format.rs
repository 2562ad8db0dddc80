//! The snapshot format of the state machine, with encoders for its parts.
//!
//! ```text
//!  0        8         12         16              24      32      40             48        56
//!  | magic  | version | sessions | applied index | items | bytes | logical time | records |   header
//!  | origin | incarnation | seq |                                             one per session, by origin
//!  | length | sections |                                                      not in version 3
//!  | versions |                                                               only in version 5
//!  | revision | time | fingerprint | key len | outcome len | key | outcome |  one per record, by revision
//!  | see versions/format.rs |                                                 one per version, oldest first
//!  | see item_format.rs |                                                     one per item, by key
//!  | state hash |                                                             trailer
//! ```
//!
//! - Numbers are little-endian and have 64 bits, with these exceptions: 32 bits for `version`, `sessions`
//!   and `outcome len`; 8 bits for `key len`.
//! - `bytes` is the length of the whole snapshot.
//! - `sections` has `length` bytes: see `sections.rs`. In version 4, it is only the content of the tokens'
//!   section.
//! - A state is written in the lowest version that can hold it, because older nodes may have to read it:
//!   3 at format level 1, 4 with tokens, and 5 with leases, attributions or any other section.
//! - A record belongs to a write with an idempotency key. Its outcome is MessagePack.
//!
//! The bytes depend only on the state, so snapshots that different nodes take at the same entry are
//! identical.

use crate::common::limits::{IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENT_OUTCOME_BYTES_MAX};
use crate::common::util::time::LogicalTime;
use crate::node::kv::idempotency::Record;
use crate::node::kv::session::Sessions;
use crate::node::kv::snapshot::item_format::encode_numbers;
use crate::node::kv::snapshot::sections::{Section, Sections};
use crate::node::kv::snapshot::state_hash::StateHash;
use crate::node::raft::types::Index;

pub(in crate::node::kv) const MAGIC: [u8; 8] = *b"KEVAKEYS";
pub(in crate::node::kv) const VERSION: u32 = 5;
pub(in crate::node::kv) const VERSION_WITH_TOKENS: u32 = 4;
pub(in crate::node::kv) const VERSION_WITHOUT_TOKENS: u32 = 3;
pub(in crate::node::kv) const SECTIONS_HEADER_BYTES: usize = 8;
pub(in crate::node::kv) const VERSION_COUNT_BYTES: usize = 8;
pub(in crate::node::kv) const HEADER_BYTES: usize = 56;
pub(in crate::node::kv) const SESSION_BYTES: usize = 24;
pub(in crate::node::kv) const TRAILER_BYTES: usize = 8;

const _: () = assert!(IDEMPOTENCY_KEY_BYTES_MAX <= u8::MAX as usize);
const _: () = assert!(IDEMPOTENT_OUTCOME_BYTES_MAX <= u32::MAX as usize);

/// The header of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node::kv) struct Header {
    pub(in crate::node::kv) version: u32,
    pub(in crate::node::kv) applied_index: Index,
    pub(in crate::node::kv) logical_time: LogicalTime,
    pub(in crate::node::kv) sessions: u32,
    pub(in crate::node::kv) records: u64,
    /// The number of versions of keys.
    pub(in crate::node::kv) versions: u64,
    pub(in crate::node::kv) items: u64,
    /// The length of the snapshot, including header and trailer.
    pub(in crate::node::kv) bytes: u64,
}

/// The lowest version that can hold a state. `has_new_items`: an item has a lease or an attribution.
pub(in crate::node::kv) fn version_for(sections: Sections<'_>, has_new_items: bool) -> u32 {
    let has_versions = sections.versions.count() > 0;
    if has_new_items || has_versions || sections.used().any(|section| section != Section::Tokens) {
        VERSION
    } else if sections.used().next().is_some() {
        VERSION_WITH_TOKENS
    } else {
        VERSION_WITHOUT_TOKENS
    }
}

impl Header {
    /// Encodes the header, the sessions and the sections.
    pub(in crate::node::kv) fn encode(&self, sessions: &Sessions, sections: Sections<'_>) -> Vec<u8> {
        let numbers = [
            u64::from_le_bytes(MAGIC),
            u64::from(self.version) | u64::from(self.sessions) << 32,
            self.applied_index.0,
            self.items,
            self.bytes,
            self.logical_time.0,
            self.records,
        ];

        let mut out = Vec::new();
        encode_numbers(numbers, &mut out);
        encode_numbers(sessions.numbers(), &mut out);
        if let Some(encoded) = self.encode_sections(sections) {
            encode_numbers([encoded.len() as u64], &mut out);
            out.extend_from_slice(&encoded);
        }
        if self.version == VERSION {
            encode_numbers([self.versions], &mut out);
        }
        out
    }

    /// Starts the state hash with the header, the sessions and the sections.
    pub(in crate::node::kv) fn hash(&self, sessions: &Sessions, sections: Sections<'_>) -> StateHash {
        let numbers =
            [self.applied_index.0, self.logical_time.0, self.sessions.into(), self.records, self.items];
        let mut hash = StateHash::new();
        hash.numbers(numbers);
        hash.numbers(sessions.numbers());

        if let Some(encoded) = self.encode_sections(sections) {
            hash.number(encoded.len() as u64);
            hash.bytes(&encoded);
        }
        if self.version == VERSION {
            hash.number(self.versions);
        }
        hash
    }

    fn encode_sections(&self, sections: Sections<'_>) -> Option<Vec<u8>> {
        match self.version {
            VERSION => Some(sections.encode()),
            VERSION_WITH_TOKENS => Some(sections.tokens.encode()),
            _ => None,
        }
    }
}

/// The size of the header, the sessions, the sections and the trailer, in bytes.
pub(in crate::node::kv) fn frame_bytes(version: u32, sessions: &Sessions, sections: Sections<'_>) -> u64 {
    let sections_bytes = match version {
        VERSION => SECTIONS_HEADER_BYTES + sections.encoded_len() + VERSION_COUNT_BYTES,
        VERSION_WITH_TOKENS => SECTIONS_HEADER_BYTES + sections.tokens.encoded_len(),
        _ => 0,
    };
    (HEADER_BYTES + SESSION_BYTES * sessions.count() + sections_bytes + TRAILER_BYTES) as u64
}

pub(in crate::node::kv) fn encode_record(record: &Record, out: &mut Vec<u8>) {
    encode_numbers([record.revision.0, record.time.0, record.fingerprint], out);
    let key_len = u8::try_from(record.key.len()).expect("idempotency keys are short enough");
    out.push(key_len);
    let outcome_len = u32::try_from(record.outcome.encoded_len()).expect("outcomes are short enough");
    out.extend_from_slice(&outcome_len.to_le_bytes());
    out.extend_from_slice(record.key.as_bytes());
    out.extend_from_slice(&record.outcome.encoded());
}

/// Adds a record to the hash. Records must be added in log order.
pub(in crate::node::kv) fn hash_record(hash: &mut StateHash, record: &Record) {
    let lengths = record.key.len() as u64 | (record.outcome.encoded_len() as u64) << 32;
    hash.numbers([record.revision.0, record.time.0, record.fingerprint, lengths]);
    hash.bytes(record.key.as_bytes());
    hash.bytes(&record.outcome.encoded());
}
