//! Decides when a leader's silence is unusual. Like the election timer, it never affects safety.
//!
//! While a heartbeat is overdue, a follower counts *ticks*. It skips those that it misses, so a pause of its own
//! process does not count against the leader. Each silence that turns out to be a delay raises the number of ticks
//! that a suspicion needs: the *patience*. A delay is recorded as no longer than the current patience, so repeated
//! stalls raise the wait step by step: from 0.4 s to 0.8 s, 1.9 s and the election timeout.
//!
//! | the silence ends | it was a delay |
//! |---|---|
//! | within the election timeout T, with the same leader | yes |
//! | within T, although this node has helped to replace the leader | yes: otherwise every stall costs an election |
//! | after T or never, or with a new process | no: the leader or the link had failed |
//!
//! Times in comments are for the default T of three seconds.

use crate::common::limits::HEARTBEATS_PER_ELECTION_TIMEOUT;
use crate::common::util::time::Millis;
use crate::node::raft::types::{NodeId, Patience};

/// The number of ticks in a heartbeat interval. By default, a tick is 25 ms.
const TICKS_PER_HEARTBEAT: u64 = 12;
/// How many ticks a heartbeat must be overdue before a follower suspects its leader, if the link has had no recent
/// delays. By default, this means a silence of 425 ms.
const UNUSUAL_TICKS_MIN: u64 = 5;
/// A heartbeat's delay is unusual if it is this many times the longest recent delay. A factor of two would be reached
/// by just one more lost packet, because TCP doubles its retransmission timeout with each loss in a row.
const DELAY_FACTOR: u64 = 3;
/// The maximum number of ticks that are counted in one silence. They cover two election timeouts, after which the
/// election timers of all voters have fired.
const TICKS_MAX: u64 = 2 * HEARTBEATS_PER_ELECTION_TIMEOUT * TICKS_PER_HEARTBEAT;
/// The length of the periods for which the longest heartbeat delay is recorded, in election timeouts. The current and
/// the previous period count, so by default a delay is remembered for two to four minutes.
const PERIOD_TIMEOUTS: u64 = 40;

/// A follower's adaptive failure detector. It measures the leader's silence in ticks, and compares it with
/// recent delays.
#[derive(Clone, Debug, Default)]
pub(super) struct FailureDetector {
    timeout_ms: u64,
    heartbeat_ms: u64,
    /// When the leader was last heard from.
    heard_at: Millis,
    /// When contact with the leader began, or came back after a failure.
    contact_since: Millis,
    /// The ticks since `heard_at`.
    ticks: u64,
    next_tick_at: Millis,
    /// How many ticks of silence make this node suspect the leader. The value is computed only when the leader is
    /// heard from, so it cannot rise several times during one silence.
    patience_ticks: u64,
    /// The leader that this node has agreed to replace, and when it was last heard from.
    replaced: Option<(NodeId, Millis)>,
    /// The longest delay of the leader's heartbeats, in ticks, in the current and the previous measuring period: see
    /// [`PERIOD_TIMEOUTS`].
    longest_delays: [u64; 2],
    period_ends_at: Millis,
}

impl FailureDetector {
    pub(super) fn new(timeout_ms: u64) -> FailureDetector {
        FailureDetector {
            timeout_ms,
            next_tick_at: Millis::NEVER,
            patience_ticks: UNUSUAL_TICKS_MIN,
            ..FailureDetector::default()
        }
    }

    /// Records a sign of life from the leader. `is_new`: this node did not follow it before.
    pub(super) fn on_leader_contact(&mut self, now: Millis, is_new: bool, heartbeat_ms: u64) {
        self.forget_old_delays(now);
        // A node that returns first reads what has waited in its sockets, and may then need a new link.
        let was_steady = self.heard_at - self.contact_since >= self.heartbeat_ms;
        if is_new || now - self.heard_at >= self.timeout_ms {
            self.contact_since = now;
        } else if was_steady {
            self.remember_delay(self.ticks);
        }

        // Another node's short election timeout must not make this node hasty.
        self.heartbeat_ms = heartbeat_ms.max(self.timeout_ms / HEARTBEATS_PER_ELECTION_TIMEOUT);
        self.heard_at = now;
        self.ticks = 0;
        self.patience_ticks = UNUSUAL_TICKS_MIN + DELAY_FACTOR * self.longest_delay();
        self.next_tick_at = now.after(self.heartbeat_ms + self.tick_ms());
    }

    pub(super) fn next_tick_at(&self) -> Millis {
        if self.ticks < TICKS_MAX { self.next_tick_at } else { Millis::NEVER }
    }

    /// Counts the tick that is due.
    pub(super) fn tick(&mut self, now: Millis) {
        self.ticks += 1;
        self.next_tick_at = self.next_tick_at.after(self.tick_ms());
        if self.next_tick_at <= now {
            self.next_tick_at = now.after(self.tick_ms());
        }
    }

    pub(super) fn is_silence_unusual(&self) -> bool {
        self.ticks >= self.patience_ticks
    }

    pub(super) fn patience(&self) -> Patience {
        let wait_ms = self.heartbeat_ms + self.patience_ticks * self.tick_ms();
        Patience {
            wait_ms: wait_ms.min(self.timeout_ms),
            is_raised: self.longest_delay() >= UNUSUAL_TICKS_MIN,
        }
    }

    fn longest_delay(&self) -> u64 {
        let [current, previous] = self.longest_delays;
        current.max(previous)
    }

    /// Records that this node has agreed to replace its silent leader.
    pub(super) fn on_replacing(&mut self, leader: NodeId) {
        self.replaced = Some((leader, self.heard_at));
    }

    /// Records a message of any term. If it comes from the leader that this node has agreed to replace, and within an
    /// election timeout, that leader had only stalled, and its silence is remembered as a delay. A stalled leader does
    /// send such a message: it answers the pre-votes when it resumes.
    pub(super) fn on_message(&mut self, now: Millis, from: NodeId) {
        let Some((_, heard_at)) = self.replaced.take_if(|(leader, _)| *leader == from) else { return };
        let silence_ms = now - heard_at;
        if silence_ms < self.timeout_ms {
            self.forget_old_delays(now);
            self.remember_delay(silence_ms.saturating_sub(self.heartbeat_ms) / self.tick_ms());
        }
    }

    pub(super) fn replaced_leader(&self) -> Option<NodeId> {
        self.replaced.map(|(leader, _)| leader)
    }

    pub(super) fn on_process_ended(&mut self, peer: NodeId) {
        self.replaced.take_if(|(leader, _)| *leader == peer);
    }

    fn remember_delay(&mut self, ticks: u64) {
        let taught = ticks.min(self.patience_ticks);
        self.longest_delays[0] = self.longest_delays[0].max(taught);
    }

    fn forget_old_delays(&mut self, now: Millis) {
        if now < self.period_ends_at {
            return;
        }
        let period_ms = PERIOD_TIMEOUTS * self.timeout_ms;
        let late_ms = now - self.period_ends_at;
        let previous = if late_ms < period_ms { self.longest_delays[0] } else { 0 };
        self.longest_delays = [0, previous];
        self.period_ends_at = now.after(period_ms - late_ms % period_ms);
    }

    fn tick_ms(&self) -> u64 {
        (self.heartbeat_ms / TICKS_PER_HEARTBEAT).max(1)
    }
}
