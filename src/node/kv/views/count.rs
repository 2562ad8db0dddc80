//! Counts the keys of a range incrementally, while entries are applied.
//!
//! Keys are counted up to a cursor. When an entry adds or deletes a key that the cursor has passed, the count
//! is adjusted at once. So the count is correct for the current state when the cursor reaches the end of the
//! range.

use std::ops::Bound;

use crate::node::kv::items::Items;
use crate::node::kv::range::KeyRange;

/// A count in progress.
#[derive(Clone, Debug)]
pub(in crate::node::kv) struct Count {
    /// Identifies the request that this count is for.
    pub(in crate::node::kv) request: u64,
    range: KeyRange,
    /// The last key that was counted. `None` before the first.
    cursor: Option<Box<str>>,
    count: u64,
}

impl Count {
    pub(in crate::node::kv) fn new(request: u64, range: KeyRange) -> Count {
        Count { request, range, cursor: None, count: 0 }
    }

    /// Counts up to `left` more keys, and subtracts them from `left`. Returns the total once the range is
    /// exhausted.
    pub(in crate::node::kv) fn advance(&mut self, items: &Items, left: &mut usize) -> Option<u64> {
        if self.range.is_whole() {
            return Some(items.count());
        }

        let first = match self.cursor.as_deref() {
            Some(cursor) => Bound::Excluded(cursor),
            None => self.range.first(),
        };
        let keys = items.keys_from(first).take_while(|key| self.range.contains(key));
        let mut last = None;
        for key in keys.take(*left) {
            last = Some(key);
            self.count += 1;
            *left -= 1;
        }
        if *left > 0 {
            return Some(self.count);
        }

        if let Some(last) = last {
            self.cursor = Some(Box::from(last));
        }
        None
    }

    /// Adjusts the count after an entry wrote or deleted `key`.
    pub(in crate::node::kv) fn on_change(&mut self, key: &str, existed: bool, exists: bool) {
        let is_counted = self.cursor.as_deref().is_some_and(|cursor| key <= cursor);
        if !is_counted || !self.range.contains(key) {
            return;
        }

        if exists && !existed {
            self.count += 1;
        } else if existed && !exists {
            self.count -= 1;
        }
    }
}
