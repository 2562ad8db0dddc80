//! `keva watch`.
//!
//! A stream ends when its node stops. The command then resumes at the same position on the next node.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Read};
use std::time::Duration;

use clap::Args;
use serde::Deserialize;

use crate::cli::backup::snapshot_file::{LINE_BYTES_MAX, decode_value};
use crate::cli::client::Client;
use crate::cli::client::request::{KEYS_PATH, Request, key_path};
use crate::cli::failure::Failure;
use crate::cli::keys::watch_progress::{EventJson, WatchProgress};
use crate::cli::process::input::memory_file;
use crate::cli::process::output::{exit_when_output_closes, print_json, warn};
use crate::cli::process::running_command::RunningCommand;
use crate::cli::process::signals::Signals;
use crate::limits::WATCH_COMMENT_MS;

/// A working node sends at least a bookmark within this time.
const SILENCE_MAX: Duration = Duration::from_millis(2 * WATCH_COMMENT_MS);

/// The arguments of `keva watch`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = "\
Each change is one line of JSON. Changes arrive in order, without gaps or duplicates, even when nodes fail. \
\"more\":true means that more changes of the same revision follow. After \"reset\", forget what you knew: \
all current keys follow, up to \"sync\".

If the access file stops working, keva reads it again, and waits for a new one for --timeout.

keva exits when its output is closed, or with code 1 when no node could continue the watch for --timeout.

With a command, keva runs it for the current value and then for each new value, one at a time, so the latest \
value is never missed. With --prefix, it runs for every change. keva keeps running until you stop it, and \
warns when no node has answered for --timeout. The command gets the value on standard input, and these \
environment variables:
  KEVA_EVENT     put; with --prefix also delete, expire, and reset (all current keys follow)
  KEVA_KEY       the key
  KEVA_REVISION  the revision of the change

  keva watch app/config -- sh -c 'cat > /etc/app.conf && systemctl reload app'")]
pub struct Watch {
    /// The key
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<String>,

    /// Watch all keys that begin with this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Start after this revision; 0 starts with all current keys [default: the next change; with a command,
    /// 0]
    #[arg(long, value_name = "REVISION")]
    since: Option<u64>,

    /// A command to run for each change, instead of printing the change
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// The fields of an event that the user's command receives.
#[derive(Deserialize)]
struct ChangeJson {
    event: String,
    revision: u64,
    key: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
}

impl Watch {
    /// Prints each change, or runs the command for it.
    pub(crate) fn run(&self, mut client: Client, signals: &Signals) -> Result<(), Failure> {
        let request = match &self.key {
            Some(key) => Request::get(&key_path(key)),
            None => Request::get(KEYS_PATH).prefix(self.prefix.as_ref()),
        };
        let request = request.flag("watch").header("Accept", "application/x-ndjson");

        let has_command = !self.command.is_empty();
        let mut since = self.since;
        if has_command {
            // The command runs for the current value first.
            if since.is_none() {
                since = Some(0);
            }
            client.retry_forever();
        } else {
            exit_when_output_closes();
        }

        let mut progress = WatchProgress::new(since);
        let mut last_handled = 0;
        loop {
            let resumed = request.clone().maybe_parameter("since", progress.since);
            let (head, connection) = client.open(&resumed, SILENCE_MAX)?;
            let Some(revision) = head.number("keva-revision") else {
                return Err(Failure::failed("the reply has no revision; is this Keva?"));
            };

            progress.begin(revision);
            follow(connection, &mut progress, |line| {
                if has_command { self.handle(line, &mut last_handled, signals) } else { print_json(line) }
            })?;
            client.fail_over();
        }
    }

    /// Runs the command for a change. For a single key, deletions are skipped, so that the command does not
    /// write an empty file. A node that lacks the history sends the value of the revision `last_handled`
    /// again.
    fn handle(&self, line: &[u8], last_handled: &mut u64, signals: &Signals) -> Result<(), Failure> {
        let change: ChangeJson = parse(line)?;
        let event = change.event.as_str();
        if event == "sync" {
            return Ok(());
        }
        let is_new_value = event == "put" && change.revision != *last_handled;
        if self.key.is_some() && !is_new_value {
            return Ok(());
        }
        *last_handled = change.revision;

        let key = change.key.as_deref().unwrap_or_default();
        if key.contains('\0') {
            warn(&format!("left out {key:?}: a key with a NUL byte cannot be passed to a command"));
            return Ok(());
        }

        let value = decode_value(change.value, change.value_base64).map_err(Failure::failed)?;
        let input = memory_file(&value.unwrap_or_default())?;
        let revision = change.revision.to_string();
        let environment = [("KEVA_EVENT", event), ("KEVA_KEY", key), ("KEVA_REVISION", &revision)];

        let finished =
            RunningCommand::run(&self.command, signals, |process| process.envs(environment).stdin(input))?;
        if let Err(Failure { code, .. }) = finished.exit_result() {
            warn(&format!("the command failed for \"{key}\" at revision {revision} ({code}); continuing"));
        }
        Ok(())
    }
}

fn parse<'a, T: Deserialize<'a>>(line: &'a [u8]) -> Result<T, Failure> {
    serde_json::from_slice(line).map_err(|error| Failure::failed(format!("cannot parse an event: {error}")))
}

/// Passes each new line of a stream to `deliver`, until the stream breaks. An incomplete line is dropped.
fn follow(
    connection: impl Read,
    progress: &mut WatchProgress,
    mut deliver: impl FnMut(&[u8]) -> Result<(), Failure>,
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
        let is_new = progress.take(&event);
        if is_new {
            deliver(&line)?;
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
            Ok(())
        });
        assert_eq!(followed, Ok(()));
        assert_eq!(count, 2);
    }
}
