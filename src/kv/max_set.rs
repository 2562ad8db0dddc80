//! A set that tells its greatest element, and is quick if the element that was added last is removed next.
//!
//! A write adds a version to a key, and usually the same key loses one directly afterwards. The element in
//! between never reaches the tree.

use std::collections::BTreeSet;

/// The set. Equality ignores which element was added last.
#[derive(Clone, Debug)]
pub(super) struct MaxSet<T> {
    latest: Option<T>,
    others: BTreeSet<T>,
}

impl<T> Default for MaxSet<T> {
    fn default() -> MaxSet<T> {
        MaxSet { latest: None, others: BTreeSet::new() }
    }
}

impl<T: Ord> MaxSet<T> {
    pub(super) fn greatest(&self) -> Option<&T> {
        self.others.last().max(self.latest.as_ref())
    }

    /// The element must not be in the set.
    pub(super) fn insert(&mut self, element: T) {
        if let Some(previous) = self.latest.replace(element) {
            self.others.insert(previous);
        }
    }

    pub(super) fn remove(&mut self, element: &T) {
        if self.latest.as_ref() == Some(element) {
            self.latest = None;
        } else {
            self.others.remove(element);
        }
    }

    fn elements(&self) -> BTreeSet<&T> {
        self.others.iter().chain(&self.latest).collect()
    }
}

impl<T: Ord> PartialEq for MaxSet<T> {
    fn eq(&self, other: &MaxSet<T>) -> bool {
        self.elements() == other.elements()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::rng::Rng;

    #[test]
    fn behaves_like_a_plain_set() {
        let mut set = MaxSet::default();
        let mut model = BTreeSet::new();
        let mut rng = Rng::new(1);
        for _ in 0..1_000 {
            let before = set.clone();
            let element = rng.range(0, 5);
            if model.contains(&element) {
                model.remove(&element);
                set.remove(&element);
            } else {
                model.insert(element);
                set.insert(element);
            }

            assert_eq!(set.greatest(), model.last());
            assert_eq!(set, MaxSet { latest: None, others: model.clone() });
            assert_ne!(set, before);
        }
    }
}
