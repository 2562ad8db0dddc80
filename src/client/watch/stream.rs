//! Reads the events of a watch. A stream ends when its node stops, and the next node resumes it.

use std::io::{BufRead as _, BufReader, ErrorKind, Read};
use std::ops::ControlFlow;
use std::time::Duration;

use serde::Deserialize;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::transport::request::{KEYS_PATH, Request, key_path};
use crate::client::value_json::{LINE_BYTES_MAX, decode_value};
use crate::client::watch::progress::{EventJson, EventKind, WatchProgress};
use crate::common::limits::WATCH_COMMENT_MS;

/// The read timeout of a watch. A working node sends at least a `bookmark` event within this time.
const SILENCE_MAX: Duration = Duration::from_millis(2 * WATCH_COMMENT_MS);

/// The read timeout of a watch whose node has promised heartbeats. It leaves time for an election.
const HEARTBEAT_SILENCE: Duration = Duration::from_secs(2);

/// Why the client stopped reading a watch stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StreamEnd {
    /// The caller wants no more events.
    Stopped,
    Closed,
    /// The node went silent between two changes.
    Silent,
    /// The node went silent within an event or a listing, which the next stream must repeat.
    Stalled,
}

/// The keys that a watch follows.
#[derive(Clone, Copy, Debug)]
pub enum Watched<'a> {
    Key(&'a str),
    Prefix(&'a str),
}

/// One line of a watch, as the node has sent it.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a> {
    pub line: &'a [u8],
}

/// A decoded watch [`Event`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchChange {
    pub kind: EventKind,
    pub revision: u64,
    pub key: Option<String>,
    /// The key's new value. Only a `put` event has one.
    pub value: Option<Vec<u8>>,
    /// Whether the event puts the [mark](crate::common::mark) of a large change.
    pub is_mark: bool,
    /// More events of the same revision, or of a full listing, follow.
    pub more: bool,
}

/// The wire format of `WatchChange`.
#[derive(Deserialize)]
struct ChangeJson {
    event: EventKind,
    revision: u64,
    key: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    #[serde(default)]
    mark: bool,
    #[serde(default)]
    more: bool,
}

/// A watch event that lists the cluster's members.
#[derive(Deserialize)]
struct MembersJson {
    members: String,
}

impl Event<'_> {
    pub fn decode(self) -> Result<WatchChange, Error> {
        let ChangeJson { event, revision, key, value, value_base64, mark, more } = parse(self.line)?;
        let value = decode_value(value, value_base64).map_err(Error::bad_reply)?;
        Ok(WatchChange { kind: event, revision, key, value, is_mark: mark, more })
    }
}

impl Call<'_> {
    /// Watches keys, and passes each event after the revision `since` to `deliver`, until `deliver` returns `Break` or
    /// an error. Without `since`, the watch begins with the next change. A cancellation takes effect only when a stream
    /// ends.
    pub fn watch<E: From<Error>>(
        &mut self,
        watched: Watched<'_>,
        since: Option<u64>,
        mut deliver: impl FnMut(Event<'_>) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        let mut progress = WatchProgress::new(since);
        loop {
            let flow = self.read_stream(watched, false, &mut progress, &mut deliver)?;
            if flow.is_break() {
                return Ok(());
            }
        }
    }

    /// Watches on one node. Returns `Break` if `deliver` does, or `progress` ends. Otherwise the stream has ended, and the caller
    /// must open the next one.
    pub(super) fn read_stream<E: From<Error>>(
        &mut self,
        watched: Watched<'_>,
        is_stale: bool,
        progress: &mut WatchProgress,
        deliver: impl FnMut(Event<'_>) -> Result<ControlFlow<()>, E>,
    ) -> Result<ControlFlow<()>, E> {
        let read = match watched {
            Watched::Key(key) => Request::get(&key_path(key)),
            Watched::Prefix(prefix) => Request::get(KEYS_PATH).parameter("prefix", prefix),
        };
        let request = read
            .consistency(is_stale)
            .flag("watch")
            .header("Accept", "application/x-ndjson")
            .header("Keva-Heartbeat", "?1");
        let switches = self.client.cluster_switches();
        let (head, mut connection) =
            self.open(request.maybe_parameter("since", progress.since), SILENCE_MAX)?;
        if self.client.cluster_switches() != switches && progress.since.is_some_and(|since| since > 0) {
            // `since` is a revision of the previous cluster, so start again with a full listing.
            *progress = WatchProgress::new(Some(0));
            return Ok(ControlFlow::Continue(()));
        }
        if let Some(revision) = head.number("keva-revision").or(progress.since) {
            progress.begin(revision);
        } else {
            let reason = "a watch cannot resume without the header Keva-Revision; let the proxy pass it on";
            return Err(Error::bad_reply(reason).into());
        }

        let mut silence = SILENCE_MAX;
        if head.header("keva-heartbeat").is_some() {
            // The timeout doubles after each stall, so that a long listing eventually completes on a lossy link.
            silence =
                silence.min(HEARTBEAT_SILENCE.saturating_mul(2u32.saturating_pow(self.client.watch_stalls)));
            connection.set_silence(silence).map_err(Error::bad_reply)?;
        }

        let client = &mut *self.client;
        let end =
            follow(connection, progress, |members| client.nodes.learn(&*client.host, members), deliver)?;
        if end == StreamEnd::Stopped {
            return Ok(ControlFlow::Break(()));
        }
        client.watch_stalls = if end == StreamEnd::Stalled { client.watch_stalls + 1 } else { 0 };
        if end != StreamEnd::Closed && self.policy.outage_after().is_none() {
            // Heartbeats reveal an outage sooner. Add the time saved to the retries, so that the watch does not give up
            // sooner.
            self.policy.outlast_outages(Some(self.now() + SILENCE_MAX.saturating_sub(silence)));
        }
        self.fail_over();
        Ok(ControlFlow::Continue(()))
    }
}

fn parse<'a, T: Deserialize<'a>>(line: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(line).map_err(|error| Error::bad_reply(format!("cannot parse an event: {error}")))
}

/// Passes each new line of a stream to `deliver`, until the stream ends. An incomplete line is dropped.
fn follow<E: From<Error>>(
    connection: impl Read,
    progress: &mut WatchProgress,
    mut on_members: impl FnMut(&str),
    mut deliver: impl FnMut(Event<'_>) -> Result<ControlFlow<()>, E>,
) -> Result<StreamEnd, E> {
    let mut stream = BufReader::new(connection);
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = (&mut stream).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line);
        if read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            return Ok(if line.is_empty() && !progress.is_listing {
                StreamEnd::Silent
            } else {
                StreamEnd::Stalled
            });
        }
        if !line.ends_with(b"\n") {
            return Ok(StreamEnd::Closed);
        }

        let event: EventJson = parse(&line)?;
        if event.event == EventKind::Members {
            on_members(&parse::<MembersJson>(&line)?.members);
            continue;
        }

        let is_new = progress.take(&event);
        if is_new {
            let flow = deliver(Event { line: &line })?;
            if flow.is_break() {
                return Ok(StreamEnd::Stopped);
            }
        }
        if progress.has_ended() {
            return Ok(StreamEnd::Stopped);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::repeat;

    use super::*;
    use crate::common::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

    /// The client must read even the longest possible watch event whole. If it cut the event off, every new stream
    /// would start with that event again, and the watch would never advance.
    #[test]
    fn the_longest_key_and_value_are_one_event() {
        // A control character takes six bytes in JSON.
        let bytes = |count: usize| repeat(b'x').take(6 * count as u64);
        let stream = br#"{"event":"put","key":""#
            .chain(bytes(KEY_BYTES_MAX))
            .chain(&br#"","revision":9223372036854775807,"value":""#[..])
            .chain(bytes(VALUE_BYTES_MAX))
            .chain(&b"\",\"more\":true}\n{\"event\":\"delete\",\"key\":\"k\",\"revision\":2}\n"[..]);

        let mut count = 0;
        let followed = follow::<Error>(
            stream,
            &mut WatchProgress::new(None),
            |_| {},
            |_| {
                count += 1;
                Ok(ControlFlow::Continue(()))
            },
        );
        assert_eq!(followed, Ok(StreamEnd::Closed));
        assert_eq!(count, 2);
    }
}
