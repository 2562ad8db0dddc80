//! The idempotency keys whose outcomes were dropped before their time, so that the leader can reject their retries.
//!
//! They are not part of the state: each process has those whose outcomes it has seen. Only hashes are kept.
//! If two collide, a new write is rejected with an unknown outcome, which is safe.
//!
//! Only writes that took effect are recorded. Clients rely on that: after a lost reply, they take the
//! rejection for a success.

use crate::common::limits::IDEMPOTENCY_MS_MIN;
use crate::common::util::time::LogicalTime;
use crate::node::kv::snapshot::state_hash::StateHash;

/// The number of idempotency keys that are remembered before those of the oldest writes may be evicted.
const KEYS_MIN: usize = 64 << 10;
/// The maximum number of keys in one block. A lookup searches each block, and an insertion moves half of one.
const BLOCK_KEYS_MAX: usize = 4 << 10;
/// A block grows by this many keys. Doubling would waste memory that small nodes need for outcomes.
const GROWTH_KEYS: usize = 256;
/// The span of time whose writes share a block, in milliseconds. A key is kept up to this much longer than
/// its outcome would have been.
const PERIOD_MS: u64 = 60_000;

/// The hashes of the idempotency keys whose stored outcomes were dropped early.
#[derive(Clone, Default, Debug)]
pub(super) struct DroppedKeys {
    /// The blocks, in the order in which they expire.
    blocks: Vec<Block>,
    count: usize,
}

/// Hashes that expire together.
#[derive(Clone, Debug)]
struct Block {
    expires_at: LogicalTime,
    /// The hashes of the idempotency keys, sorted.
    hashes: Vec<u64>,
}

fn hash_of(key: &str) -> u64 {
    let mut hash = StateHash::new();
    hash.number(key.len() as u64);
    hash.bytes(key.as_bytes());
    hash.get()
}

impl DroppedKeys {
    pub(super) fn insert(&mut self, key: &str, written_at: LogicalTime) {
        let period_start = LogicalTime(written_at.0 - written_at.0 % PERIOD_MS);
        let hashes = self.block_with_room(period_start.after(PERIOD_MS + IDEMPOTENCY_MS_MIN));
        if hashes.len() == hashes.capacity() {
            hashes.reserve_exact(GROWTH_KEYS);
        }
        let hash = hash_of(key);
        let position = hashes.partition_point(|other| *other < hash);
        hashes.insert(position, hash);
        self.count += 1;

        if self.count - self.blocks[0].hashes.len() >= KEYS_MIN {
            self.remove_oldest();
        }
    }

    pub(super) fn contains(&self, key: &str, now: LogicalTime) -> bool {
        let hash = hash_of(key);
        self.blocks.iter().any(|block| block.expires_at > now && block.hashes.binary_search(&hash).is_ok())
    }

    pub(super) fn expire(&mut self, now: LogicalTime) {
        while self.blocks.first().is_some_and(|oldest| oldest.expires_at <= now) {
            self.remove_oldest();
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.count * size_of::<u64>()) as u64
    }

    fn block_with_room(&mut self, expires_at: LogicalTime) -> &mut Vec<u64> {
        let end = self.blocks.partition_point(|block| block.expires_at <= expires_at);
        let has_room = |block: &Block| block.expires_at == expires_at && block.hashes.len() < BLOCK_KEYS_MAX;
        if self.blocks[..end].last().is_some_and(has_room) {
            return &mut self.blocks[end - 1].hashes;
        }
        self.blocks.insert(end, Block { expires_at, hashes: Vec::new() });
        &mut self.blocks[end].hashes
    }

    fn remove_oldest(&mut self) {
        self.count -= self.blocks.remove(0).hashes.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_kept_for_ten_minutes_and_free_after_eleven() {
        let times = [120_000, 59_999, 0, 60_000];
        let mut keys = DroppedKeys::default();
        for time in times {
            keys.insert(&time.to_string(), LogicalTime(time));
        }
        for time in times {
            assert!(keys.contains(&time.to_string(), LogicalTime(time + 600_000)));
            assert!(!keys.contains(&time.to_string(), LogicalTime(time + 660_000)));
        }
        keys.expire(LogicalTime(720_000));
        assert_eq!(keys.memory_bytes(), 8);
    }

    #[test]
    fn the_newest_keys_are_kept_in_bounded_memory() {
        let mut keys = DroppedKeys::default();
        for number in 0..100_000 {
            keys.insert(&number.to_string(), LogicalTime(number));
            assert!(keys.memory_bytes() <= 544 << 10);
        }
        let has = |number: usize| keys.contains(&number.to_string(), LogicalTime(100_000));
        assert!((100_000 - KEYS_MIN..100_000).all(has));
        assert!(!(0..1_000).chain(100_000..101_000).any(has));
    }
}
