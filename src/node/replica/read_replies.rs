//! Answers the reads that are ready. Each turn has a budget, and a long count spans several turns, so no turn
//! is long.

use crate::node::kv::key_marks::Keys;
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::Index;
use crate::node::replica::io::{HistoryQuery, Item, KeyRange, Listing, Outcome, Reply, Request, ScanId};
use crate::node::replica::look_ahead::LookAhead;
use crate::node::replica::reads::Read;
use crate::node::replica::replica::Replica;

/// Bytes of keys and values in the read replies of one turn. The reply that reaches this limit is the last of
/// its turn.
pub const READ_BYTES_PER_TURN_MAX: usize = 2 << 20;

/// Bytes that each reply counts for in addition to its content.
const ANSWER_OVERHEAD_BYTES: usize = 256;
/// How many bytes a listing is charged for each version or lock queue that it may have examined. They count towards
/// `READ_BYTES_PER_TURN_MAX`.
const SCANNED_RECORD_BYTES: usize = 32;

/// The outcome of a read of one key, and its size in bytes.
fn value_reply(item: Option<Item>) -> (Outcome, usize) {
    let bytes = item.as_ref().map_or(0, |item| item.value.len());
    (Outcome::Value(item), bytes)
}

/// Whether the entries that are not applied yet leave the reply to this request as it is.
fn is_unaffected(request: &Request, ahead: &LookAhead) -> bool {
    match request {
        Request::Barrier | Request::OwnBarrier => true,
        Request::Read { key, .. } => ahead.is_unchanged(Keys::One(key)),
        Request::List {
            range,
            listing: Listing::Page { .. } | Listing::Whole | Listing::Selected(_),
            ..
        } => ahead.is_unchanged(Keys::Prefix(&range.prefix)),
        _ => false,
    }
}

impl<S: NodeStorage> Replica<S> {
    /// Answers reads until the turn's budget is used up. The others follow in later turns.
    pub(super) fn answer_ready_reads(&mut self) {
        let mut bytes = 0;
        // A prefix delete that spans several turns must not be visible before it is complete, nor may
        // discarded keys seem to be missing.
        if self.store.is_settled() {
            let applied = self.store.applied_index();
            while bytes < READ_BYTES_PER_TURN_MAX {
                let Some(read) = self.reads.take_ready(applied) else { break };
                bytes += self.answer_read(read, applied);
            }
            self.advance_count();
        }

        while bytes < READ_BYTES_PER_TURN_MAX
            && let Some(ahead) = &self.look_ahead
        {
            let Some(read) = self.reads.take_ahead(ahead.index, |request| is_unaffected(request, ahead))
            else {
                break;
            };
            bytes += self.answer_read(read, ahead.index);
        }
    }

    /// Begins a scan of the current state, which a client reads piece by piece while later entries are applied. Call
    /// it right after a read was answered: the state is then settled, which means that no entry is partly applied.
    ///
    /// # Panics
    /// When the state is not settled.
    pub fn begin_scan(&mut self, id: ScanId, range: KeyRange) {
        self.store.begin_scan(id, range);
    }

    /// Passes the next keys of a scan to `visit`: see [`Store::advance_scan`](crate::node::kv::store::Store::advance_scan).
    pub fn advance_scan(
        &mut self,
        id: ScanId,
        budget: usize,
        visit: impl FnMut(&str, &Item) -> usize,
    ) -> Option<bool> {
        self.store.advance_scan(id, budget, visit)
    }

    /// Drops the rest of a scan.
    pub fn end_scan(&mut self, id: ScanId) {
        self.store.end_scan(id);
    }

    /// Answers one read, and returns the approximate size of the reply in bytes.
    fn answer_read(&mut self, read: Read, revision: Index) -> usize {
        let (outcome, bytes) = match read.request {
            Request::Barrier | Request::OwnBarrier => (Outcome::Reached, 0),
            Request::Read { key, .. } => value_reply(self.store.get_and_remember(&key)),
            Request::List { range, listing: Listing::Page { limit, with_values }, .. } => {
                let page = self.store.page(&range, limit, with_values);
                let bytes = page.bytes();
                (Outcome::Page(page), bytes)
            }
            Request::List { range, listing: Listing::Whole, .. } => {
                let page = self.store.whole(&range);
                let bytes = page.bytes();
                (Outcome::Page(page), bytes)
            }
            Request::List { range, listing: Listing::Selected(selection), .. } => {
                let page = self.store.select(&range, &selection);
                let bytes = page.scanned_bytes + page.keys.bytes();
                (Outcome::Selected(Box::new(page)), bytes)
            }
            Request::List { range, listing: Listing::Queues { limit }, .. } => {
                let page = self.store.queues_page(&range, limit);
                let bytes = page.bytes + self.store.queues().count() * SCANNED_RECORD_BYTES;
                (Outcome::Queues(page), bytes)
            }
            Request::Waiters { key, .. } => {
                let waiters = self.store.waiters(&key);
                let bytes = waiters.iter().map(|waiter| ANSWER_OVERHEAD_BYTES + waiter.value.len()).sum();
                (Outcome::Waiters(waiters), bytes)
            }
            Request::ReadAt { key, revision, hidden_until, .. } => {
                value_reply(self.store.item_at(&key, revision, hidden_until))
            }
            Request::History { query, .. } => self.read_history(&query),
            Request::TransferLeader { to } => {
                self.await_transfer(read.ticket, to, read.deadline);
                return ANSWER_OVERHEAD_BYTES;
            }
            Request::Remove { name } => {
                self.await_removal(read.ticket, name, read.deadline);
                return ANSWER_OVERHEAD_BYTES;
            }
            Request::List { listing: Listing::Count, .. } => {
                unreachable!("`take_ready` does not return counts")
            }
            Request::Write(_) => unreachable!("writes are not queued as reads"),
        };

        self.replies.push(Reply { ticket: read.ticket, revision, outcome });
        bytes + read.caller.later_bytes + ANSWER_OVERHEAD_BYTES
    }

    /// A page of changes, and the work for it in bytes.
    fn read_history(&self, query: &HistoryQuery) -> (Outcome, usize) {
        let page = self.store.changes_page(query);
        let bytes: usize = page.changes.iter().map(|change| change.bytes(query.with_values)).sum();
        let scanned_max = self.store.versions_scanned_by(query);
        (Outcome::History(page), bytes + scanned_max * SCANNED_RECORD_BYTES)
    }

    /// Continues to count keys for the waiting count requests, one request at a time.
    fn advance_count(&mut self) {
        let mut keys_left = self.keys_per_turn;
        while keys_left > 0 {
            let Some((number, range)) = self.reads.counting() else {
                self.store.stop_counting();
                return;
            };
            let Some(count) = self.store.advance_count(number, range, &mut keys_left) else { return };
            let ticket = self.reads.end_counting();
            self.answer(ticket, Outcome::Count(count));
        }
    }
}
