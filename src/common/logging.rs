//! Logging to standard error that never blocks the node.
//!
//! The event loop is a single thread, so a blocking write to a full pipe or a paused terminal would take the
//! node out of its cluster. A line is therefore written only if it fits at once. Otherwise it is dropped, and
//! the number of dropped lines is reported when writing works again.
//!
//! Each log statement is rate-limited, so that a lasting problem cannot fill the disk. No line quotes a token or a
//! secret.

use std::backtrace::Backtrace;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::panic::PanicHookInfo;
use std::sync::{LazyLock, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use env_logger::Builder;
use env_logger::fmt::Formatter;
use log::{Level, LevelFilter, Record};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::FileType;

use crate::common::limits::MEMBERS_MAX;
use crate::common::os::files::reopen_standard_error;
use crate::common::util::credentials::hide_credentials;
use crate::common::util::text::for_terminal;

/// Longest log line, in bytes with its newline. Linux writes this much to a pipe atomically (`PIPE_BUF`,
/// pipe(7)).
pub(crate) const LOG_LINE_BYTES_MAX: usize = 4096;
/// The maximum number of lines per minute from one log statement, so that a lasting problem cannot fill the disk. Debug
/// lines are exempt.
pub(crate) const LOG_LINES_PER_MINUTE_MAX: u32 = 20;
/// Milliseconds that the final error message waits for standard error to accept it.
pub(crate) const FINAL_MESSAGE_MS_MAX: u64 = 1_000;

/// What precedes the name of a module in its path. Filters and log lines leave it out, as in `raft=debug`.
const MODULE_PREFIXES: [&str; 3] = ["keva::node::", "keva::common::", "keva::"];
/// Replaces the end of a line that is too long.
const CLIPPED_END: &[u8] = b"...\n";

/// Parses a log filter: a level, optionally with levels for single modules, as in `warn,raft=debug`.
///
/// # Errors
/// Names the first invalid item.
pub(crate) fn parse_level(text: &str) -> Result<Builder, String> {
    let mut builder = Builder::new();
    builder.filter_level(LevelFilter::Info);
    for item in text.split(',').map(str::trim) {
        let Some((part, level)) = parse_item(item) else {
            let advice = "use off, error, warn, info or debug, and for one module as in info,raft=debug";
            return Err(format!("log level {item:?} is unknown; {advice}"));
        };

        if let Some(part) = part {
            for prefix in MODULE_PREFIXES {
                builder.filter_module(&format!("{prefix}{part}"), level);
            }
        } else {
            builder.filter_level(level);
        }
    }
    Ok(builder)
}

/// Parses `level` or `part=level`.
fn parse_item(item: &str) -> Option<(Option<&str>, LevelFilter)> {
    if let Some((part, level)) = item.split_once('=') {
        let part = part.trim();
        if part.is_empty() {
            return None;
        }
        let level = level.trim().parse().ok()?;
        return Some((Some(part), level));
    }

    let level = item.parse().ok()?;
    Some((None, level))
}

/// Pairs of a formatted node ID and the identity that replaces it in log lines.
static NAMES: RwLock<Vec<(String, String)>> = RwLock::new(Vec::new());

/// Sets the identities that replace node IDs in log lines. Recent older pairs are kept, because late lines
/// may mention former members.
pub(crate) fn set_names(names: Vec<(String, String)>) {
    let mut known = NAMES.write().unwrap_or_else(PoisonError::into_inner);
    known.retain(|old| !names.contains(old));
    known.splice(..0, names);
    known.truncate(2 * MEMBERS_MAX);
}

/// Starts logging, and routes panic messages through the same non-blocking writer.
///
/// # Panics
/// If logging was already started.
pub(crate) fn start(mut builder: Builder) {
    let started = Instant::now();
    let quota = Mutex::new(LineQuota::default());
    let writer = LineWriter::new(standard_error());
    builder
        .format(move |line, record| {
            let Some(site) = limited_site(record) else { return write_record(line, record, "") };
            let permit = quota.lock().expect("no thread panics here").permit(started.elapsed(), site);
            if let Some(end) = permit {
                write_record(line, record, end)?;
            }
            Ok(())
        })
        .target(env_logger::Target::Pipe(Box::new(writer)))
        .try_init()
        .expect("the program starts logging once");
    set_panic_hook();
}

/// Installs a panic hook that does not block. The default hook would block on a full pipe, and a blocked process looks
/// alive to its peers.
pub(crate) fn set_panic_hook() {
    std::panic::set_hook(Box::new(write_panic));
}

/// The statement that made this record, if its lines are rate-limited.
fn limited_site(record: &Record<'_>) -> Option<Site> {
    // An operator who enables debug or trace lines wants all of them.
    if record.level() > Level::Info {
        return None;
    }
    let file = record.file_static()?;
    let line = record.line()?;
    Some((file, line))
}

/// The name of a module, as a log line shows it.
fn short_target(target: &str) -> &str {
    MODULE_PREFIXES.iter().find_map(|prefix| target.strip_prefix(prefix)).unwrap_or(target)
}

/// Formats a record as one line, with `end` after its message.
fn write_record(line: &mut Formatter, record: &Record<'_>, end: &str) -> io::Result<()> {
    write!(line, "{}", priority(record.level()))?;
    if !*IS_JOURNAL {
        write!(line, "{} ", line.timestamp_millis())?;
    }

    let target = short_target(record.target());
    let names = NAMES.read().unwrap_or_else(PoisonError::into_inner);
    let named = hide_credentials(&with_names(&names, *record.args()));
    let text = one_line(&named);
    writeln!(line, "{:<5} {target}: {text}{end}", record.level())
}

fn write_panic(panic: &PanicHookInfo<'_>) {
    // A hook gets the message as finished text, so only here must the IDs be searched for.
    let mut reason = panic.to_string().replace(":\n", ": ");
    for (id, name) in NAMES.read().unwrap_or_else(PoisonError::into_inner).iter() {
        reason = reason.replace(id, name);
    }

    let text = format!("keva stops: {}", one_line(&reason));
    let mut writer = LineWriter::new(standard_error());
    writer.put(message(Level::Error, &text).as_bytes());

    // The release program has no names, and is loaded at a random address. `scripts/backtrace.sh` finds the names
    // from the address of one known function.
    let heading = format!(
        "backtrace of keva {}, with write_panic at {:p}:",
        env!("KEVA_VERSION"),
        write_panic as *const ()
    );
    writer.put(message(Level::Error, &heading).as_bytes());

    // A panic may be too rare to wait for another one with RUST_BACKTRACE set.
    let frames = format!("{:#}", Backtrace::force_capture());
    for line in frames.lines() {
        writer.put(message(Level::Error, line).as_bytes());
    }
}

/// Whether standard error is the systemd journal, which adds its own timestamps. `JOURNAL_STREAM` then holds
/// its device and inode.
pub(crate) static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    let Ok(journal) = std::env::var("JOURNAL_STREAM") else { return false };
    let Ok(stat) = rustix::fs::fstat(io::stderr()) else { return false };
    journal == format!("{}:{}", stat.st_dev, stat.st_ino)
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

/// Formats text for standard error that is not a log record. The text may quote keys, so control characters are escaped
/// before they reach a terminal.
fn message(level: Level, text: &str) -> String {
    let escaped = for_terminal(&hide_credentials(text));
    let prefix = priority(level);
    escaped.split('\n').flat_map(|line| [prefix, line, "\n"]).collect()
}

/// Writes a client command's warning to standard error, and blocks if that is a full pipe. Write errors are ignored.
pub(crate) fn write_warning(text: &str) {
    let _ = io::stderr().write_all(message(Level::Warn, text).as_bytes());
}

/// Writes a warning like [`write_warning`], but never blocks: lines for which standard error has no space are dropped.
/// A later call reports how many were dropped.
pub(crate) fn try_write_warning(text: &str) {
    static WRITER: LazyLock<Mutex<LineWriter<Box<dyn AsFd + Send>>>> =
        LazyLock::new(|| Mutex::new(LineWriter::new(standard_error())));
    let mut writer = WRITER.lock().unwrap_or_else(PoisonError::into_inner);
    for line in message(Level::Warn, text).split_inclusive('\n') {
        writer.put(line.as_bytes());
    }
}

/// Formats a message, with the node's name for each argument that is a node ID. The protocol layers know only
/// the IDs. They must pass an ID to the log as an argument: one inside a finished string stays as it is.
fn with_names(names: &[(String, String)], message: fmt::Arguments<'_>) -> String {
    let mut writer = NameWriter { names, text: String::new() };
    fmt::write(&mut writer, message).expect("writing to a String cannot fail");
    writer.text
}

/// Receives a message piece by piece while it is formatted.
struct NameWriter<'a> {
    names: &'a [(String, String)],
    text: String,
}

impl fmt::Write for NameWriter<'_> {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        match self.names.iter().find(|(id, _)| id == piece) {
            Some((_, name)) => self.text.push_str(name),
            None => self.text.push_str(piece),
        }
        Ok(())
    }
}

/// The file and line of a log statement.
type Site = (&'static str, u32);

/// The rate limit: for each log statement, the start of its current minute and its lines since then.
#[derive(Default)]
struct LineQuota(BTreeMap<Site, (Duration, u32)>);

impl LineQuota {
    /// Counts a line from `site`. Returns the text to append to it, or `None` if it must be dropped.
    fn permit(&mut self, now: Duration, site: Site) -> Option<&'static str> {
        let (since, lines) = self.0.entry(site).or_insert((now, 0));
        if now.saturating_sub(*since) >= Duration::from_secs(60) {
            *since = now;
            *lines = 0;
        }

        *lines = lines.saturating_add(1);
        match *lines {
            ..LOG_LINES_PER_MINUTE_MAX => Some(""),
            LOG_LINES_PER_MINUTE_MAX => Some(" (more lines like this one are left out for up to a minute)"),
            _ => None,
        }
    }
}

/// Writes the program's final message. It waits briefly for a slow reader. If the reader is stuck, only the
/// exit code remains.
pub(crate) fn write_final_message(text: &str) {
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
            let is_ended = self.try_write(b"\n");
            self.is_torn = !is_ended;
        }
        if self.dropped > 0 && !self.is_torn {
            let report = format!("{} log lines dropped, because standard error was not read", self.dropped);
            let is_reported = self.try_write(message(Level::Warn, &report).as_bytes());
            if is_reported {
                self.dropped = 0;
            }
        }

        // The newline and the report must come first. Otherwise the output would look complete.
        if self.is_torn || self.dropped > 0 {
            self.dropped += 1;
            return;
        }

        let is_written = self.try_write(&clip(line));
        if !is_written {
            self.dropped += 1;
        }
    }

    /// Whether all of `bytes` were written.
    fn try_write(&mut self, bytes: &[u8]) -> bool {
        let mut descriptors = [PollFd::new(&self.output, PollFlags::OUT)];
        let timeout = Timespec::try_from(self.timeout).expect("the timeout fits a timespec");
        let polled = rustix::io::retry_on_intr(|| poll(&mut descriptors, Some(&timeout)));
        // macOS cannot poll some devices, and calls their descriptors invalid.
        let is_ready =
            polled.is_ok() && descriptors[0].revents().intersects(PollFlags::OUT | PollFlags::NVAL);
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
    /// Writes one log line. `env_logger` passes one whole line per call.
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
/// `O_NONBLOCK` belongs to the open file description, which other processes share, so it must not be set on
/// standard error itself. A pipe or terminal is reopened instead. That is safe even if another process fills
/// it between the poll and the write. Files do not need this, and sockets accept a line when poll reports
/// them writable.
fn standard_error() -> Box<dyn AsFd + Send> {
    let shared = io::stderr();
    let kind = rustix::fs::fstat(&shared).map(|stat| FileType::from_raw_mode(stat.st_mode));
    if !matches!(kind, Ok(FileType::Fifo | FileType::CharacterDevice)) {
        return Box::new(shared);
    }
    match reopen_standard_error() {
        Some(reopened) => Box::new(reopened),
        None => Box::new(shared),
    }
}

/// Escapes control characters, so that client input cannot forge a log line or control a terminal.
fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            line.extend(character.escape_default());
        } else {
            line.push(character);
        }
    }
    line
}

/// Shortens a line to `LOG_LINE_BYTES_MAX` bytes, at a character boundary.
fn clip(line: &[u8]) -> Cow<'_, [u8]> {
    if line.len() <= LOG_LINE_BYTES_MAX {
        return line.into();
    }
    let mut end = LOG_LINE_BYTES_MAX - CLIPPED_END.len();
    // Bytes of the form 10xxxxxx continue a character (RFC 3629 section 3).
    let is_continuation = |byte: u8| byte & 0xC0 == 0x80;
    while end > 0 && is_continuation(line[end]) {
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
        rustix::fs::fcntl_setfl(writer, flags | rustix::fs::OFlags::NONBLOCK).unwrap();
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
        let names: [(String, String); 2] =
            [("n3b29".into(), "host1".into()), ("n77aa".into(), "host2".into())];
        let from = names[0].0.as_str();
        let to = names[1].0.as_str();
        assert_eq!(with_names(&names, format_args!("from {from} to {to}")), "from host1 to host2");

        let key = format!("backups/{from}");
        assert_eq!(with_names(&names, format_args!("{key} from {from}")), "backups/n3b29 from host1");
    }

    #[test]
    fn filters() {
        let says = |text: &str, target: &str, level| {
            let logger = parse_level(text).unwrap_or_else(|error| panic!("{error}")).build();
            let metadata = log::Metadata::builder().target(target).level(level).build();
            log::Log::enabled(&logger, &metadata)
        };
        assert!(says("debug", "keva::node::raft", Level::Debug));
        assert!(!says("raft=debug", "keva::node::net", Level::Debug));
        assert!(says("raft=debug", "keva::node::net", Level::Info));
        for (target, level, is_said) in [
            ("keva::node::raft::raft", Level::Debug, true),
            ("keva::node::kv", Level::Warn, true),
            ("keva::node::kv", Level::Info, false),
            ("keva::node::net", Level::Error, false),
            ("keva::node::peer::peers", Level::Error, true),
        ] {
            assert_eq!(says("WARN, raft=debug,net = off", target, level), is_said, "{target} {level}");
        }
        for wrong in ["", "loud", "info,raft=loud", "=info", "info,,warn"] {
            let message = parse_level(wrong).unwrap_err();
            assert!(message.contains("use off, error, warn, info or debug"), "{wrong}: {message}");
        }
    }
}
