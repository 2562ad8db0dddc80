//! The renewals that a leader has received, while they wait for a read barrier.

use std::collections::{BTreeMap, VecDeque};

use crate::common::limits::{FORWARDS_HELD_BYTES_MAX, READ_CONTEXTS_ASKED_MAX};
use crate::common::util::fair_queue::{ClientId, FairQueue};
use crate::common::util::time::LogicalTime;
use crate::node::kv::command::Renewal;
use crate::node::raft::message::ReadContext;
use crate::node::raft::types::{Index, NodeId};

/// Bytes of memory for each renewal in addition to its payload.
const RENEWAL_OVERHEAD_BYTES: usize = 256;
/// The maximum number of keys that the waiting renewals of one client may cover. Expiries wait for earlier renewals,
/// and this limit keeps that delay to a few dozen turns of the poll loop.
const CLIENT_KEYS_MAX: usize = 128 << 10;

/// A renewal that a node has sent to the leader.
#[derive(Debug)]
pub(crate) struct AskedRenewal {
    pub(crate) from: NodeId,
    /// The renewal's sequence number on the node that sent it.
    pub(crate) seq: u64,
    pub(crate) client: ClientId,
    /// When the renewal reached the leader.
    pub(crate) arrived_at: LogicalTime,
    pub(crate) renewal: Box<Renewal>,
    /// The size of its payload.
    pub(crate) bytes: usize,
    /// How many keys the leader must examine to decide the renewal.
    pub(crate) keys: usize,
}

/// The totals of one client's waiting renewals.
#[derive(Clone, Copy, Debug, Default)]
struct Backlog {
    bytes: usize,
    keys: usize,
}

/// The renewals that wait on the leader for a read barrier. Each renewal moves from `unasked` through `asked`
/// and `confirmed` to `ready`.
#[derive(Debug, Default)]
pub(crate) struct RenewalInbox {
    unasked: Vec<AskedRenewal>,
    /// The renewals whose read barrier is in progress, by its context. At most [`READ_CONTEXTS_ASKED_MAX`] barriers.
    asked: BTreeMap<ReadContext, Vec<AskedRenewal>>,
    /// The renewals whose read barrier has passed, each with the index that must be applied first.
    confirmed: VecDeque<(Index, AskedRenewal)>,
    ready: FairQueue<AskedRenewal>,
    backlogs: BTreeMap<ClientId, Backlog>,
    /// How many of the waiting renewals have arrived at each time.
    arrivals: BTreeMap<LogicalTime, usize>,
    /// The memory of all waiting renewals. At most [`FORWARDS_HELD_BYTES_MAX`].
    bytes: usize,
}

impl RenewalInbox {
    /// Adds a renewal, with its read index if that is known already. If too many wait, it is dropped, and its
    /// node sends it again.
    pub(crate) fn add(&mut self, renewal: AskedRenewal, read_index: Option<Index>) {
        let bytes = self.bytes + RENEWAL_OVERHEAD_BYTES + renewal.bytes;
        if bytes > FORWARDS_HELD_BYTES_MAX {
            return;
        }

        self.bytes = bytes;
        let backlog = self.backlogs.entry(renewal.client).or_default();
        backlog.bytes += RENEWAL_OVERHEAD_BYTES + renewal.bytes;
        backlog.keys += renewal.keys;
        *self.arrivals.entry(renewal.arrived_at).or_default() += 1;
        match read_index {
            Some(index) => self.confirmed.push_back((index, renewal)),
            None => self.unasked.push(renewal),
        }
    }

    /// Whether the leader should now start a read barrier for the renewals that have none.
    pub(crate) fn needs_barrier(&self) -> bool {
        !self.unasked.is_empty() && self.asked.len() < READ_CONTEXTS_ASKED_MAX
    }

    /// Records that a read barrier was started for all renewals that had none.
    pub(crate) fn on_asked(&mut self, context: ReadContext) {
        self.asked.insert(context, std::mem::take(&mut self.unasked));
    }

    /// Confirms the renewals whose read barrier has passed. The context may belong to client reads instead,
    /// and is then ignored.
    pub(crate) fn confirm(&mut self, context: ReadContext, index: Index) {
        for renewal in self.asked.remove(&context).unwrap_or_default() {
            self.confirmed.push_back((index, renewal));
        }
    }

    /// Whether a renewal can be decided from the state at `applied`.
    pub(crate) fn has_ready(&self, applied: Index) -> bool {
        !self.ready.is_empty() || self.confirmed.front().is_some_and(|(index, _)| *index <= applied)
    }

    /// The next renewal that can be decided from the state at `applied`. Clients are served round robin.
    pub(crate) fn take_ready(&mut self, applied: Index) -> Option<AskedRenewal> {
        while let Some((_, renewal)) = self.confirmed.pop_front_if(|(index, _)| *index <= applied) {
            self.ready.push(renewal.client, renewal);
        }
        let renewal = self.ready.pop()?;
        self.on_taken(&renewal);
        Some(renewal)
    }

    /// Takes the confirmed renewals that pass the caller's filter and have a read index up to `index`.
    /// Clients are served round robin.
    pub(crate) fn take_ahead(
        &mut self,
        index: Index,
        mut is_wanted: impl FnMut(&AskedRenewal) -> bool,
    ) -> Vec<AskedRenewal> {
        let mut all = FairQueue::default();
        while let Some(renewal) = self.ready.pop() {
            all.push(renewal.client, (Index(0), renewal));
        }
        for (read_index, renewal) in self.confirmed.drain(..) {
            all.push(renewal.client, (read_index, renewal));
        }

        let mut taken = Vec::new();
        while let Some((read_index, renewal)) = all.pop() {
            if read_index <= index && is_wanted(&renewal) {
                self.on_taken(&renewal);
                taken.push(renewal);
            } else {
                self.confirmed.push_back((read_index, renewal));
            }
        }
        self.confirmed.make_contiguous().sort_by_key(|(read_index, _)| *read_index);
        taken
    }

    fn on_taken(&mut self, renewal: &AskedRenewal) {
        self.bytes -= RENEWAL_OVERHEAD_BYTES + renewal.bytes;
        let backlog = self.backlogs.get_mut(&renewal.client).expect("it was counted");
        backlog.bytes -= RENEWAL_OVERHEAD_BYTES + renewal.bytes;
        backlog.keys -= renewal.keys;
        if backlog.bytes == 0 {
            self.backlogs.remove(&renewal.client);
        }

        let count = self.arrivals.get_mut(&renewal.arrived_at).expect("its arrival was counted");
        *count -= 1;
        if *count == 0 {
            self.arrivals.remove(&renewal.arrived_at);
        }
    }

    /// The arrival time of the oldest waiting renewal. The maximum time if there is none.
    pub(crate) fn undecided_since(&self) -> LogicalTime {
        self.arrivals.first_key_value().map_or(LogicalTime(u64::MAX), |(time, _)| *time)
    }

    /// Whether a client may add a renewal. Its waiting renewals may use only as much memory as is still free of
    /// `bytes_max`, so that room remains for other clients. They must also cover fewer than `CLIENT_KEYS_MAX` keys.
    pub(crate) fn has_room_for(&self, client: ClientId, bytes_max: usize) -> bool {
        let backlog = self.backlogs.get(&client).copied().unwrap_or_default();
        let free_bytes = bytes_max.min(FORWARDS_HELD_BYTES_MAX).saturating_sub(self.bytes);
        backlog.keys < CLIENT_KEYS_MAX && backlog.bytes <= free_bytes
    }
}
