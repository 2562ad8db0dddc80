//! How reads that may be answered are: so many in a turn, and long counts in several, that no turn is long.

use crate::limits::READ_BYTES_PER_TURN_MAX;
use crate::raft::storage::NodeStorage;
use crate::replica::io::{Listing, Outcome, Request};
use crate::replica::reads::Read;
use crate::replica::replica::Replica;

/// What an answer is reckoned as besides what is in it, in bytes.
const ANSWER_OVERHEAD_BYTES: usize = 256;

impl<S: NodeStorage> Replica<S> {
    /// Answers reads up to the turn's budget. The rest follows in the next turns.
    pub(super) fn answer_ready_reads(&mut self) {
        // What a removal has left over of the keys so far is shown to nobody.
        if !self.store.is_settled() {
            return;
        }
        let mut bytes = 0;
        while bytes < READ_BYTES_PER_TURN_MAX {
            let Some(read) = self.reads.take_ready(self.store.applied_index()) else { break };
            bytes += self.answer_read(read);
        }
        self.advance_count();
    }

    /// Says about how many bytes the answer has.
    fn answer_read(&mut self, read: Read) -> usize {
        let (outcome, bytes) = match read.request {
            Request::Barrier | Request::OwnBarrier => (Outcome::Reached, 0),
            Request::Read { key, .. } => {
                let item = self.store.get(&key).cloned();
                let bytes = item.as_ref().map_or(0, |item| item.value.len());
                (Outcome::Value(item), bytes)
            }
            Request::List { range, listing: Listing::Page { limit, with_values }, .. } => {
                let page = self.store.page(&range, limit, with_values);
                let bytes = page.bytes();
                (Outcome::Page(page), bytes)
            }
            Request::TransferLeader { to } => {
                self.await_transfer(read.ticket, to, read.deadline);
                return ANSWER_OVERHEAD_BYTES;
            }
            Request::Remove { name } => {
                self.await_removal(read.ticket, name, read.deadline);
                return ANSWER_OVERHEAD_BYTES;
            }
            Request::List { listing: Listing::Count, .. } => unreachable!("it is counted first"),
            Request::Write(_) => unreachable!("a write is no read"),
        };
        self.answer(read.ticket, outcome);
        bytes + ANSWER_OVERHEAD_BYTES
    }

    /// Counts keys for those who asked how many there are, one after the other.
    fn advance_count(&mut self) {
        let mut left = self.keys_per_turn;
        while left > 0 {
            let Some((number, range)) = self.reads.counting() else { return self.store.stop_counting() };
            let Some(count) = self.store.advance_count(number, range, &mut left) else { return };
            let ticket = self.reads.end_counting();
            self.answer(ticket, Outcome::Count(count));
        }
    }
}
