//! The randomized election timer (paper, section 5.2). It affects only how soon a leader is elected, never
//! safety.

use crate::common::limits::{HEARTBEATS_PER_ELECTION_TIMEOUT, LEADER_LOST_PAUSE_MS};
use crate::common::util::rng::Rng;
use crate::common::util::time::Millis;

/// The election timeout of a learner, as a multiple of a voter's, so that voters start elections first.
pub(crate) const LEARNER_ELECTION_TIMEOUT_FACTOR: u64 = 4;
/// How many of the shortest retry timeouts a candidate skips in an early election (one that starts before the election
/// timeout). The voters have agreed on one candidate, so missing votes more likely mean slow voters than a split vote,
/// and a quick retry would not help.
const EARLY_ELECTION_SKIPPED_TRIES: u32 = 3;

/// Decides when a node campaigns, and whether its leader counts as alive. It is the protocol's only source of
/// randomness.
#[derive(Clone, Debug)]
pub(super) struct ElectionTimer {
    /// The election timeout T, in milliseconds.
    timeout_ms: u64,
    /// When the node campaigns. Ignored while it is the leader.
    deadline: Millis,
    /// When the leader was last heard from. Meaningful only for a follower that knows its leader.
    leader_contact: Millis,
    /// How many shortened timeouts the timer has used in fast mode, or `None` outside that mode. Fast mode lets a node
    /// campaign sooner when there is probably no leader.
    fast_tries: Option<u32>,
    rng: Rng,
}

impl ElectionTimer {
    /// Creates a timer in fast mode, in which timeouts are shortened. It is due at once until it is
    /// [reset](ElectionTimer::reset).
    pub(super) fn new(timeout_ms: u64, seed: u64, now: Millis) -> Self {
        Self { timeout_ms, deadline: now, leader_contact: now, fast_tries: Some(0), rng: Rng::new(seed) }
    }

    pub(super) fn deadline(&self) -> Millis {
        self.deadline
    }

    /// Restarts the timer with a random timeout in [T, 2T). In fast mode, the timeout starts short and
    /// doubles with each reset; the mode ends when it reaches T. A learner always waits several times T,
    /// because it needs to campaign only if no voter can win.
    pub(super) fn reset(&mut self, now: Millis, is_voter: bool) {
        let mut wait_ms = self.timeout_ms;
        if !is_voter {
            wait_ms *= LEARNER_ELECTION_TIMEOUT_FACTOR;
        } else if let Some(tries) = self.fast_tries {
            let doubled_ms = LEADER_LOST_PAUSE_MS.checked_shl(tries).unwrap_or(u64::MAX);
            if doubled_ms < self.timeout_ms {
                wait_ms = doubled_ms;
                self.fast_tries = Some(tries + 1);
            } else {
                self.fast_tries = None;
            }
        }

        let random_ms = self.rng.range(wait_ms, 2 * wait_ms);
        self.deadline = now.after(random_ms);
    }

    /// Restarts or ends fast mode, in which timeouts start short and then double. Takes effect at the next reset.
    pub(super) fn set_fast(&mut self, is_fast: bool) {
        self.fast_tries = if is_fast { Some(0) } else { None };
    }

    /// Starts fast mode, in which timeouts start short and then double, but skips the shortest ones. Takes effect at
    /// the next reset.
    pub(super) fn set_fast_for_early_election(&mut self) {
        self.fast_tries = Some(EARLY_ELECTION_SKIPPED_TRIES);
    }

    /// Makes the timer due within one heartbeat interval, unless it is reset before.
    pub(super) fn shorten_once(&mut self, now: Millis) {
        self.deadline = self.deadline.min(now.after(self.timeout_ms / HEARTBEATS_PER_ELECTION_TIMEOUT));
    }

    /// Makes the timer due at once. The following timeouts start short again (fast mode).
    pub(super) fn fire_now(&mut self) {
        self.deadline = Millis(0);
        self.fast_tries = Some(0);
    }

    /// Records a message from the leader, and restarts the timer with a timeout of normal length.
    pub(super) fn on_leader_contact(&mut self, now: Millis, is_voter: bool) {
        self.leader_contact = now;
        self.fast_tries = None;
        self.reset(now, is_voter);
    }

    /// Whether the leader was heard from within the election timeout.
    pub(super) fn has_leader_contact(&self, now: Millis) -> bool {
        now - self.leader_contact < self.timeout_ms
    }
}
