//! A set of keys and prefixes, each with a revision.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::node::raft::types::Index;

/// Bytes of memory that a mark needs besides its name.
const MARK_OVERHEAD_BYTES: usize = 80;

/// A set of keys and prefixes, each marked with a revision. The mark of a prefix applies to all keys that
/// begin with it.
#[derive(Clone, Default, Debug)]
pub(crate) struct KeyMarks {
    keys: BTreeMap<Box<str>, Index>,
    prefixes: BTreeMap<Box<str>, Index>,
    bytes: usize,
}

/// One key, or all keys with a prefix.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Keys<'a> {
    One(&'a str),
    Prefix(&'a str),
}

impl Keys<'_> {
    pub(crate) fn contains(self, key: &str) -> bool {
        match self {
            Keys::One(name) => key == name,
            Keys::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

impl KeyMarks {
    /// Sets a mark, which replaces an earlier one of the same key or prefix.
    pub(crate) fn mark(&mut self, keys: Keys<'_>, revision: Index) {
        let (marks, name) = match keys {
            Keys::One(key) => (&mut self.keys, key),
            Keys::Prefix(prefix) => (&mut self.prefixes, prefix),
        };
        let earlier = marks.insert(name.into(), revision);
        if earlier.is_none() {
            self.bytes += MARK_OVERHEAD_BYTES + name.len();
        }
    }

    /// The approximate memory of the marks, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Shrinks the set to at most `bytes_max` by cutting its longest keys and prefixes down to shorter prefixes. The
    /// marks then cover more keys than before, and all have this revision.
    pub(crate) fn coarsen(&mut self, bytes_max: usize, revision: Index) {
        while self.bytes > bytes_max.max(MARK_OVERHEAD_BYTES) {
            let KeyMarks { keys, prefixes, .. } = std::mem::take(self);
            let longest = keys.keys().chain(prefixes.keys()).map(|name| name.len()).max().unwrap_or(0);
            for name in keys.keys().chain(prefixes.keys()) {
                self.mark(Keys::Prefix(&name[..name.floor_char_boundary(longest * 3 / 4)]), revision);
            }
        }
    }

    /// The highest revision with which this key, or a prefix of it, is marked.
    pub(crate) fn latest(&self, key: &str) -> Option<Index> {
        let mut latest = self.keys.get(key).copied();
        // The prefixes of a key sort before it, and other names may lie between them.
        let mut end = Bound::Included(key);
        while let Some((name, revision)) = self.prefixes.range::<str, _>((Bound::Unbounded, end)).next_back()
        {
            if key.starts_with(&**name) {
                latest = latest.max(Some(*revision));
                end = Bound::Excluded(name);
            } else {
                let common =
                    key.bytes().zip(name.bytes()).take_while(|(ours, theirs)| ours == theirs).count();
                end = Bound::Included(&key[..key.floor_char_boundary(common)]);
            }
        }
        latest
    }

    /// Whether any of these keys is marked, directly or through a prefix.
    pub(crate) fn has_any_of(&self, keys: Keys<'_>) -> bool {
        match keys {
            Keys::One(key) => self.latest(key).is_some(),
            Keys::Prefix(prefix) => {
                self.latest(prefix).is_some()
                    || has_below(&self.keys, prefix)
                    || has_below(&self.prefixes, prefix)
            }
        }
    }
}

fn has_below(marks: &BTreeMap<Box<str>, Index>, prefix: &str) -> bool {
    let first = marks.range::<str, _>((Bound::Included(prefix), Bound::Unbounded)).next();
    first.is_some_and(|(name, _)| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_finds_what_a_list_finds(list in vec(("[aäö]{0,3}", any::<bool>()), 0..8), key in "[aäö]{0,4}") {
            let mut marks = KeyMarks::default();
            let mut latest = None;
            for ((name, is_prefix), revision) in list.iter().zip(1..) {
                marks.mark(if *is_prefix { Keys::Prefix(name) } else { Keys::One(name) }, Index(revision));
                if key == *name || (*is_prefix && key.starts_with(name)) {
                    latest = Some(Index(revision));
                }
            }
            assert_eq!(marks.latest(&key), latest);
            let has_below = list.iter().any(|(name, _)| name.starts_with(&key));
            assert_eq!(marks.has_any_of(Keys::Prefix(&key)), latest.is_some() || has_below);
            marks.coarsen(marks.bytes() / 2, Index(9));
            assert!(marks.latest(&key) >= latest);
        }
    }
}
