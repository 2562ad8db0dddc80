//! A cache for the small writes of this node's clients. It keeps each until it or a later one is applied, so that
//! their entries need no decoding, and then keeps their buffers for reuse. It affects only speed.

use std::collections::VecDeque;

use crate::node::kv::command::{Command, Write};

/// The maximum number of cached writes, and also of cached buffers. Together they stay below 512 KiB, which counts as
/// the program's own memory.
const WRITES_MAX: usize = 128;
/// The maximum number of bytes in the values of a cached write, and in a cached buffer.
const BYTES_MAX: usize = 1 << 10;

/// The small writes of this node, and the buffers in which they were encoded.
#[derive(Default, Debug)]
pub(super) struct WriteCache {
    /// The cached writes with their sequence numbers, in rising order.
    writes: VecDeque<(u64, Write)>,
    buffers: Vec<Vec<u8>>,
}

impl WriteCache {
    #[inline]
    pub(super) fn keep_write(&mut self, seq: u64, write: Write) {
        let command = &write.command;
        let changes_keys =
            command.key().is_some() || matches!(command, Command::Transaction(_) | Command::Acquire(_));
        if self.writes.len() < WRITES_MAX && changes_keys && command.value_len() <= BYTES_MAX {
            self.writes.push_back((seq, write));
        }
    }

    /// Takes the write whose entry is being applied. Drops the earlier ones, which can no longer take effect.
    #[inline]
    pub(super) fn take_write(&mut self, seq: u64) -> Option<Write> {
        while self.writes.front()?.0 < seq {
            self.writes.pop_front();
        }
        self.writes.pop_front_if(|(oldest, _)| *oldest == seq).map(|(_, write)| write)
    }

    pub(super) fn keep_buffer(&mut self, buffer: Vec<u8>) {
        if self.buffers.len() < WRITES_MAX && buffer.capacity() <= BYTES_MAX {
            self.buffers.push(buffer);
        }
    }

    pub(super) fn take_buffer(&mut self) -> Vec<u8> {
        self.buffers.pop().unwrap_or_default()
    }
}
