//! A node's logical clock: the cluster-wide time by which keys expire.
//!
//! Leaders produce logical time. A leader writes it into every entry that it proposes, and sends it in its
//! heartbeats. A key written at time `t` with the TTL `d` is removed by a later entry whose time is at least
//! `t + d`. So no key expires early if logical time never advances faster than real time between an entry and
//! any later one. A node's clock is a point on the timeline of some leader, and advances from there with the
//! node's local clock. For renewed keys, `renewal/mod.rs` continues the proof below.
//!
//! # Why no key expires early
//!
//! Call the amount by which a clock is ahead of real time its *offset*. It changes only when the clock is
//! set. The offset of a term is that of its leader when it starts leading. If the offsets of the terms in the
//! log never rise, the times of two entries differ by at most the real time between them.
//!
//! - A clock belongs to a term, and its offset is never above that term's: it was set by a heartbeat or an
//!   entry of that term's leader, and both take real time to arrive.
//! - Local clocks drift, so heartbeats can also set the clock back. The gain of a fast clock therefore does
//!   not add up over a long term. No clock runs twice as fast as another, so a heartbeat is ignored if it
//!   would set the clock back by more than half of the time since it was last set. It was delayed, for
//!   example while all hosts were suspended.
//! - A later term *replaces* an earlier one, even if that sets the clock back. The new leader may have known
//!   less, so its timeline may lag. A node that kept the old timeline would be ahead of it and, as the next
//!   leader, would expire keys early.
//! - A leader starts leading when it has applied the first entry of its term. By then it has applied every
//!   entry of earlier leaders that will ever be committed, so its clock belongs to the newest of their terms
//!   or a later one. Until then its heartbeats carry no time, and it proposes nothing.
//! - The first entry of a term has no time and does not set the clock. The time in a snapshot belongs to no
//!   known term, because the leader of its last entry may not have started leading yet. So a snapshot sets
//!   the clock as a restart does: to a time that has certainly passed, whichever term follows.
//! - A time received from another node counts from this node's next reading of its local clock, not from the
//!   last one: the process may have been paused in between. One millisecond is subtracted, because both
//!   clocks round down.
//!
//! # How late a key can expire
//!
//! Every clock lags the leader's by the delay of a message, and keeps running when the leader is gone. So a
//! change of leader delays expiry by the time that the last message spent in transit, or waiting for a paused
//! process. A restarted node knows only the time in its log and in the leader's next heartbeat. When all
//! nodes stop, logical time stops, and the time since the newest entry is lost. See
//! [`TIME_CHECKPOINT_MS`](crate::node::replica::leader::expiry::TIME_CHECKPOINT_MS).

use crate::common::util::time::{LogicalTime, Millis};
use crate::node::raft::types::Term;

/// A node's view of the cluster-wide logical time by which keys expire.
#[derive(Debug)]
pub(crate) struct Clock {
    /// The term whose leader's timeline this clock follows. 0: unknown.
    term: Term,
    /// The logical time at `at`.
    base: LogicalTime,
    /// The local time at which the clock was last set.
    at: Millis,
    /// The last term whose leader has told this node the time directly.
    heard_in: Term,
    /// The newest time from a heartbeat, with its term. Takes effect at the next [`Clock::set`].
    heard: Option<(Term, LogicalTime)>,
}

impl Clock {
    /// Starts at the time of the state machine.
    pub(crate) fn starting_at(time: LogicalTime, now: Millis) -> Clock {
        Clock { term: Term(0), base: time, at: now, heard_in: Term(0), heard: None }
    }

    /// The term whose leader's timeline this clock follows.
    pub(crate) fn term(&self) -> Term {
        self.term
    }

    /// The current logical time.
    pub(crate) fn read(&self, now: Millis) -> LogicalTime {
        self.base.after(now - self.at)
    }

    /// This node's estimate of the logical time on the leader of `term`. `None` until that leader has sent its time.
    pub(crate) fn read_if_heard(&self, term: Term, now: Millis) -> Option<LogicalTime> {
        if self.heard_in == term { Some(self.read(now)) } else { None }
    }

    /// The local time at which the logical time is `time`. May be in the past.
    pub(crate) fn when(&self, time: LogicalTime) -> Millis {
        self.at.after(time - self.base)
    }

    /// Records the time from a heartbeat of the current leader. It takes effect at the next [`Clock::set`].
    pub(crate) fn hear(&mut self, term: Term, time: LogicalTime) {
        self.heard = self.heard.max(Some((term, time)));
    }

    /// Adopts the time of the last heartbeat. `now` must have been read after that heartbeat arrived.
    pub(crate) fn set(&mut self, now: Millis) {
        let Some((term, time)) = self.heard.take() else { return };
        self.heard_in = term;

        let is_late = term == self.term && self.is_delayed(time, now);
        let replaces = term >= self.term && !is_late;
        self.adopt(term, time, now, replaces);
    }

    /// Whether `time` would set the clock back by more than drift can explain.
    fn is_delayed(&self, time: LogicalTime, now: Millis) -> bool {
        let setback_ms = self.read(now) - time;
        let elapsed_ms = now - self.at;
        2 * setback_ms > elapsed_ms
    }

    /// Updates the clock after an entry of `term` was applied and moved the state to `time`. `now` must have
    /// been read after the entry arrived.
    pub(crate) fn on_applied(&mut self, term: Term, time: LogicalTime, now: Millis) {
        // Within a term, an entry never sets the clock back: it is applied later than a heartbeat is
        // received.
        let replaces = term > self.term;
        self.adopt(term, time, now, replaces);
    }

    /// Updates the clock after a snapshot with this time was installed. The snapshot's last entry is of `last_term`.
    pub(crate) fn on_installed(&mut self, last_term: Term, time: LogicalTime, now: Millis) {
        // A clock of that term or a later one is more accurate than the snapshot.
        if self.term < last_term {
            *self = Clock { heard: self.heard, ..Clock::starting_at(time, now) };
        }
    }

    /// Makes this node's clock the source of the cluster's logical time, once it leads `term` and has applied the
    /// term's first entry. `time` is the time of the state machine.
    ///
    /// # Panics
    /// When the clock already belongs to this term or a later one: a term has one leader, which starts
    /// leading once.
    pub(crate) fn start_leading(&mut self, term: Term, time: LogicalTime, now: Millis) {
        assert!(self.term < term, "no clock follows term {term} before its leader starts leading");
        let base = self.read(now).max(time).max(LogicalTime(1));
        *self = Clock { term, base, at: now, heard_in: term, heard: None };
    }

    /// Moves the clock forward to `time`. With `replaces`, it may also move back.
    fn adopt(&mut self, term: Term, time: LogicalTime, now: Millis, replaces: bool) {
        let time = LogicalTime(time.0.saturating_sub(1));
        let moves_forward = term >= self.term && time > self.read(now);
        if replaces || moves_forward {
            self.term = term;
            self.base = time;
            self.at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, time: u64, now: u64) -> Clock {
        Clock {
            term: Term(term),
            base: LogicalTime(time),
            at: Millis(now),
            heard_in: Term(term),
            heard: None,
        }
    }

    fn read(clock: &Clock, now: u64) -> u64 {
        clock.read(Millis(now)).0
    }

    #[test]
    fn it_advances_with_the_local_clock() {
        let clock = Clock::starting_at(LogicalTime(700), Millis(50));
        assert_eq!((clock.term(), read(&clock, 50), read(&clock, 80)), (Term(0), 700, 730));
        assert_eq!(clock.when(LogicalTime(730)), Millis(80));
        assert_eq!(clock.when(LogicalTime(650)), Millis(50), "that time has passed");
        assert_eq!(clock.when(LogicalTime(u64::MAX)), Millis(u64::MAX - 650));
    }

    /// A heartbeat of the current or a later leader sets the clock forward or back. One of an earlier leader,
    /// or a delayed one, is ignored.
    #[test]
    fn heartbeats_set_it() {
        for (term, time, read_at_100) in [
            (4, 5_000, 600),
            (5, 549, 600),
            (5, 550, 549),
            (5, 602, 601),
            (5, 9_000, 8_999),
            (6, 3, 2),
            (6, 9_000, 8_999),
        ] {
            let mut clock = at(5, 500, 0);
            clock.hear(Term(term), LogicalTime(time));
            assert_eq!(read(&clock, 100), 600, "not before the local clock is read");
            clock.set(Millis(100));
            assert_eq!(read(&clock, 100), read_at_100, "{term} {time}");
            assert_eq!(clock.term(), Term(term.max(5)));

            let before = read(&clock, 200);
            clock.set(Millis(200));
            assert_eq!(read(&clock, 200), before, "each counts once");
        }
    }

    /// A heartbeat's time counts from the next reading of the local clock. If the process is paused before that
    /// reading, the logical clock is therefore late, never early.
    #[test]
    fn a_heartbeat_counts_from_the_next_clock_reading() {
        let mut clock = at(5, 0, 0);
        clock.hear(Term(5), LogicalTime(1_000));
        clock.hear(Term(6), LogicalTime(300));
        clock.hear(Term(6), LogicalTime(310));
        clock.set(Millis(90));
        assert_eq!((clock.term(), read(&clock, 90)), (Term(6), 309));
    }

    #[test]
    fn applied_entries_set_it() {
        let mut clock = at(0, 100, 0);
        clock.on_applied(Term(2), LogicalTime(61), Millis(10));
        assert_eq!(
            (clock.term(), read(&clock, 10)),
            (Term(2), 60),
            "the leader of that term knew no later time"
        );
        clock.on_applied(Term(2), LogicalTime(62), Millis(20));
        assert_eq!(read(&clock, 20), 70, "the entry was delayed");
        clock.on_applied(Term(2), LogicalTime(91), Millis(20));
        assert_eq!(read(&clock, 20), 90);
        clock.on_applied(Term(1), LogicalTime(500), Millis(20));
        assert_eq!((clock.term(), read(&clock, 20)), (Term(2), 90));
    }

    /// A node that knows nothing newer starts from the time in a snapshot.
    #[test]
    fn snapshots_set_it() {
        let mut clock = at(5, 900, 0);
        clock.hear(Term(8), LogicalTime(801));
        clock.on_installed(Term(6), LogicalTime(700), Millis(10));
        assert_eq!((clock.term(), read(&clock, 10)), (Term(0), 700));
        clock.set(Millis(10));
        assert_eq!((clock.term(), read(&clock, 10)), (Term(8), 800));
        clock.on_installed(Term(8), LogicalTime(799), Millis(20));
        assert_eq!((clock.term(), read(&clock, 20)), (Term(8), 810), "the heartbeat is more accurate");
    }

    /// Time continues from this node's clock or from the state, whichever is later.
    #[test]
    fn a_new_leader_continues_from_the_latest_time() {
        for (time, expected) in [(550, 600), (600, 600), (601, 601)] {
            let mut clock = at(5, 500, 0);
            clock.hear(Term(5), LogicalTime(9_000));
            clock.start_leading(Term(6), LogicalTime(time), Millis(100));
            clock.set(Millis(100));
            assert_eq!((clock.term(), read(&clock, 100)), (Term(6), expected));
        }
    }

    #[test]
    #[should_panic(expected = "before its leader starts leading")]
    fn a_leader_starts_leading_once() {
        at(5, 500, 0).start_leading(Term(5), LogicalTime(0), Millis(1));
    }
}
