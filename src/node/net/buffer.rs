//! A queue of bytes between a socket and a parser: bytes are added at the end and taken from the front.

/// An empty buffer frees its allocation if that is larger than this.
const KEEP_BYTES_MAX: usize = 16 << 10;

/// A queue of bytes that keeps a small allocation for the next message and frees a large one.
///
/// Consuming bytes moves a cursor. The remaining bytes are moved to the front only after at least half of the
/// contents are consumed, so the amortized cost for each byte is constant.
#[derive(Debug, Default)]
pub struct Buffer {
    bytes: Vec<u8>,
    start: usize,
}

impl Buffer {
    /// An empty buffer. It allocates on first use.
    #[must_use]
    pub fn new() -> Buffer {
        Buffer::default()
    }

    /// The bytes in the queue.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// The number of bytes in the queue.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len() - self.start
    }

    /// Whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.start == self.bytes.len()
    }

    /// The size of the allocation, in bytes.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Adds bytes at the end.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.compact(bytes.len());
        self.bytes.extend_from_slice(bytes);
    }

    /// The underlying vector, for writing in place. The caller must only append.
    pub(crate) fn tail(&mut self) -> &mut Vec<u8> {
        self.compact(0);
        &mut self.bytes
    }

    /// Removes `count` bytes from the front.
    ///
    /// # Panics
    /// If the queue has fewer bytes.
    pub fn consume(&mut self, count: usize) {
        assert!(count <= self.len(), "took {count} bytes from a buffer of {}", self.len());
        self.start += count;
        if self.is_empty() {
            self.clear();
        }
    }

    /// Removes all bytes.
    pub fn clear(&mut self) {
        self.start = 0;
        if self.bytes.capacity() > KEEP_BYTES_MAX {
            self.bytes = Vec::new();
        } else {
            self.bytes.clear();
        }
    }

    /// Frees the allocation if the queue is empty.
    pub(crate) fn release(&mut self) {
        if self.is_empty() {
            *self = Buffer::new();
        }
    }

    fn compact(&mut self, count: usize) {
        let is_full = self.bytes.len() + count > self.bytes.capacity();
        let needs_space = is_full || self.start > KEEP_BYTES_MAX;
        let is_half_consumed = self.start > 0 && self.start >= self.len();
        if needs_space && is_half_consumed {
            self.bytes.drain(..self.start);
            self.start = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the queue with a plain vector, through growth, compaction and shrinking.
    #[test]
    fn behaves_like_a_queue() {
        let mut buffer = Buffer::new();
        let mut model: Vec<u8> = Vec::new();
        let mut next = 0u8;
        for step in 0..5_000usize {
            let add = (step * 7919) % 97;
            let chunk: Vec<u8> = (0..add).map(|position| next.wrapping_add(position as u8)).collect();
            next = next.wrapping_add(1);
            buffer.extend(&chunk);
            model.extend_from_slice(&chunk);

            let take = ((step * 104_729) % 101).min(model.len());
            buffer.consume(take);
            model.drain(..take);
            assert_eq!(buffer.as_slice(), &model[..]);
        }
        assert!(buffer.capacity() <= 4 * KEEP_BYTES_MAX, "compaction must bound the memory");
    }

    #[test]
    fn frees_a_large_allocation_when_it_is_empty() {
        let mut buffer = Buffer::new();
        buffer.extend(&vec![1; 1 << 20]);
        buffer.consume(1 << 20);
        assert!(buffer.capacity() <= KEEP_BYTES_MAX);

        buffer.extend(b"abc");
        let small = buffer.capacity();
        buffer.consume(3);
        assert_eq!(buffer.capacity(), small, "a small allocation is kept for the next message");
    }
}
