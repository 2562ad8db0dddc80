//! A queue of waiting requests that are found by their number, and the indexes that order them in other ways.
//!
//! Requests nearly always end in the order of their arrival. These types then only add at the back and remove at the
//! front, where a tree would search and rebalance for each request. Any other order is correct too.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

/// The number of elements for which an empty queue keeps its memory.
const CAPACITY_KEPT: usize = 256;
/// A queue may have this many more holes than elements. Above that, it closes them.
const SPARE_HOLES_MAX: usize = 64;

/// Elements with rising numbers. One that is removed before an older one leaves a hole.
#[derive(Debug)]
pub(crate) struct NumberedQueue<T> {
    /// The first slot is never a hole.
    slots: VecDeque<(u64, Option<T>)>,
    len: usize,
}

impl<T> Default for NumberedQueue<T> {
    fn default() -> NumberedQueue<T> {
        NumberedQueue { slots: VecDeque::new(), len: 0 }
    }
}

impl<T> NumberedQueue<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds the newest element.
    ///
    /// # Panics
    /// If the queue has a number that is not lower.
    #[inline]
    pub(crate) fn push(&mut self, number: u64, element: T) {
        assert!(self.slots.back().is_none_or(|(newest, _)| *newest < number), "numbers rise");
        self.slots.push_back((number, Some(element)));
        self.len += 1;
    }

    /// The oldest element with its number.
    pub(crate) fn first(&self) -> Option<(u64, &T)> {
        let (number, element) = self.slots.front()?;
        Some((*number, element.as_ref()?))
    }

    #[inline]
    pub(crate) fn get(&self, number: u64) -> Option<&T> {
        let position = self.position_of(number).ok()?;
        self.slots[position].1.as_ref()
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        let position = self.position_of(number).ok()?;
        self.slots[position].1.as_mut()
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        self.get(number).is_some()
    }

    /// The elements from the number `first` on, oldest first.
    pub(crate) fn iter_from(&self, first: u64) -> impl Iterator<Item = (u64, &T)> {
        let (Ok(start) | Err(start)) = self.position_of(first);
        (start..self.slots.len()).filter_map(|position| {
            let (number, element) = &self.slots[position];
            Some((*number, element.as_ref()?))
        })
    }

    /// Like [`NumberedQueue::iter_from`], but mutable.
    pub(crate) fn iter_mut_from(&mut self, first: u64) -> impl Iterator<Item = (u64, &mut T)> {
        let (Ok(start) | Err(start)) = self.position_of(first);
        self.slots.range_mut(start..).filter_map(|(number, element)| Some((*number, element.as_mut()?)))
    }

    #[inline]
    pub(crate) fn remove(&mut self, number: u64) -> Option<T> {
        let position = self.position_of(number).ok()?;
        let element = self.slots[position].1.take()?;
        self.len -= 1;
        self.drop_holes();
        Some(element)
    }

    fn drop_holes(&mut self) {
        while let Some((_, None)) = self.slots.front() {
            self.slots.pop_front();
        }
        // One old element must not keep the holes of all later ones.
        if self.slots.len() > 2 * self.len + SPARE_HOLES_MAX {
            self.slots.retain(|(_, element)| element.is_some());
        }
        release_if_empty(&mut self.slots);
    }

    /// The position of a number's slot, or else that of the next higher number.
    #[inline]
    fn position_of(&self, number: u64) -> Result<usize, usize> {
        let Some((newest, _)) = self.slots.back() else { return Err(0) };
        let Some(age) = newest.checked_sub(number) else { return Err(self.slots.len()) };
        // The newest numbers are consecutive, even after older holes were closed.
        let expected = (self.slots.len() as u64 - 1).saturating_sub(age) as usize;
        if self.slots[expected].0 == number { Ok(expected) } else { self.search(number) }
    }

    #[cold]
    fn search(&self, number: u64) -> Result<usize, usize> {
        self.slots.binary_search_by_key(&number, |(other, _)| *other)
    }
}

impl<T> Index<u64> for NumberedQueue<T> {
    type Output = T;

    #[inline]
    fn index(&self, number: u64) -> &T {
        self.get(number).expect("the element is in the queue")
    }
}

impl<T> IndexMut<u64> for NumberedQueue<T> {
    #[inline]
    fn index_mut(&mut self, number: u64) -> &mut T {
        self.get_mut(number).expect("the element is in the queue")
    }
}

/// The numbers of a [`NumberedQueue`], sorted by a key such as their deadline. A pair that is out of order moves up to
/// half of the others, so the caller must limit the size. Among 16,384 pairs, that takes about a microsecond.
#[derive(Debug)]
pub(crate) struct QueueIndex<K>(VecDeque<(K, u64)>);

impl<K> Default for QueueIndex<K> {
    fn default() -> QueueIndex<K> {
        QueueIndex(VecDeque::new())
    }
}

impl<K: Ord + Copy> QueueIndex<K> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn first(&self) -> Option<(K, u64)> {
        self.0.front().copied()
    }

    pub(crate) fn last(&self) -> Option<(K, u64)> {
        self.0.back().copied()
    }

    /// The lowest number that has this key.
    #[inline]
    pub(crate) fn get(&self, key: K) -> Option<u64> {
        if self.last()?.0 < key {
            return None;
        }
        let (found, number) = self.0[self.position_of((key, 0))];
        if found == key { Some(number) } else { None }
    }

    #[inline]
    pub(crate) fn insert(&mut self, key: K, number: u64) {
        if self.last().is_none_or(|last| last < (key, number)) {
            self.0.push_back((key, number));
        } else {
            self.0.insert(self.position_of((key, number)), (key, number));
        }
    }

    /// Removes a pair, which must be in the index.
    #[inline]
    pub(crate) fn remove(&mut self, key: K, number: u64) {
        let removed = if self.first() == Some((key, number)) {
            self.0.pop_front()
        } else {
            self.0.remove(self.position_of((key, number)))
        };
        assert!(removed == Some((key, number)), "the pair is in the index");
        release_if_empty(&mut self.0);
    }

    #[cold]
    fn position_of(&self, pair: (K, u64)) -> usize {
        self.0.partition_point(|other| *other < pair)
    }
}

/// Frees the memory that a burst has left in a queue.
#[inline]
fn release_if_empty<T>(queue: &mut VecDeque<T>) {
    if queue.is_empty() && queue.capacity() > CAPACITY_KEPT {
        *queue = VecDeque::new();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::common::util::rng::Rng;

    #[test]
    fn a_queue_and_its_index_behave_like_trees() {
        let mut queue = NumberedQueue::default();
        let mut index = QueueIndex::default();
        let mut map = BTreeMap::new();
        let mut set = BTreeSet::new();
        let mut rng = Rng::new(1);
        let mut newest = 0;
        for step in 0..6_000 {
            let is_filling = step % 1_500 < 500;
            let number = rng.range(newest.max(600) - 600, newest + 2);
            if is_filling || rng.range(0, 9) == 0 {
                newest += 1 + rng.range(0, 9) / 9;
                let key = newest / 8 + rng.range(0, 3);
                queue.push(newest, key);
                index.insert(key, newest);
                map.insert(newest, key);
                set.insert((key, newest));
            } else if let Some((&found, &key)) = map.range(number..).next() {
                assert_eq!(queue.remove(found), map.remove(&found));
                index.remove(key, found);
                set.remove(&(key, found));
            }

            assert_eq!((queue.len(), queue.get(number)), (map.len(), map.get(&number)));
            assert_eq!(queue.first(), map.first_key_value().map(|(number, key)| (*number, key)));
            assert!(queue.iter_from(number).eq(map.range(number..).map(|(number, key)| (*number, key))));
            assert_eq!((index.first(), index.last()), (set.first().copied(), set.last().copied()));
            let with_key = set.range((number / 8, 0)..(number / 8 + 1, 0)).next();
            assert_eq!(index.get(number / 8), with_key.map(|(_, number)| *number));
        }
    }

    #[test]
    fn one_old_element_keeps_few_holes() {
        let mut queue = NumberedQueue::default();
        queue.push(0, "old");
        for number in 1..10_000 {
            queue.push(number, "new");
            assert_eq!(queue.remove(number), Some("new"));
        }
        assert!(queue.slots.capacity() <= CAPACITY_KEPT);
        assert_eq!(queue.remove(0), Some("old"));
    }

    #[test]
    fn a_burst_leaves_no_memory() {
        let mut queue = NumberedQueue::default();
        let mut index = QueueIndex::default();
        for number in 0..10_000 {
            queue.push(number, ());
            index.insert((), number);
        }
        for number in 0..10_000 {
            queue.remove(number);
            index.remove((), number);
        }
        assert_eq!((queue.slots.capacity(), index.0.capacity()), (0, 0));
    }
}
