//! `keva watch`.
//!
//! A stream of a node ends when the node does. This one goes on at the next node, where the last one was.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Read};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Args;
use serde::Deserialize;

use crate::cli::client::Client;
use crate::cli::failure::Failure;
use crate::cli::input::memory_file;
use crate::cli::output::{end_with_reader, print, warn};
use crate::cli::progress::{EventJson, Progress};
use crate::cli::request::{Request, key_path};
use crate::cli::running_command::RunningCommand;
use crate::cli::signals::Signals;
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX, WATCH_COMMENT_MS};

/// A node that works says something in this time.
const SILENCE_MAX: Duration = Duration::from_millis(2 * WATCH_COMMENT_MS);
/// Longest line. A byte of a key or a value takes up to six in JSON.
const LINE_BYTES_MAX: usize = 6 * (KEY_BYTES_MAX + VALUE_BYTES_MAX) + 1024;

/// What `keva watch` is told.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Each change is a line of JSON. None is missing, none comes twice, and they are in order, whichever nodes fail. \
A line with \"more\":true is followed by others of the same revision. Behind \"reset\" come all the keys there are, up to \
\"sync\": forget what you knew before.

It ends when nobody reads its output any more, or with exit code 1 when no node could go on with it for --timeout.

With a command, runs it for each new value of the key, one after the other, and for the one that it has at the beginning: so \
the last one is never missed. It goes on until it is stopped, and says so when no node has answered for --timeout. With --prefix, runs it for every change. It has the value on standard input, and in its environment:
  KEVA_EVENT     put; with --prefix also delete, expire, and reset: what there is follows, forget the rest
  KEVA_KEY       the key
  KEVA_REVISION  the change's revision

  keva watch app/config -- sh -c 'cat > /etc/app.conf && systemctl reload app'")]
pub struct Watch {
    /// The key
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,

    /// Follow all keys that begin with this
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Begin behind this revision; with 0, begin with all there is [default: with the next change; with a command, 0]
    #[arg(long, value_name = "REVISION")]
    since: Option<u64>,

    /// What to run for each change, instead of printing it
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// A change as a command gets it.
#[derive(Deserialize)]
struct ChangeJson {
    event: String,
    revision: u64,
    key: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

impl Watch {
    /// Prints changes as they come, until nobody reads them or there is no node; or runs a command for each.
    pub(super) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        let request = match &self.key {
            Some(key) => Request::get(&key_path(key)),
            None => Request::get("/v1/storage/keys").prefix(self.prefix.as_ref()),
        };
        let request = request.flag("watch").header("Accept", "application/x-ndjson");
        let has_command = !self.command.is_empty();
        let mut progress = Progress::new(self.since.or(has_command.then_some(0)));
        if has_command {
            client.retry_forever();
        } else {
            end_with_reader();
        }
        let mut last = 0;
        loop {
            let (head, connection) =
                client.open(&request.clone().maybe_parameter("since", progress.since), SILENCE_MAX)?;
            let revision = head.header("keva-revision").and_then(|revision| revision.parse().ok());
            progress
                .begin(revision.ok_or_else(|| Failure::failed("the answer has no revision; is this Keva?"))?);
            follow(connection, &mut progress, |line| {
                if has_command { self.handle(line, &mut last, signals) } else { print(line) }
            })?;
            client.leave_node();
        }
    }

    /// Runs the command for a change. Of one key only values count: nobody wants an empty file for one that is gone. `last` is
    /// the revision of the last one: a node that does not know what has changed since shows it again.
    fn handle(&self, line: &[u8], last: &mut u64, signals: &Signals) -> Result<(), Failure> {
        let change: ChangeJson = parse(line)?;
        let (event, key) = (change.event.as_str(), change.key.as_deref().unwrap_or_default());
        if event == "sync" || self.key.is_some() && (event != "put" || *last == change.revision) {
            return Ok(());
        }
        *last = change.revision;
        if key.contains('\0') {
            warn(&format!("left out {key:?}: no command can be told of a key with the byte 0"));
            return Ok(());
        }
        let value = match (change.value, change.value_base64) {
            (Some(text), _) => text.into_bytes(),
            (None, Some(code)) => BASE64.decode(code).map_err(Failure::failed)?,
            (None, None) => Vec::new(),
        };
        let input = memory_file(&value)?;
        let revision = change.revision.to_string();
        let environment = [("KEVA_EVENT", event), ("KEVA_KEY", key), ("KEVA_REVISION", &revision)];
        let command = RunningCommand::run(&self.command, signals, |it| it.envs(environment).stdin(input))?;
        if let Err(failure) = command.verdict() {
            warn(&format!(
                "the command failed for \"{key}\" at revision {revision} ({}); going on",
                failure.code
            ));
        }
        Ok(())
    }
}

fn parse<'a, T: Deserialize<'a>>(line: &'a [u8]) -> Result<T, Failure> {
    serde_json::from_slice(line)
        .map_err(|error| Failure::failed(format!("the node's event is not understood: {error}")))
}

/// Takes what is new of a stream, until it breaks off. A line that was cut is of no use.
fn follow(
    connection: impl Read,
    progress: &mut Progress,
    mut take: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut stream = BufReader::new(connection);
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = (&mut stream).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line);
        if read.is_err() || !line.ends_with(b"\n") {
            return Ok(());
        }
        let event: EventJson<'_> = parse(&line)?;
        if progress.take(&event) {
            take(&line)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::repeat;

    use super::*;

    /// If it were cut, each new stream would begin with it again, and nothing after it would ever be seen.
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
        let followed = follow(stream, &mut Progress::new(None), |_| {
            count += 1;
            Ok(())
        });
        assert_eq!((followed, count), (Ok(()), 2));
    }
}
