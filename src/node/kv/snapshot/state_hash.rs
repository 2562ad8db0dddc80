//! An incremental hash over a sequence of numbers and byte strings. It detects accidental differences, but
//! does not resist an attacker.

use serde::Serialize;

use crate::common::util::pack::pack_in_pieces;

/// An odd number with well-distributed bits: the fractional part of the golden ratio in 64 bits.
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
/// The second multiplier of the hash. Any odd number with well-distributed bits would do.
const SECOND_FACTOR: u64 = 0xd6e8_feb8_6659_fd93;

/// The hash of a sequence.
///
/// Each step is a bijection in both the previous hash and the input number. So two sequences that differ in
/// exactly one number never have the same hash.
#[derive(Clone, Debug)]
pub(in crate::node::kv) struct StateHash(u64);

impl StateHash {
    pub(in crate::node::kv) fn new() -> StateHash {
        StateHash(FACTOR)
    }

    pub(in crate::node::kv) fn number(&mut self, number: u64) {
        let mut hash = (self.0 ^ number).wrapping_mul(FACTOR);
        // Multiplication propagates differences only to higher bits, so the next number could cancel a
        // difference in the top bit. The shift spreads it to lower bits.
        hash ^= hash >> 32;
        self.0 = hash.wrapping_mul(SECOND_FACTOR);
    }

    pub(in crate::node::kv) fn numbers(&mut self, numbers: impl IntoIterator<Item = u64>) {
        for number in numbers {
            self.number(number);
        }
    }

    /// Adds bytes, eight at a time. The length is not included: callers must add it as a number to separate
    /// consecutive strings.
    pub(in crate::node::kv) fn bytes(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.number(u64::from_le_bytes(*word));
        }
        if !rest.is_empty() {
            let mut word = [0; 8];
            word[..rest.len()].copy_from_slice(rest);
            self.number(u64::from_le_bytes(word));
        }
    }

    /// Adds the length and the bytes of the value as MessagePack, without holding them in memory.
    pub(in crate::node::kv) fn packed(&mut self, value: &impl Serialize) {
        let mut len = 0;
        pack_in_pieces(value, |piece| len += piece.len());
        self.number(len as u64);

        let mut word = [0; 8];
        let mut filled = 0;
        pack_in_pieces(value, |piece| {
            let (head, rest) = piece.split_at(piece.len().min(word.len() - filled));
            word[filled..filled + head.len()].copy_from_slice(head);
            filled += head.len();
            if filled == word.len() {
                let (words, tail) = rest.as_chunks::<8>();
                self.bytes(&word);
                self.bytes(words.as_flattened());
                word[..tail.len()].copy_from_slice(tail);
                filled = tail.len();
            }
        });
        self.bytes(&word[..filled]);
    }

    /// The hash of everything so far.
    pub(in crate::node::kv) fn get(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::pack::pack;

    fn of(parts: &[&[u8]]) -> u64 {
        let mut hash = StateHash::new();
        for part in parts {
            hash.number(part.len() as u64);
            hash.bytes(part);
        }
        hash.get()
    }

    /// The hash is written into snapshots: it must be the same in every version and on every host.
    #[test]
    fn the_hash_is_fixed() {
        assert_eq!(StateHash::new().get(), of(&[]));
        assert_eq!(of(&[b"a", b"0123456789"]), 12_702_498_188_327_264_753);
    }

    #[test]
    fn a_packed_value_has_the_hash_of_its_bytes() {
        let text = "the pieces end at every offset within a word";
        for first in 0..20 {
            for second in 0..text.len() {
                let value = (&text[..first], 70_000, &text[second..]);
                let mut hash = StateHash::new();
                hash.packed(&value);
                assert_eq!(hash.get(), of(&[&pack(&value)]), "{value:?}");
            }
        }
    }

    #[test]
    fn every_bit_and_every_boundary_counts() {
        let mut hashes = vec![of(&[b"ab", b"c"]), of(&[b"a", b"bc"]), of(&[b"abc"]), of(&[b"abc", b""])];
        let bytes = [7; 19];
        hashes.push(of(&[&bytes]));
        for bit in 0..8 * bytes.len() {
            let mut other = bytes;
            other[bit / 8] ^= 1 << (bit % 8);
            hashes.push(of(&[&other]));
        }

        let count = hashes.len();
        hashes.sort_unstable();
        hashes.dedup();
        assert_eq!(hashes.len(), count);
    }
}
