//! The leader's state for sending its newest snapshot to one peer (paper, section 7).
//!
//! The leader first probes with an empty chunk. The peer may be down, may be out of space, or may already
//! have some or all of the snapshot. After the peer has responded, the leader streams chunks, with a limit on
//! the bytes in flight.

use crate::common::limits::{HEARTBEATS_PER_ELECTION_TIMEOUT, SNAPSHOT_CHUNK_BYTES};
use crate::node::raft::storage::SnapshotMeta;

/// The maximum number of unacknowledged snapshot bytes for one peer.
pub const SNAPSHOT_IN_FLIGHT_BYTES_MAX: u64 = 4 * SNAPSHOT_CHUNK_BYTES as u64;

/// A snapshot that is being sent to one peer.
#[derive(Clone, Debug, Hash)]
pub(super) struct SnapshotSender {
    pub(super) snapshot: SnapshotMeta,
    stage: SenderStage,
    /// Consecutive heartbeat intervals in which the peer answered heartbeats but reported no snapshot
    /// progress.
    silent_intervals: u32,
}

/// Whether the leader is still probing for the peer's offset, or streaming chunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
enum SenderStage {
    /// The peer's offset is unknown. `sent`: a probe is in flight.
    Probe { sent: bool },
    /// The peer has all bytes before `acked`, and the bytes from there to `sent` are in flight. Invariant:
    /// `acked <= sent <= snapshot.bytes`.
    Stream { acked: u64, sent: u64 },
}

impl SnapshotSender {
    /// Starts with a probe.
    pub(super) fn new(snapshot: SnapshotMeta) -> SnapshotSender {
        SnapshotSender { snapshot, stage: SenderStage::Probe { sent: false }, silent_intervals: 0 }
    }

    /// The offset and length of the chunk that may be sent now. A length of 0 is a probe.
    pub(super) fn next_chunk(&self) -> Option<(u64, usize)> {
        match self.stage {
            SenderStage::Probe { sent: false } => Some((0, 0)),
            SenderStage::Probe { sent: true } => None,
            SenderStage::Stream { acked, sent } => {
                let left = self.snapshot.bytes - sent;
                let in_flight = sent - acked;
                if left == 0 || in_flight >= SNAPSHOT_IN_FLIGHT_BYTES_MAX {
                    return None;
                }
                let len = usize::try_from(left).unwrap_or(usize::MAX).min(SNAPSHOT_CHUNK_BYTES);
                Some((sent, len))
            }
        }
    }

    /// Records that the chunk returned by [`SnapshotSender::next_chunk`] was sent.
    pub(super) fn on_sent(&mut self, len: usize) {
        self.silent_intervals = 0;
        match &mut self.stage {
            SenderStage::Probe { sent } => *sent = true,
            SenderStage::Stream { sent, .. } => *sent += len as u64,
        }
    }

    /// Handles the peer's request for the bytes from `next_offset`. Returns whether the state changed.
    ///
    /// An offset below `acked` means that the peer lost data. An offset that is not the start of a chunk is
    /// ignored. So is any response before the probe is sent: it belongs to chunks that were in flight when
    /// the peer refused or went silent.
    pub(super) fn on_receiving(&mut self, next_offset: u64) -> bool {
        let is_start = next_offset.is_multiple_of(SNAPSHOT_CHUNK_BYTES as u64);
        if !is_start || next_offset >= self.snapshot.bytes {
            return false;
        }

        let is_news = match self.stage {
            SenderStage::Probe { sent } => sent,
            SenderStage::Stream { acked, .. } => next_offset != acked,
        };
        if !is_news {
            return false;
        }

        let sent = match self.stage {
            SenderStage::Stream { acked, sent } if next_offset > acked => sent.max(next_offset),
            _ => next_offset,
        };
        self.stage = SenderStage::Stream { acked: next_offset, sent };
        self.silent_intervals = 0;
        true
    }

    /// Handles the peer's refusal of the snapshot. Returns `false` if the refusal repeats an earlier one, which
    /// happens because the peer also refuses each chunk that was still in flight.
    pub(super) fn on_refused(&mut self) -> bool {
        let is_first = self.stage != SenderStage::Probe { sent: false };
        self.probe_again();
        is_first
    }

    /// Handles a heartbeat interval in which the peer answered heartbeats but reported no snapshot progress.
    ///
    /// A probe or its response may be lost, so a probe is retried at once. Chunks may only be slow, and a
    /// new probe would make the slow link carry them twice. So a stream falls back to probing only after an
    /// election timeout.
    pub(super) fn on_silence(&mut self) {
        self.silent_intervals += 1;
        let is_long = u64::from(self.silent_intervals) >= HEARTBEATS_PER_ELECTION_TIMEOUT;
        if is_long || matches!(self.stage, SenderStage::Probe { .. }) {
            self.probe_again();
        }
    }

    /// Forgets the peer's offset and probes again.
    pub(super) fn probe_again(&mut self) {
        self.silent_intervals = 0;
        self.stage = SenderStage::Probe { sent: false };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::raft::types::{EntryId, Index, Term};

    const CHUNK: u64 = SNAPSHOT_CHUNK_BYTES as u64;

    fn sender(bytes: u64) -> SnapshotSender {
        let last = EntryId::new(Term(1), Index(5));
        SnapshotSender::new(SnapshotMeta { last, bytes, crc: 7 })
    }

    fn send_all(sender: &mut SnapshotSender) -> Vec<(u64, usize)> {
        let mut chunks = Vec::new();
        while let Some((offset, len)) = sender.next_chunk() {
            sender.on_sent(len);
            chunks.push((offset, len));
        }
        chunks
    }

    /// No content is sent before the probe is answered. After that, each acknowledgement moves the window.
    #[test]
    fn the_window_is_bounded() {
        let mut sender = sender(10 * CHUNK + 1);
        assert_eq!(send_all(&mut sender), [(0, 0)], "one probe");
        assert!(sender.on_receiving(0));
        let whole = SNAPSHOT_CHUNK_BYTES;
        assert_eq!(
            send_all(&mut sender),
            [(0, whole), (CHUNK, whole), (2 * CHUNK, whole), (3 * CHUNK, whole)]
        );
        assert!(sender.on_receiving(CHUNK));
        assert_eq!(send_all(&mut sender), [(4 * CHUNK, whole)]);
        assert!(sender.on_receiving(10 * CHUNK), "the peer is ahead of what was known");
        assert_eq!(send_all(&mut sender), [(10 * CHUNK, 1)], "the last chunk is short");
    }

    /// Sending resumes at the offset that the peer requests. Invalid offsets are ignored.
    #[test]
    fn sending_resumes_at_the_requested_offset() {
        let mut sender = sender(6 * CHUNK);
        send_all(&mut sender);
        assert!(sender.on_receiving(2 * CHUNK), "the peer kept the first chunks");
        assert_eq!(send_all(&mut sender)[0].0, 2 * CHUNK);
        assert!(!sender.on_receiving(2 * CHUNK), "nothing new: nothing is retried");
        assert_eq!(send_all(&mut sender), []);

        for invalid in [1, CHUNK + 1, 6 * CHUNK, u64::MAX] {
            assert!(!sender.on_receiving(invalid), "{invalid}");
        }
        assert!(sender.on_receiving(0), "the peer lost its draft");
        assert_eq!(send_all(&mut sender)[0].0, 0);
    }

    /// Slow chunks are not sent twice. Lost chunks are sent again after an election timeout.
    #[test]
    fn slow_chunks_are_not_sent_twice() {
        let mut sender = sender(6 * CHUNK);
        send_all(&mut sender);
        assert!(sender.on_receiving(0));
        assert_eq!(send_all(&mut sender).len(), 4);

        for _ in 1..HEARTBEATS_PER_ELECTION_TIMEOUT {
            sender.on_silence();
            assert_eq!(send_all(&mut sender), []);
        }
        assert!(sender.on_receiving(CHUNK));
        assert_eq!(send_all(&mut sender).len(), 1);

        for _ in 1..HEARTBEATS_PER_ELECTION_TIMEOUT {
            sender.on_silence();
            assert_eq!(send_all(&mut sender), []);
        }
        sender.on_silence();
        assert_eq!(send_all(&mut sender), [(0, 0)], "now it probes again");
        sender.on_silence();
        assert_eq!(send_all(&mut sender), [(0, 0)], "a probe is cheap to retry");
        assert!(sender.on_receiving(CHUNK));
        assert_eq!(send_all(&mut sender)[0].0, CHUNK);
    }

    /// Responses to chunks that were in flight when the peer refused do not restart the stream.
    #[test]
    fn a_refusal_ends_the_stream() {
        let mut sender = sender(6 * CHUNK);
        send_all(&mut sender);
        assert!(sender.on_receiving(0));
        assert_eq!(send_all(&mut sender).len(), 4);
        assert!(sender.on_refused());
        assert!(!sender.on_refused(), "the second chunk was refused as well");
        assert!(!sender.on_receiving(0));
        assert!(!sender.on_receiving(CHUNK));
        assert_eq!(send_all(&mut sender), [(0, 0)]);
    }
}
