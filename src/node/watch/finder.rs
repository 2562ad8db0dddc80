//! An index that finds the watchers of a key without scanning all watchers.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::common::limits::KEY_BYTES_MAX;
use crate::node::replica::io::{KeyRange, Ticket};

/// Watchers by the length of their prefix, then by the prefix. A lookup costs one probe for each distinct
/// length. The watcher of a single key is indexed under the key plus a zero byte, so that longer keys do not
/// match it.
#[derive(Debug, Default)]
pub(super) struct Finder(BTreeMap<usize, HashMap<Box<[u8]>, BTreeSet<Ticket>>>);

impl Finder {
    /// Adds a watcher.
    pub(super) fn add(&mut self, range: &KeyRange, id: Ticket) {
        let name = name(range);
        let groups = self.0.entry(name.len()).or_default();
        groups.entry(name.into()).or_default().insert(id);
    }

    /// Removes a watcher.
    pub(super) fn remove(&mut self, range: &KeyRange, id: Ticket) {
        const INDEXED: &str = "an indexed watcher has a group";
        let name = name(range);
        let groups = self.0.get_mut(&name.len()).expect(INDEXED);
        let group = groups.get_mut(name).expect(INDEXED);

        group.remove(&id);
        if group.is_empty() {
            groups.remove(name);
        }
        if groups.is_empty() {
            self.0.remove(&name.len());
        }
    }

    /// Appends the watchers whose prefix matches `key`. The caller checks the other bounds of their ranges.
    pub(super) fn find(&self, key: &str, out: &mut Vec<Ticket>) {
        let mut terminated = [0; KEY_BYTES_MAX + 1];
        terminated[..key.len()].copy_from_slice(key.as_bytes());

        for (&length, groups) in self.0.range(..=key.len() + 1) {
            if let Some(group) = groups.get(&terminated[..length]) {
                out.extend(group);
            }
        }
    }
}

/// The bytes under which the watchers of a range are indexed.
fn name(range: &KeyRange) -> &[u8] {
    let Some(end) = range.end.as_deref() else { return range.prefix.as_bytes() };
    let is_single_key = end.strip_suffix('\0') == Some(range.prefix.as_str());
    if is_single_key { end.as_bytes() } else { range.prefix.as_bytes() }
}
