//! Finds memory for a large response before it is built. One transaction can read more than a small node has free.

use crate::common::limits::TRANSACTION_READ_BYTES_MAX;
use crate::node::api::failure::not_applied;
use crate::node::http::json::value_len;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::kv::command::Command;
use crate::node::replica::io::{Applied, NodeStorage, NotApplied, OperationResult, Outcome, Request, Ticket};
use crate::node::server::node::Node;
use crate::node::watch::Outlets;

/// A response with fewer bytes of values than this is built without a check for free memory. The limits on the work of
/// one turn already bound the total of such responses.
const LARGE_BYTES_MIN: usize = 256 << 10;

/// The values that the response to this outcome copies.
fn values_of(outcome: &Outcome) -> Vec<&[u8]> {
    match outcome {
        Outcome::Applied(Applied::Transaction(transaction)) => {
            let reads = transaction.results.iter().filter_map(OperationResult::read_value);
            reads.map(|(_, value)| value).collect()
        }
        Outcome::Page(page) if page.bytes() >= LARGE_BYTES_MIN => {
            page.iter().filter_map(|listed| listed.value).collect()
        }
        Outcome::Waiters(waiters) => waiters.iter().map(|waiter| &*waiter.value).collect(),
        Outcome::Queues(page) => {
            page.queues.iter().flat_map(|(_, waiters)| waiters).map(|waiter| &*waiter.value).collect()
        }
        _ => Vec::new(),
    }
}

impl<S: NodeStorage> Node<S> {
    /// Whether the response to a transaction would fit in memory, judged by the current values of the keys that it
    /// reads. Otherwise the transaction should not run, because its client could not be told the outcome.
    pub(super) fn has_room_for_reads(&self, ticket: Ticket, request: &Request) -> bool {
        let Request::Write(write) = request else { return true };
        let Command::Transaction(transaction) = &write.command else { return true };
        let items = self.replica.store().reads_of(transaction);
        let values: Vec<&[u8]> = items.iter().map(|item| &*item.value).collect();
        let bytes = values.iter().fold(0, |sum, value| value.len().saturating_add(sum));
        // The state machine refuses a transaction that reads too much, and says why.
        bytes > TRANSACTION_READ_BYTES_MAX || self.clients.could_fit(ticket, self.bytes_to_find(&values))
    }

    /// Frees memory for the response to this outcome, by closing connections of clients that use more memory than the
    /// requesting client. Fails if that would not free enough.
    pub(super) fn make_room_for(&mut self, ticket: Ticket, outcome: &Outcome) -> Result<(), Problem> {
        let bytes = self.bytes_to_find(&values_of(outcome));
        if bytes == 0 {
            return Ok(());
        }
        if self.clients.could_fit(ticket, bytes) {
            self.clients.make_room(self.now, ticket, bytes);
            return Ok(());
        }

        if matches!(outcome, Outcome::Applied(_)) {
            let detail = "this node has no memory for the values that the transaction has read, so its outcome is \
                          not shown: it may have taken effect; repeat it with the same Idempotency-Key, or read \
                          the keys before you repeat it";
            return Err(Problem::new(Status::GATEWAY_TIMEOUT, "outcome-unknown", detail));
        }
        Err(not_applied(NotApplied::Overloaded))
    }

    /// The bytes of memory to reserve for these values: their size as JSON, or 0 if they are small or certainly fit.
    fn bytes_to_find(&self, values: &[&[u8]]) -> usize {
        /// JSON needs at most this many bytes for each byte of a large value.
        const ESCAPED_BYTES_MAX: usize = 3;

        let bytes: usize = values.iter().map(|value| value.len()).sum();
        if bytes < LARGE_BYTES_MIN || ESCAPED_BYTES_MAX * bytes <= self.clients.spare_bytes() {
            return 0;
        }
        values.iter().copied().map(value_len).sum()
    }
}
