//! A set that tells its greatest element, and is quick if the element that was added last is removed next.
//!
//! A write adds a version to a key, and usually the same key loses one directly afterwards. The element in
//! between never reaches the sorted blocks. A tree in their place is slower, and its small nodes pin the heap.

/// A block with this many elements is split.
const BLOCK_LEN_MAX: usize = 64;
/// A block with fewer elements is joined with a neighbour.
const BLOCK_LEN_MIN: usize = BLOCK_LEN_MAX / 4;

/// A set with quick access to its greatest element. Equality ignores which element was added last.
#[derive(Clone, Debug)]
pub(super) struct MaxSet<T> {
    latest: Option<T>,
    /// All elements but the one that was added last, in sorted blocks. There is always a block, and only a
    /// single one can be empty.
    blocks: Vec<Vec<T>>,
    /// The separators between neighbouring blocks. Each is greater than all elements before it, and not
    /// greater than any after it.
    borders: Vec<T>,
}

impl<T> Default for MaxSet<T> {
    fn default() -> MaxSet<T> {
        MaxSet { latest: None, blocks: vec![Vec::new()], borders: Vec::new() }
    }
}

impl<T: Ord + Clone> MaxSet<T> {
    pub(super) fn greatest(&self) -> Option<&T> {
        self.blocks.last()?.last().max(self.latest.as_ref())
    }

    /// Adds an element, which must not be in the set.
    pub(super) fn insert(&mut self, element: T) {
        let Some(previous) = self.latest.replace(element) else { return };
        let (block, row) = self.locate(&previous);
        self.blocks[block].insert(row, previous);
        if self.blocks[block].len() >= BLOCK_LEN_MAX {
            self.split(block);
        }
    }

    /// Removes an element, which must be in the set.
    pub(super) fn remove(&mut self, element: &T) {
        if self.latest.as_ref() == Some(element) {
            self.latest = None;
            return;
        }

        let (block, row) = self.locate(element);
        let removed = self.blocks[block].remove(row);
        assert!(removed == *element, "the element is in the set");
        if self.blocks[block].len() < BLOCK_LEN_MIN && self.blocks.len() > 1 {
            self.join_with_next(block.saturating_sub(1));
        }
    }

    fn locate(&self, element: &T) -> (usize, usize) {
        let block = self.borders.partition_point(|border| border <= element);
        (block, self.blocks[block].partition_point(|other| other < element))
    }

    fn split(&mut self, block: usize) {
        let mut next = Vec::with_capacity(BLOCK_LEN_MAX);
        next.extend(self.blocks[block].drain(BLOCK_LEN_MAX / 2..));
        self.blocks[block].shrink_to(BLOCK_LEN_MAX);
        self.borders.insert(block, next[0].clone());
        self.blocks.insert(block + 1, next);
    }

    fn join_with_next(&mut self, block: usize) {
        let next = self.blocks.remove(block + 1);
        self.borders.remove(block);
        self.blocks[block].extend(next);
        if self.blocks[block].len() >= BLOCK_LEN_MAX {
            self.split(block);
        }
        if self.blocks.len() < self.blocks.capacity() / 4 {
            self.blocks.shrink_to_fit();
            self.borders.shrink_to_fit();
        }
    }

    fn elements(&self) -> Vec<T> {
        let mut elements = self.blocks.concat();
        if let Some(latest) = self.latest.clone() {
            elements.insert(elements.partition_point(|other| *other < latest), latest);
        }
        elements
    }
}

impl<T: Ord + Clone> PartialEq for MaxSet<T> {
    fn eq(&self, other: &MaxSet<T>) -> bool {
        self.elements() == other.elements()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::common::util::rng::Rng;

    #[test]
    fn behaves_like_a_plain_set() {
        let mut set = MaxSet::default();
        let mut model = BTreeSet::new();
        let mut rng = Rng::new(1);
        for step in 0..6_000 {
            // The set fills and empties alternately, so that blocks are split and joined.
            let is_filling = step % 2_000 < 700;
            let element = rng.range(0, 300);
            if is_filling && model.insert(element) {
                set.insert(element);
            } else if model.remove(&element) {
                set.remove(&element);
            }

            assert_eq!(set.greatest(), model.last());
            assert!(set.elements().iter().eq(&model));
            assert!(set.blocks.len() <= 1 + model.len() / BLOCK_LEN_MIN);
        }
    }
}
