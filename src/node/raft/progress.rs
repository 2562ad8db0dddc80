//! The leader's view of one peer's log, and flow control for that peer.
//!
//! ```text
//!                match_index              next_index      leader's last_index
//!    ... known to match | sent, not acknowledged | not sent yet |
//! ```
//!
//! How the leader sends depends on the `ProgressMode`:
//!
//! | from | event | to |
//! |---|---|---|
//! | Probe | the peer accepts | Replicate |
//! | Replicate | the peer rejects or reconnects, or the next entry is compacted | Probe |
//! | Probe, Replicate | a rejection shows that the peer needs compacted entries | Snapshot |
//! | Probe, Replicate | the peer is out of space, and the snapshot is smaller than the entries | Snapshot |
//! | Snapshot | the peer acknowledges an index from which the leader's log can continue | Replicate |
//! | Snapshot | the peer reconnects, and `match_index > 0` | Probe |
//!
//! A peer that is out of space ignores probes, reports a full disk in heartbeat responses, and refuses
//! snapshots. The leader then pauses: see `backoff`.

use crate::common::limits::IN_FLIGHT_BYTES_MAX;
use crate::common::util::time::Millis;
use crate::node::raft::backoff::Backoff;
use crate::node::raft::in_flight::InFlight;
use crate::node::raft::message::ReadRound;
use crate::node::raft::snapshot_sender::SnapshotSender;
use crate::node::raft::storage::SnapshotMeta;
use crate::node::raft::types::Index;

/// The maximum number of unacknowledged AppendEntries for one peer: the window for pipelining.
pub(crate) const IN_FLIGHT_MESSAGES_MAX: usize = 64;

/// The leader's replication state for one peer. It lasts for one term.
#[derive(Clone, Debug, Hash)]
pub struct Progress {
    /// The peer has acknowledged that its durable log matches the leader's up to this index. The commit rule
    /// counts these values, so this is never a guess. It starts at 0 and only increases, unless the peer
    /// has lost an entry that it had acknowledged: then it returns to 0.
    match_index: Index,
    /// The first entry of the next AppendEntries. In Probe mode it is a guess, which rejections lower. In
    /// Replicate mode it advances as soon as entries are sent, so the entries between `match_index` and it
    /// are in flight.
    ///
    /// Invariant: `match_index < next_index <= last_index + 1`, where `last_index` is the leader's.
    next_index: Index,
    mode: ProgressMode,
    /// The highest commit index sent to the peer on this connection. It can exceed `match_index`.
    pub(super) commit_sent: Index,
    /// When the last AppendEntries was sent.
    pub(super) sent_at: Millis,
    /// The peer has forwarded a client request since the last periodic heartbeat, so it gets the commit index
    /// without delay.
    pub(super) has_waiting_client: bool,
    /// The latest heartbeat round that the peer has answered. Never above the latest round sent.
    pub(super) round_acked: ReadRound,
    /// When the peer last responded. Until its first response, this is when the leader began to track it.
    pub last_contact: Millis,
    /// The peer's process appears to have ended, and the peer has neither connected nor answered since.
    pub(super) has_ended: bool,
    /// Whether the peer's disk is full, according to its latest heartbeat response. `None` before the first
    /// one.
    pub(super) is_full: Option<bool>,
    /// Something was sent or acknowledged since the last periodic heartbeat. A heartbeat response while this
    /// is `false` suggests that messages were lost. In Snapshot mode, such a response also sets this to
    /// `true`, so that the snapshot sender is told of a possible loss at most once per heartbeat interval.
    was_active: bool,
    /// An empty AppendEntries is due, even if the window is full, to find out whether the messages in flight
    /// were lost.
    pub(super) needs_probe: bool,
    /// The peer has reconnected and has not yet confirmed `match_index`. A rejection can mean that the peer
    /// lost data only while this is `true`.
    is_unconfirmed: bool,
    /// When the peer last accepted a snapshot chunk, or entries that follow the snapshot. Reset to `None`
    /// once the whole log has been sent. See
    /// [`Raft::is_sending_snapshot`](crate::node::raft::raft::Raft::is_sending_snapshot).
    pub(super) snapshot_progress_at: Option<Millis>,
    /// Pauses sending, in any mode, after the peer has refused data.
    backoff: Backoff,
    /// The `next_index` and the snapshot for which the leader last found that the peer's missing entries are no larger
    /// than the snapshot. For a peer that is out of space, this saves repeating the comparison on every heartbeat
    /// response.
    pub(super) smaller_than_snapshot: Option<(Index, SnapshotMeta)>,
    /// The leader's last index at `target_set_at`. The peer keeps up if it reaches this index within an
    /// election timeout. Renewed at the first periodic heartbeat after it is reached or overdue.
    target: Index,
    target_set_at: Millis,
    /// Whether the peer reached the previous `target` within an election timeout.
    met_target: bool,
    /// See [`Progress::is_log_unknown`].
    is_log_unknown: bool,
}

/// How the leader sends to a peer.
#[derive(Clone, Debug, Hash)]
enum ProgressMode {
    /// The leader is searching for the last index at which the logs match. It sends one message at a time,
    /// with at most one entry. `sent`: that message is in flight, and sending is paused.
    Probe { sent: bool },
    /// The logs match up to `match_index`, and the leader pipelines entries. `in_flight` holds the
    /// unacknowledged messages. Sending is paused while it is at its limit on messages or bytes.
    Replicate { in_flight: InFlight },
    /// The leader sends its snapshot in chunks, and no entries. Rejections of earlier entries are ignored.
    Snapshot(SnapshotSender),
}

/// How the leader interprets a rejected AppendEntries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rejection {
    /// The rejection does not answer the latest attempt, and is ignored.
    Late,
    /// The leader probes again at a lower index.
    Retry,
    /// The peer lost entries that it had acknowledged on an earlier connection, and must start over.
    Lost,
}

impl Progress {
    /// The progress of a peer whose log is unknown. The first probe tests the entry before `next_index`.
    pub(super) fn new(next_index: Index, now: Millis) -> Progress {
        Progress {
            match_index: Index(0),
            next_index,
            mode: ProgressMode::Probe { sent: false },
            commit_sent: Index(0),
            sent_at: now,
            has_waiting_client: false,
            round_acked: ReadRound(0),
            last_contact: now,
            has_ended: false,
            is_full: None,
            was_active: false,
            needs_probe: false,
            is_unconfirmed: false,
            snapshot_progress_at: None,
            backoff: Backoff::default(),
            smaller_than_snapshot: None,
            // At least 1: a peer that has acknowledged no entry must not count as keeping up.
            target: next_index.prev().max(Index(1)),
            target_set_at: now,
            met_target: false,
            is_log_unknown: true,
        }
    }

    /// Whether the peer's disk is full. `None` until it has answered a heartbeat.
    #[must_use]
    pub fn is_full(&self) -> Option<bool> {
        self.is_full
    }

    /// The last index up to which the peer's durable log is known to match the leader's.
    #[must_use]
    pub fn match_index(&self) -> Index {
        self.match_index
    }

    /// The index of the next entry to send.
    #[must_use]
    pub fn next_index(&self) -> Index {
        self.next_index
    }

    /// Whether the peer has recently caught up with the log, so that writes would not have to wait for it
    /// (thesis, section 4.2.1).
    #[must_use]
    pub(crate) fn keeps_up(&self) -> bool {
        self.met_target || self.match_index >= self.target
    }

    /// Whether the leader still awaits the answer to its first probe, for an election timeout at most. Until then,
    /// `match_index` says nothing about what the peer lacks.
    #[must_use]
    pub(crate) fn is_log_unknown(&self) -> bool {
        self.is_log_unknown
    }

    /// Whether entries are pipelined: sent without waiting for responses.
    #[must_use]
    pub fn is_replicating(&self) -> bool {
        matches!(self.mode, ProgressMode::Replicate { .. })
    }

    /// Whether the peer is being sent a snapshot.
    #[must_use]
    pub fn is_sending_snapshot(&self) -> bool {
        matches!(self.mode, ProgressMode::Snapshot(_))
    }

    /// Whether sending is paused because the peer recently refused data.
    #[must_use]
    pub(crate) fn is_backing_off(&self) -> bool {
        self.backoff.is_paused()
    }

    /// Whether sending must wait for a response or for the end of the backoff.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        let awaits_answer = match &self.mode {
            ProgressMode::Probe { sent } => *sent,
            ProgressMode::Replicate { in_flight } => {
                in_flight.count() >= IN_FLIGHT_MESSAGES_MAX || in_flight.bytes() >= IN_FLIGHT_BYTES_MAX
            }
            ProgressMode::Snapshot(sender) => sender.next_chunk().is_none(),
        };
        awaits_answer || self.is_backing_off()
    }

    /// The bytes of the entries that the peer has not acknowledged.
    pub(super) fn bytes_in_flight(&self) -> usize {
        match &self.mode {
            ProgressMode::Replicate { in_flight } => in_flight.bytes(),
            ProgressMode::Probe { .. } | ProgressMode::Snapshot(_) => 0,
        }
    }

    /// When to send `commit_index` to the peer even without entries. `None` if it was sent already, or if the
    /// peer is not in Replicate mode.
    pub(super) fn commit_due_at(&self, commit_index: Index, delay_ms: u64) -> Option<Millis> {
        if !self.is_replicating() || self.commit_sent >= commit_index {
            return None;
        }
        if self.has_waiting_client { Some(self.sent_at) } else { Some(self.sent_at.after(delay_ms)) }
    }

    /// Records an AppendEntries that ends at `last`. For a message without entries, `last` is
    /// `next_index - 1`.
    pub(super) fn on_sent(&mut self, last: Index, entry_bytes: usize) {
        self.was_active = true;
        self.backoff.on_sent(entry_bytes);
        match &mut self.mode {
            // `next_index` stays, so the probe's entry is sent again unless the peer acknowledges it.
            ProgressMode::Probe { sent } => *sent = true,
            ProgressMode::Replicate { in_flight } if entry_bytes > 0 => {
                in_flight.add(last, entry_bytes);
                self.next_index = last.next();
            }
            ProgressMode::Replicate { .. } => {}
            ProgressMode::Snapshot(_) => unreachable!("no entries are sent in Snapshot mode"),
        }
    }

    /// Handles an acknowledgement up to `index`. `floor` is the index before the leader's first entry.
    /// Returns whether `match_index` advanced. Any acknowledgement ends a backoff pause, because it may
    /// signal that the peer has space again.
    pub(super) fn on_accepted(&mut self, now: Millis, index: Index, floor: Index) -> bool {
        self.backoff.resume();
        self.is_log_unknown = false;
        if index < self.match_index {
            return false;
        }

        let advanced = index > self.match_index;
        if advanced {
            self.backoff = Backoff::default();
        }
        self.is_unconfirmed = false;
        self.was_active = true;
        self.match_index = index;

        let advances_after_snapshot = advanced && self.snapshot_progress_at.is_some();
        let ends_snapshot = self.is_sending_snapshot() && index >= floor;
        if advances_after_snapshot || ends_snapshot {
            self.snapshot_progress_at = Some(now);
        }

        match &mut self.mode {
            ProgressMode::Snapshot(_) if index < floor => self.next_index = self.next_index.max(index.next()),
            ProgressMode::Probe { .. } | ProgressMode::Snapshot(_) => {
                self.next_index = index.next();
                self.mode = ProgressMode::Replicate { in_flight: InFlight::default() };
            }
            ProgressMode::Replicate { in_flight } => {
                self.next_index = self.next_index.max(index.next());
                in_flight.free_to(index);
            }
        }
        advanced
    }

    /// Handles the peer's rejection of the entry at `prev_index`. `candidate` is the last index at which the
    /// logs may match.
    pub(super) fn on_rejected(&mut self, prev_index: Index, candidate: Index) -> Rejection {
        // Every log matches at index 0.
        if prev_index == Index(0) {
            return Rejection::Late;
        }

        match self.mode {
            ProgressMode::Probe { .. } if prev_index == self.next_index.prev() => {
                self.on_probe_rejected(prev_index, candidate)
            }
            ProgressMode::Replicate { .. } if prev_index > self.match_index => {
                self.probe_at(self.match_index.next());
                Rejection::Retry
            }
            ProgressMode::Probe { .. } | ProgressMode::Replicate { .. } | ProgressMode::Snapshot(_) => {
                Rejection::Late
            }
        }
    }

    /// Handles the rejection of the latest probe.
    fn on_probe_rejected(&mut self, prev_index: Index, candidate: Index) -> Rejection {
        self.is_log_unknown = false;
        let mut rejection = Rejection::Retry;
        // A peer that still has the entry at `match_index` neither rejects it nor hints at an earlier one:
        // see `Raft::handle_lost_entries`.
        if prev_index <= self.match_index || candidate < self.match_index {
            // Only a restarted process can have lost entries, and it uses a new connection.
            if self.is_unconfirmed {
                rejection = Rejection::Lost;
            }
            self.is_unconfirmed = false;
            self.match_index = Index(0);
            self.commit_sent = Index(0);
        }

        let guess = prev_index.min(candidate.next());
        let next_index = guess.max(self.match_index.next());
        self.probe_at(next_index);
        rejection
    }

    /// Switches to Probe mode at `next_index`. If the entries to send were compacted, a probe at the start of
    /// the log shows whether the peer needs a snapshot.
    pub(super) fn probe_at(&mut self, next_index: Index) {
        self.next_index = next_index;
        self.mode = ProgressMode::Probe { sent: false };
    }

    /// Records a periodic heartbeat. `last_index` is the leader's, and `timeout` is the election timeout in
    /// milliseconds.
    pub(super) fn on_heartbeat_sent(&mut self, now: Millis, last_index: Index, timeout: u64) {
        self.was_active = false;
        self.has_waiting_client = false;
        self.backoff.handle_time(now);

        let is_reached = self.match_index >= self.target;
        let is_late = now - self.target_set_at >= timeout;
        if is_reached || is_late {
            self.is_log_unknown = false;
            self.met_target = is_reached && !is_late;
            self.target = last_index;
            self.target_set_at = now;
        }
    }

    /// Handles a heartbeat response. If nothing was sent or acknowledged since the last periodic heartbeat,
    /// the messages in flight may be lost, so one more is sent even if the window is full. If a peer with a
    /// full disk ignores a probe, it has no space for the entry, and the leader backs off.
    pub(super) fn on_heartbeat_answered(&mut self, now: Millis, is_full: bool) {
        self.is_full = Some(is_full);
        self.has_ended = false;
        match &mut self.mode {
            ProgressMode::Probe { sent: true } if !self.was_active => {
                self.mode = ProgressMode::Probe { sent: false };
                if is_full {
                    self.backoff.on_refused(now);
                }
            }
            ProgressMode::Probe { .. } => {}
            ProgressMode::Replicate { in_flight } => {
                self.needs_probe = !self.was_active && in_flight.count() > 0;
            }
            ProgressMode::Snapshot(sender) if !self.was_active => {
                // Count at most once per interval: reads trigger heartbeats too.
                self.was_active = true;
                sender.on_silence();
            }
            ProgressMode::Snapshot(_) => {}
        }
    }

    // ---- snapshots ------------------------------------------------------------------------------

    /// Switches to Snapshot mode, because the peer needs compacted entries or has no space for the entries.
    pub(super) fn start_snapshot(&mut self, snapshot: SnapshotMeta) {
        self.backoff.resume();
        self.mode = ProgressMode::Snapshot(SnapshotSender::new(snapshot));
    }

    /// The offset and length of the chunk of `newest` that may be sent now. If `newest` is not the snapshot
    /// that was being sent, sending restarts from the beginning.
    pub(super) fn next_snapshot_chunk(&mut self, newest: SnapshotMeta) -> Option<(u64, usize)> {
        let ProgressMode::Snapshot(sender) = &mut self.mode else { return None };
        if sender.snapshot != newest {
            *sender = SnapshotSender::new(newest);
            self.snapshot_progress_at = None;
        }

        if self.backoff.is_paused() {
            return None;
        }
        sender.next_chunk()
    }

    pub(super) fn on_snapshot_chunk_sent(&mut self, len: usize) {
        self.was_active = true;
        self.backoff.on_sent(len);
        if let ProgressMode::Snapshot(sender) = &mut self.mode {
            sender.on_sent(len);
        }
    }

    fn sender(&mut self, snapshot: SnapshotMeta) -> Option<&mut SnapshotSender> {
        match &mut self.mode {
            ProgressMode::Snapshot(sender) if sender.snapshot == snapshot => Some(sender),
            _ => None,
        }
    }

    pub(super) fn on_snapshot_receiving(&mut self, now: Millis, snapshot: SnapshotMeta, next_offset: u64) {
        let Some(sender) = self.sender(snapshot) else { return };
        let has_changed = sender.on_receiving(next_offset);
        if !has_changed {
            return;
        }

        self.was_active = true;
        if next_offset > 0 {
            self.snapshot_progress_at = Some(now);
        }
    }

    pub(super) fn on_snapshot_refused(&mut self, now: Millis, snapshot: SnapshotMeta) {
        let Some(sender) = self.sender(snapshot) else { return };
        let is_first_refusal = sender.on_refused();
        if is_first_refusal {
            self.backoff.on_refused(now);
        }
    }

    /// Records that the peer was disconnected, even for a moment. `keeps_up` is `false` until it has reached
    /// `last_index`.
    pub(super) fn start_catching_up(&mut self, last_index: Index) {
        self.met_target = false;
        self.target = last_index;
    }

    /// Handles a new connection. Messages in flight may be lost, and the reason for a backoff may be gone.
    pub(super) fn on_reconnected(&mut self) {
        self.backoff.resume();
        match &mut self.mode {
            // An unanswered probe revealed nothing, so retry it at the same index.
            ProgressMode::Probe { sent } => *sent = false,
            ProgressMode::Replicate { .. } => self.probe_at(self.match_index.next()),
            ProgressMode::Snapshot(sender) if self.match_index == Index(0) => sender.probe_again(),
            // The peer may have lost acknowledged entries. Probe its log first; the snapshot resumes
            // afterwards.
            ProgressMode::Snapshot(_) => self.probe_at(self.match_index.next()),
        }

        self.needs_probe = false;
        self.is_unconfirmed = true;
        self.has_ended = false;
        self.commit_sent = Index(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::limits::{REFUSAL_PAUSE_MS_MIN, SNAPSHOT_CHUNK_BYTES};
    use crate::node::raft::types::{EntryId, Term};

    fn replicating(match_index: u64) -> Progress {
        let mut progress = Progress::new(Index(match_index + 1), Millis(0));
        let has_advanced = progress.on_accepted(Millis(0), Index(match_index), Index(0));
        assert!(has_advanced || match_index == 0);
        progress
    }

    /// The window closes at either limit. A stale acknowledgement leaves it closed, and a new one opens it.
    #[test]
    fn the_window_limits_messages_and_bytes() {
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

    /// Late responses never decrease `match_index` or `next_index`.
    #[test]
    fn late_responses_change_nothing() {
        let mut progress = replicating(10);
        assert_eq!(progress.on_rejected(Index(10), Index(3)), Rejection::Late);
        assert_eq!(progress.on_rejected(Index(4), Index(3)), Rejection::Late);
        assert!(!progress.on_accepted(Millis(0), Index(7), Index(0)));
        assert_eq!((progress.match_index(), progress.next_index()), (Index(10), Index(11)));
    }

    /// When a peer rejects an entry that it had acknowledged, its progress is reset and it is sent everything
    /// again.
    #[test]
    fn a_peer_that_lost_entries_starts_over() {
        let mut progress = replicating(10);
        progress.on_reconnected();
        progress.on_sent(Index(10), 0);
        assert_eq!(progress.on_rejected(Index(10), Index(2)), Rejection::Lost);
        assert_eq!((progress.match_index(), progress.next_index()), (Index(0), Index(3)));

        progress.on_sent(Index(3), 0);
        assert_eq!(progress.on_rejected(Index(10), Index(2)), Rejection::Late);
        assert_eq!(progress.on_rejected(Index(0), Index(0)), Rejection::Late, "every log matches at index 0");
        assert!(progress.on_accepted(Millis(0), Index(2), Index(0)));
        assert_eq!((progress.match_index(), progress.next_index()), (Index(2), Index(3)));
    }

    /// A reordered rejection does not count as data loss if the peer has confirmed its log on this
    /// connection.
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

    /// Data loss is detected even if the acknowledged entry is compacted and the probe tests a later one. A
    /// peer that only lacks the later entry has lost nothing.
    #[test]
    fn data_loss_is_detected_after_compaction() {
        for (candidate, rejection) in [(9, Rejection::Lost), (10, Rejection::Retry), (11, Rejection::Retry)] {
            let mut progress = replicating(10);
            progress.on_reconnected();
            progress.probe_at(Index(21));
            progress.on_sent(Index(20), 0);
            assert_eq!(progress.on_rejected(Index(20), Index(candidate)), rejection, "{candidate}");
        }
    }

    /// Snapshot mode ends with any acknowledgement at or after the start of the leader's log, whether it
    /// answers the snapshot or an earlier AppendEntries.
    #[test]
    fn snapshot_mode_ends_when_the_logs_match() {
        let snapshot = SnapshotMeta { last: EntryId::new(Term(1), Index(11)), bytes: 100, crc: 1 };
        let floor = Index(11);
        for (accepted, ends) in [(9, false), (10, false), (11, true), (12, true)] {
            let mut progress = replicating(9);
            progress.start_snapshot(snapshot);
            assert_eq!(progress.on_rejected(Index(11), Index(3)), Rejection::Late);
            progress.on_accepted(Millis(0), Index(accepted), floor);
            assert_eq!(progress.is_replicating(), ends, "accepted {accepted}");
            assert_eq!(progress.is_sending_snapshot(), !ends, "accepted {accepted}");
            assert_eq!((progress.match_index().0, progress.next_index().0), (accepted, accepted + 1));
        }
    }

    /// Responses to the heartbeats that reads trigger do not count as stalled intervals, so chunks are not
    /// sent twice.
    #[test]
    fn reads_do_not_restart_a_snapshot() {
        let snapshot = SnapshotMeta { last: EntryId::new(Term(1), Index(11)), bytes: 1 << 30, crc: 1 };
        let mut progress = replicating(9);
        progress.start_snapshot(snapshot);
        progress.on_snapshot_chunk_sent(0);
        progress.on_snapshot_receiving(Millis(0), snapshot, 0);
        progress.on_heartbeat_sent(Millis(1), Index(20), 100);
        for _ in 0..1000 {
            progress.on_heartbeat_answered(Millis(2), false);
        }
        assert_eq!(progress.next_snapshot_chunk(snapshot), Some((0, SNAPSHOT_CHUNK_BYTES)));
    }

    /// After a snapshot, the peer counts as catching up until the rest of the log has been sent.
    #[test]
    fn catching_up_continues_after_the_snapshot() {
        let snapshot = SnapshotMeta { last: EntryId::new(Term(1), Index(11)), bytes: 100, crc: 1 };
        let floor = Index(11);
        let mut progress = replicating(9);
        assert_eq!(progress.snapshot_progress_at, None);
        progress.on_accepted(Millis(1), Index(10), floor);
        assert_eq!(progress.snapshot_progress_at, None, "no snapshot was needed");
        progress.start_snapshot(snapshot);
        assert_eq!(progress.snapshot_progress_at, None, "nothing was accepted yet");

        progress.on_accepted(Millis(2), Index(11), floor);
        assert_eq!(progress.snapshot_progress_at, Some(Millis(2)));

        progress.on_sent(Index(12), 1);
        progress.on_accepted(Millis(3), Index(11), floor);
        assert_eq!(progress.snapshot_progress_at, Some(Millis(2)), "nothing new was accepted");
        progress.on_accepted(Millis(4), Index(12), floor);
        assert_eq!(progress.snapshot_progress_at, Some(Millis(4)));
        progress.on_reconnected();
        assert_eq!(progress.snapshot_progress_at, Some(Millis(4)), "entries are still missing");

        progress.snapshot_progress_at = None;
        progress.on_accepted(Millis(5), Index(13), floor);
        assert_eq!(progress.snapshot_progress_at, None);
    }

    /// After a reconnect, a peer that had acknowledged entries is probed first. It still counts as receiving
    /// a snapshot.
    #[test]
    fn a_new_connection_probes_the_log_first() {
        let snapshot = SnapshotMeta { last: EntryId::new(Term(1), Index(11)), bytes: 1 << 30, crc: 1 };
        for (match_index, is_probing) in [(0, false), (9, true)] {
            let mut progress = replicating(match_index);
            progress.start_snapshot(snapshot);
            let first = SNAPSHOT_CHUNK_BYTES as u64;
            progress.on_snapshot_chunk_sent(0);
            progress.on_snapshot_receiving(Millis(1), snapshot, first);
            progress.on_reconnected();
            assert_eq!(progress.is_sending_snapshot(), !is_probing);
            assert_eq!(progress.snapshot_progress_at, Some(Millis(1)));
            if is_probing {
                progress.start_snapshot(snapshot);
                assert_eq!(progress.snapshot_progress_at, Some(Millis(1)));
            }
        }
    }

    /// A snapshot is probed again after a lost response, and after the backoff that follows a refusal.
    #[test]
    fn a_snapshot_is_tried_again() {
        let snapshot = SnapshotMeta { last: EntryId::new(Term(1), Index(11)), bytes: 100, crc: 1 };
        let mut progress = replicating(9);
        progress.start_snapshot(snapshot);
        let ask = |progress: &mut Progress| {
            let (offset, len) = progress.next_snapshot_chunk(snapshot)?;
            progress.on_snapshot_chunk_sent(len);
            Some((offset, len))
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
        assert_eq!(progress.next_snapshot_chunk(other), Some((0, 0)), "a new snapshot starts at offset 0");
    }
}
