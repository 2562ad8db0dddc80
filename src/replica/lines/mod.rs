//! Waiting in line, as far as nodes take part in it. The lines themselves are state: see `kv/apply/waiting.rs`.
//!
//! Joining is a write. Once that is applied, its client moves from `Writes` to `Waits`, and is answered by
//! the entry that grants the key or ends the wait. A waiter must not stay in a line without a client:
//!
//! - Its node logs `Leave` when the time is up or the client is gone, and repeats that until it is applied.
//! - The leader logs `DropWaiters` for a node that cannot do so.

pub(super) mod waits;

use crate::kv::attribution::client_of;
use crate::kv::command::{Command, Write};
use crate::kv::lines::waiter_memory_bytes;
use crate::kv::outcome::{Applied, WaitEnd};
use crate::kv::payload::Payload;
use crate::kv::session::WriteId;
use crate::limits::LINES_BYTES_MAX;
use crate::raft::storage::{NodeStorage, StorageError};
use crate::replica::io::{NotApplied, Outcome, Ticket};
use crate::replica::memory::Fit;
use crate::replica::replica::Replica;
use crate::util::time::Millis;

/// A node that has no leader for this many election timeouts sends its waiters' clients to another node. A
/// normal failover takes up to two.
const WAIT_WITHOUT_LEADER_ELECTIONS: u64 = 3;

/// In the last of these bytes for all lines, no client may have more than it leaves free.
const LINES_RESERVE_BYTES: u64 = LINES_BYTES_MAX / 8;

/// The memory that a write needs if it has to wait in line.
pub(super) fn waiter_bytes(write: &Write) -> u64 {
    match &write.command {
        Command::Acquire(acquisition) if acquisition.wait_ms.is_some() => waiter_memory_bytes(acquisition),
        _ => 0,
    }
}

impl<S: NodeStorage> Replica<S> {
    // ---- on the client's node -------------------------------------------------------------------

    /// Whether this client's write has joined a line, and waits there.
    #[must_use]
    pub fn is_in_line(&self, ticket: Ticket) -> bool {
        self.waits.has_ticket(ticket)
    }

    /// Answers the waits that the last entry has ended.
    pub(super) fn end_waits(&mut self) {
        let revision = self.store.applied_index();
        for (owner, end) in self.store.ended_waits() {
            let Some(seq) = self.writes.own_seq(*owner) else {
                self.raft.handle_waiting_client(owner.origin);
                continue;
            };

            let outcome = match end {
                WaitEnd::Applied(applied) => Outcome::Applied(applied.clone()),
                WaitEnd::Dropped => Outcome::NotApplied(NotApplied::LostPlace),
            };
            self.waits.end(seq, outcome, revision, &mut self.replies);
        }
    }

    /// Leaves the lines for the waits that are over, and answers the clients that cannot wait any longer.
    pub(super) fn advance_waits(&mut self, now: Millis) {
        let revision = self.store.applied_index();
        if let Some(contact) = self.last_contact(now) {
            self.waits.on_contact(contact);
        }
        if self.stopping {
            self.waits.stop(revision, &mut self.replies);
        }
        // A cluster that was given up renews no keys, so it would grant those that are still held.
        if self.waits.has_clients() && (self.leaderless_deadline() <= now || self.is_cluster_given_up()) {
            self.waits.give_up_all(revision, &mut self.replies);
        }
        self.waits.give_up_overdue(now, revision, &mut self.replies);

        let retry_at = now.after(self.raft.election_timeout_ms());
        while let Some(leave) = self.waits.take_leave(now, retry_at) {
            // A write that is refused or lost is repeated at `retry_at`.
            let _ = self.writes.add(now, None, leave.into(), retry_at);
        }
    }

    /// When the clients have waited too long for a leader.
    fn leaderless_deadline(&self) -> Millis {
        if !self.waits.has_clients() {
            return Millis::NEVER;
        }
        self.waits.last_contact().after(WAIT_WITHOUT_LEADER_ELECTIONS * self.raft.election_timeout_ms())
    }

    /// When [`Replica::advance_waits`] is next due.
    pub(super) fn waits_deadline(&self) -> Millis {
        self.waits.next_deadline().min(self.leaderless_deadline())
    }

    /// A snapshot has replaced the state, so this node has not seen the entries that ended waits, or began
    /// them.
    pub(super) fn find_waits_again(&mut self, now: Millis) {
        let lines = self.store.lines();
        let applied = self.store.applied_index();
        for seq in self.waits.seqs() {
            let owner = self.writes.id_of(seq);
            if lines.joined_at(owner).is_some() {
                continue;
            }
            match lines.granted_at(owner) {
                Some(revision) => {
                    self.waits.end(seq, Outcome::Applied(Applied::Written), revision, &mut self.replies);
                }
                None => self.waits.end(seq, Outcome::OutcomeUnknown, applied, &mut self.replies),
            }
        }

        let WriteId { origin, incarnation, .. } = self.writes.id_of(0);
        for owner in lines.owners_in(origin, incarnation) {
            if !self.waits.contains(owner.seq) {
                self.waits.add_without_client(now, owner.seq);
            }
        }
        // These writes end with an unknown outcome.
        for seq in self.writes.seqs() {
            if lines.granted_at(self.writes.id_of(seq)).is_some() {
                self.waits.add_without_client(now, seq);
            }
        }
    }

    // ---- on the leader --------------------------------------------------------------------------

    /// Whether the write leaves room in the lines for other clients.
    pub(super) fn judge_waiter(&mut self, write: &Write) -> Fit {
        let applied = self.store.applied_index();
        self.leadership.joining.free_to(applied);
        let Command::Acquire(acquisition) = &write.command else { return Fit::Yes };

        let lines = self.store.lines();
        let own_bytes = lines.memory_bytes_of(client_of(write.attribution.as_ref()));
        let leaves_room = |added: u64| {
            let left = LINES_BYTES_MAX.saturating_sub(lines.memory_bytes() + added);
            left >= LINES_RESERVE_BYTES.min(own_bytes + added)
        };
        let bytes = waiter_bytes(write);
        if bytes == 0 || leaves_room(bytes + self.leadership.joining.bytes() as u64) || self.is_retry(write) {
            return Fit::Yes;
        }

        if !leaves_room(bytes) && !self.store.passes(acquisition) {
            return Fit::No;
        }
        if self.raft.last_index() > applied { Fit::Undecided } else { Fit::Yes }
    }

    /// A new leader knows for how long the former one has been silent. That node's waiters could not move without a
    /// leader, so they get at least a third of an election timeout for that.
    pub(super) fn suspect_former_leader(&mut self, now: Millis) {
        let Some(former) = self.last_leader.take() else { return };
        let Some(heard_at) = self.leader_heard_at else { return };
        let earliest = Millis(now.0.saturating_sub(self.raft.election_timeout_ms() / 3 * 2));
        self.leadership.behind_since.insert(former, heard_at.max(earliest));
        let has_timed_out = now - heard_at >= self.raft.election_timeout_ms();
        if has_timed_out || self.raft.replaced_leader() == Some(former) {
            self.leadership.silent_predecessor = Some(former);
        }
    }

    /// Proposes to drop the waiters of each process that has ended, or has been silent or reported as lagging
    /// for an election timeout. Called before anything else is proposed, which might grant a key to them.
    pub(super) fn propose_dropping_waiters(&mut self, now: Millis) -> Result<(), StorageError> {
        self.track_peers_behind(now);
        let is_in_progress = self.leadership.dropping > self.store.applied_index();
        if is_in_progress || !self.may_propose_commands() || self.leadership.retry_at > now {
            return Ok(());
        }

        let processes = self.store.lines().processes();
        let gone: Vec<WriteId> = processes.filter(|owner| self.is_process_gone(now, *owner)).collect();
        for WriteId { origin, incarnation, .. } in gone {
            let time = self.clock.read(now);
            let command = Command::DropWaiters { origin, incarnation };
            let Some(index) = self.propose_command(now, time, command)? else { break };
            self.leadership.dropping = index;
        }
        Ok(())
    }

    /// The command that must come before `payload`, so that a dead host blocks no lock for long.
    ///
    /// The waiters of a silent former leader have some time to move to another node. They lose it only
    /// if one of them would get its key for longer than an election timeout.
    pub(super) fn drop_before(&self, payload: &[u8]) -> Option<Command> {
        let former = self.leadership.silent_predecessor?;
        let lines = self.store.lines();
        let is_in_progress = self.leadership.dropping > self.store.applied_index();
        if is_in_progress || !lines.processes().any(|owner| owner.origin == former) {
            return None;
        }

        let Payload { write, .. } = Payload::decode(payload).ok()?;
        let is_long =
            |ttl_ms: Option<u64>| ttl_ms.is_none_or(|ttl_ms| ttl_ms > self.raft.election_timeout_ms());
        let mut next = lines.next_after(&write.command).into_iter();
        let (owner, _) = next.find(|(owner, ttl_ms)| owner.origin == former && is_long(*ttl_ms))?;
        Some(Command::DropWaiters { origin: former, incarnation: owner.incarnation })
    }

    fn track_peers_behind(&mut self, now: Millis) {
        let behind_since = &mut self.leadership.behind_since;
        behind_since.retain(|id, _| self.raft.has_peer(*id));
        for (id, progress) in self.raft.peers() {
            if progress.keeps_up() {
                behind_since.remove(&id);
                self.leadership.silent_predecessor.take_if(|former| *former == id);
            } else {
                behind_since.entry(id).or_insert(now);
            }
        }
    }

    fn is_process_gone(&self, now: Millis, owner: WriteId) -> bool {
        if owner.origin == self.raft.id() {
            return self.writes.own_seq(owner).is_none();
        }
        let Some(member) = self.raft.last_met(owner.origin) else { return true };
        if member.process_id.incarnation > owner.incarnation {
            return true;
        }

        let behind_ms = self.leadership.behind_since.get(&owner.origin).map_or(0, |since| now - *since);
        behind_ms >= self.raft.election_timeout_ms() || self.raft.is_silent(now, owner.origin)
    }
}
