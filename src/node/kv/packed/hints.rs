//! Remembers where keys were in a [`PackedMap`](crate::node::kv::packed::map::PackedMap), so that most lookups of an
//! existing key need no search.
//!
//! A hint is only a guess, which the map checks. Each hash has two hints, and a newer one displaces the older.
//! So keys that are chosen to collide cost a few comparisons and the usual search, and the hash needs no secret.

use crate::node::kv::packed::page::PAGE_RECORDS_MAX;

/// The fewest keys for which a map allocates hints. A smaller map is searched quickly enough.
const KEYS_MIN: usize = 64;
/// The most keys for which a map allocates hints. The 16 bits of a hint cannot address most records of a larger map.
const KEYS_MAX: usize = 32 << 10;
/// The multiplier of the hash function: 2^64 divided by the golden ratio.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The probable location of a key: the numbers of its group, page and record.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hint(u16);

/// A hash table of probable key locations, with about one pair of hints for each key.
#[derive(Clone, Debug, Default)]
pub(super) struct Hints(Vec<[Hint; 2]>);

impl Hint {
    /// Packs a location into a hint. Returns `None` if the group's number is too high.
    pub(super) fn new(group: usize, page: usize, record: usize) -> Option<Hint> {
        u16::try_from((group * PAGE_RECORDS_MAX + page) * PAGE_RECORDS_MAX + record).ok().map(Hint)
    }

    pub(super) fn group(self) -> usize {
        usize::from(self.0) / (PAGE_RECORDS_MAX * PAGE_RECORDS_MAX)
    }

    pub(super) fn page(self) -> usize {
        usize::from(self.0) / PAGE_RECORDS_MAX % PAGE_RECORDS_MAX
    }

    pub(super) fn record(self) -> usize {
        usize::from(self.0) % PAGE_RECORDS_MAX
    }
}

impl Hints {
    /// The position of a key's location hints in the hash table. `None` if the table is empty.
    pub(super) fn row_of(&self, key: &[u8]) -> Option<usize> {
        let mask = self.0.len().checked_sub(1)?;
        Some(hash(key) as usize & mask)
    }

    pub(super) fn get(&self, row: usize) -> [Hint; 2] {
        self.0[row]
    }

    pub(super) fn add(&mut self, row: usize, hint: Hint) {
        self.0[row] = [hint, self.0[row][0]];
    }

    /// Grows the table for a map with this many keys. Growing discards the existing hints.
    pub(super) fn grow_for(&mut self, keys: usize) {
        if keys > self.0.len() && (KEYS_MIN..=KEYS_MAX).contains(&keys) {
            self.0 = vec![Default::default(); keys.next_power_of_two()];
        }
    }

    /// Frees the hints if the map has become much smaller or larger than they are made for.
    pub(super) fn free_unless_for(&mut self, keys: usize) {
        if keys < self.0.len() / 4 || keys > 2 * KEYS_MAX {
            self.0 = Vec::new();
        }
    }
}

fn hash(key: &[u8]) -> u64 {
    let mix = |hash: u64, word: u64| (hash ^ word).wrapping_mul(MULTIPLIER).rotate_left(u32::BITS);
    let Some(last) = key.last_chunk() else {
        return key.iter().copied().map(u64::from).fold(0, mix);
    };
    let (words, _) = key.as_chunks();
    let start = mix(0, u64::from_le_bytes(*last));
    let hash = words.iter().copied().map(u64::from_le_bytes).fold(start, mix);
    mix(hash, 0)
}
