//! Admission control: when the leader rejects a write, and why. Each write of a client passes
//! [`Leader::admit`] before it enters the log. The first rule that objects decides:
//!
//! | rule | it objects if | because | the client gets |
//! |---|---|---|---|
//! | deadline | a forwarded write comes long after its client's timeout | it could replace newer values | 504, at that timeout |
//! | backlog | the leader is several turns behind with applying; the write waits | followers may be faster: see `backlog.rs` | its answer later, or 503 or 504 at its timeout |
//! | retry | the leader knows that the write took effect, and its outcome was dropped; locks pass | it would be applied twice | 504 |
//! | level | the write needs a higher format level, and is no upgrade: see `level.rs` | an older node would stop at the entry | 503 |
//! | quota | the write would let the keys of its token grow beyond that token's quota: see `quota.rs` | one team would fill the memory of all | 507 |
//! | memory | a live voter lacks the memory; at its limit, all growth is rejected until some is freed; small locks get an overdraft | the kernel would kill that node | 507 |
//! | queue | the client would take the last room in the queues | other clients must be able to wait | 409 |
//!
//! The rules read the applied state. If entries that are not applied yet could change the verdict, the write
//! waits for them. So do all writes after it, and therefore a rule waits only if those entries, at their worst,
//! reach its limit.
//!
//! A full disk is no verdict, because only the append shows it. A write that [grows](Leadership::grows) the data
//! is then rejected with 507, unless a voter with space can take over. `reserve.rs` has the details.
//!
//! A [`Rejection`] reaches the client's node through the log. That node refuses some writes before it sends
//! them (`submission.rs`). Conditions are checked only by the state machine.

use crate::common::limits::{QUEUES_BYTES_MAX, STANDSTILL_MS};
use crate::node::kv::attribution::client_of;
use crate::node::kv::command::{Command, Rejection, Write};
use crate::node::kv::payload::{deadline_of, level_of};
use crate::node::kv::store::Store;
use crate::node::raft::storage::NodeStorage;
use crate::node::replica::encoded_write::{EncodedWrite, WriteKind};
use crate::node::replica::leader::memory::{ROOM_BYTES_MIN, growth_max};
use crate::node::replica::leader::{Leader, Leadership};
use crate::node::replica::needs_space::{command_grows, is_small_lock, memory_growth, net_memory_growth};

/// The last part of the lock queues' memory, in bytes, which one client cannot use up. Once less than this is free, a
/// client may add a waiter only if at least as much stays free as all its waiters use.
const QUEUES_RESERVE_BYTES: u64 = QUEUES_BYTES_MAX / 8;

/// What the leader does with a write.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum AdmissionDecision {
    Append,
    /// Raise the cluster's format level, and then append. The checks of memory and lock queues are skipped, because
    /// such a write needs neither.
    RaiseLevel(u16),
    /// Reject the write, and append a placeholder entry that tells its node why.
    Reject(Rejection),
    /// Keep the write queued, and decide in a later turn of the poll loop.
    Wait,
    /// Append nothing, because no client waits any more.
    Discard,
}

impl Leadership {
    /// Whether an earlier attempt of this write is applied, or proposed by this leader.
    pub(in crate::node::replica) fn is_retry(&self, store: &Store, write: &Write) -> bool {
        write.idempotency_key.as_ref().is_some_and(|key| self.knows_attempt(store, key))
    }

    fn knows_attempt(&self, store: &Store, idempotency_key: &str) -> bool {
        store.remembers(idempotency_key) || self.pending_outcomes.contains(idempotency_key)
    }

    /// Whether the write would grow the data. A retry of a write that is applied or proposed never counts as growth:
    /// it changes nothing, and a refusal for lack of space would make its client wrongly conclude that nothing was
    /// written.
    pub(in crate::node::replica) fn grows(&self, store: &Store, write: &Write) -> bool {
        !self.is_retry(store, write) && command_grows(store, &write.command)
    }
}

impl<S: NodeStorage> Leader<'_, S> {
    /// Runs the admission rules on a write, and returns the decision of the first rule that objects. The order
    /// matters, because the memory rule has side effects: its decision on one write affects later writes.
    pub(super) fn admit(&mut self, write: &EncodedWrite) -> AdmissionDecision {
        let rules = [
            Self::judge_deadline,
            Self::judge_backlog,
            Self::judge_retry,
            Self::judge_level,
            Self::judge_quota,
            Self::judge_memory,
            Self::judge_queue,
        ];
        for rule in rules {
            let verdict = rule(self, write);
            if verdict != AdmissionDecision::Append {
                return verdict;
            }
        }
        AdmissionDecision::Append
    }

    /// Returns `Append` if the whole log is applied, and otherwise `Wait`. Use it for a write that passes a rule now,
    /// but might fail it once the earlier entries are applied.
    fn append_if_all_applied(&self) -> AdmissionDecision {
        if self.raft.last_index() > self.store.applied_index() {
            AdmissionDecision::Wait
        } else {
            AdmissionDecision::Append
        }
    }

    // ---- deadline -------------------------------------------------------------------------------

    /// Discards a write that arrives long after its client's deadline. Only a forwarded write carries a deadline. A
    /// short delay is allowed, because the forwarding node's clock lags the leader's.
    fn judge_deadline(&mut self, write: &EncodedWrite) -> AdmissionDecision {
        match deadline_of(&write.payload) {
            Some(deadline) if self.time() - deadline > STANDSTILL_MS => AdmissionDecision::Discard,
            _ => AdmissionDecision::Append,
        }
    }

    // ---- backlog --------------------------------------------------------------------------------

    fn judge_backlog(&mut self, _: &EncodedWrite) -> AdmissionDecision {
        if self.leadership.backlog.is_full() { AdmissionDecision::Wait } else { AdmissionDecision::Append }
    }

    // ---- retry ----------------------------------------------------------------------------------

    /// Rejects a retry whose stored outcome was dropped, and delays one whose outcome may be dropped soon.
    /// The state machine answers a retry with its stored outcome, and executes it if there is none. So a
    /// retry may enter the log only if that outcome will still be there.
    fn judge_retry(&mut self, write: &EncodedWrite) -> AdmissionDecision {
        let Some(key) = write.idempotency_key() else { return AdmissionDecision::Append };
        // A standby sends the same request through any outage, and needs the lock again if its key has expired.
        if matches!(write.kind, WriteKind::Acquisition { .. }) {
            return AdmissionDecision::Append;
        }
        if self.store.has_dropped_outcome(key, self.time()) {
            return AdmissionDecision::Reject(Rejection::OutcomeDropped);
        }

        if self.leadership.knows_attempt(self.store, key)
            && self.leadership.pending_outcomes.may_drop(self.store, key)
        {
            return self.append_if_all_applied();
        }
        AdmissionDecision::Append
    }

    // ---- level ----------------------------------------------------------------------------------

    /// Rejects a write that needs a higher format level, unless it is an upgrade. No node can be downgraded after the
    /// level has risen. So it rises only for an upgrade that will take effect.
    fn judge_level(&mut self, encoded: &EncodedWrite) -> AdmissionDecision {
        let is_upgrade = encoded.kind == WriteKind::Upgrade;
        let level = if is_upgrade { self.levels.common(self.raft) } else { level_of(&encoded.payload) };
        if level <= self.level() {
            return AdmissionDecision::Append;
        }

        let is_retry = self.leadership.is_retry(self.store, &encoded.decode());
        // The state machine would skip it.
        let is_overtaken = !self.store.sessions().is_newer(encoded.id());
        if !is_upgrade || is_retry || is_overtaken {
            return AdmissionDecision::Reject(Rejection::Level { old_nodes: Vec::new() });
        }

        // A write that has to wait may never be appended.
        if self.may_append(encoded) { AdmissionDecision::RaiseLevel(level) } else { AdmissionDecision::Wait }
    }

    // ---- memory ---------------------------------------------------------------------------------

    /// Checks that the voters have memory for a write. The check uses the computed size of the keys, never the
    /// measured memory of a process.
    fn judge_memory(&mut self, encoded: &EncodedWrite) -> AdmissionDecision {
        let room = self.room();
        self.leadership.rejected_at_room.take_if(|earlier_room| room > *earlier_room);
        let needed_max = self.pending_growth_max() + growth_max(1, encoded.payload.len() as u64);
        if self.leadership.rejected_at_room.is_none() && room >= needed_max {
            return AdmissionDecision::Append;
        }

        let write = encoded.decode();
        if self.leadership.is_retry(self.store, &write) {
            AdmissionDecision::Append
        } else if !command_grows(self.store, &write.command) {
            self.judge_replacement(&write.command)
        } else if is_small_lock(&write.command) {
            self.judge_lock(&write.command)
        } else {
            self.judge_growth(&write.command, room)
        }
    }

    /// Checks that a command which grows the data fits into `room` bytes. Only the resulting size counts, not the
    /// order of the writes. So the backup of a full cluster can be restored into a new cluster with the same limit.
    fn judge_growth(&mut self, command: &Command, room: u64) -> AdmissionDecision {
        let growth = memory_growth(self.store, command);
        if self.leadership.rejected_at_room.is_some() || growth > room {
            if room < ROOM_BYTES_MIN {
                self.leadership.rejected_at_room = Some(room);
            }
            return AdmissionDecision::Reject(Rejection::OutOfMemory);
        }

        if growth + self.pending_growth_max() > room {
            AdmissionDecision::Wait
        } else {
            AdmissionDecision::Append
        }
    }

    /// Checks that a small lock fits into the overdraft, the allowance above the memory limit. Locks get this
    /// allowance so that a service can fail over to another host even while the memory is full.
    fn judge_lock(&self, command: &Command) -> AdmissionDecision {
        let growth = memory_growth(self.store, command);
        let left = self.overdraft_left().unwrap_or(0);
        if growth > left {
            AdmissionDecision::Reject(Rejection::OutOfMemory)
        } else if growth + self.pending_growth_max() > left {
            AdmissionDecision::Wait
        } else {
            AdmissionDecision::Append
        }
    }

    /// Checks the memory for a command that makes no value longer.
    ///
    /// Such a command may still need memory: it may add a time to live, split the same bytes over more keys, or
    /// overwrite a key that an unapplied entry deletes first. It passes unchecked until the overdraft, an allowance
    /// above the memory limit, is used up.
    fn judge_replacement(&mut self, command: &Command) -> AdmissionDecision {
        if self.overdraft_left().is_some() {
            return AdmissionDecision::Append;
        }

        let applied = self.store.applied_index();
        if self.leadership.last_reallocation > applied {
            return AdmissionDecision::Wait;
        }
        if memory_growth(self.store, command) == 0 {
            return AdmissionDecision::Append;
        }
        if net_memory_growth(self.store, command) > 0 {
            return AdmissionDecision::Reject(Rejection::OutOfMemory);
        }

        // It adds to one key what it takes from another. No other entry may count on that memory.
        let verdict = self.append_if_all_applied();
        if verdict == AdmissionDecision::Append {
            self.leadership.last_reallocation = applied.next();
        }
        verdict
    }

    // ---- queue ----------------------------------------------------------------------------------

    fn judge_queue(&mut self, encoded: &EncodedWrite) -> AdmissionDecision {
        let WriteKind::Acquisition { waiter_bytes: Some(bytes) } = encoded.kind else {
            return AdmissionDecision::Append;
        };
        let write = encoded.decode();

        let queues = self.store.queues();
        let own_bytes = queues.memory_bytes_of(client_of(write.attribution.as_ref()));
        let leaves_room = |added: u64| {
            let left = QUEUES_BYTES_MAX.saturating_sub(queues.memory_bytes() + added);
            left >= QUEUES_RESERVE_BYTES.min(own_bytes + added)
        };
        let joining_bytes = self.leadership.joining.bytes() as u64;
        if leaves_room(bytes + joining_bytes) || self.leadership.is_retry(self.store, &write) {
            return AdmissionDecision::Append;
        }

        let is_free =
            matches!(&write.command, Command::Acquire(acquisition) if self.store.passes(acquisition));
        if !leaves_room(bytes) && !is_free {
            return AdmissionDecision::Reject(Rejection::QueueFull);
        }
        self.append_if_all_applied()
    }
}
