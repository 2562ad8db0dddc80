//! Released methods of the state machine.

use crate::kv::history::{Change, ChangeKind, History};
use crate::kv::range::KeyRange;
use crate::kv::store::Store;

impl History {
    /// Drops the changes up to the last one that has a value of a key in the range. Returns how many changes
    /// it has looked at.
    pub fn forget(&mut self, range: &KeyRange) -> usize {
        let numbers = self.first_number()..self.next_number();
        let count = (numbers.end - numbers.start) as usize;
        let has_value =
            |change: &&Change| matches!(change.kind, ChangeKind::Put(_)) && range.contains(&change.key);
        if let Some(last) = numbers.filter_map(|number| self.get(number)).rfind(has_value) {
            self.shrink_to(0, last.revision);
        }
        count
    }
}

impl Store {
    /// The keys after `after` that have a lease, in order.
    pub fn leased_after(&self, after: &str) -> impl Iterator<Item = &str> {
        let first = self.first_leased_after(after);
        std::iter::successors(first, |key| self.first_leased_after(key))
    }

    fn first_leased_after(&self, after: &str) -> Option<&str> {
        let range = KeyRange { start: Some(format!("{after}\0")), ..KeyRange::default() };
        let (key, _) = self.range(&range).find(|(_, item)| item.lease.is_some())?;
        Some(key)
    }
}
