//! For each key, a summary of each of its versions. The summaries stay packed, because every write reads and
//! changes them.

use std::ops::Bound;

use arrayvec::ArrayVec;

use crate::common::limits::{
    CONTENT_TYPE_BYTES_MAX, KEY_BYTES_MAX, KEY_VERSIONS_MAX, VALUE_BYTES_MAX, VERSION_OVERHEAD_BYTES,
    VERSIONS_BYTES_MAX,
};
use crate::common::util::bytes::{u32_at, u64_at};
use crate::node::kv::packed::map::PackedMap;
use crate::node::kv::packed::page::{RECORD_BYTES_MAX, Record};
use crate::node::kv::version::{Position, Version, VersionKind};
use crate::node::raft::types::Index;

/// The maximum number of version summaries of one key. Two are allowed above `KEY_VERSIONS_MAX`: one for a write that
/// changed nothing, and one for a new version that is added just before the oldest is dropped.
const SUMMARIES_MAX: usize = KEY_VERSIONS_MAX + 2;
/// The size of a packed summary: 8 bytes for the revision, 3 for the number, and 6 for cost, kind and account.
const SUMMARY_BYTES: usize = 17;
/// The highest number of a position. An entry adds no further versions once its own fill the history.
pub(super) const NUMBER_MAX: u32 = (1 << 24) - 1;
const COST_BITS: u32 = 25;
const KIND_BITS: u32 = 2;
const ACCOUNT_BITS: u32 = 21;

const _: () = {
    assert!(KEY_BYTES_MAX + SUMMARIES_MAX * SUMMARY_BYTES <= RECORD_BYTES_MAX);
    assert!(VALUE_BYTES_MAX + CONTENT_TYPE_BYTES_MAX + 4 * KEY_BYTES_MAX < 1 << COST_BITS);
    assert!(
        2 * VERSIONS_BYTES_MAX / VERSION_OVERHEAD_BYTES < 1 << ACCOUNT_BITS,
        "each account has a version"
    );
};

/// The number of a writer's account. Numbers differ between nodes, so no decision may depend on them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct AccountId(pub(super) u32);

type PackedSummary = [u8; SUMMARY_BYTES];

/// The summaries of one key, oldest first.
#[derive(Default)]
pub(super) struct Summaries(ArrayVec<PackedSummary, SUMMARIES_MAX>);

/// The facts about a version that decide which version is dropped next.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Summary {
    pub(super) position: Position,
    pub(super) cost: u32,
    pub(super) kind: VersionKind,
    pub(super) account: AccountId,
}

/// The keys that have versions.
#[derive(Clone, Debug, Default)]
pub(super) struct VersionIndex(PackedMap);

impl Summary {
    #[inline(always)]
    pub(super) fn of(version: &Version, account: AccountId) -> Summary {
        let cost = u32::try_from(version.cost()).expect("values are short enough");
        Summary { position: version.position, cost, kind: version.kind(), account }
    }

    fn encode(&self) -> PackedSummary {
        let account_and_kind = u64::from(self.account.0) << KIND_BITS | self.kind as u64;
        let details = account_and_kind << COST_BITS | u64::from(self.cost);
        let mut bytes = [0; SUMMARY_BYTES];
        bytes[..8].copy_from_slice(&self.position.revision.0.to_le_bytes());
        bytes[8..11].copy_from_slice(&self.position.number.to_le_bytes()[..3]);
        bytes[11..].copy_from_slice(&details.to_le_bytes()[..6]);
        bytes
    }

    #[inline(always)]
    fn decode(bytes: &PackedSummary) -> Summary {
        let position = Position { revision: Index(u64_at(bytes, 0)), number: u32_at(bytes, 8) & NUMBER_MAX };
        let details = u64_at(bytes, 9) >> 16;
        let account_and_kind = (details >> COST_BITS) as u32;
        let kind = match account_and_kind % (1 << KIND_BITS) {
            0 => VersionKind::Creation,
            1 => VersionKind::Replacement,
            _ => VersionKind::Repeat,
        };
        let account = AccountId(account_and_kind >> KIND_BITS);
        Summary { position, cost: details as u32 % (1 << COST_BITS), kind, account }
    }
}

impl Summaries {
    fn load(&mut self, record: Option<Record<'_>>) {
        let Some(record) = record else { return };
        let (packed, _) = record.body.as_chunks();
        self.0.try_extend_from_slice(packed).expect("a record has no more");
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn get(&self, row: usize) -> Summary {
        Summary::decode(&self.0[row])
    }

    pub(super) fn last(&self) -> Option<Summary> {
        self.0.last().map(Summary::decode)
    }

    pub(super) fn row_of(&self, position: Position) -> Option<usize> {
        self.0.iter().position(|packed| Summary::decode(packed).position == position)
    }

    /// The versions that have overwritten or deleted the key.
    pub(super) fn replacements(&self) -> impl DoubleEndedIterator<Item = Summary> {
        self.0.iter().map(Summary::decode).filter(|summary| summary.kind == VersionKind::Replacement)
    }

    pub(super) fn into_positions(self) -> impl DoubleEndedIterator<Item = Position> {
        self.0.into_iter().map(|packed| Summary::decode(&packed).position)
    }

    /// The position of the key's repeat, the version of a write that changed nothing, if it has one.
    pub(super) fn repeat(&self) -> Option<Position> {
        let newest = self.last()?;
        if newest.kind == VersionKind::Repeat { Some(newest.position) } else { None }
    }

    pub(super) fn push(&mut self, summary: Summary) {
        self.0.push(summary.encode());
    }

    pub(super) fn set(&mut self, row: usize, summary: Summary) {
        self.0[row] = summary.encode();
    }

    pub(super) fn remove(&mut self, row: usize) {
        self.0.remove(row);
    }
}

impl VersionIndex {
    pub(super) fn get(&self, key: &str) -> Summaries {
        let mut summaries = Summaries::default();
        summaries.load(self.0.get(key.as_bytes()));
        summaries
    }

    /// The keys from `first` on, in order, with their summaries.
    pub(super) fn iter_from<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, Summaries)> + use<'a> {
        self.0.iter_from(Bound::Included(first.as_bytes())).map(|record| {
            let key = std::str::from_utf8(record.key).expect("keys are inserted as text");
            let mut summaries = Summaries::default();
            summaries.load(Some(record));
            (key, summaries)
        })
    }

    pub(super) fn count_with_prefix(&self, prefix: &str) -> usize {
        self.0.count_with_prefix(prefix.as_bytes())
    }

    /// Lets `change` edit the summaries of a key.
    pub(super) fn update(&mut self, key: &[u8], change: impl FnOnce(&mut Summaries)) {
        let slot = self.0.slot(key);
        let mut summaries = Summaries::default();
        summaries.load(slot.get());
        change(&mut summaries);
        if summaries.0.is_empty() {
            return slot.clear();
        }
        slot.set(Record { key, body: summaries.0.as_flattened(), attachment: None });
    }

    /// Each summary with its key, and without the number of its account.
    fn comparable(&self) -> impl Iterator<Item = (&str, Summary)> {
        self.iter_from("").flat_map(|(key, summaries)| {
            let decoded = summaries.0.into_iter().map(|packed| Summary::decode(&packed));
            decoded.map(move |summary| (key, Summary { account: AccountId(0), ..summary }))
        })
    }
}

/// Equality ignores the numbers of accounts, which differ between nodes.
impl PartialEq for VersionIndex {
    fn eq(&self, other: &VersionIndex) -> bool {
        self.comparable().eq(other.comparable())
    }
}
