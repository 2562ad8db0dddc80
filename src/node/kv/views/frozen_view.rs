//! A copy-on-write view of the items at one index. It is read incrementally in key order, while later entries
//! are applied.
//!
//! Creating the view copies nothing. When an entry changes or deletes an item that was not visited yet, the
//! view saves the old item until the cursor reaches it. This keeps the old value in memory.
//!
//! ```text
//!            cursor
//!  a b c d e f | g h i j k l      current items: h and j have changed, k is new
//!              |   h'  j'         saved: the old items
//!  visited     |  next: g h' i j' l
//! ```

use std::borrow::Cow;
use std::ops::Bound;

use crate::node::kv::item::Item;
use crate::node::kv::items::Items;
use crate::node::kv::range::KeyRange;
use crate::node::raft::types::Index;

/// The cost of skipping an item that is newer than the view, in bytes of the budget.
const SKIPPED_ITEM_BYTES: usize = 64;

/// The items of a range as they were at `index`.
#[derive(Clone, Debug)]
pub(in crate::node::kv) struct FrozenView {
    /// The last entry whose effects are visible.
    pub(in crate::node::kv) index: Index,
    range: KeyRange,
    /// The last key that was visited. `None` before the first.
    cursor: Option<Box<str>>,
    /// The old items of the keys after the cursor that were changed or deleted since `index`.
    pub(in crate::node::kv) saved: Items,
}

impl FrozenView {
    /// A view of the current state, whose last applied entry is `index`.
    pub(in crate::node::kv) fn new(index: Index, range: KeyRange) -> FrozenView {
        FrozenView { index, range, cursor: None, saved: Items::default() }
    }

    /// Whether the view must save an item that an entry has replaced, renewed or deleted.
    pub(in crate::node::kv) fn needs(&self, key: &str, old: &Item) -> bool {
        if !self.range.contains(key) {
            return false;
        }

        let is_newer = old.revision > self.index;
        let is_visited = self.cursor.as_deref().is_some_and(|cursor| key <= cursor);
        // A renewal keeps the revision, so the revision does not show that the item has changed before.
        !(is_newer || is_visited || self.saved.contains(key))
    }

    /// Passes the next items to `visit` until `budget` bytes are used. `visit` returns the cost of each item,
    /// and the last item may exceed the budget. `items` is the current state. Returns whether all items were
    /// visited.
    pub(in crate::node::kv) fn scan(
        &mut self,
        items: &Items,
        budget: usize,
        mut visit: impl FnMut(&str, &Item) -> usize,
    ) -> bool {
        let after = match self.cursor.as_deref() {
            Some(cursor) => Bound::Excluded(cursor),
            None => self.range.first(),
        };
        let range = &self.range;
        let mut items = items.iter_from(after).take_while(|(key, _)| range.contains(key)).peekable();
        let mut left = budget;
        let mut reached = None;
        let mut is_complete = false;

        while left > 0 {
            let next_key = items.peek().map(|(key, _)| *key);
            if let Some((key, old)) = pop_up_to(&mut self.saved, next_key) {
                // The saved item stands in for the current one.
                if next_key == Some(&*key) {
                    items.next();
                }
                let cost = visit(&key, &old);
                left = left.saturating_sub(cost);
                reached = Some(Cow::Owned(key));
            } else if let Some((key, item)) = items.next() {
                let cost = if item.revision <= self.index { visit(key, &item) } else { SKIPPED_ITEM_BYTES };
                left = left.saturating_sub(cost);
                reached = Some(Cow::Borrowed(key));
            } else {
                is_complete = true;
                break;
            }
        }

        if let Some(reached) = reached {
            self.cursor = Some(reached.into());
        }
        is_complete
    }
}

/// Removes and returns the first saved item, unless its key is after `limit`.
fn pop_up_to(saved: &mut Items, limit: Option<&str>) -> Option<(String, Item)> {
    let first_key = saved.first_key()?;
    if limit.is_some_and(|limit| first_key > limit) {
        return None;
    }
    saved.pop_first()
}
