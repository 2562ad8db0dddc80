//! Which deletions the history has dropped, so that an undo can tell whether it knows all keys of an earlier revision.
//!
//! Any other dropped version leaves a trace: the key's next version, or the key itself, shows a revision that no
//! version explains. A dropped deletion leaves none, because the key is gone.
//!
//! The list is bounded. When it is full, its names are cut, and then stand for all keys that begin with them. So it may
//! report a loss for a neighbouring key, but never misses one.

use std::collections::BTreeMap;

use crate::common::limits::{KEY_BYTES_MAX, LOST_DELETIONS_MAX};
use crate::common::util::bytes::u64_at;
use crate::node::raft::types::Index;

/// Follows a whole key in the list, so that it is no prefix of another key. UTF-8 never has this byte.
const KEY_END: u8 = 0xff;
/// The size of a revision and the length of a name in a snapshot, in bytes.
const HEAD_BYTES: usize = 16;

/// The deletions that the history lacks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Losses {
    /// The first revision of format level 6. Of the deletions that were dropped before it, only a bound is known.
    pub(super) since: Index,
    /// Keys or beginnings of keys, each with the newest revision of a dropped deletion.
    newest: BTreeMap<Vec<u8>, Index>,
    /// The size of `newest` in a snapshot, in bytes. Each turn asks for it.
    newest_bytes: usize,
}

impl Losses {
    /// Begins the list at the revision `since`. Any key may have lost a deletion up to `unknown_until`.
    pub(super) fn new(since: Index, unknown_until: Index) -> Losses {
        Losses { since, newest: BTreeMap::from([(Vec::new(), unknown_until)]), newest_bytes: HEAD_BYTES }
    }

    pub(super) fn add(&mut self, key: &[u8], revision: Index) {
        self.raise([key, &[KEY_END]].concat(), revision);
        if self.newest.len() > LOST_DELETIONS_MAX {
            self.cut_names();
        }
    }

    fn raise(&mut self, name: Vec<u8>, revision: Index) {
        if !self.newest.contains_key(&name) {
            self.newest_bytes += HEAD_BYTES + name.len();
        }
        let newest = self.newest.entry(name).or_default();
        *newest = revision.max(*newest);
    }

    /// Cuts all names to the greatest length at which half of the list is free.
    fn cut_names(&mut self) {
        let neighbours = self.newest.keys().zip(self.newest.keys().skip(1));
        let mut common_lengths: Vec<usize> =
            neighbours.map(|(one, next)| one.iter().zip(next).take_while(|(a, b)| a == b).count()).collect();
        // Two neighbours stay apart only if they differ within the length.
        let (_, &mut length, _) = common_lengths.select_nth_unstable(LOST_DELETIONS_MAX / 2 - 1);
        self.newest_bytes = 0;
        for (mut name, revision) in std::mem::take(&mut self.newest) {
            name.truncate(length);
            self.raise(name, revision);
        }
    }

    /// The newest revision at which this key may have lost a deletion.
    pub(super) fn of_key(&self, key: &str) -> Index {
        self.below(&[key.as_bytes(), &[KEY_END]].concat())
    }

    /// The newest revision at which a key with this prefix may have lost a deletion.
    pub(super) fn below(&self, prefix: &[u8]) -> Index {
        let overlapping =
            self.newest.iter().filter(|(name, _)| name.starts_with(prefix) || prefix.starts_with(name));
        overlapping.map(|(_, revision)| *revision).max().unwrap_or_default()
    }

    /// The length of [`Losses::encode`].
    pub(super) fn encoded_len(&self) -> usize {
        size_of::<u64>() + self.newest_bytes
    }

    /// Encodes the section of a snapshot: `since`, and for each name its revision, its length and its bytes.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.since.0.to_le_bytes().to_vec();
        for (name, revision) in &self.newest {
            out.extend_from_slice(&revision.0.to_le_bytes());
            out.extend_from_slice(&(name.len() as u64).to_le_bytes());
            out.extend_from_slice(name);
        }
        out
    }

    /// Decodes the section of a snapshot up to `applied`. `None` if it is invalid.
    pub(super) fn decode(bytes: &[u8], applied: Index) -> Option<Losses> {
        let (since, mut rest) = bytes.split_first_chunk()?;
        let since = Index(u64::from_le_bytes(*since));
        let mut losses = Losses { since, newest: BTreeMap::new(), newest_bytes: 0 };
        while !rest.is_empty() {
            let head = rest.split_off(..HEAD_BYTES)?;
            let revision = Index(u64_at(head, 0));
            let name = rest.split_off(..usize::try_from(u64_at(head, 8)).ok()?)?;
            if revision > applied || name.len() > KEY_BYTES_MAX + 1 {
                return None;
            }
            losses.raise(name.to_vec(), revision);
        }

        let is_within_limits = losses.since <= applied.next() && losses.newest.len() <= LOST_DELETIONS_MAX;
        if is_within_limits && losses.encode() == bytes { Some(losses) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::rng::Rng;

    #[test]
    fn a_loss_concerns_its_key_and_the_prefixes_of_that_key() {
        let mut losses = Losses::new(Index(3), Index(2));
        losses.add(b"app/a", Index(7));
        assert_eq!(["app/a", "app/ab", "app/"].map(|key| losses.of_key(key).0), [7, 2, 2]);
        assert_eq!(
            ["", "app/", "app/a", "app/ab", "b"].map(|name| losses.below(name.as_bytes()).0),
            [7, 7, 7, 2, 2]
        );
    }

    #[test]
    fn a_full_list_misses_no_loss_and_spares_other_folders() {
        let mut losses = Losses::new(Index(1), Index(0));
        losses.add(b"teams/shop/old", Index(1));
        let mut rng = Rng::new(1);
        let keys: Vec<String> =
            (0..5_000).map(|_| format!("teams/crm/{:x}", rng.range(0, 1 << 40))).collect();
        for (key, revision) in keys.iter().zip(2..) {
            losses.add(key.as_bytes(), Index(revision));
            assert!(losses.newest.len() <= LOST_DELETIONS_MAX);
        }

        assert!(keys.iter().zip(2..).all(|(key, revision)| losses.of_key(key) >= Index(revision)));
        assert_eq!([b"teams/shop/", b"teams/blog/"].map(|prefix| losses.below(prefix).0), [1, 0]);
        assert_eq!(losses.encode().len(), losses.encoded_len());
        assert_eq!(Losses::decode(&losses.encode(), Index(6_000)), Some(losses));
    }
}
