//! A chunk of a [`VersionList`](crate::node::kv::versions::list::VersionList): neighbouring versions in one allocation.
//!
//! A removed version leaves a hole, which nothing reads. Each version costs more of the budget than it needs
//! here, and the holes may take that difference. When they take more, the chunk is copied without them.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use crate::common::limits::VERSION_OVERHEAD_BYTES;
use crate::node::kv::version::{Position, Version, VersionKind};
use crate::node::kv::versions::format::{PackedVersion, encode_version};
use crate::node::kv::versions::index::AccountId;
use crate::node::kv::versions::stored::StoredVersion;
use crate::node::raft::types::Index;

/// The maximum number of bytes in a chunk. Removing a version copies at most so many.
pub(super) const CHUNK_BYTES_MAX: usize = 32 << 10;
/// The maximum number of versions in a chunk. Removing one moves the spans of the later ones.
const CHUNK_VERSIONS_MAX: usize = 512;
/// The maximum number of bytes in a value that is copied into a chunk. A longer value keeps its own allocation. If a
/// short value did so too, it could keep a mostly empty page of memory from being released.
const PACKED_VALUE_BYTES_MAX: usize = 4 << 10;
/// The maximum number of bytes in a version's two writer names (of the change and of the replaced item) for it to be
/// copied into a chunk. With longer names, the copy would need more memory than the version is charged for.
const PACKED_WRITERS_BYTES_MAX: usize = 112;
/// What a version needs in the indexes besides its key, in bytes.
const INDEX_BYTES: usize = 72;
/// What a version needs in the lists of its chunk, in bytes.
const ROW_BYTES: usize = size_of::<Span>() + size_of::<AccountId>();
/// The bytes of unused space that a chunk may have for each version that is stored outside its bytes.
const LONG_HOLE_BYTES: usize = 8;

/// A run of consecutive versions in one allocation, oldest first. A clone shares the bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct Chunk {
    bytes: Arc<Vec<u8>>,
    spans: Vec<Span>,
    /// The number of each version's account. A list of plain numbers is quick to search.
    accounts: Vec<u32>,
    /// The versions that are too long to be packed, in order. Their spans are empty.
    long: Vec<Arc<Version>>,
    /// How much of `bytes` is in use, without the gaps that removed versions have left.
    used_bytes: usize,
    /// What removed versions still take, in `bytes` and in the lists.
    hole_bytes: usize,
    hole_bytes_max: usize,
    /// How many versions of each kind there are.
    counts: [u16; VersionKind::COUNT],
    /// Decoded copies of the versions, for tests: see [`Chunk::unpacked`].
    unpacked: OnceLock<Vec<Version>>,
}

/// Where a version is in the bytes. A [`Position`] as one field would add padding.
#[derive(Clone, Copy, Debug)]
struct Span {
    revision: Index,
    number: u32,
    start: u16,
    end: u16,
}

impl Span {
    fn new(position: Position, range: Range<usize>) -> Span {
        let offset = |bytes| u16::try_from(bytes).expect("a chunk is short enough");
        let Position { revision, number } = position;
        Span { revision, number, start: offset(range.start), end: offset(range.end) }
    }

    fn position(self) -> Position {
        Position { revision: self.revision, number: self.number }
    }

    fn range(self) -> Range<usize> {
        usize::from(self.start)..usize::from(self.end)
    }
}

fn is_long(version: &Version) -> bool {
    let mut writers_bytes = version.attribution.writer.len();
    if let Some(item) = version.kept() {
        if item.value.len() > PACKED_VALUE_BYTES_MAX {
            return true;
        }
        writers_bytes += item.attribution.as_ref().map_or(0, |attribution| attribution.writer.len());
    }
    writers_bytes > PACKED_WRITERS_BYTES_MAX
}

/// How many unused bytes a chunk may keep on account of this version: the memory that the version is charged for, less
/// what it really needs.
#[inline(always)]
fn hole_bytes_allowed_by(version: StoredVersion<'_>) -> usize {
    let StoredVersion::Packed(packed) = version else { return LONG_HOLE_BYTES };
    VERSION_OVERHEAD_BYTES as usize - ROW_BYTES - INDEX_BYTES - packed.key_start()
}

impl Chunk {
    /// Merges neighbouring chunks into one, without the space of removed versions. The result must fit in a chunk.
    pub(super) fn joined(chunks: &[&Chunk]) -> Chunk {
        let used_bytes = chunks.iter().map(|chunk| chunk.used_bytes).sum();
        let mut bytes = Vec::with_capacity(used_bytes);
        let mut joined = Chunk { used_bytes, ..Chunk::default() };
        joined.spans.reserve_exact(chunks.iter().map(|chunk| chunk.len()).sum());
        joined.accounts.reserve_exact(joined.spans.capacity());
        for chunk in chunks {
            joined.accounts.extend_from_slice(&chunk.accounts);
            for span in &chunk.spans {
                let start = bytes.len();
                bytes.extend_from_slice(&chunk.bytes[span.range()]);
                joined.spans.push(Span::new(span.position(), start..bytes.len()));
            }
            joined.long.reserve_exact(chunk.long.len());
            joined.long.extend_from_slice(&chunk.long);
            joined.hole_bytes_max += chunk.hole_bytes_max;
            for (sum, count) in joined.counts.iter_mut().zip(chunk.counts) {
                *sum += count;
            }
        }
        joined.bytes = Arc::new(bytes);
        joined
    }

    pub(super) fn len(&self) -> usize {
        self.spans.len()
    }

    /// The first row from `start` on with a version of this account.
    pub(super) fn first_of_account(&self, start: usize, account: AccountId) -> Option<usize> {
        // Most chunks have none, and this search compares several numbers at once.
        if !self.accounts[start..].contains(&account.0) {
            return None;
        }
        (start..self.len()).find(|row| self.accounts[*row] == account.0)
    }

    /// The rows from `start` on with a version of this kind.
    pub(super) fn rows_of_kind(&self, start: usize, kind: VersionKind) -> impl Iterator<Item = usize> {
        let end = if self.counts[kind as usize] > 0 { self.len() } else { start };
        (start..end).filter(move |row| self.get(*row).kind() == kind)
    }

    /// The first row from `start` on with a creation by this account.
    pub(super) fn first_creation_of(&self, start: usize, account: AccountId) -> Option<usize> {
        let first = self.first_of_account(start, account)?;
        self.rows_of_kind(first, VersionKind::Creation).find(|row| self.accounts[*row] == account.0)
    }

    pub(super) fn hole_bytes(&self) -> usize {
        self.hole_bytes
    }

    pub(super) fn has_too_many_holes(&self) -> bool {
        self.hole_bytes > self.hole_bytes_max
    }

    pub(super) fn can_join(&self, other: &Chunk) -> bool {
        self.used_bytes + other.used_bytes <= CHUNK_BYTES_MAX
            && self.len() + other.len() <= CHUNK_VERSIONS_MAX
    }

    /// Whether the chunk has room for `version`, whose size in a snapshot is `snapshot_bytes`.
    pub(super) fn has_room_for(&self, version: &Version, snapshot_bytes: u64) -> bool {
        let has_bytes = self.bytes.len() + snapshot_bytes as usize <= CHUNK_BYTES_MAX;
        self.len() < CHUNK_VERSIONS_MAX && (has_bytes || is_long(version))
    }

    pub(super) fn position(&self, row: usize) -> Position {
        self.spans[row].position()
    }

    /// How many versions are older than `position`.
    pub(super) fn count_before(&self, position: Position) -> usize {
        // Most entries have one version, and revisions alone are quicker to compare.
        let older = self.spans.partition_point(|span| span.revision < position.revision);
        if position.number == 0 {
            return older;
        }
        older + self.spans[older..].partition_point(|span| span.position() < position)
    }

    #[inline(always)]
    pub(super) fn get(&self, row: usize) -> StoredVersion<'_> {
        let span = self.spans[row];
        if span.range().is_empty() {
            return StoredVersion::Long(&self.long[self.count_long_before(span)]);
        }
        StoredVersion::Packed(PackedVersion { bytes: &self.bytes[span.range()] })
    }

    fn count_long_before(&self, span: Span) -> usize {
        self.long.partition_point(|version| version.position < span.position())
    }

    /// Copies of all versions, for tests that want references. They stay until the chunk changes.
    pub(super) fn unpacked(&self) -> &[Version] {
        self.unpacked.get_or_init(|| (0..self.len()).map(|row| self.get(row).unpack()).collect())
    }

    /// Adds the newest version. There must be room for it.
    pub(super) fn push(&mut self, version: &Version, account: AccountId) {
        let start = self.bytes.len();
        if is_long(version) {
            self.long.push(Arc::new(version.clone()));
        } else {
            let bytes = Arc::make_mut(&mut self.bytes);
            // Growing in steps would leave small pieces all over the heap.
            bytes.reserve_exact(CHUNK_BYTES_MAX - start);
            self.spans.reserve_exact(CHUNK_VERSIONS_MAX - self.spans.len());
            self.accounts.reserve_exact(CHUNK_VERSIONS_MAX - self.accounts.len());
            encode_version(version, bytes);
        }

        self.spans.push(Span::new(version.position, start..self.bytes.len()));
        self.accounts.push(account.0);
        self.used_bytes += self.bytes.len() - start;
        self.hole_bytes_max += hole_bytes_allowed_by(self.get(self.len() - 1));
        self.counts[version.kind() as usize] += 1;
        self.unpacked.take();
    }

    /// Frees the spare capacity that was reserved for further versions.
    pub(super) fn close(&mut self) {
        Arc::make_mut(&mut self.bytes).shrink_to_fit();
        self.spans.shrink_to_fit();
        self.accounts.shrink_to_fit();
        self.long.shrink_to_fit();
    }

    /// Removes a version, and returns the size that it had in a snapshot, in bytes.
    pub(super) fn remove(&mut self, row: usize) -> u64 {
        let version = self.get(row);
        let snapshot_bytes = version.snapshot_bytes();
        let kind = version.kind();
        self.hole_bytes_max -= hole_bytes_allowed_by(version);
        self.counts[kind as usize] -= 1;

        self.accounts.remove(row);
        let span = self.spans.remove(row);
        if span.range().is_empty() {
            self.long.remove(self.count_long_before(span));
            self.hole_bytes += size_of::<Arc<Version>>();
        }
        self.used_bytes -= span.range().len();
        self.hole_bytes += span.range().len() + ROW_BYTES;
        self.unpacked.take();
        snapshot_bytes
    }

    /// Removes the old value from a version, by overwriting the version with `without_value`.
    pub(super) fn forget(&mut self, row: usize, without_value: &Version) {
        self.unpacked.take();
        let old = self.spans[row].range();
        if old.is_empty() {
            let number = self.count_long_before(self.spans[row]);
            self.long[number] = Arc::new(without_value.clone());
            return;
        }

        let mut encoded = Vec::with_capacity(old.len());
        encode_version(without_value, &mut encoded);
        let end = old.start + encoded.len();
        self.hole_bytes_max -= hole_bytes_allowed_by(self.get(row));
        let bytes = Arc::make_mut(&mut self.bytes);
        bytes[old.start..end].copy_from_slice(&encoded);
        bytes[end..old.end].fill(0);

        self.spans[row] = Span::new(without_value.position, old.start..end);
        self.used_bytes -= old.end - end;
        self.hole_bytes += old.end - end;
        self.hole_bytes_max += hole_bytes_allowed_by(self.get(row));
    }
}
