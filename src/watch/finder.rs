//! How the watchers of a key are found without a look at the others.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::limits::KEY_BYTES_MAX;
use crate::replica::io::{KeyRange, Ticket};

/// Watchers by the prefix of their range, and those by its length: a key has as many prefixes as there are different
/// lengths. Whoever follows one key alone is filed under the key with a zero behind it, so that the changes of longer
/// keys do not find it.
#[derive(Debug, Default)]
pub(super) struct Finder(BTreeMap<usize, HashMap<Box<[u8]>, BTreeSet<Ticket>>>);

impl Finder {
    /// Files a watcher.
    pub(super) fn add(&mut self, range: &KeyRange, id: Ticket) {
        let name = name(range);
        self.0.entry(name.len()).or_default().entry(name.into()).or_default().insert(id);
    }

    /// Forgets a watcher.
    pub(super) fn remove(&mut self, range: &KeyRange, id: Ticket) {
        const FILED: &str = "filed watchers have a group";
        let name = name(range);
        let groups = self.0.get_mut(&name.len()).expect(FILED);
        let group = groups.get_mut(name).expect(FILED);
        group.remove(&id);
        if group.is_empty() {
            groups.remove(name);
        }
        if groups.is_empty() {
            self.0.remove(&name.len());
        }
    }

    /// Appends the watchers of a key. They may have other bounds than the prefix.
    pub(super) fn find(&self, key: &str, out: &mut Vec<Ticket>) {
        let mut alone = [0; KEY_BYTES_MAX + 1];
        alone[..key.len()].copy_from_slice(key.as_bytes());
        for (&length, groups) in self.0.range(..=key.len() + 1) {
            out.extend(groups.get(&alone[..length]).into_iter().flatten());
        }
    }
}

fn name(range: &KeyRange) -> &[u8] {
    let alone = range.end.as_deref().filter(|end| end.strip_suffix('\0') == Some(&range.prefix));
    alone.unwrap_or(&range.prefix).as_bytes()
}
