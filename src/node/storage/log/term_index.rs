//! An in-memory index of the log: the term of each entry, and the positions of the configuration entries.
//! Terms change rarely and are stored as runs, so a log of millions of entries needs only a few.

use crate::node::raft::entry::EntryKind;
use crate::node::raft::types::{EntryId, Index, Term};

/// The terms of the log's entries, and the positions of its configuration entries.
#[derive(Clone, Default, Debug)]
pub(crate) struct TermIndex {
    /// The first entry of each run of entries with one term; indexes and terms increase.
    firsts: Vec<EntryId>,
    /// The indexes of the configuration entries, in rising order.
    pub(crate) configurations: Vec<Index>,
}

impl TermIndex {
    /// Records the next entry.
    pub(crate) fn push(&mut self, id: EntryId, kind: EntryKind) {
        let last_term = self.firsts.last().map(|first| first.term);
        if last_term != Some(id.term) {
            self.firsts.push(id);
        }
        if kind == EntryKind::Configuration {
            self.configurations.push(id.index);
        }
    }

    /// Forgets every entry after `last_kept`.
    pub(crate) fn truncate(&mut self, last_kept: Index) {
        let kept = self.firsts.partition_point(|first| first.index <= last_kept);
        self.firsts.truncate(kept);
        self.configurations.retain(|index| *index <= last_kept);
    }

    /// Forgets the entries before `first`, as far as that saves memory.
    pub(crate) fn forget_before(&mut self, first: Index) {
        let after = self.firsts.partition_point(|run| run.index <= first);
        self.firsts.drain(..after.saturating_sub(1));
        self.configurations.retain(|index| *index >= first);
    }

    /// The term at `index`, which must not be after the last entry.
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        let newest = self.firsts.last()?;
        if newest.index <= index {
            return Some(newest.term);
        }
        let after = self.firsts.partition_point(|first| first.index <= index);
        let run = after.checked_sub(1)?;
        Some(self.firsts[run].term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The terms of the entries 4 to 9.
    fn terms(runs: &TermIndex) -> Vec<Option<u64>> {
        (4..=9).map(|index| runs.term(Index(index)).map(|term| term.0)).collect()
    }

    #[test]
    fn a_term_is_found_by_its_run() {
        let mut runs = TermIndex::default();
        for (index, term) in [(5, 1), (6, 1), (7, 3), (8, 3), (9, 4)] {
            runs.push(EntryId::new(Term(term), Index(index)), EntryKind::Command);
        }
        assert_eq!(terms(&runs), [None, Some(1), Some(1), Some(3), Some(3), Some(4)]);

        let mut later = runs.clone();
        later.forget_before(Index(8));
        assert_eq!(terms(&later), [None, None, None, Some(3), Some(3), Some(4)]);
        assert_eq!(later.firsts.len(), 2, "one run is forgotten");
        later.forget_before(Index(3));
        assert_eq!(later.firsts.len(), 2);

        runs.truncate(Index(7));
        runs.push(EntryId::new(Term(9), Index(8)), EntryKind::Command);
        assert_eq!(terms(&runs), [None, Some(1), Some(1), Some(3), Some(9), Some(9)]);
        runs.truncate(Index(4));
        assert_eq!(terms(&runs), [None; 6]);
    }
}
