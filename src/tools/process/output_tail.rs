//! Keeps the end of what a child process prints, to show it if that fails.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::common::os::launch::Launch;
use crate::tools::process::children::{Child, Role};
use crate::tools::process::worker::start_thread;

/// How much of the end of a failed command's output is kept.
pub(crate) const OUTPUT_BYTES_MAX: usize = 2 << 10;
/// How long the end of the output is awaited. A daemon that the process has started may keep the pipe open.
const END_TIMEOUT: Duration = Duration::from_millis(500);

/// The last bytes of a child process's output. A thread reads the pipe, so that the process never blocks on it.
pub(crate) struct OutputTail {
    bytes: Arc<Mutex<VecDeque<u8>>>,
    /// A channel that disconnects when the reading thread has reached the end of the output.
    end: Receiver<()>,
    reader: PipeReader,
    copy: Option<File>,
}

impl OutputTail {
    /// Starts the reading thread, and returns the pipe for the child's output. All that is written into the pipe also
    /// goes to `copy`.
    pub(crate) fn start(copy: Option<File>) -> io::Result<(OutputTail, PipeWriter)> {
        let (reader, writer) = io::pipe()?;
        let (sender, end) = mpsc::channel();
        let bytes = Arc::default();
        let shared = Arc::clone(&bytes);
        let thread_reader = reader.try_clone()?;
        let thread_copy = copy.as_ref().map(File::try_clone).transpose()?;
        let started = start_thread(move || {
            read_to_end(thread_reader, thread_copy, &shared);
            drop(sender);
        });
        started.map_err(io::Error::other)?;
        Ok((OutputTail { bytes, end, reader, copy }, writer))
    }

    /// Returns the end of the output. If a daemon still has the pipe open, a `cat` takes over the copying. Otherwise
    /// the daemon would die of SIGPIPE after this process has ended.
    pub(crate) fn finish(self) -> String {
        let has_ended = self.await_end();
        let text = self.text();
        if !has_ended && let Some(copy) = self.copy {
            let mut copier = Launch::new(&["cat"]);
            copier.has_own_group = true;
            copier.stdin(self.reader).stdout(copy);
            let _ = Child::start(copier, Role::Helper);
        }
        text
    }

    /// Finishes all `tails`, joins their texts, and returns the last `OUTPUT_BYTES_MAX` bytes at most.
    pub(crate) fn finish_all(tails: impl Iterator<Item = OutputTail>) -> String {
        let mut text: String = tails.map(OutputTail::finish).collect();
        text.split_off(text.ceil_char_boundary(text.len().saturating_sub(OUTPUT_BYTES_MAX)))
    }

    fn await_end(&self) -> bool {
        self.end.recv_timeout(END_TIMEOUT) == Err(RecvTimeoutError::Disconnected)
    }

    fn text(&self) -> String {
        let mut bytes = self.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(bytes.make_contiguous()).into_owned()
    }
}

fn read_to_end(mut reader: PipeReader, mut copy: Option<File>, tail: &Mutex<VecDeque<u8>>) {
    let mut buffer = [0; OUTPUT_BYTES_MAX];
    loop {
        let length = match reader.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => return,
            Ok(length) => length,
        };

        let mut tail = tail.lock().unwrap_or_else(PoisonError::into_inner);
        tail.extend(&buffer[..length]);
        let surplus = tail.len().saturating_sub(OUTPUT_BYTES_MAX);
        tail.drain(..surplus);
        drop(tail);
        if let Some(copy) = &mut copy {
            // A full or closed log must not fail the process.
            let _ = copy.write_all(&buffer[..length]);
        }
    }
}
