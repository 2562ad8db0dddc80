//! The leader's state for sending its newest snapshot to one peer (paper, section 7).
//!
//! The leader first probes with an empty chunk. The peer may be down, may be out of space, or may already have some or
//! all of the snapshot. After the peer has responded, the leader streams chunks, with a limit on the bytes in flight.

use crate::limits::{HEARTBEATS_PER_ELECTION_TIMEOUT, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_IN_FLIGHT_BYTES_MAX};
use crate::raft::storage::SnapshotMeta;

/// A snapshot that is being sent to one peer.
#[derive(Clone, Debug, Hash)]
pub(super) struct Sending {
    pub(super) snapshot: SnapshotMeta,
    stage: Stage,
    /// Consecutive heartbeat intervals in which the peer answered heartbeats but reported no snapshot progress.
    silent: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
enum Stage {
    /// The peer's offset is unknown. `sent`: a probe is in flight.
    Ask { asked: bool },
    /// The peer has all bytes before `acked`, and the bytes from there to `sent` are in flight. Invariant: `acked <=
    /// sent <= snapshot.bytes`.
    Stream { acked: u64, sent: u64 },
}

impl Sending {
    /// Starts with a probe.
    pub(super) fn new(snapshot: SnapshotMeta) -> Sending {
        Sending { snapshot, stage: Stage::Ask { asked: false }, silent: 0 }
    }

    /// The offset and length of the chunk that may be sent now. A length of 0 is a probe.
    pub(super) fn next_part(&self) -> Option<(u64, usize)> {
        match self.stage {
            Stage::Ask { asked } => (!asked).then_some((0, 0)),
            Stage::Stream { acked, sent } => {
                let left = self.snapshot.bytes - sent;
                let is_open = left > 0 && sent - acked < SNAPSHOT_IN_FLIGHT_BYTES_MAX;
                let len = usize::try_from(left).unwrap_or(usize::MAX).min(SNAPSHOT_CHUNK_BYTES);
                is_open.then_some((sent, len))
            }
        }
    }

    /// Records that the chunk returned by [`SnapshotSender::next_chunk`] was sent.
    pub(super) fn on_sent(&mut self, len: usize) {
        self.silent = 0;
        match &mut self.stage {
            Stage::Ask { asked } => *asked = true,
            Stage::Stream { sent, .. } => *sent += len as u64,
        }
    }

    /// Handles the peer's request for the bytes from `next_offset`. Returns whether the state changed.
    ///
    /// An offset below `acked` means that the peer lost data. An offset that is not the start of a chunk is ignored. So
    /// is any response before the probe is sent: it belongs to chunks that were in flight when the peer refused or went
    /// silent.
    pub(super) fn on_receiving(&mut self, next_offset: u64) -> bool {
        let is_start = next_offset.is_multiple_of(SNAPSHOT_CHUNK_BYTES as u64);
        if !is_start || next_offset >= self.snapshot.bytes {
            return false;
        }
        let (acked, sent) = match self.stage {
            Stage::Ask { asked: false } => return false,
            Stage::Stream { acked, .. } if next_offset == acked => return false,
            Stage::Stream { acked, sent } if next_offset > acked => (next_offset, sent.max(next_offset)),
            _ => (next_offset, next_offset),
        };
        self.stage = Stage::Stream { acked, sent };
        self.silent = 0;
        true
    }

    /// Handles a refusal. Returns `false` for a repeated one, since the peer also refuses the chunks that were in
    /// flight.
    pub(super) fn on_refused(&mut self) -> bool {
        let is_news = self.stage != Stage::Ask { asked: false };
        self.ask_again();
        is_news
    }

    /// Called when the peer answered heartbeats for a whole interval but reported no snapshot progress.
    ///
    /// A probe or its response may be lost, so a probe is repeated at once. Chunks may only be slow, and a new probe
    /// would make the slow link carry them twice. So a stream falls back to probing only after an election timeout.
    pub(super) fn on_silence(&mut self) {
        self.silent += 1;
        let is_long = u64::from(self.silent) >= HEARTBEATS_PER_ELECTION_TIMEOUT;
        if is_long || matches!(self.stage, Stage::Ask { .. }) {
            self.ask_again();
        }
    }

    /// Forgets the peer's offset and probes again.
    pub(super) fn ask_again(&mut self) {
        self.silent = 0;
        self.stage = Stage::Ask { asked: false };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{EntryId, Index, Term};

    const CHUNK: u64 = SNAPSHOT_CHUNK_BYTES as u64;

    fn sending(bytes: u64) -> Sending {
        let last = EntryId::new(Term(1), Index(5));
        Sending::new(SnapshotMeta { last, bytes, crc: 7 })
    }

    fn send_all(sending: &mut Sending) -> Vec<(u64, usize)> {
        let next = || {
            let part = sending.next_part()?;
            sending.on_sent(part.1);
            Some(part)
        };
        std::iter::from_fn(next).collect()
    }

    /// No content is sent before the probe is answered. After that, each acknowledgement moves the window.
    #[test]
    fn the_window_is_bounded() {
        let mut sending = sending(10 * CHUNK + 1);
        assert_eq!(send_all(&mut sending), [(0, 0)], "it asks, once");
        assert!(sending.on_receiving(0));
        let whole = SNAPSHOT_CHUNK_BYTES;
        assert_eq!(
            send_all(&mut sending),
            [(0, whole), (CHUNK, whole), (2 * CHUNK, whole), (3 * CHUNK, whole)]
        );
        assert!(sending.on_receiving(CHUNK));
        assert_eq!(send_all(&mut sending), [(4 * CHUNK, whole)]);
        assert!(sending.on_receiving(10 * CHUNK), "the peer is ahead of what was known");
        assert_eq!(send_all(&mut sending), [(10 * CHUNK, 1)], "the last part is short");
    }

    /// Sending resumes at the offset that the peer requests. Invalid offsets are ignored.
    #[test]
    fn the_peer_says_where_to_go_on() {
        let mut sending = sending(6 * CHUNK);
        send_all(&mut sending);
        assert!(sending.on_receiving(2 * CHUNK), "it has the beginning from before");
        assert_eq!(send_all(&mut sending)[0].0, 2 * CHUNK);
        assert!(!sending.on_receiving(2 * CHUNK), "nothing new: nothing is repeated");
        assert_eq!(send_all(&mut sending), []);
        for nonsense in [1, CHUNK + 1, 6 * CHUNK, u64::MAX] {
            assert!(!sending.on_receiving(nonsense), "{nonsense}");
        }
        assert!(sending.on_receiving(0), "it lost its draft");
        assert_eq!(send_all(&mut sending)[0].0, 0);
    }

    /// Slow chunks are not sent twice. Lost chunks are sent again after an election timeout.
    #[test]
    fn slow_parts_are_not_sent_twice() {
        let mut sending = sending(6 * CHUNK);
        send_all(&mut sending);
        assert!(sending.on_receiving(0));
        assert_eq!(send_all(&mut sending).len(), 4);
        for _ in 1..HEARTBEATS_PER_ELECTION_TIMEOUT {
            sending.on_silence();
            assert_eq!(send_all(&mut sending), []);
        }
        assert!(sending.on_receiving(CHUNK));
        assert_eq!(send_all(&mut sending).len(), 1);
        for _ in 1..HEARTBEATS_PER_ELECTION_TIMEOUT {
            sending.on_silence();
            assert_eq!(send_all(&mut sending), []);
        }
        sending.on_silence();
        assert_eq!(send_all(&mut sending), [(0, 0)], "now it asks");
        sending.on_silence();
        assert_eq!(send_all(&mut sending), [(0, 0)], "a question is small");
        assert!(sending.on_receiving(CHUNK));
        assert_eq!(send_all(&mut sending)[0].0, CHUNK);
    }

    /// Responses to chunks that were in flight when the peer refused do not restart the stream.
    #[test]
    fn a_refusal_ends_what_is_on_its_way() {
        let mut sending = sending(6 * CHUNK);
        send_all(&mut sending);
        assert!(sending.on_receiving(0));
        assert_eq!(send_all(&mut sending).len(), 4);
        assert!(sending.on_refused());
        assert!(!sending.on_refused(), "the second part was refused as well");
        assert!(!sending.on_receiving(0) && !sending.on_receiving(CHUNK));
        assert_eq!(send_all(&mut sending), [(0, 0)]);
    }
}
