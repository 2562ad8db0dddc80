//! Admission by quota: the writes of a token may not let the keys below its write prefixes grow beyond it.
//!
//! Writes that do not grow always pass. Small locks and reports may exceed the quota by an overdraft, so that a team
//! that has filled its quota can still fail over, and start its jobs.

use std::collections::{BTreeMap, VecDeque};

use crate::common::limits::QUOTA_OVERDRAFT_BYTES;
use crate::common::util::fair_queue::ClientId;
use crate::node::kv::command::{Command, Operation, Rejection};
use crate::node::kv::key_marks::{KeyMarks, Keys};
use crate::node::kv::quotas::Quota;
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::Index;
use crate::node::replica::encoded_write::EncodedWrite;
use crate::node::replica::leader::Leader;
use crate::node::replica::leader::admission::AdmissionDecision;
use crate::node::replica::needs_space::{
    for_each_written_key, is_small_lock, is_small_report, memory_growth, net_memory_growth,
};

/// The maximum memory for the names of [`PendingGrowth::reallocated`], in bytes. Above this, writes at their quota wait.
const REALLOCATED_BYTES_MAX: usize = 1 << 20;

/// For each client, the most memory that its unapplied entries can add.
///
/// An entry counts with all that it writes, even if it overwrites as much: an earlier entry may delete that first.
#[derive(Default, Debug)]
pub(super) struct PendingGrowth {
    entries: VecDeque<(Index, ClientId, u64)>,
    by_client: BTreeMap<ClientId, u64>,
    /// The keys of the transactions that fit only because they free memory, as a rename does. No other write may count on
    /// the size of these keys until those are applied.
    reallocated: KeyMarks,
}

impl PendingGrowth {
    pub(super) fn add(&mut self, index: Index, write: &EncodedWrite) {
        let Some(writer) = write.writer.as_ref().filter(|_| write.written_bytes_max > 0) else { return };
        let client = ClientId::of(writer);
        self.entries.push_back((index, client, write.written_bytes_max));
        *self.by_client.entry(client).or_default() += write.written_bytes_max;
    }

    pub(super) fn free_to(&mut self, applied: Index) {
        while let Some((_, client, bytes)) = self.entries.pop_front_if(|(index, ..)| *index <= applied) {
            let left = self.by_client.get_mut(&client).expect("each entry is counted");
            *left -= bytes;
            if *left == 0 {
                self.by_client.remove(&client);
            }
            if self.entries.is_empty() {
                self.reallocated = KeyMarks::default();
            }
        }
    }

    fn of(&self, client: ClientId) -> u64 {
        self.by_client.get(&client).copied().unwrap_or(0)
    }
}

impl<S: NodeStorage> Leader<'_, S> {
    pub(super) fn judge_quota(&mut self, encoded: &EncodedWrite) -> AdmissionDecision {
        let Some(writer) = &encoded.writer else { return AdmissionDecision::Append };
        let Some(Quota { bytes_max, used_bytes }) = self.store.quota_of(writer) else {
            return AdmissionDecision::Append;
        };
        let client = ClientId::of(writer);
        let pending = self.leadership.pending_growth.of(client);
        // Each waiter may get its key without a further write.
        let used = used_bytes.map(|bytes| bytes + self.store.queues().memory_bytes_of(client));
        if used.is_some_and(|used| used + pending + encoded.written_bytes_max <= bytes_max) {
            return AdmissionDecision::Append;
        }

        let write = encoded.decode();
        let is_retry = self.leadership.is_retry(self.store, &write);
        let prefixes = &self.store.tokens().get(writer).expect("it has a quota").write;
        let Some(command) = part_below(prefixes, write.command).filter(|_| !is_retry) else {
            return AdmissionDecision::Append;
        };
        if self.is_reallocated(encoded, &command) && self.raft.last_index() > self.store.applied_index() {
            return AdmissionDecision::Wait;
        }
        let growth = memory_growth(self.store, &command);
        if growth == 0 {
            return AdmissionDecision::Append;
        }

        let Some(used) = used else { return AdmissionDecision::Wait };
        let has_overdraft = is_small_lock(&command) || is_small_report(&command);
        let limit = if has_overdraft { bytes_max + QUOTA_OVERDRAFT_BYTES } else { bytes_max };
        let room = limit.saturating_sub(used);
        if growth + pending <= room {
            return AdmissionDecision::Append;
        }

        let net_growth = net_memory_growth(self.store, &command);
        if net_growth > room {
            return AdmissionDecision::Reject(Rejection::OverQuota);
        }
        if net_growth > 0 && net_growth + pending > room {
            return AdmissionDecision::Wait;
        }
        let reallocated = &mut self.leadership.pending_growth.reallocated;
        self.store
            .name_changes(encoded.id(), &command, |keys| reallocated.mark(keys, self.raft.last_index()));
        AdmissionDecision::Append
    }

    /// Whether the command changes a key whose memory an unapplied transaction may have given to another.
    fn is_reallocated(&self, encoded: &EncodedWrite, command: &Command) -> bool {
        let reallocated = &self.leadership.pending_growth.reallocated;
        let mut is_found = reallocated.bytes() > REALLOCATED_BYTES_MAX;
        self.store.name_changes(encoded.id(), command, |keys| is_found |= reallocated.has_any_of(keys));
        // That leaves out a write whose condition is false now.
        for_each_written_key(command, |key, _, _| is_found |= reallocated.has_any_of(Keys::One(key)));
        is_found
    }
}

/// The part of a command that changes keys with these prefixes. `None` if it writes no such key. A token also has the rights
/// of clients without one, and those keys do not count for its quota.
fn part_below(prefixes: &[String], mut command: Command) -> Option<Command> {
    let is_counted = |key: &str| prefixes.iter().any(|prefix| key.starts_with(prefix));
    if let Command::Transaction(transaction) = &mut command {
        for branch in [&mut transaction.then].into_iter().chain(&mut transaction.otherwise) {
            branch.retain(|operation: &Operation| is_counted(operation.name()));
        }
    }
    let mut writes_counted_key = false;
    for_each_written_key(&command, |key, _, _| writes_counted_key |= is_counted(key));
    if writes_counted_key { Some(command) } else { None }
}
