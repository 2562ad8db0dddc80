//! Exponential backoff for a peer that refuses entries or snapshots. The pause also grows with the number of
//! bytes that were wasted, so a lasting refusal costs almost no bandwidth.

use std::hash::{Hash, Hasher};

use crate::common::limits::REFUSAL_PAUSE_MS_MIN;
use crate::common::util::time::Millis;

/// Longest backoff after repeated refusals, in milliseconds.
pub const REFUSAL_PAUSE_MS_MAX: u64 = 5_000;
/// After a peer has refused much data, the backoff is extended so that at most this many bytes per second are
/// wasted.
pub const REFUSED_BYTES_PER_SECOND: u64 = 64 << 10;
/// Longest pause in sending to a peer that has refused entries or a snapshot, in milliseconds. It caps the backoff that
/// grows with the number of refused bytes.
pub(crate) const REFUSED_BYTES_PAUSE_MS_MAX: u64 = 600_000;

/// The number of consecutive refusals, and the pause after the last one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    count: u32,
    paused_until: Option<Millis>,
    /// Bytes sent since the peer last accepted or refused data.
    wasted_bytes: u64,
}

impl Backoff {
    /// Counts bytes that the peer may refuse.
    pub(super) fn on_sent(&mut self, bytes: usize) {
        self.wasted_bytes += bytes as u64;
    }

    /// Records a refusal and starts a pause.
    pub(super) fn on_refused(&mut self, now: Millis) {
        let doubled = REFUSAL_PAUSE_MS_MIN << self.count.min(16);
        let pause_for_count = doubled.min(REFUSAL_PAUSE_MS_MAX);
        let cost_ms = self.wasted_bytes.saturating_mul(1000) / REFUSED_BYTES_PER_SECOND;
        let pause_for_bytes = cost_ms.min(REFUSED_BYTES_PAUSE_MS_MAX);
        let pause = pause_for_count.max(pause_for_bytes);

        self.wasted_bytes = 0;
        self.paused_until = Some(now.after(pause));
        self.count = self.count.saturating_add(1);
    }

    /// Whether a pause is in effect.
    pub(super) fn is_paused(&self) -> bool {
        self.paused_until.is_some()
    }

    /// Ends the pause if it has elapsed.
    pub(super) fn handle_time(&mut self, now: Millis) {
        if let Some(until) = self.paused_until
            && now >= until
        {
            self.paused_until = None;
        }
    }

    /// Ends the pause early, because its cause may be gone. The count of refusals is kept, so the backoff continues to
    /// grow if the peer refuses again.
    pub(super) fn resume(&mut self) {
        self.paused_until = None;
    }
}

impl Hash for Backoff {
    /// Hashes the state without the fields that affect only timing.
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.is_paused().hash(hasher);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pause after each of 80 consecutive refusals of `bytes`.
    fn pauses(bytes: usize) -> Vec<u64> {
        let mut backoff = Backoff::default();
        let mut now = Millis(7);
        let mut pauses = Vec::new();
        for _ in 0..80 {
            backoff.on_sent(bytes);
            backoff.on_refused(now);

            let since = now;
            while backoff.is_paused() {
                now = now.after(1);
                backoff.handle_time(now);
            }
            pauses.push(now - since);
        }
        pauses
    }

    /// Pauses grow up to a limit, and are longer when many bytes were wasted.
    #[test]
    fn pauses_grow_up_to_a_limit() {
        let small = pauses(0);
        assert_eq!(small[..7], [100, 200, 400, 800, 1600, 3200, REFUSAL_PAUSE_MS_MAX]);
        assert_eq!(small.last(), Some(&REFUSAL_PAUSE_MS_MAX));
        assert_eq!(pauses(REFUSED_BYTES_PER_SECOND as usize)[..6], [1000, 1000, 1000, 1000, 1600, 3200]);
        assert_eq!(pauses(1 << 40)[0], REFUSED_BYTES_PAUSE_MS_MAX);
    }
}
