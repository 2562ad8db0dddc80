//! For each key, a summary of each of its versions. The summaries are packed, because every write reads and
//! changes them.

use std::ops::Bound;

use arrayvec::ArrayVec;

use crate::common::limits::{KEY_BYTES_MAX, KEY_VERSIONS_MAX};
use crate::common::util::bytes::{u32_at, u64_at};
use crate::common::util::cache::Batch;
use crate::node::kv::packed::map::PackedMap;
use crate::node::kv::packed::page::{RECORD_BYTES_MAX, Record};
use crate::node::kv::version::{Position, Version, VersionKind};
use crate::node::raft::types::Index;

/// The maximum number of version summaries of one key. Two are allowed above `KEY_VERSIONS_MAX`: one for a write that
/// changed nothing, and one for a new version that is added just before the oldest is dropped.
const SUMMARIES_MAX: usize = KEY_VERSIONS_MAX + 2;
const SUMMARY_BYTES: usize = 17;

const _: () = assert!(KEY_BYTES_MAX + SUMMARIES_MAX * SUMMARY_BYTES <= RECORD_BYTES_MAX);

/// The summaries of one key, oldest first.
pub(super) type Summaries = ArrayVec<Summary, SUMMARIES_MAX>;

/// The facts about a version that decide which version is dropped next.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Summary {
    pub(super) position: Position,
    pub(super) cost: u32,
    pub(super) kind: VersionKind,
}

/// The keys that have versions.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct VersionIndex(PackedMap);

impl Summary {
    #[inline(always)]
    pub(super) fn of(version: &Version) -> Summary {
        let cost = u32::try_from(version.cost()).expect("values are short enough");
        Summary { position: version.position, cost, kind: version.kind() }
    }

    fn encode(&self) -> [u8; SUMMARY_BYTES] {
        let mut bytes = [0; SUMMARY_BYTES];
        bytes[..8].copy_from_slice(&self.position.revision.0.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.position.number.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.cost.to_le_bytes());
        bytes[16] = self.kind as u8;
        bytes
    }

    fn decode(bytes: &[u8; SUMMARY_BYTES]) -> Summary {
        let position = Position { revision: Index(u64_at(bytes, 0)), number: u32_at(bytes, 8) };
        let kind = match bytes[16] {
            0 => VersionKind::Creation,
            1 => VersionKind::Replacement,
            _ => VersionKind::Repeat,
        };
        Summary { position, cost: u32_at(bytes, 12), kind }
    }
}

/// The position of a key's repeat, the version of a write that changed nothing, if it has one.
pub(super) fn repeat_in(summaries: &[Summary]) -> Option<Position> {
    let newest = summaries.last()?;
    if newest.kind == VersionKind::Repeat { Some(newest.position) } else { None }
}

fn decode_all(record: Option<Record<'_>>, summaries: &mut Summaries) {
    let Some(record) = record else { return };
    let (encoded, _) = record.body.as_chunks();
    summaries.extend(encoded.iter().map(Summary::decode));
}

impl VersionIndex {
    pub(super) fn get(&self, key: &str) -> Summaries {
        let mut summaries = Summaries::new();
        decode_all(self.0.get(key.as_bytes()), &mut summaries);
        summaries
    }

    /// The keys from `first` on, in order, with their summaries.
    pub(super) fn iter_from<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, Summaries)> + use<'a> {
        self.0.iter_from(Bound::Included(first.as_bytes())).map(|record| {
            let key = std::str::from_utf8(record.key).expect("keys are inserted as text");
            let mut summaries = Summaries::new();
            decode_all(Some(record), &mut summaries);
            (key, summaries)
        })
    }

    pub(super) fn count_with_prefix(&self, prefix: &str) -> usize {
        self.0.count_with_prefix(prefix.as_bytes())
    }

    /// Loads the summaries of these keys into the CPU cache. Returns the position of each one's oldest
    /// version, apart from creations.
    pub(super) fn prefetch(&self, keys: &Batch<&[u8]>) -> Batch<Position> {
        let mut positions = Batch::new();
        for record in self.0.prefetch(keys) {
            let (encoded, _) = record.body.as_chunks();
            let mut summaries = encoded.iter().map(Summary::decode);
            if let Some(oldest) = summaries.find(|summary| summary.kind != VersionKind::Creation) {
                positions.push(oldest.position);
            }
        }
        positions
    }

    /// Lets `change` edit the summaries of a key.
    pub(super) fn update(&mut self, key: &[u8], change: impl FnOnce(&mut Summaries)) {
        let slot = self.0.slot(key);
        let mut summaries = Summaries::new();
        decode_all(slot.get(), &mut summaries);
        change(&mut summaries);
        if summaries.is_empty() {
            return slot.clear();
        }

        let mut encoded = ArrayVec::<_, SUMMARIES_MAX>::new();
        encoded.extend(summaries.iter().map(Summary::encode));
        slot.set(Record { key, body: encoded.as_flattened(), attachment: None });
    }
}
