//! Writes to standard output and standard error.

use std::cell::Cell;
use std::fmt::Display;
use std::io::{self, ErrorKind, IsTerminal as _, Write};
use std::marker::PhantomData;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process;

use anstream::{AutoStream, ColorChoice};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::retry_on_intr;

use crate::common::logging::{IS_JOURNAL, try_write_warning, write_warning};
use crate::tools::failure::Failure;
use crate::tools::terminal::log_file;

/// The number of bytes that a writable pipe is sure to take without blocking.
const PIPE_WRITE_BYTES: usize = 512;
const STALLED_AFTER: Timespec = Timespec { tv_sec: 5, tv_nsec: 0 };

/// Writes bytes to standard output and flushes them.
///
/// # Errors
/// The reader has closed the pipe, or the write fails.
pub(crate) fn print(bytes: &[u8]) -> Result<(), Failure> {
    let mut output = io::stdout().lock();
    let written = output.write_all(bytes).and_then(|()| output.flush());
    match written {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(Failure::Done),
        Err(error) => Err(Failure::failed(format!("cannot write to standard output: {error}"))),
    }
}

/// Like [`print()`], with a newline.
pub(crate) fn print_line(line: impl Display) -> Result<(), Failure> {
    print(format!("{line}\n").as_bytes())
}

/// Like [`print_line`], but drops the rest if the reader takes nothing for seconds. Write errors are ignored.
pub(crate) fn print_line_unless_stalled(line: &str) {
    let output = io::stdout();
    for piece in
        format!("{line}\n").split_inclusive('\n').flat_map(|line| line.as_bytes().chunks(PIPE_WRITE_BYTES))
    {
        let mut events = [PollFd::new(&output, PollFlags::OUT)];
        if retry_on_intr(|| poll(&mut events, Some(&STALLED_AFTER))) == Ok(0) || print(piece).is_err() {
            return;
        }
    }
}

/// Prints JSON with the same meaning, but without characters that control a terminal.
pub(crate) fn print_json(json: &[u8]) -> Result<(), Failure> {
    // Long listings are mostly plain ASCII. A scan without branches recognizes that quickly.
    let is_plain = json.iter().fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'~' | b'\n'));
    if is_plain {
        return print(json);
    }
    print(&escape_json(json))
}

/// Escapes the control characters in JSON text. JSON allows those from U+007F on unescaped, but a terminal may obey
/// them. In valid JSON they occur only in strings, and no other control character but whitespace occurs at all.
pub(crate) fn escape_json(json: &[u8]) -> Vec<u8> {
    let mut escaped = String::with_capacity(json.len());
    for character in String::from_utf8_lossy(json).chars() {
        if character.is_control() && !matches!(character, '\t' | '\n' | '\r') {
            escaped += &format!("\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped.into_bytes()
}

/// Whether standard output gets colours. It follows the same rules as the colours of `--help`: the terminal,
/// `NO_COLOR` and `CLICOLOR_FORCE`.
pub(crate) fn has_colours() -> bool {
    AutoStream::choice(&io::stdout()) != ColorChoice::Never
}

/// Exits as soon as the reader closes standard output, even while there is nothing to print. Otherwise
/// `keva watch | head -1` would run until the next change. It needs a thread of its own.
pub(crate) fn exit_when_output_closes() {
    let output = io::stdout();
    let mut events = [PollFd::new(&output, PollFlags::HUP)];
    let polled = retry_on_intr(|| poll(&mut events, None));
    // macOS also returns for a device that it cannot poll.
    if polled.is_ok() && events[0].revents().intersects(PollFlags::HUP | PollFlags::ERR) {
        process::exit(0);
    }
}

/// Prints a warning to standard error. Write errors are ignored.
///
/// Only the main thread waits for a slow reader or disk, and only while it does not defer signals.
pub(crate) fn warn(line: &str) {
    let text = format!("keva: {line}");
    if NON_BLOCKING.get() == 0 {
        log_file::flush_warnings();
        write_warning(&text);
    } else if log_file::is_used() {
        log_file::enqueue(text);
    } else {
        try_write_warning(&text);
    }
}

thread_local! {
    /// The number of [`NonBlockingWarnings`] of this thread.
    static NON_BLOCKING: Cell<u64> = const { Cell::new(0) };
}

/// While this value exists, the current thread drops a warning instead of blocking on a slow reader. The value must
/// stay in its thread.
pub(crate) struct NonBlockingWarnings(PhantomData<*const ()>);

impl NonBlockingWarnings {
    pub(crate) fn begin() -> NonBlockingWarnings {
        NON_BLOCKING.set(NON_BLOCKING.get() + 1);
        NonBlockingWarnings(PhantomData)
    }
}

impl Drop for NonBlockingWarnings {
    fn drop(&mut self) {
        NON_BLOCKING.set(NON_BLOCKING.get() - 1);
    }
}

/// Whether standard error is a log: the journal, a file, or the output of a container. Cron collects its mail in
/// a pipe or in a deleted file.
pub(crate) fn is_logging() -> bool {
    let Ok(stat) = fstat(io::stderr()) else { return false };
    let file_type = FileType::from_raw_mode(stat.st_mode);
    if file_type.is_file() {
        return stat.st_nlink > 0;
    }
    file_type.is_socket() || process::id() == 1
}

/// Whether standard error is a terminal or the journal. No script reads those, and cron does not mail them.
pub(crate) fn is_attended() -> bool {
    io::stderr().is_terminal() || *IS_JOURNAL
}

/// Warns if other users can read a file that was just created for its owner alone.
pub(crate) fn warn_unless_private(path: &Path) {
    let Ok(metadata) = path.metadata() else { return };
    let others_can_read = metadata.mode() & 0o044 != 0;
    if others_can_read {
        warn(&format!(
            "other users can read {}, because it could not be made private there; protect it in another way, \
             or move it and run chmod 600",
            path.display()
        ));
    }
}
