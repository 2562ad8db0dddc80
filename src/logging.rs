//! Logging to standard error that never blocks the node.
//!
//! The event loop is a single thread, so a blocking write to a full pipe or a paused terminal would take the node out of
//! its cluster. A line is therefore written only if it fits at once. Otherwise it is dropped, and the number of dropped
//! lines is reported when writing works again.
//!
//! Each log statement is rate-limited, so that a lasting problem cannot fill the disk.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::{LazyLock, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use env_logger::Builder;
use log::{Level, LevelFilter};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, Mode, OFlags};

use crate::limits::MEMBERS_MAX;
use crate::util::text::for_terminal;

/// Longest log line, in bytes with its newline. Linux writes this much to a pipe atomically (`PIPE_BUF`, pipe(7)).
pub const LOG_LINE_BYTES_MAX: usize = 4096;
/// Most lines per minute from one log statement, so that a lasting problem cannot fill the disk. Debug lines are exempt.
pub const LOG_LINES_PER_MINUTE_MAX: u32 = 20;
/// Milliseconds that the final error message waits for standard error to accept it.
pub const FINAL_MESSAGE_MS_MAX: u64 = 1_000;

/// Replaces the end of a line that is too long.
const CLIPPED_END: &[u8] = b"...\n";

/// Parses a log filter: a level, optionally with levels for single modules, as in `warn,raft=debug`.
///
/// # Errors
/// Names the first invalid item.
pub fn parse_level(text: &str) -> Result<Builder, String> {
    let mut builder = Builder::new();
    builder.filter_level(LevelFilter::Info);
    for item in text.split(',').map(str::trim) {
        let (part, level) =
            item.split_once('=').map_or((None, item), |(part, level)| (Some(part.trim()), level));
        let level = level.trim().parse().ok().filter(|_| part != Some("")).ok_or_else(|| {
            let advice = "use off, error, warn, info or debug, and for one module as in info,raft=debug";
            format!("log level {item:?} is unknown; {advice}")
        })?;
        let Some(part) = part else {
            builder.filter_level(level);
            continue;
        };
        for module in modules_of(part) {
            builder.filter_module(&format!("keva::{module}"), level);
        }
    }
    Ok(builder)
}

/// The modules that a name in `--log-level` selects. Filters written for version 0.1.0 expect the whole server under `net`.
/// Only folders are mapped: the names of single files are internal, and may change.
fn modules_of(part: &str) -> Vec<String> {
    match part.strip_prefix("net::") {
        Some(rest) => vec![part.to_owned(), rest.replace("event_loop", "server"), format!("server::{rest}")],
        None if part == "net" => ["net", "api", "http", "peer", "server", "watch"].map(String::from).into(),
        None => vec![part.to_owned()],
    }
}

/// Pairs of a formatted node ID and the identity that replaces it in log lines.
static NAMES: RwLock<Vec<(String, String)>> = RwLock::new(Vec::new());

/// Sets the identities that replace node IDs in log lines. Recent older pairs are kept, because late lines may mention
/// former members.
pub fn set_names(names: Vec<(String, String)>) {
    let mut known = NAMES.write().unwrap_or_else(PoisonError::into_inner);
    known.retain(|old| !names.contains(old));
    known.splice(..0, names);
    known.truncate(2 * MEMBERS_MAX);
}

/// Starts logging, and routes panic messages through the same non-blocking writer.
///
/// # Panics
/// If logging was already started.
pub fn start(mut builder: Builder) {
    let (start, quota) = (Instant::now(), Mutex::new(LineQuota::default()));
    builder
        .format(move |line, record| {
            // Debug and trace lines are not limited: an operator who enables them wants all of them.
            let site = record.file_static().zip(record.line()).filter(|_| record.level() <= Level::Info);
            let permit = |site| quota.lock().expect("no thread panics here").permit(start.elapsed(), site);
            let Some(end) = site.map_or(Some(""), permit) else { return Ok(()) };
            let target = record.target().strip_prefix("keva::").unwrap_or(record.target());
            write!(line, "{}", priority(record.level()))?;
            if !*IS_JOURNAL {
                write!(line, "{} ", line.timestamp_millis())?;
            }
            writeln!(line, "{:<5} {target}: {}{end}", record.level(), readable(record.args().to_string()))
        })
        .target(env_logger::Target::Pipe(Box::new(LineWriter::new(standard_error()))))
        .try_init()
        .expect("the program starts logging once");
    std::panic::set_hook(Box::new(move |panic| {
        // The default hook would block on a full pipe, and a blocked process looks alive to its peers.
        let mut writer = LineWriter::new(standard_error());
        let reason = readable(panic.to_string().replace(":\n", ": "));
        writer.put(message(Level::Error, &format!("keva stops: {reason}")).as_bytes());
        let backtrace = std::backtrace::Backtrace::capture();
        if backtrace.status() == std::backtrace::BacktraceStatus::Captured {
            backtrace.to_string().lines().for_each(|line| writer.put(message(Level::Error, line).as_bytes()));
        }
    }));
}

/// A message as one line, with identities instead of node IDs.
fn readable(text: String) -> String {
    one_line(&with_names(&NAMES.read().unwrap_or_else(PoisonError::into_inner), text))
}

/// Whether standard error is the systemd journal, which adds its own timestamps. `JOURNAL_STREAM` then holds its device and
/// inode.
static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let stream = std::env::var("JOURNAL_STREAM");
    let own = rustix::fs::fstat(io::stderr()).map(|stat| format!("{}:{}", stat.st_dev, stat.st_ino));
    own.is_ok_and(|own| stream.as_ref() == Ok(&own))
});

/// The prefix from which the journal takes the priority of a line: sd-daemon(3). Empty for any other output.
fn priority(level: Level) -> &'static str {
    if !*IS_JOURNAL {
        return "";
    }
    match level {
        Level::Error => "<3>",
        Level::Warn => "<4>",
        Level::Info => "<6>",
        Level::Debug | Level::Trace => "<7>",
    }
}

/// Text for standard error that is not a log record. It may quote keys, which must not control a terminal.
fn message(level: Level, text: &str) -> String {
    for_terminal(text).split('\n').flat_map(|line| [priority(level), line, "\n"]).collect()
}

/// Writes a warning of a client command, which may wait for its reader. Write errors are ignored.
pub fn write_warning(text: &str) {
    let _ = io::stderr().write_all(message(Level::Warn, text).as_bytes());
}

/// Replaces node IDs with identities. The protocol layers know only the IDs.
fn with_names(names: &[(String, String)], text: String) -> String {
    names.iter().fold(text, |text, (number, name)| text.replace(number, name))
}

/// The rate limit: for each log statement (file and line), the start of its current minute and its lines since then.
#[derive(Default)]
struct LineQuota(BTreeMap<(&'static str, u32), (Duration, u32)>);

impl LineQuota {
    /// Counts a line from `site`. Returns the text to append to it, or `None` if it must be dropped.
    fn permit(&mut self, now: Duration, site: (&'static str, u32)) -> Option<&'static str> {
        let (since, lines) = self.0.entry(site).or_insert((now, 0));
        if now.saturating_sub(*since) >= Duration::from_secs(60) {
            (*since, *lines) = (now, 0);
        }
        *lines = lines.saturating_add(1);
        match *lines {
            LOG_LINES_PER_MINUTE_MAX => Some(" (more lines like this one are left out for up to a minute)"),
            lines => (lines < LOG_LINES_PER_MINUTE_MAX).then_some(""),
        }
    }
}

/// Writes the program's final message. It waits briefly for a slow reader. If the reader is stuck, only the exit code
/// remains.
pub fn write_final_message(text: &str) {
    let mut writer = LineWriter::new(standard_error());
    writer.timeout = Duration::from_millis(FINAL_MESSAGE_MS_MAX);
    writer.put(message(Level::Error, text).as_bytes());
}

/// Writes whole lines without blocking.
struct LineWriter<F> {
    output: F,
    /// How long a line may wait for space in the output. Zero while the node runs.
    timeout: Duration,
    /// Lines lost since the last one that was written.
    dropped: u64,
    /// The last line was written only in part, so a newline must come before the next one.
    is_torn: bool,
}

impl<F: AsFd> LineWriter<F> {
    fn new(output: F) -> LineWriter<F> {
        LineWriter { output, timeout: Duration::ZERO, dropped: 0, is_torn: false }
    }

    /// Writes a line, or counts it as dropped.
    fn put(&mut self, line: &[u8]) {
        if self.is_torn {
            self.is_torn = !self.try_write(b"\n");
        }
        if self.dropped > 0 && !self.is_torn {
            let report = format!("{} log lines dropped, because standard error was not read", self.dropped);
            if self.try_write(message(Level::Warn, &report).as_bytes()) {
                self.dropped = 0;
            }
        }
        // The newline and the report must come first. Otherwise the output would look complete.
        if self.is_torn || self.dropped > 0 || !self.try_write(&clip(line)) {
            self.dropped += 1;
        }
    }

    /// Whether all of `bytes` were written.
    fn try_write(&mut self, bytes: &[u8]) -> bool {
        let mut descriptors = [PollFd::new(&self.output, PollFlags::OUT)];
        let timeout = Timespec::try_from(self.timeout).expect("the timeout fits a timespec");
        let is_ready = rustix::io::retry_on_intr(|| poll(&mut descriptors, Some(&timeout))).is_ok()
            && descriptors[0].revents().contains(PollFlags::OUT);
        if !is_ready {
            return false;
        }
        match rustix::io::retry_on_intr(|| rustix::io::write(&self.output, bytes)) {
            Ok(written) => {
                self.is_torn = 0 < written && written < bytes.len();
                written == bytes.len()
            }
            Err(_) => false,
        }
    }
}

impl<F: AsFd> Write for LineWriter<F> {
    /// `env_logger` passes one whole line per call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.put(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Standard error, through a non-blocking descriptor if possible.
///
/// `O_NONBLOCK` belongs to the open file description, which other processes share, so it must not be set on standard error
/// itself. A pipe or terminal is reopened instead. That is safe even if another process fills it between the poll and the
/// write. Files do not need this, and sockets accept a line when poll reports them writable.
fn standard_error() -> Box<dyn AsFd + Send> {
    let shared = io::stderr();
    let kind = rustix::fs::fstat(&shared).map(|stat| FileType::from_raw_mode(stat.st_mode));
    if !matches!(kind, Ok(FileType::Fifo | FileType::CharacterDevice)) {
        return Box::new(shared);
    }
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    match rustix::fs::open("/proc/self/fd/2", flags, Mode::empty()) {
        Ok(own) => Box::new(own),
        Err(_) => Box::new(shared),
    }
}

/// Escapes control characters, so that client input cannot forge a log line or control a terminal.
fn one_line(text: &str) -> String {
    let escape = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    if text.contains(char::is_control) { text.chars().map(escape).collect() } else { text.to_owned() }
}

/// Shortens a line to `LOG_LINE_BYTES_MAX` bytes, at a character boundary.
fn clip(line: &[u8]) -> std::borrow::Cow<'_, [u8]> {
    if line.len() <= LOG_LINE_BYTES_MAX {
        return line.into();
    }
    let mut end = LOG_LINE_BYTES_MAX - CLIPPED_END.len();
    // Bytes of the form 10xxxxxx continue a character (RFC 3629 section 3).
    while end > 0 && line[end] & 0xC0 == 0x80 {
        end -= 1;
    }
    [&line[..end], CLIPPED_END].concat().into()
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::mpsc;

    use super::*;

    /// Fills a pipe to its last byte, and leaves it in blocking mode: a write that waits would hang.
    fn fill(writer: &io::PipeWriter) -> usize {
        let flags = rustix::fs::fcntl_getfl(writer).unwrap();
        rustix::fs::fcntl_setfl(writer, flags | OFlags::NONBLOCK).unwrap();
        let mut filled = 0;
        while let Ok(written) = rustix::io::write(writer, b"x") {
            filled += written;
        }
        rustix::fs::fcntl_setfl(writer, flags).unwrap();
        filled
    }

    fn read_exactly(reader: &mut io::PipeReader, bytes: usize) -> String {
        let mut buffer = vec![0; bytes];
        reader.read_exact(&mut buffer).unwrap();
        String::from_utf8(buffer).unwrap()
    }

    #[test]
    fn each_log_statement_has_its_own_quota() {
        let mut quota = LineQuota::default();
        for minute in [0, 1, 7] {
            for (site, per_second) in [(("a.rs", 1), 500), (("a.rs", 2), 1), (("b.rs", 1), 1)] {
                let times = (0..60_000).step_by(1000 / per_second).map(|ms| minute * 60_000 + ms);
                let permits: Vec<_> = times.map(|ms| quota.permit(Duration::from_millis(ms), site)).collect();
                let logged = permits.iter().flatten().count();
                assert_eq!(logged, LOG_LINES_PER_MINUTE_MAX as usize, "{site:?}");
                assert_eq!(permits[logged - 2], Some(""));
                assert!(permits[logged - 1].is_some_and(|end| end.contains("left out")));
            }
        }
    }

    /// Lines for a full pipe are dropped at once. Their number is reported when the pipe is read again.
    #[test]
    fn full_pipe_drops_and_reports() {
        let (mut reader, writer) = io::pipe().unwrap();
        let filled = fill(&writer);
        let (done, is_done) = mpsc::channel();
        std::thread::spawn(move || {
            let mut lines = LineWriter::new(writer);
            for _ in 0..3 {
                lines.put(b"lost\n");
            }
            done.send(lines).unwrap();
        });
        let mut lines = is_done.recv_timeout(Duration::from_secs(240)).expect("a full pipe must not block");
        read_exactly(&mut reader, filled);
        lines.put(b"first after\n");
        lines.put(b"second after\n");
        drop(lines);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(
            text,
            "3 log lines dropped, because standard error was not read\nfirst after\nsecond after\n"
        );
    }

    /// The longest line goes into a pipe with one free page without waiting, whole.
    #[test]
    fn longest_line_fits_where_poll_says_so() {
        let (mut reader, writer) = io::pipe().unwrap();
        let filled = fill(&writer);
        read_exactly(&mut reader, LOG_LINE_BYTES_MAX);
        let mut lines = LineWriter::new(writer);
        lines.put(&[b'y'; 3 * LOG_LINE_BYTES_MAX]);
        assert_eq!(lines.dropped, 0, "there was a free page");
        lines.put(b"lost\n");
        assert_eq!(lines.dropped, 1, "the pipe was full again");
        read_exactly(&mut reader, filled - LOG_LINE_BYTES_MAX);
        let line = read_exactly(&mut reader, LOG_LINE_BYTES_MAX);
        assert!(line.starts_with("yyyy") && line.ends_with("y...\n"), "{line}");
    }

    /// A closed pipe is not an error.
    #[test]
    fn closed_pipe_is_survived() {
        let (reader, writer) = io::pipe().unwrap();
        drop(reader);
        let mut lines = LineWriter::new(writer);
        lines.put(b"lost\n");
        assert_eq!(lines.dropped, 1);
    }

    /// A descriptor that takes only part of a line loses the rest, and the next line still starts on its own.
    #[test]
    fn torn_line_is_ended_before_the_next() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut lines = LineWriter { output: writer, timeout: Duration::ZERO, dropped: 1, is_torn: true };
        lines.put(b"next\n");
        drop(lines);
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text, "\n1 log lines dropped, because standard error was not read\nnext\n");
    }

    #[test]
    fn clipping_keeps_characters_whole() {
        for pad in 0..4 {
            let line = format!("{}{}\n", "a".repeat(pad), "\u{1F980}".repeat(LOG_LINE_BYTES_MAX));
            let clipped = clip(line.as_bytes()).into_owned();
            assert!(clipped.len() <= LOG_LINE_BYTES_MAX);
            assert!(clipped.len() > LOG_LINE_BYTES_MAX - 4, "no more is cut than one character");
            assert!(String::from_utf8(clipped).unwrap().ends_with("...\n"));
        }
        assert_eq!(&*clip(b"short\n"), b"short\n");
    }

    /// A key or a header in a message cannot begin a second line or change the terminal's colour.
    #[test]
    fn control_characters_are_escaped() {
        let shown = one_line("a\nb\u{1b}[31m\u{9b}\u{7f}é");
        assert_eq!(shown, "a\\nb\\u{1b}[31m\\u{9b}\\u{7f}é");
    }

    #[test]
    fn nodes_have_names() {
        let names = [("n3b29".into(), "host1".into()), ("n77aa".into(), "host2".into())];
        let text = with_names(&names, "n3b29 sent a message from n77aa to n3b29".into());
        assert_eq!(text, "host1 sent a message from host2 to host1");
    }

    #[test]
    fn filters() {
        let says = |text: &str, target: &str, level| {
            let logger = parse_level(text).unwrap_or_else(|error| panic!("{error}")).build();
            log::Log::enabled(&logger, &log::Metadata::builder().target(target).level(level).build())
        };
        assert!(says("debug", "keva::raft", Level::Debug));
        assert!(
            !says("raft=debug", "keva::net", Level::Debug) && says("raft=debug", "keva::net", Level::Info)
        );
        for (target, level, is_said) in [
            ("keva::raft::raft", Level::Debug, true),
            ("keva::kv", Level::Warn, true),
            ("keva::kv", Level::Info, false),
            ("keva::net", Level::Error, false),
            ("keva::peer::peers", Level::Error, false),
        ] {
            assert_eq!(says("WARN, raft=debug,net = off", target, level), is_said, "{target} {level}");
        }
        for (part, target) in [
            ("net::peer", "keva::peer::peers"),
            ("net::event_loop::clients", "keva::server::clients"),
            ("net::client", "keva::server::client::connection"),
        ] {
            assert!(says(&format!("{part}=debug"), target, Level::Debug), "{part}");
        }
        for wrong in ["", "loud", "info,raft=loud", "=info", "info,,warn"] {
            let message = parse_level(wrong).unwrap_err();
            assert!(message.contains("use off, error, warn, info or debug"), "{wrong}: {message}");
        }
    }
}
