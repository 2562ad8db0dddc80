//! Backpressure for streams: decides when the writer of a stream is told that the stream's buffer has space again.

use crate::common::limits::WATCH_BUFFER_BYTES_MAX;

/// Whether the writer of a stream waits for [`Hub::drained`](crate::node::watch::Hub::drained). It does when the
/// stream starts and whenever data is queued, even if the buffer is not really full.
#[derive(Clone, Copy, Debug)]
pub struct DrainNotice {
    is_awaited: bool,
}

impl Default for DrainNotice {
    fn default() -> DrainNotice {
        DrainNotice { is_awaited: true }
    }
}

impl DrainNotice {
    /// Records that the stream's writer waits for space again. Call this whenever data is queued.
    pub fn on_queued(&mut self) {
        self.is_awaited = true;
    }

    /// Whether to tell the writer now: the buffer has drained to half of its limit. That is repeated until
    /// the buffer is empty, because the next event may be too long for the free space.
    pub fn take(&mut self, unsent_bytes: usize) -> bool {
        if !self.is_awaited || unsent_bytes > WATCH_BUFFER_BYTES_MAX / 2 {
            return false;
        }
        self.is_awaited = unsent_bytes > 0;
        true
    }
}
