//! Reads the events of a watch from one node, until the stream ends.

use std::io::{BufRead as _, BufReader, Read};
use std::ops::ControlFlow;
use std::time::Duration;

use serde::Deserialize;

use crate::cli::backup::snapshot_file::{LINE_BYTES_MAX, decode_value};
use crate::cli::client::Client;
use crate::cli::client::request::Request;
use crate::cli::failure::Failure;
use crate::cli::keys::watch_progress::{EventJson, WatchProgress};
use crate::limits::WATCH_COMMENT_MS;

/// A working node sends at least a bookmark within this time.
const SILENCE_MAX: Duration = Duration::from_millis(2 * WATCH_COMMENT_MS);

/// One line of a watch.
#[derive(Deserialize)]
pub(super) struct ChangeJson {
    pub(super) event: String,
    pub(super) revision: u64,
    pub(super) key: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    /// More events of the same revision, or of a full listing, follow.
    #[serde(default)]
    pub(super) more: bool,
}

impl ChangeJson {
    /// `None` unless the event is a `put`.
    pub(super) fn take_value(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        decode_value(self.value.take(), self.value_base64.take()).map_err(Failure::failed)
    }
}

/// Watches what `read` selects on one node, and passes each new line to `deliver`. Returns `Break` if that
/// does. Otherwise the stream has ended, and the next call goes to the next node.
pub(super) fn read_stream(
    client: &mut Client,
    read: &Request,
    progress: &mut WatchProgress,
    deliver: impl FnMut(&[u8]) -> Result<ControlFlow<()>, Failure>,
) -> Result<ControlFlow<()>, Failure> {
    let request = read.clone().flag("watch").header("Accept", "application/x-ndjson");
    let (head, connection) = client.open(&request.maybe_parameter("since", progress.since), SILENCE_MAX)?;
    let Some(revision) = head.number("keva-revision") else {
        return Err(Failure::failed("the reply has no revision; is this Keva?"));
    };

    progress.begin(revision);
    let flow = follow(connection, progress, deliver)?;
    if flow.is_continue() {
        client.fail_over();
    }
    Ok(flow)
}

pub(super) fn parse<'a, T: Deserialize<'a>>(line: &'a [u8]) -> Result<T, Failure> {
    serde_json::from_slice(line).map_err(|error| Failure::failed(format!("cannot parse an event: {error}")))
}

/// Passes each new line of a stream to `deliver`, until the stream ends. An incomplete line is dropped.
fn follow(
    connection: impl Read,
    progress: &mut WatchProgress,
    mut deliver: impl FnMut(&[u8]) -> Result<ControlFlow<()>, Failure>,
) -> Result<ControlFlow<()>, Failure> {
    let mut stream = BufReader::new(connection);
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = (&mut stream).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line);
        if read.is_err() || !line.ends_with(b"\n") {
            return Ok(ControlFlow::Continue(()));
        }

        let event: EventJson<'_> = parse(&line)?;
        let is_new = progress.take(&event);
        if is_new {
            let flow = deliver(&line)?;
            if flow.is_break() {
                return Ok(flow);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::repeat;

    use super::*;
    use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

    /// If the line were cut, every new stream would start with it again, and the watch would never advance.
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
        let followed = follow(stream, &mut WatchProgress::new(None), |_| {
            count += 1;
            Ok(ControlFlow::Continue(()))
        });
        assert_eq!(followed, Ok(ControlFlow::Continue(())));
        assert_eq!(count, 2);
    }
}
