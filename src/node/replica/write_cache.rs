//! A cache that saves allocations for the small writes of this node's clients. It keeps their decoded commands until
//! they are applied, and then their buffers for reuse. It affects only speed.

use std::collections::VecDeque;

use crate::node::kv::command::Command;

/// The maximum number of cached commands, and also of cached buffers. Together they stay below 512 KiB, which counts as
/// the program's own memory.
const WRITES_MAX: usize = 128;
/// The maximum number of bytes in the value of a cached command, and in a cached buffer.
const BYTES_MAX: usize = 1 << 10;

/// The decoded commands and the reusable buffers of this node's small writes.
#[derive(Default, Debug)]
pub(super) struct WriteCache {
    /// The cached commands with their sequence numbers, in rising order.
    commands: VecDeque<(u64, Command)>,
    buffers: Vec<Vec<u8>>,
}

impl WriteCache {
    pub(super) fn keep_command(&mut self, seq: u64, command: Command) {
        if self.commands.len() < WRITES_MAX && command.key().is_some() && command.value_len() <= BYTES_MAX {
            self.commands.push_back((seq, command));
        }
    }

    pub(super) fn take_command(&mut self, seq: u64) -> Option<Command> {
        let position = self.commands.binary_search_by_key(&seq, |(kept, _)| *kept).ok()?;
        self.commands.remove(position).map(|(_, command)| command)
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
