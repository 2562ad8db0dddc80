//! What a leader knows of one peer's log, and how fast it may send.
//!
//! ```text
//!              match_index        next_index            last_index of the leader
//!   ... known to be equal |  sent, not answered  |  not sent yet  |
//!
//!   Probe      one message at a time, with at most one entry, until the logs are known to meet
//!   Replicate  message after message without waiting, within a window of messages and bytes
//!   Snapshot   the leader's log does not reach back to where the logs meet: no entries, but its snapshot in parts
//! ```
//!
//! A rejection or a new connection leads back to Probe. A rejection that leads behind the beginning of the leader's log
//! leads to Snapshot, and what the peer accepts from there on to Replicate. `match_index < next_index` always. A peer
//! that has no space for what comes next says nothing to a probe and that it is full to heartbeats, and it refuses a
//! snapshot: either way it is left alone for a while, see `backoff`. `match_index` goes back only when the peer turns
//! out to have lost what it acknowledged; then it starts over.

use crate::limits::{IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MESSAGES_MAX};
use crate::raft::backoff::Backoff;
use crate::raft::in_flight::InFlight;
use crate::raft::message::ReadRound;
use crate::raft::sending::Sending;
use crate::raft::storage::SnapshotMeta;
use crate::raft::types::Index;
use crate::util::time::Millis;

/// A leader's view of one peer.
#[derive(Clone, Debug, Hash)]
pub struct Progress {
    match_index: Index,
    next_index: Index,
    mode: Mode,
    /// The commit index that the peer was last told.
    pub(super) commit_sent: Index,
    /// When it was last sent entries, or a commit index.
    pub(super) sent_at: Millis,
    /// It has passed on a request of its clients since the last periodic heartbeat.
    pub(super) is_asking: bool,
    /// The latest heartbeat round that the peer answered.
    pub(super) round_acked: ReadRound,
    /// When the peer last answered anything; the start of the leadership before that.
    pub last_contact: Millis,
    /// The peer's disk is full, as it said last.
    pub(super) is_full: Option<bool>,
    /// Something was sent to or accepted by the peer since the last periodic heartbeat, or that it was not is noted.
    moved: bool,
    /// An empty message is due, even though the window may be full, to find out what became of those in flight.
    pub(super) nudge: bool,
    /// There is a new connection, and the peer has not said since that it has what it acknowledged.
    is_unsure: bool,
    /// When the peer last took a part of the snapshot that it is being sent, or of what follows one that it took, until
    /// all of that is on its way.
    pub(super) snapshot_taken_at: Option<Millis>,
    backoff: Backoff,
    /// Of a full peer: from where on it lacks entries that are no longer than this snapshot.
    pub(super) spared: Option<(Index, SnapshotMeta)>,
    /// What the log held at the beginning or at some heartbeat, and when that was: how long the peer takes for that says whether it keeps up.
    goal: (Millis, Index),
    /// The peer took less than an election timeout for the last goal, and not longer yet for the present one.
    was_in_time: bool,
}

#[derive(Clone, Debug, Hash)]
enum Mode {
    Probe { sent: bool },
    Replicate { in_flight: InFlight },
    Snapshot(Sending),
}

/// What a rejection means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rejection {
    /// It answers something that is not the latest try: nothing.
    Late,
    /// The next try is further back.
    Retry,
    /// The peer has lost what it had acknowledged, with the connection before this one, and starts over.
    Lost,
}

impl Progress {
    /// A peer of which nothing is known but that it exists: the logs may meet right before `next_index`.
    pub(super) fn new(next_index: Index, now: Millis) -> Progress {
        Progress {
            match_index: Index(0),
            next_index,
            mode: Mode::Probe { sent: false },
            commit_sent: Index(0),
            sent_at: now,
            is_asking: false,
            round_acked: ReadRound(0),
            last_contact: now,
            is_full: None,
            moved: false,
            nudge: false,
            is_unsure: false,
            snapshot_taken_at: None,
            backoff: Backoff::default(),
            spared: None,
            // Even where the log is empty, the peer has to acknowledge something.
            goal: (now, next_index.prev().max(Index(1))),
            was_in_time: false,
        }
    }

    /// The peer's log is known to equal the leader's up to here, durably.
    #[must_use]
    pub fn match_index(&self) -> Index {
        self.match_index
    }

    /// The next entry to send.
    #[must_use]
    pub fn next_index(&self) -> Index {
        self.next_index
    }

    /// Whether the peer has what the log held a moment ago, so that writes would not have to wait for it (thesis, section
    /// 4.2.1).
    #[must_use]
    pub fn keeps_up(&self) -> bool {
        self.was_in_time || self.match_index >= self.goal.1
    }

    /// Whether messages go out without waiting for answers.
    #[must_use]
    pub fn is_replicating(&self) -> bool {
        matches!(self.mode, Mode::Replicate { .. })
    }

    /// Whether the peer is brought up to date with a snapshot.
    #[must_use]
    pub fn is_sending_snapshot(&self) -> bool {
        matches!(self.mode, Mode::Snapshot(_))
    }

    /// Whether the peer has lately refused what comes next.
    #[must_use]
    pub fn is_resting(&self) -> bool {
        self.backoff.is_resting()
    }

    /// Whether nothing may be sent until the peer answers, or its rest is over.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        let awaits_answer = match &self.mode {
            Mode::Probe { sent } => *sent,
            Mode::Replicate { in_flight } => {
                in_flight.count() >= IN_FLIGHT_MESSAGES_MAX || in_flight.bytes() >= IN_FLIGHT_BYTES_MAX
            }
            Mode::Snapshot(sending) => sending.next_part().is_none(),
        };
        awaits_answer || self.is_resting()
    }

    /// When the peer is to be told that the log is committed up to there, even without entries.
    pub(super) fn commit_news_at(&self, commit_index: Index, pause: u64) -> Option<Millis> {
        let is_news = self.is_replicating() && self.commit_sent < commit_index;
        is_news.then(|| if self.is_asking { self.sent_at } else { self.sent_at.after(pause) })
    }

    /// A message with the entries up to `last` (the one before `next_index` when it had none) goes out.
    pub(super) fn on_sent(&mut self, last: Index, entry_bytes: usize) {
        self.moved = true;
        self.backoff.on_sent(entry_bytes);
        match &mut self.mode {
            // The probe's entry is sent again unless the peer says that it has it.
            Mode::Probe { sent } => *sent = true,
            Mode::Replicate { in_flight } if entry_bytes > 0 => {
                in_flight.add(last, entry_bytes);
                self.next_index = last.next();
            }
            Mode::Replicate { .. } => {}
            Mode::Snapshot(_) => unreachable!("no entries travel while the snapshot does"),
        }
    }

    /// The peer has everything up to `index`; the leader's log reaches back to `floor`. Returns whether that is news.
    /// If not, it says that there is space for more.
    pub(super) fn on_accepted(&mut self, now: Millis, index: Index, floor: Index) -> bool {
        self.backoff.try_again();
        if index < self.match_index {
            return false;
        }
        let news = index > self.match_index;
        if news {
            self.backoff = Backoff::default();
        }
        self.is_unsure = false;
        self.moved = true;
        self.match_index = index;
        if news && self.snapshot_taken_at.is_some() || self.is_sending_snapshot() && index >= floor {
            self.snapshot_taken_at = Some(now);
        }
        match &mut self.mode {
            Mode::Snapshot(_) if index < floor => self.next_index = self.next_index.max(index.next()),
            Mode::Probe { .. } | Mode::Snapshot(_) => {
                self.next_index = index.next();
                self.mode = Mode::Replicate { in_flight: InFlight::default() };
            }
            Mode::Replicate { in_flight } => {
                self.next_index = self.next_index.max(index.next());
                in_flight.free_to(index);
            }
        }
        news
    }

    /// The peer does not have the entry at `prev_index`; the logs may meet at `candidate`.
    pub(super) fn on_rejected(&mut self, prev_index: Index, candidate: Index) -> Rejection {
        let is_latest_probe = matches!(self.mode, Mode::Probe { .. }) && prev_index == self.next_index.prev();
        let mut rejection = Rejection::Retry;
        match &self.mode {
            // Nothing comes before the first entry.
            _ if prev_index == Index(0) => return Rejection::Late,
            Mode::Snapshot(_) => return Rejection::Late,
            Mode::Probe { .. } if !is_latest_probe => return Rejection::Late,
            Mode::Replicate { .. } if prev_index <= self.match_index => return Rejection::Late,
            Mode::Replicate { .. } => self.next_index = self.match_index.next(),
            Mode::Probe { .. } => {
                // A peer that has the matched entry names none before it, whatever it is asked for: see
                // [`Raft::handle_peer_forgot`](crate::raft::raft::Raft::handle_peer_forgot).
                if prev_index <= self.match_index || candidate < self.match_index {
                    // Only another process can have lost anything, and it has another connection.
                    if std::mem::take(&mut self.is_unsure) {
                        rejection = Rejection::Lost;
                    }
                    (self.match_index, self.commit_sent) = (Index(0), Index(0));
                }
                self.next_index = prev_index.min(candidate.next()).max(self.match_index.next());
            }
        }
        self.mode = Mode::Probe { sent: false };
        rejection
    }

    /// The leader's log begins later than the next entry to send. If the peer has the first one that is left, it needs
    /// no snapshot.
    pub(super) fn probe_at(&mut self, next_index: Index) {
        self.next_index = next_index;
        self.mode = Mode::Probe { sent: false };
    }

    /// A periodic heartbeat goes out; the log ends with `last_index`. An election timeout has `timeout` milliseconds.
    pub(super) fn on_heartbeat_sent(&mut self, now: Millis, last_index: Index, timeout: u64) {
        (self.moved, self.is_asking) = (false, false);
        self.backoff.handle_time(now);
        let (since, index) = self.goal;
        let (is_reached, is_late) = (self.match_index >= index, now - since >= timeout);
        if is_reached || is_late {
            self.was_in_time = is_reached && !is_late;
            self.goal = (now, last_index);
        }
    }

    /// A heartbeat was answered. A peer that answers heartbeats but, for a whole interval, no appends may have lost
    /// them: one more message goes out, even when the window is full. Its answer tells. Or it is full, and has no space
    /// for the probe's entry.
    pub(super) fn on_heartbeat_answered(&mut self, now: Millis, is_full: bool) {
        self.is_full = Some(is_full);
        match &mut self.mode {
            Mode::Probe { sent: true } if !self.moved => {
                self.mode = Mode::Probe { sent: false };
                if is_full {
                    self.backoff.add(now);
                }
            }
            Mode::Probe { .. } => {}
            Mode::Replicate { in_flight } => self.nudge = !self.moved && in_flight.count() > 0,
            Mode::Snapshot(sending) if !self.moved => {
                // Once in an interval: reads send heartbeats, too.
                self.moved = true;
                sending.on_silence();
            }
            Mode::Snapshot(_) => {}
        }
    }

    // ---- snapshots ------------------------------------------------------------------------------

    /// The peer denied having what the leader's log begins behind, or has no space for the entries: only a snapshot helps.
    pub(super) fn start_snapshot(&mut self, snapshot: SnapshotMeta) {
        self.backoff.try_again();
        self.mode = Mode::Snapshot(Sending::new(snapshot));
    }

    /// Offset and length of the part of `newest` that may be sent at the moment. When that is another snapshot than
    /// before, it begins from the start.
    pub(super) fn next_snapshot_part(&mut self, newest: SnapshotMeta) -> Option<(u64, usize)> {
        let Mode::Snapshot(sending) = &mut self.mode else { return None };
        if sending.snapshot != newest {
            *sending = Sending::new(newest);
            self.snapshot_taken_at = None;
        }
        sending.next_part().filter(|_| !self.backoff.is_resting())
    }

    pub(super) fn on_snapshot_part_sent(&mut self, len: usize) {
        self.moved = true;
        self.backoff.on_sent(len);
        if let Mode::Snapshot(sending) = &mut self.mode {
            sending.on_sent(len);
        }
    }

    fn sending(&mut self, snapshot: SnapshotMeta) -> Option<&mut Sending> {
        match &mut self.mode {
            Mode::Snapshot(sending) if sending.snapshot == snapshot => Some(sending),
            _ => None,
        }
    }

    pub(super) fn on_snapshot_receiving(&mut self, now: Millis, snapshot: SnapshotMeta, next_offset: u64) {
        let is_news = self.sending(snapshot).is_some_and(|sending| sending.on_receiving(next_offset));
        self.moved |= is_news;
        if is_news && next_offset > 0 {
            self.snapshot_taken_at = Some(now);
        }
    }

    pub(super) fn on_snapshot_refused(&mut self, now: Millis, snapshot: SnapshotMeta) {
        if self.sending(snapshot).is_some_and(Sending::on_refused) {
            self.backoff.add(now);
        }
    }

    /// The peer was away, however briefly: it counts again when it has what the log holds now.
    pub(super) fn start_catching_up(&mut self, last_index: Index) {
        (self.was_in_time, self.goal.1) = (false, last_index);
    }

    /// What was on its way to the peer may be lost, and what made it refuse may be over.
    pub(super) fn on_reconnected(&mut self) {
        self.backoff.try_again();
        match &mut self.mode {
            // An answerless probe keeps its position: nothing was learned about it.
            Mode::Probe { sent } => *sent = false,
            Mode::Replicate { .. } => self.probe_at(self.match_index.next()),
            Mode::Snapshot(sending) if self.match_index == Index(0) => sending.ask_again(),
            // It may have lost what it acknowledged. What it says of its log tells, and then the snapshot goes on.
            Mode::Snapshot(_) => self.probe_at(self.match_index.next()),
        }
        self.nudge = false;
        self.is_unsure = true;
        self.commit_sent = Index(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{REFUSAL_PAUSE_MS_MIN, SNAPSHOT_CHUNK_BYTES};
    use crate::raft::types::{EntryId, Term};

    fn replicating(match_index: u64) -> Progress {
        let mut progress = Progress::new(Index(match_index + 1), Millis(0));
        assert!(progress.on_accepted(Millis(0), Index(match_index), Index(0)) || match_index == 0);
        progress
    }

    /// The window closes at its bounds, stale answers leave it closed, an answer frees all before it.
    #[test]
    fn the_window_is_bounded_in_messages_and_bytes() {
        let mut by_count = replicating(1);
        for index in 2..2 + IN_FLIGHT_MESSAGES_MAX as u64 {
            assert!(!by_count.is_paused());
            by_count.on_sent(Index(index), 1);
        }
        assert!(by_count.is_paused());
        assert!(!by_count.on_accepted(Millis(0), Index(1), Index(0)), "nothing new");
        assert!(by_count.is_paused(), "an old answer frees nothing");
        assert!(by_count.on_accepted(Millis(0), Index(5), Index(0)));
        assert!(!by_count.is_paused());

        let mut by_bytes = replicating(1);
        by_bytes.on_sent(Index(2), IN_FLIGHT_BYTES_MAX);
        assert!(by_bytes.is_paused());
        assert!(by_bytes.on_accepted(Millis(0), Index(2), Index(0)));
        assert!(!by_bytes.is_paused());
    }

    /// Late answers never move the peer back behind what is known.
    #[test]
    fn late_answers_change_nothing() {
        let mut progress = replicating(10);
        assert_eq!(progress.on_rejected(Index(10), Index(3)), Rejection::Late);
        assert_eq!(progress.on_rejected(Index(4), Index(3)), Rejection::Late);
        assert!(!progress.on_accepted(Millis(0), Index(7), Index(0)));
        assert_eq!((progress.match_index(), progress.next_index()), (Index(10), Index(11)));
    }

    /// A peer that denies what it acknowledged starts over: it counts for nothing, and gets everything again.
    #[test]
    fn a_peer_that_lost_entries_starts_over() {
        let mut progress = replicating(10);
        progress.on_reconnected();
        progress.on_sent(Index(10), 0);
        assert_eq!(progress.on_rejected(Index(10), Index(2)), Rejection::Lost);
        assert_eq!((progress.match_index(), progress.next_index()), (Index(0), Index(3)));
        progress.on_sent(Index(3), 0);
        assert_eq!(progress.on_rejected(Index(10), Index(2)), Rejection::Late);
        assert_eq!(
            progress.on_rejected(Index(0), Index(0)),
            Rejection::Late,
            "nothing comes before the first"
        );
        assert!(progress.on_accepted(Millis(0), Index(2), Index(0)));
        assert_eq!((progress.match_index(), progress.next_index()), (Index(2), Index(3)));
    }

    /// A denial that comes late, where links do not keep the order, is no loss: the peer has confirmed on this
    /// connection what it had.
    #[test]
    fn nothing_is_lost_without_a_new_connection() {
        let mut progress = replicating(9);
        progress.on_reconnected();
        progress.on_sent(Index(10), 1);
        assert!(progress.on_accepted(Millis(0), Index(10), Index(0)));
        assert_eq!(progress.on_rejected(Index(11), Index(10)), Rejection::Retry);
        assert_eq!(progress.on_rejected(Index(10), Index(2)), Rejection::Retry);
        assert_eq!((progress.match_index(), progress.next_index()), (Index(0), Index(3)));
    }

    /// So it is when the leader's log does not reach back to what the peer acknowledged, and the probe asks for a later
    /// entry. A peer that has what it acknowledged only lacks that one.
    #[test]
    fn a_lost_entry_shows_behind_the_beginning_of_the_log() {
        for (candidate, rejection) in [(9, Rejection::Lost), (10, Rejection::Retry), (11, Rejection::Retry)] {
            let mut progress = replicating(10);
            progress.on_reconnected();
            progress.probe_at(Index(21));
            progress.on_sent(Index(20), 0);
            assert_eq!(progress.on_rejected(Index(20), Index(candidate)), rejection, "{candidate}");
        }
    }

    /// No entries travel while the snapshot does; whatever the peer accepts at or behind the beginning of
    /// the leader's log ends it, be it the snapshot or an earlier append.
    #[test]
    fn a_snapshot_ends_when_the_logs_meet() {
        let snapshot = SnapshotMeta { last: EntryId::new(Term(1), Index(11)), bytes: 100, crc: 1 };
        let (floor, start) = (Index(11), |progress: &mut Progress| progress.start_snapshot(snapshot));
        for (accepted, ends) in [(9, false), (10, false), (11, true), (12, true)] {
            let mut progress = replicating(9);
            start(&mut progress);
            assert_eq!(progress.on_rejected(Index(11), Index(3)), Rejection::Late);
            progress.on_accepted(Millis(0), Index(accepted), floor);
            assert_eq!(progress.is_replicating(), ends, "accepted {accepted}");
            assert_eq!(progress.is_sending_snapshot(), !ends, "accepted {accepted}");
            assert_eq!((progress.match_index().0, progress.next_index().0), (accepted, accepted + 1));
        }
    }

    /// Reads send heartbeats, too, and their answers say nothing about a slow link: the snapshot is not sent twice.
    #[test]
    fn reads_do_not_hurry_a_snapshot() {
        let snapshot = SnapshotMeta { last: EntryId::new(Term(1), Index(11)), bytes: 1 << 30, crc: 1 };
        let mut progress = replicating(9);
        progress.start_snapshot(snapshot);
        progress.on_snapshot_part_sent(0);
        progress.on_snapshot_receiving(Millis(0), snapshot, 0);
        progress.on_heartbeat_sent(Millis(1), Index(20), 100);
        (0..1000).for_each(|_| progress.on_heartbeat_answered(Millis(2), false));
        assert_eq!(progress.next_snapshot_part(snapshot), Some((0, SNAPSHOT_CHUNK_BYTES)));
    }

    /// A peer that took a snapshot needs what follows it, until all of that is on its way.
    #[test]
    fn what_follows_a_snapshot_is_still_needed() {
        let snapshot = SnapshotMeta { last: EntryId::new(Term(1), Index(11)), bytes: 100, crc: 1 };
        let (floor, mut progress) = (Index(11), replicating(9));
        assert_eq!(progress.snapshot_taken_at, None);
        progress.on_accepted(Millis(1), Index(10), floor);
        assert_eq!(progress.snapshot_taken_at, None, "no snapshot was needed");
        progress.start_snapshot(snapshot);
        assert_eq!(progress.snapshot_taken_at, None, "nothing was taken yet");
        progress.on_accepted(Millis(2), Index(11), floor);
        assert_eq!(progress.snapshot_taken_at, Some(Millis(2)));
        progress.on_sent(Index(12), 1);
        progress.on_accepted(Millis(3), Index(11), floor);
        assert_eq!(progress.snapshot_taken_at, Some(Millis(2)), "it took nothing");
        progress.on_accepted(Millis(4), Index(12), floor);
        assert_eq!(progress.snapshot_taken_at, Some(Millis(4)));
        progress.on_reconnected();
        assert_eq!(progress.snapshot_taken_at, Some(Millis(4)), "it still lacks some");
        progress.snapshot_taken_at = None;
        progress.on_accepted(Millis(5), Index(13), floor);
        assert_eq!(progress.snapshot_taken_at, None);
    }

    /// With a new connection a peer that had acknowledged something is asked for its log first. That it takes
    /// a snapshot is not forgotten meanwhile.
    #[test]
    fn a_new_connection_asks_for_the_log_first() {
        let snapshot = SnapshotMeta { last: EntryId::new(Term(1), Index(11)), bytes: 1 << 30, crc: 1 };
        for (match_index, is_probing) in [(0, false), (9, true)] {
            let mut progress = replicating(match_index);
            progress.start_snapshot(snapshot);
            let first = crate::limits::SNAPSHOT_CHUNK_BYTES as u64;
            progress.on_snapshot_part_sent(0);
            progress.on_snapshot_receiving(Millis(1), snapshot, first);
            progress.on_reconnected();
            assert_eq!(progress.is_sending_snapshot(), !is_probing);
            assert_eq!(progress.snapshot_taken_at, Some(Millis(1)));
            if is_probing {
                progress.start_snapshot(snapshot);
                assert_eq!(progress.snapshot_taken_at, Some(Millis(1)));
            }
        }
    }

    /// A refused snapshot is asked about again after a rest, and one whose answer is lost as well.
    #[test]
    fn a_snapshot_is_tried_again() {
        let snapshot = SnapshotMeta { last: EntryId::new(Term(1), Index(11)), bytes: 100, crc: 1 };
        let mut progress = replicating(9);
        progress.start_snapshot(snapshot);
        let ask = |progress: &mut Progress| {
            let part = progress.next_snapshot_part(snapshot);
            part.inspect(|(_, len)| progress.on_snapshot_part_sent(*len))
        };
        assert_eq!(ask(&mut progress), Some((0, 0)));
        assert_eq!(ask(&mut progress), None);
        progress.on_heartbeat_answered(Millis(0), false);
        assert_eq!(ask(&mut progress), None, "the answer may still come");
        progress.on_heartbeat_sent(Millis(0), Index(9), 1_000);
        progress.on_heartbeat_answered(Millis(0), false);
        assert_eq!(ask(&mut progress), Some((0, 0)), "a whole interval without an answer");
        progress.on_snapshot_refused(Millis(0), snapshot);
        progress.on_heartbeat_sent(Millis(REFUSAL_PAUSE_MS_MIN - 1), Index(9), 1_000);
        assert_eq!(ask(&mut progress), None);
        progress.on_heartbeat_sent(Millis(REFUSAL_PAUSE_MS_MIN), Index(9), 1_000);
        assert_eq!(ask(&mut progress), Some((0, 0)));
        let other = SnapshotMeta { crc: 2, ..snapshot };
        progress.on_snapshot_receiving(Millis(1), other, 0);
        assert_eq!(ask(&mut progress), None, "an answer about another snapshot");
        progress.on_snapshot_receiving(Millis(1), snapshot, 0);
        assert_eq!(ask(&mut progress), Some((0, 100)));
        assert_eq!(progress.next_snapshot_part(other), Some((0, 0)), "another one begins from the start");
    }
}
