//! All versions in the order of their positions, as bytes in chunks.
//!
//! With an allocation for each version, the few that outlive a mass deletion would pin many times their size
//! of the heap.

use std::collections::VecDeque;

use crate::node::kv::version::{Position, Version, VersionKind};
use crate::node::kv::versions::chunk::{CHUNK_BYTES_MAX, Chunk};
use crate::node::kv::versions::format::version_bytes;
use crate::node::kv::versions::index::AccountId;
use crate::node::kv::versions::stored::StoredVersion;
use crate::node::raft::types::Index;

/// All versions, oldest first. Equal versions can be divided into chunks in different ways, and equality ignores that.
#[derive(Clone, Debug, Default)]
pub(super) struct VersionList {
    /// The chunks, oldest first. No chunk is empty.
    chunks: VecDeque<Chunk>,
    /// The position of each chunk's newest version, as a single number. Searching the chunks themselves would miss the
    /// CPU cache at every step.
    last_ranks: Vec<u128>,
    len: usize,
    snapshot_bytes: u64,
    /// A lower bound on the position of the oldest repeat. `None`: there has been none.
    repeats_from: Option<Position>,
}

/// Where a version is, or the end of the list. It is valid until the list changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    chunk: usize,
    row: usize,
}

/// The versions of one moment, for a snapshot. They share their bytes with the list.
#[derive(Clone, Debug)]
pub(in crate::node::kv) struct FrozenVersions {
    chunks: VecDeque<Chunk>,
    /// How many versions of the first chunk were taken.
    taken: usize,
}

impl FrozenVersions {
    /// The oldest version that was not taken yet.
    pub(in crate::node::kv) fn take_next(&mut self) -> Option<StoredVersion<'_>> {
        if self.taken == self.chunks.front()?.len() {
            self.chunks.pop_front();
            self.taken = 0;
        }
        let version = self.chunks.front()?.get(self.taken);
        self.taken += 1;
        Some(version)
    }
}

impl PartialEq for VersionList {
    fn eq(&self, other: &VersionList) -> bool {
        self.iter().map(StoredVersion::unpack).eq(other.iter().map(StoredVersion::unpack))
    }
}

impl VersionList {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes
    }

    pub(super) fn freeze(&self) -> FrozenVersions {
        FrozenVersions { chunks: self.chunks.clone(), taken: 0 }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = StoredVersion<'_>> {
        self.chunks.iter().flat_map(|chunk| (0..chunk.len()).map(|row| chunk.get(row)))
    }

    /// The versions up to and including `newest`, newest first.
    pub(super) fn back_from(&self, newest: Position) -> impl Iterator<Item = StoredVersion<'_>> {
        let place = self.find(newest);
        let first = if self.position(place) == Some(newest) { Some(place) } else { self.previous(place) };
        std::iter::successors(first, |place| self.previous(*place)).map(|place| self.get(place))
    }

    /// Decoded copies of all versions, for tests: see [`Chunk::unpacked`].
    pub(super) fn unpacked(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.chunks.iter().flat_map(Chunk::unpacked)
    }

    /// A decoded copy of one version, for tests: see [`Chunk::unpacked`].
    pub(super) fn unpacked_at(&self, place: Place) -> &Version {
        &self.chunks[place.chunk].unpacked()[place.row]
    }

    /// The place of a version that exists.
    pub(super) fn place_of(&self, position: Position) -> Place {
        if self.oldest() == Some(position) {
            return Place { chunk: 0, row: 0 };
        }
        let place = self.find(position);
        assert!(self.position(place) == Some(position), "the indexes name only existing versions");
        place
    }

    pub(super) fn get(&self, place: Place) -> StoredVersion<'_> {
        self.chunks[place.chunk].get(place.row)
    }

    pub(super) fn oldest(&self) -> Option<Position> {
        self.chunks.front().map(|chunk| chunk.position(0))
    }

    pub(super) fn newest(&self) -> Option<Position> {
        self.last_ranks.last().copied().map(Position::of_rank)
    }

    pub(super) fn oldest_repeat(&mut self) -> Option<Position> {
        let mut from = self.repeats_from?;
        let oldest =
            self.search(&mut from, |chunk, start| chunk.rows_of_kind(start, VersionKind::Repeat).next());
        self.repeats_from = Some(from);
        oldest
    }

    /// The position of an account's oldest version, which is not before `from`.
    pub(super) fn oldest_of(&self, account: AccountId, from: &mut Position) -> Option<Position> {
        self.search(from, |chunk, start| chunk.first_of_account(start, account))
    }

    /// The position of an account's oldest creation, which is not before `from`.
    pub(super) fn oldest_creation_of(&self, account: AccountId, from: &mut Position) -> Option<Position> {
        self.search(from, |chunk, start| chunk.first_creation_of(start, account))
    }

    /// The first version, beginning at `from`, that `find_row` finds in a chunk. Moves `from` there, so that the next
    /// search continues where this one has ended.
    fn search(
        &self,
        from: &mut Position,
        find_row: impl Fn(&Chunk, usize) -> Option<usize>,
    ) -> Option<Position> {
        let mut start =
            if Some(*from) <= self.oldest() { Place { chunk: 0, row: 0 } } else { self.find(*from) };
        for chunk in self.chunks.range(start.chunk..) {
            if let Some(row) = find_row(chunk, start.row) {
                *from = chunk.position(row);
                return Some(*from);
            }
            start.row = 0;
        }
        None
    }

    pub(super) fn has_any_of(&self, revision: Index) -> bool {
        self.is_of(self.find(Position::first_of(revision)), revision)
    }

    /// Whether the version before or after this place has this revision.
    pub(super) fn has_neighbour_of(&self, place: Place, revision: Index) -> bool {
        self.is_of(self.next(place), revision)
            || self.previous(place).is_some_and(|previous| self.is_of(previous, revision))
    }

    fn is_of(&self, place: Place, revision: Index) -> bool {
        self.position(place).is_some_and(|position| position.revision == revision)
    }

    fn chunk_of(&self, position: Position) -> usize {
        self.last_ranks.partition_point(|last| *last < position.rank())
    }

    /// The place of the first version that is not older than `position`.
    fn find(&self, position: Position) -> Place {
        let chunk = self.chunk_of(position);
        let row = self.chunks.get(chunk).map_or(0, |chunk| chunk.count_before(position));
        Place { chunk, row }
    }

    fn position(&self, place: Place) -> Option<Position> {
        self.chunks.get(place.chunk).map(|chunk| chunk.position(place.row))
    }

    fn next(&self, place: Place) -> Place {
        if place.row + 1 < self.chunks[place.chunk].len() {
            return Place { row: place.row + 1, ..place };
        }
        Place { chunk: place.chunk + 1, row: 0 }
    }

    fn previous(&self, place: Place) -> Option<Place> {
        if place.row > 0 {
            return Some(Place { row: place.row - 1, ..place });
        }
        let chunk = place.chunk.checked_sub(1)?;
        Some(Place { chunk, row: self.chunks[chunk].len() - 1 })
    }

    // ---- changes --------------------------------------------------------------------------------

    /// Adds the newest version.
    pub(super) fn push(&mut self, version: &Version, account: AccountId) {
        let position = version.position;
        let snapshot_bytes = version_bytes(version);
        self.make_room_for(version, snapshot_bytes);

        let last = self.chunks.len() - 1;
        self.chunks[last].push(version, account);
        self.last_ranks[last] = position.rank();
        self.len += 1;
        self.snapshot_bytes += snapshot_bytes;
        // An entry that has lost its newest versions uses their positions again.
        if version.is_repeat() && self.repeats_from.is_none_or(|from| position < from) {
            self.repeats_from = Some(position);
        }
    }

    fn make_room_for(&mut self, version: &Version, snapshot_bytes: u64) {
        while let Some(last) = self.chunks.back_mut() {
            if last.has_room_for(version, snapshot_bytes) {
                return;
            }
            if !last.has_too_many_holes() {
                last.close();
                break;
            }
            self.compact(self.chunks.len() - 1);
        }
        self.chunks.push_back(Chunk::default());
        self.last_ranks.push(version.position.rank());
    }

    pub(super) fn remove(&mut self, place: Place) {
        let chunk = &mut self.chunks[place.chunk];
        self.snapshot_bytes -= chunk.remove(place.row);
        self.len -= 1;
        if chunk.len() == 0 {
            return self.remove_chunk(place.chunk);
        }

        self.last_ranks[place.chunk] = chunk.position(chunk.len() - 1).rank();
        self.limit_holes(place.chunk);
    }

    /// Removes the old value from a version: see [`Chunk::forget`].
    pub(super) fn forget(&mut self, place: Place, without_value: &Version) {
        let chunk = &mut self.chunks[place.chunk];
        self.snapshot_bytes -= chunk.get(place.row).snapshot_bytes() - version_bytes(without_value);
        chunk.forget(place.row, without_value);
        self.limit_holes(place.chunk);
    }

    /// Compacts a chunk if removed versions have left too much unused space in it. The first and the last chunk may
    /// have more: the first is usually about to be emptied, and the last is allocated at full size anyway.
    fn limit_holes(&mut self, number: usize) {
        let chunk = &self.chunks[number];
        let is_at_end = number == 0 || number + 1 == self.chunks.len();
        if chunk.has_too_many_holes() && (!is_at_end || chunk.hole_bytes() > CHUNK_BYTES_MAX) {
            self.compact(number);
        }
    }

    /// Copies a chunk without the gaps that removed versions have left, and merges it with a neighbour if both fit in
    /// one.
    fn compact(&mut self, number: usize) {
        for first in number.saturating_sub(1)..=number {
            if let Some(second) = self.chunks.get(first + 1)
                && self.chunks[first].can_join(second)
            {
                self.chunks[first + 1] = Chunk::joined(&[&self.chunks[first], second]);
                return self.remove_chunk(first);
            }
        }
        self.chunks[number] = Chunk::joined(&[&self.chunks[number]]);
    }

    fn remove_chunk(&mut self, number: usize) {
        self.chunks.remove(number);
        self.last_ranks.remove(number);
        if self.chunks.len() < self.chunks.capacity() / 4 {
            self.chunks.shrink_to_fit();
            self.last_ranks.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::rng::Rng;
    use crate::node::kv::attribution::Attribution;
    use crate::node::kv::item::Item;
    use crate::node::kv::version::{After, Before};

    fn version(step: u32, rng: &mut Rng) -> Version {
        let attribution =
            Attribution { time_s: step.into(), writer: "w".repeat(rng.range(1, 70) as usize).into() };
        let item = Item {
            value: vec![step as u8; rng.range(0, 5_000) as usize].into(),
            content_type: if step.is_multiple_of(2) { Some("text/plain".into()) } else { None },
            revision: Index(1),
            expires_at: None,
            lease: None,
            attribution: if step.is_multiple_of(5) { None } else { Some(attribution.clone()) },
        };
        let before = if rng.range(0, 20) == 0 { Before::Absent } else { Before::Kept(item) };
        let position = Position { revision: Index(u64::from(2 + step / 3)), number: step % 3 };
        Version {
            key: step.to_string().into(),
            position,
            attribution,
            after: After::Value { bytes: step },
            before,
        }
    }

    /// Removes one version, or only its value.
    fn lose_one(list: &mut VersionList, plain: &mut Vec<Version>, rng: &mut Rng) {
        let row = rng.range(0, 1 << 20) as usize % plain.len();
        let version = plain.remove(row);
        let position = version.position;
        let place = list.place_of(position);
        assert_eq!(list.unpacked_at(place), &version);
        let has_neighbour = plain.iter().any(|other| other.position.revision == position.revision);
        assert_eq!(list.has_neighbour_of(place, position.revision), has_neighbour);

        if version.kept().is_some() && rng.range(0, 3) == 0 {
            plain.insert(row, version.without_value());
            list.forget(place, &plain[row]);
        } else {
            list.remove(place);
        }
        let older = plain.iter().rev().map(|other| other.position).filter(|other| *other <= position);
        assert!(list.back_from(position).map(StoredVersion::position).eq(older));
    }

    #[test]
    fn it_behaves_like_a_plain_list() {
        let mut list = VersionList::default();
        let mut plain = Vec::new();
        let mut rng = Rng::new(1);
        let mut oldest_from = Position::first_of(Index(0));
        let mut creations_from = oldest_from;
        for round in 0..8 {
            let mut frozen = list.freeze();
            let plain_at_start = plain.clone();
            for step in round * 300..(round + 1) * 300 {
                let is_filling = (round % 4 < 2) != (rng.range(0, 6) == 0);
                if is_filling || plain.is_empty() {
                    let version = version(step, &mut rng);
                    list.push(&version, AccountId(version.position.number));
                    plain.push(version);
                } else {
                    lose_one(&mut list, &mut plain, &mut rng);
                }
                let own = || plain.iter().filter(|version| version.position.number == 1);
                let oldest = own().next().map(|version| version.position);
                assert_eq!(list.oldest_of(AccountId(1), &mut oldest_from), oldest);
                let creation = own().find(|version| version.is_creation()).map(|version| version.position);
                assert_eq!(list.oldest_creation_of(AccountId(1), &mut creations_from), creation);
                assert_eq!(list.newest(), plain.last().map(|version| version.position));
            }

            assert!(list.unpacked().eq(&plain));
            assert_eq!(list.snapshot_bytes(), plain.iter().map(version_bytes).sum::<u64>());
            assert!(std::iter::from_fn(|| frozen.take_next().map(StoredVersion::unpack)).eq(plain_at_start));
        }
    }
}
