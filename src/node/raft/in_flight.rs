//! Tracks log ranges that are in flight: sent to a peer but not acknowledged, or proposed but not committed.

use std::collections::VecDeque;

use crate::node::raft::types::Index;

/// The batches in flight, oldest first, each with its last index and its size in bytes.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct InFlight {
    batches: VecDeque<(Index, usize)>,
    bytes: usize,
}

impl InFlight {
    /// The number of batches.
    #[must_use]
    pub(crate) fn count(&self) -> usize {
        self.batches.len()
    }

    /// The total size of the batches, in bytes.
    #[must_use]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a batch that ends at `last`, after all others.
    pub(crate) fn add(&mut self, last: Index, bytes: usize) {
        self.batches.push_back((last, bytes));
        self.bytes += bytes;
    }

    /// Removes the batches that end at or before `index`. Acknowledgements are cumulative, because links and
    /// the log preserve order.
    pub(crate) fn free_to(&mut self, index: Index) {
        while let Some((_, bytes)) = self.batches.pop_front_if(|(last, _)| *last <= index) {
            self.bytes -= bytes;
        }
    }
}
