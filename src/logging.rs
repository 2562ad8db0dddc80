//! Log lines on standard error, written so that a reader who stops reading never stops the node.
//!
//! The poll loop is one thread: a blocking write to a full pipe or a paused terminal would take the node out of its
//! cluster. So a line is written only when it surely fits at once. Otherwise it is dropped and counted, and the count
//! is told as soon as lines can be written again.
//!
//! Each place in the program may say so much in a minute, whatever happens: a log that grows by megabytes would make a
//! full disk out of any other trouble.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use env_logger::Builder;
use log::{Level, LevelFilter, Record};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, Mode, OFlags};

use crate::limits::{LAST_WORDS_MS_MAX, LOG_LINE_BYTES_MAX, LOG_LINES_PER_MINUTE_MAX, MEMBERS_MAX};
use crate::util::line_quota::LineQuota;
use crate::util::time::Millis;

/// What takes the place of the end of a line that is too long.
const CLIPPED_END: &[u8] = b"...\n";

/// Reads which records become lines: a level, or levels for single parts of the program behind it, as in
/// `warn,raft=debug`.
///
/// # Errors
/// Names the first item that is neither.
pub fn parse_level(text: &str) -> Result<Builder, String> {
    let mut builder = Builder::new();
    builder.filter_level(LevelFilter::Info);
    for item in text.split(',').map(str::trim) {
        let (part, level) =
            item.split_once('=').map_or((None, item), |(part, level)| (Some(part.trim()), level));
        let level = level.trim().parse().ok().filter(|_| part != Some("")).ok_or_else(|| {
            let advice = "use off, error, warn, info or debug, and for parts such as info,raft=debug";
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

/// The modules that a part in `--log-level` stands for. Filters that were written for version 0.1.0 find all of the
/// server below `net`.
fn modules_of(part: &str) -> Vec<String> {
    match part.strip_prefix("net::") {
        Some(rest) => vec![part.to_owned(), rest.replace("event_loop", "server"), format!("server::{rest}")],
        None if part == "net" => ["net", "api", "http", "peer", "server", "watch"].map(String::from).into(),
        None => vec![part.to_owned()],
    }
}

/// What stands in a line for a node, and the name that people know it by.
static NAMES: RwLock<Vec<(String, String)>> = RwLock::new(Vec::new());

/// From here on lines have these names in the place of what stands for them. The last ones are kept: late lines may speak
/// of who was there before.
pub fn set_names(names: Vec<(String, String)>) {
    let mut known = NAMES.write().unwrap_or_else(PoisonError::into_inner);
    known.retain(|old| !names.contains(old));
    known.splice(..0, names);
    known.truncate(2 * MEMBERS_MAX);
}

/// Starts logging. What the program says when an invariant breaks goes the same way.
///
/// # Panics
/// When logging was started before.
pub fn start(mut builder: Builder) {
    let has_time = !is_journal();
    let (start, quota) = (Instant::now(), Mutex::new(LineQuota::new(LOG_LINES_PER_MINUTE_MAX)));
    builder
        .format(move |line, record| {
            let now = Millis(u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX));
            let Some(end) = permit(&quota, now, record) else { return Ok(()) };
            let target = record.target().strip_prefix("keva::").unwrap_or(record.target());
            if has_time {
                write!(line, "{} ", line.timestamp_millis())?;
            }
            writeln!(
                line,
                "{:<5} {target}: {}{end}",
                record.level(),
                one_line(&with_names(&known_names(), record.args().to_string()))
            )
        })
        .target(env_logger::Target::Pipe(Box::new(LineWriter::new(standard_error()))))
        .try_init()
        .expect("the program starts logging once");
    std::panic::set_hook(Box::new(move |panic| {
        // The usual hook would wait for a full pipe, and a process that waits looks alive to its peers.
        let mut writer = LineWriter::new(standard_error());
        let text = with_names(&known_names(), panic.to_string().replace(":\n", ": "));
        writer.put(format!("keva stops: {}\n", one_line(&text)).as_bytes());
        let backtrace = std::backtrace::Backtrace::capture();
        if backtrace.status() == std::backtrace::BacktraceStatus::Captured {
            backtrace.to_string().split_inclusive('\n').for_each(|line| writer.put(line.as_bytes()));
        }
    }));
}

fn known_names() -> RwLockReadGuard<'static, Vec<(String, String)>> {
    NAMES.read().unwrap_or_else(PoisonError::into_inner)
}

/// Whether standard error is systemd's journal, which knows the time: then the variable has its device and inode.
fn is_journal() -> bool {
    let stream = std::env::var("JOURNAL_STREAM");
    let own = rustix::fs::fstat(io::stderr()).map(|stat| format!("{}:{}", stat.st_dev, stat.st_ino));
    own.is_ok_and(|own| stream.as_ref() == Ok(&own))
}

/// The protocol knows nodes by their numbers only.
fn with_names(names: &[(String, String)], text: String) -> String {
    names.iter().fold(text, |text, (number, name)| text.replace(number, name))
}

/// Who asks for more than the information level wants all of it.
fn permit(quota: &Mutex<LineQuota>, now: Millis, record: &Record<'_>) -> Option<&'static str> {
    match (record.file_static(), record.line()) {
        (Some(file), Some(line)) if record.level() <= Level::Info => {
            quota.lock().expect("no thread panics with it").permit(now, (file, line))
        }
        _ => Some(""),
    }
}

/// Writes what the program says last. A process that ends can wait a moment for a reader who is behind, but not for
/// one who never reads: then the exit code has to do.
pub fn say_last(text: &str) {
    let mut writer = LineWriter::new(standard_error());
    writer.patience = Duration::from_millis(LAST_WORDS_MS_MAX);
    writer.put(format!("{text}\n").as_bytes());
}

/// Takes whole lines and never blocks.
struct LineWriter<F> {
    output: F,
    /// How long a line may wait for room. 0 while the node runs.
    patience: Duration,
    /// Lines lost since the last one that was written.
    dropped: u64,
    /// The last line was written in part: its rest is lost, and the next one must not go on in its middle.
    is_torn: bool,
}

impl<F: AsFd> LineWriter<F> {
    fn new(output: F) -> LineWriter<F> {
        LineWriter { output, patience: Duration::ZERO, dropped: 0, is_torn: false }
    }

    /// Writes a line, or counts it as dropped.
    fn put(&mut self, line: &[u8]) {
        if self.is_torn {
            self.is_torn = !self.try_write(b"\n");
        }
        if self.dropped > 0 && !self.is_torn {
            let report = format!("{} log lines dropped, because standard error was not read\n", self.dropped);
            if self.try_write(report.as_bytes()) {
                self.dropped = 0;
            }
        }
        // The line end and the report go first: without them, the output would seem to be complete.
        if self.is_torn || self.dropped > 0 || !self.try_write(&clip(line)) {
            self.dropped += 1;
        }
    }

    /// Whether all of `bytes` were written.
    fn try_write(&mut self, bytes: &[u8]) -> bool {
        let mut descriptors = [PollFd::new(&self.output, PollFlags::OUT)];
        let patience = Timespec::try_from(self.patience).expect("a second or less is a time for the system");
        let is_ready = rustix::io::retry_on_intr(|| poll(&mut descriptors, Some(&patience))).is_ok()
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
    /// `env_logger` hands over one whole line per call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.put(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Standard error, through a descriptor that does not block where there can be one.
///
/// `O_NONBLOCK` belongs to the open file, which other processes share, so it must not be set on standard error.
/// A pipe or a terminal can be opened once more, and then it is safe even when another process fills it between
/// our poll and our write. Files do not need that, and sockets take a line when poll says so.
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

/// A text with its control characters escaped: what a client sends cannot forge a line or drive a terminal.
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

/// At most `LOG_LINE_BYTES_MAX` bytes of a line, without half a character at its end.
fn clip(line: &[u8]) -> std::borrow::Cow<'_, [u8]> {
    if line.len() <= LOG_LINE_BYTES_MAX {
        return line.into();
    }
    let mut end = LOG_LINE_BYTES_MAX - CLIPPED_END.len();
    // Bytes of the form 10xxxxxx go on with a character (RFC 3629 section 3).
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

    /// Lines for a pipe that nobody reads are dropped at once, and their number is told when somebody does.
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

    /// A reader that is gone is no error either.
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
        let mut lines = LineWriter { output: writer, patience: Duration::ZERO, dropped: 1, is_torn: true };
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
