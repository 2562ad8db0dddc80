//! The writes of this process that wait in the queue of a lock or a slot, and their clients.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::limits::REQUEST_TIMEOUT_MS_DEFAULT;
use crate::common::util::time::Millis;
use crate::node::kv::command::{Command, Write};
use crate::node::kv::store::Store;
use crate::node::raft::types::Index;
use crate::node::replica::io::{Applied, NotApplied, Outcome, Reply, Ticket, WaitCounts};
use crate::node::replica::writes::{WriteClient, Writes};

/// This process's writes that wait for a lock or a slot, by sequence number. The limits of the lock queues bound their
/// number.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    waiting: BTreeMap<u64, Wait>,
    /// All waits, ordered by when they must leave their queue.
    by_leave_at: BTreeSet<(Millis, u64)>,
    /// The waits that have a client, ordered by the client's deadline.
    by_deadline: BTreeSet<(Millis, u64)>,
    /// The waits that have a client, by the client's ticket.
    by_ticket: BTreeMap<Ticket, u64>,
    /// The waits that were granted their lock in this turn. They are kept so that the grant can be undone if the
    /// server finds that the client has disconnected.
    just_granted: BTreeMap<Ticket, u64>,
    /// When this node last heard from a leader, or as the leader from a majority.
    contact_at: Millis,
    pub(crate) counts: WaitCounts,
}

/// One write of this process that waits for a lock or a slot.
#[derive(Clone, Copy, Debug)]
struct Wait {
    /// The waiting client, or `None` if it is gone or was answered. The wait itself ends only with a log entry.
    client: Option<WaitingClient>,
    /// When this node next submits a `Leave` command, which takes the write out of its lock queue.
    leave_at: Millis,
    /// The sequence number of its last `Leave`.
    leave_seq: Option<u64>,
}

impl Wait {
    /// Submits a `Leave` command, which takes this waiter out of its lock queue.
    ///
    /// Does nothing if an earlier `Leave` has not been passed to the leader yet, because a new one would go to the
    /// back of the writes that wait for a busy leader. For the same reason, a `Leave` does not time out before its
    /// retry is due.
    fn queue_leave(&mut self, now: Millis, seq: u64, writes: &mut Writes, store: &Store) {
        if let Some(earlier) = self.leave_seq {
            if writes.awaits_offer(earlier) {
                return;
            }
            writes.forget(earlier);
        }

        let mut deadline = self.leave_at.after(REQUEST_TIMEOUT_MS_DEFAULT);
        if let Some(client) = self.client {
            deadline = deadline.max(client.deadline);
        }
        let leave = Command::Leave { seq, is_client_gone: self.client.is_none() };
        self.leave_seq = writes.add(now, None, leave.into(), deadline, store).ok();
    }
}

/// The client of a wait for a lock or a slot.
#[derive(Clone, Copy, Debug)]
struct WaitingClient {
    ticket: Ticket,
    /// When the client is answered even without an outcome: the end of its wait plus its request timeout.
    deadline: Millis,
    /// Whether the client has an idempotency key, with which it can retry at another node and keep its place in the
    /// queue.
    can_return: bool,
    /// Whether the client leaves the queue before its time is up, because this node stops.
    is_sent_away: bool,
}

/// How a write of this process changes the lock queues: it joins one, or takes a waiter out.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QueueStep {
    /// The write waits in a queue. `can_return`: it has an idempotency key.
    Join { wait_ms: u64, can_return: bool },
    /// The write is the `Leave` of this waiter, whose client is gone.
    Abandon { seq: u64 },
}

impl QueueStep {
    pub(crate) fn of(write: &Write) -> Option<QueueStep> {
        if let Command::Leave { seq, is_client_gone: true } = write.command {
            return Some(QueueStep::Abandon { seq });
        }
        let wait_ms = write.command.wait_ms()?;
        Some(QueueStep::Join { wait_ms, can_return: write.idempotency_key.is_some() })
    }
}

impl Waits {
    /// Handles the write `seq`, which was just applied. If it has joined a lock queue or got the lock, `Waits` takes
    /// over the task of answering its client.
    pub(crate) fn on_applied(
        &mut self,
        now: Millis,
        seq: u64,
        step: QueueStep,
        applied: &Applied,
        take_client: impl FnOnce() -> Option<WriteClient>,
    ) {
        if !matches!(applied, Applied::Waiting | Applied::Written) {
            return;
        }

        match step {
            QueueStep::Join { wait_ms, can_return } => match take_client() {
                Some(client) => self.add(now, seq, client, wait_ms, can_return),
                None => self.add_without_client(now, seq),
            },
            QueueStep::Abandon { seq: abandoned } => self.forget(abandoned),
        }
    }

    /// Ends the wait of a waiter whose client is gone.
    fn forget(&mut self, seq: u64) {
        if self.waiting.get(&seq).is_some_and(|wait| wait.client.is_none()) {
            self.remove(seq);
        }
    }

    fn add(&mut self, now: Millis, seq: u64, client: WriteClient, wait_ms: u64, can_return: bool) {
        let WriteClient { ticket, submitted_at, deadline } = client;
        self.on_contact(now);

        // On a slow disk, joining may have taken longer than the wait.
        let leave_at = submitted_at.after(wait_ms).max(now);
        let deadline = leave_at.after(deadline - submitted_at);
        let client = WaitingClient { ticket, deadline, can_return, is_sent_away: false };
        self.insert(seq, Wait { client: Some(client), leave_at, leave_seq: None });
    }

    /// Adds a waiter whose client is gone, or is told that the outcome is unknown. Its `Leave` command is due at once,
    /// and takes it out of the queue or undoes its grant.
    pub(crate) fn add_without_client(&mut self, now: Millis, seq: u64) {
        self.insert(seq, Wait { client: None, leave_at: now, leave_seq: None });
    }

    /// Handles the end of a wait by the entry at `revision`.
    pub(crate) fn end(&mut self, seq: u64, mut outcome: Outcome, revision: Index, replies: &mut Vec<Reply>) {
        let Some(wait) = self.remove(seq) else { return };
        let is_granted = outcome == Outcome::Applied(Applied::Written);
        let Some(client) = wait.client else {
            if is_granted {
                // The `Leave` undoes the grant.
                self.insert(seq, wait);
            }
            return;
        };

        let has_left =
            matches!(outcome, Outcome::Applied(Applied::ConditionFailed { .. } | Applied::NoFreeSlot));
        if is_granted {
            self.just_granted.insert(client.ticket, seq);
            self.counts.granted += 1;
        } else if has_left && client.is_sent_away {
            outcome = Outcome::NotApplied(NotApplied::Stopping);
            self.counts.abandoned += 1;
        } else if has_left {
            self.counts.timed_out += 1;
        } else if !matches!(outcome, Outcome::Applied(_)) {
            self.counts.abandoned += 1;
        }
        replies.push(Reply { ticket: client.ticket, revision, outcome });
    }

    /// Forgets the grants of the last turn, whose responses have been sent.
    pub(crate) fn begin_turn(&mut self) {
        if !self.just_granted.is_empty() {
            self.just_granted.clear();
        }
    }

    /// Handles a client that has disconnected, if it waits or was granted its key in this turn.
    pub(crate) fn cancel(&mut self, ticket: Ticket) {
        if let Some(seq) = self.just_granted.remove(&ticket) {
            self.add_without_client(Millis(0), seq);
        } else if let Some(&seq) = self.by_ticket.get(&ticket) {
            self.abandon(seq);
        }
    }

    /// Detaches the client from a waiter, and makes the waiter leave its queue at once. Returns the client's ticket.
    fn abandon(&mut self, seq: u64) -> Ticket {
        let client = self.remove(seq).and_then(|wait| wait.client).expect("the wait has a client");
        self.add_without_client(Millis(0), seq);
        self.counts.abandoned += 1;
        client.ticket
    }

    /// Answers all clients that wait for a lock or a slot. Call it when this node will not learn their outcome in time.
    pub(crate) fn give_up_all(&mut self, revision: Index, replies: &mut Vec<Reply>) {
        self.give_up_overdue(Millis::NEVER, revision, replies);
    }

    /// Answers the clients whose deadline has passed before the `Leave` command could take them out of their lock
    /// queue.
    pub(crate) fn give_up_overdue(&mut self, now: Millis, revision: Index, replies: &mut Vec<Reply>) {
        while let Some(&(deadline, seq)) = self.by_deadline.first()
            && deadline <= now
        {
            let ticket = self.abandon(seq);
            replies.push(Reply { ticket, revision, outcome: Outcome::OutcomeUnknown });
        }
    }

    /// Ends the waits for locks because this node stops. A client with an idempotency key can retry at another node,
    /// so it keeps its place in the queue until the leader notices that this process is gone. The other clients leave
    /// their queues.
    pub(crate) fn stop(&mut self, revision: Index, replies: &mut Vec<Reply>) {
        for seq in self.seqs() {
            let Some(client) = self.waiting[&seq].client else { continue };
            if client.is_sent_away {
                continue;
            }

            self.remove(seq);
            if client.can_return {
                replies.push(Reply { ticket: client.ticket, revision, outcome: Outcome::OutcomeUnknown });
            } else {
                let client = WaitingClient { is_sent_away: true, ..client };
                self.insert(seq, Wait { client: Some(client), leave_at: Millis(0), leave_seq: None });
            }
        }
    }

    /// Adds each `Leave` that is due to `writes`. It may be refused or lost, so it is due again at `retry_at`.
    pub(crate) fn queue_leaves(&mut self, now: Millis, retry_at: Millis, writes: &mut Writes, store: &Store) {
        while let Some(&(leave_at, seq)) = self.by_leave_at.first()
            && leave_at <= now
        {
            let mut wait = self.remove(seq).expect("it is due");
            wait.leave_at = retry_at;
            wait.queue_leave(now, seq, writes, store);
            self.insert(seq, wait);
        }
    }

    fn insert(&mut self, seq: u64, wait: Wait) {
        if let Some(client) = wait.client {
            self.by_ticket.insert(client.ticket, seq);
            self.by_deadline.insert((client.deadline, seq));
        }
        self.by_leave_at.insert((wait.leave_at, seq));
        self.waiting.insert(seq, wait);
    }

    fn remove(&mut self, seq: u64) -> Option<Wait> {
        let wait = self.waiting.remove(&seq)?;
        if let Some(client) = wait.client {
            self.by_ticket.remove(&client.ticket);
            self.by_deadline.remove(&(client.deadline, seq));
        }
        self.by_leave_at.remove(&(wait.leave_at, seq));
        Some(wait)
    }

    pub(crate) fn on_contact(&mut self, at: Millis) {
        self.contact_at = self.contact_at.max(at);
    }

    pub(crate) fn last_contact(&self) -> Millis {
        self.contact_at
    }

    pub(crate) fn next_deadline(&self) -> Millis {
        let timers = [self.by_leave_at.first(), self.by_deadline.first()];
        timers.into_iter().flatten().map(|(at, _)| *at).min().unwrap_or(Millis::NEVER)
    }

    pub(crate) fn seqs(&self) -> Vec<u64> {
        self.waiting.keys().copied().collect()
    }

    pub(crate) fn contains(&self, seq: u64) -> bool {
        self.waiting.contains_key(&seq)
    }

    pub(crate) fn has_clients(&self) -> bool {
        !self.by_ticket.is_empty()
    }

    pub(crate) fn has_ticket(&self, ticket: Ticket) -> bool {
        self.by_ticket.contains_key(&ticket)
    }
}
