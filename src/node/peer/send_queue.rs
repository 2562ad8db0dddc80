//! The plaintext that waits to be sent on a link. A large value stays where it is, so that the links to all
//! followers share one copy of it.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::node::net::buffer::Buffer;

/// The maximum number of bytes of a large value that are copied into a link's send buffer at once. A shorter value is
/// copied whole, because sharing it between links would gain nothing.
pub(super) const SEND_SLICE_BYTES: usize = 128 << 10;

/// A queue of bytes: first `front`, then each of `shared`.
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    front: Buffer,
    shared: VecDeque<SharedPiece>,
}

/// Bytes that are queued without a copy, and the bytes that follow them.
#[derive(Debug)]
struct SharedPiece {
    bytes: Arc<Vec<u8>>,
    /// How many of the shared bytes have already been copied to the queue's `front` buffer.
    taken: usize,
    /// The bytes that were queued after the shared ones.
    after: Buffer,
}

impl SendQueue {
    /// The number of bytes in the queue.
    pub(super) fn len(&self) -> usize {
        let rests = self.shared.iter().map(|piece| piece.bytes.len() - piece.taken + piece.after.len());
        self.front.len() + rests.sum::<usize>()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.front.is_empty() && self.shared.is_empty()
    }

    /// The end of the queue, for writing in place. The caller must only append.
    pub(super) fn tail(&mut self) -> &mut Vec<u8> {
        match self.shared.back_mut() {
            Some(piece) => piece.after.tail(),
            None => self.front.tail(),
        }
    }

    /// Adds bytes at the end without copying them.
    pub(super) fn share(&mut self, bytes: Arc<Vec<u8>>) {
        self.shared.push_back(SharedPiece { bytes, taken: 0, after: Buffer::new() });
    }

    /// The next bytes to send, which the caller consumes. Empty only if the queue is empty.
    pub(super) fn front(&mut self) -> &mut Buffer {
        while self.front.is_empty()
            && let Some(piece) = self.shared.front_mut()
        {
            if let Some(slice) = piece.bytes[piece.taken..].chunks(SEND_SLICE_BYTES).next() {
                self.front.extend(slice);
                piece.taken += slice.len();
            } else {
                self.front = std::mem::take(&mut piece.after);
                self.shared.pop_front();
            }
        }
        &mut self.front
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::rng::Rng;

    #[test]
    fn behaves_like_a_queue() {
        let mut queue = SendQueue::default();
        let mut model = Vec::new();
        let mut rng = Rng::new(1);
        for step in 0..400_u32 {
            let len = rng.range(0, 3) as usize * SEND_SLICE_BYTES / 5;
            let bytes = step.to_le_bytes().repeat(len);
            model.extend_from_slice(&bytes);
            if rng.range(0, 2) == 0 {
                queue.share(Arc::new(bytes));
            } else {
                queue.tail().extend_from_slice(&bytes);
            }

            for _ in 0..rng.range(0, 6) {
                let front = queue.front();
                assert_eq!(front.is_empty(), model.is_empty());
                let count = front.len().min(100_000);
                assert!(front.as_slice()[..count] == model[..count], "step {step}");
                front.consume(count);
                model.drain(..count);
            }
            assert_eq!(queue.len(), model.len());
        }
    }

    #[test]
    fn a_shared_piece_is_neither_copied_whole_nor_kept() {
        let value = Arc::new(vec![7; 3 * SEND_SLICE_BYTES]);
        let mut queue = SendQueue::default();
        queue.share(Arc::clone(&value));
        for _ in 0..3 {
            assert_eq!(queue.front().len(), SEND_SLICE_BYTES);
            queue.front().clear();
        }
        assert!(queue.front().is_empty());
        assert_eq!(Arc::strong_count(&value), 1);
    }
}
