//! `keva restore`.

use std::fs::{self, File};
use std::io::{self, BufReader, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;
use serde::Deserialize;

use crate::cli::backup_directory::newest_intact;
use crate::cli::boot_time::BootTime;
use crate::cli::client::Client;
use crate::cli::duration::ttl;
use crate::cli::failure::Failure;
use crate::cli::output::{print_line, warn};
use crate::cli::progress::Progress;
use crate::cli::request::{KEYS_PATH, Request, TXN_PATH, key_path};
use crate::cli::restore_tokens::SavedTokens;
use crate::cli::snapshot_file::{Line, SnapshotFile, decode_value};
use crate::cli::stopped_node::{Founded, SavedKey, StoppedNodes};
use crate::limits::{TRANSACTION_BODY_BYTES_MIN, TRANSACTION_OPERATIONS_MAX};

/// Size at which a batch is sent, in bytes. It is small so that other clients' writes are not delayed.
const BATCH_BYTES: usize = 256 << 10;
const BEGINNING: &[u8] = b"{\"then\":[";
const END: &[u8] = b"]}";

/// Largest gap between the cluster's revision and the backup's that is closed with empty transactions. That many take
/// seconds.
const GAP_MAX: u64 = 100_000;
/// Empty transactions sent in parallel, because each one waits for a disk sync.
const WRITERS: usize = 16;
/// Interval between progress messages.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

fn revisions_help() -> String {
    format!(
        "\
New revisions continue after the revision of the backup, so that clients that compare revisions, such as lock holders, keep working. \
A running cluster can catch up by at most {GAP_MAX} revisions. If the gap is larger, nothing is written, and you have two options:
  keva restore --working-directory DIRECTORY FILE
      creates the first node of a new cluster in an empty directory. Start this node as usual. Then start the other nodes with \
empty directories, and they join it.
  keva restore --merge FILE
      writes the keys anyway. Clients that remember a revision must read the keys again."
    )
}

/// The arguments of `keva restore`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = revisions_help())]
pub struct Restore {
    /// A backup file, created by keva backup; or a directory of keva backup --keep, for its newest intact backup
    file: PathBuf,

    /// Restore even if the cluster has keys; keys that are also in the backup are overwritten
    #[arg(long)]
    merge: bool,

    /// Also restore the tokens of keva access, even those that were removed since (--working-directory always does)
    #[arg(long)]
    tokens: bool,

    /// Create the first node of a new cluster in this empty directory, instead of writing to a running cluster
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "merge")]
    pub(super) working_directory: Option<PathBuf>,

    /// The identity of that node [default: the name of this host]
    #[arg(long, value_name = "IDENTITY", requires = "working_directory")]
    node_identity: Option<String>,
}

/// One key of the backup.
#[derive(Deserialize)]
struct KeyJson {
    put: String,
    value: Option<String>,
    value_base64: Option<String>,
    content_type: Option<String>,
    ttl: Option<String>,
}

/// The reply to a transaction.
#[derive(Deserialize)]
struct DoneJson {
    revision: u64,
}

impl Restore {
    /// Writes all keys of a backup to the cluster. The whole file is verified before the first write.
    pub(super) fn run(&self, mut client: Client) -> Result<(), Failure> {
        if self.file.is_dir() {
            return Restore { file: newest_intact(&self.file)?, ..self.clone() }.run(client);
        }
        let (revision, count) = self.verify()?;
        self.continue_revisions_after(revision, &mut client)?;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for line in self.key_lines()? {
            let line = line?;
            if line.len() + BEGINNING.len() + END.len() > TRANSACTION_BODY_BYTES_MIN {
                send(&mut client, &write_alone(&line).map_err(|reason| self.refusal(reason))?)?;
                continue;
            }
            if batch.len() == TRANSACTION_OPERATIONS_MAX || bytes + line.len() > BATCH_BYTES {
                send_batch(&mut client, &mut batch)?;
                bytes = 0;
            }
            bytes += line.len();
            batch.push(line.trim_ascii_end().to_vec());
        }
        send_batch(&mut client, &mut batch)?;
        let saved = self.saved_tokens()?;
        if self.tokens {
            saved.store(&mut client)?;
        }
        saved.report(self.tokens);
        print_count(count)
    }

    /// Creates the first node of a new cluster in `directory`.
    pub(super) fn bootstrap(&self, directory: &Path, stopped: &impl StoppedNodes) -> Result<(), Failure> {
        if self.file.is_dir() {
            return Restore { file: newest_intact(&self.file)?, ..self.clone() }
                .bootstrap(directory, stopped);
        }
        let (revision, count) = self.verify()?;
        let mut keys = self.key_lines()?.map(|line| saved_key(&line?).map_err(|it| self.refusal(it)));
        let identity = self.node_identity.as_deref();
        let saved = self.saved_tokens()?;
        let Founded { identity, revision } =
            stopped.found(directory, identity, revision, &saved.tokens, &mut keys)?;
        saved.report(true);
        warn(&format!(
            "{} is now the node \"{identity}\", and revisions continue after {revision}. Start this node as usual. Then start \
             the other nodes with empty directories, and they join it",
            directory.display()
        ));
        print_count(count)
    }

    /// Verifies the whole file. Returns its revision and its number of keys.
    fn verify(&self) -> Result<(u64, u64), Failure> {
        let (mut snapshot, mut line) = (self.open()?, Vec::new());
        snapshot.progress = Progress::start("checking keys");
        while snapshot.read_line(&mut line).map_err(|reason| self.refusal(reason))? != Line::Last {}
        let summary = (snapshot.revision, snapshot.keys.unwrap_or_default());
        snapshot.check_end().map(|()| summary).map_err(|reason| self.refusal(reason))
    }

    /// The lines of the file that hold a key.
    fn key_lines(&self) -> Result<impl Iterator<Item = Result<Vec<u8>, Failure>>, Failure> {
        let (mut snapshot, mut line) = (self.open()?, Vec::new());
        snapshot.read_line(&mut line).map_err(|reason| self.refusal(reason))?;
        snapshot.progress = Progress::start("restoring keys");
        Ok(std::iter::from_fn(move || {
            let kind = snapshot.read_line(&mut line).map_err(|reason| self.refusal(reason));
            kind.map(|kind| (kind == Line::Key).then(|| std::mem::take(&mut line))).transpose()
        }))
    }

    fn open(&self) -> Result<SnapshotFile<BufReader<File>>, Failure> {
        let file = match fs::metadata(&self.file) {
            Ok(it) if !it.is_file() => Err(io::Error::other("a pipe cannot be read twice: use a file")),
            found => found.and_then(|_| File::open(&self.file)),
        };
        file.map(|file| SnapshotFile::new(BufReader::new(file))).map_err(|error| self.refusal(error))
    }

    fn saved_tokens(&self) -> Result<SavedTokens, Failure> {
        SavedTokens::read(self.open()?).map_err(|reason| self.refusal(reason))
    }

    fn refusal(&self, reason: impl std::fmt::Display) -> Failure {
        Failure::usage(format!("cannot restore {}: {reason}", self.file.display()))
    }

    /// Checks that the cluster may take the keys, and advances its revision to at least `revision`.
    fn continue_revisions_after(&self, revision: u64, client: &mut Client) -> Result<(), Failure> {
        let reply = client.execute(&Request::get(KEYS_PATH).parameter("limit", 1));
        let reply = reply.map_err(|reason| if self.merge { unfinished(&reason) } else { reason })?;
        if !self.merge && !reply.body.is_empty() {
            let advice = "add --merge to keep them and overwrite those that are also in the backup";
            return Err(Failure::failed(format!("the cluster has keys already; {advice}")));
        }
        let reached = reply.head.number("keva-revision").unwrap_or(0);
        match revision.saturating_sub(reached) {
            0 => Ok(()),
            1..=GAP_MAX => advance_revision(client, reached, revision),
            _ if self.merge => {
                warn(&format!(
                    "revisions continue after {reached}, not after {revision} as in the backup: clients that remember a revision \
                     must read the keys again"
                ));
                Ok(())
            }
            _ => Err(Failure::failed(format!(
                "nothing was written: the cluster is at revision {reached} and the backup at {revision}, so lock holders that \
                 compare revisions would be refused. Stop the nodes and create a new cluster: keva restore \
                 --working-directory DIRECTORY {} (see keva restore --help). Or add --merge if revisions do not matter",
                self.file.display()
            ))),
        }
    }
}

/// Prints the number of restored keys. Scripts get only the number.
fn print_count(count: u64) -> Result<(), Failure> {
    let keys = if count == 1 { "key" } else { "keys" };
    print_line(if io::stdout().is_terminal() {
        format!("restored {count} {keys}")
    } else {
        count.to_string()
    })
}

/// Sends empty transactions until the cluster has reached `revision`.
fn advance_revision(client: &Client, first: u64, revision: u64) -> Result<(), Failure> {
    let reached = AtomicU64::new(first);
    let write = |mut client: Client| {
        let mut report_at = BootTime::now() + REPORT_INTERVAL;
        while reached.load(Ordering::Relaxed) < revision {
            // A duplicate is harmless, so there is no idempotency key.
            let request = Request::new("POST", TXN_PATH, [BEGINNING, END].concat());
            let DoneJson { revision: given } = client.execute(&request)?.parse()?;
            let now = reached.fetch_max(given, Ordering::Relaxed).max(given);
            if !client.notice.is_off && report_at.time_left().is_zero() {
                let percent = 100 * (now - first) / (revision - first);
                warn(&format!("bringing the revisions up to {revision}: {percent} %"));
                report_at = BootTime::now() + REPORT_INTERVAL;
            }
        }
        Ok(())
    };
    thread::scope(|scope| {
        let start = |number| {
            let mut client = client.another();
            // Only the first thread prints messages.
            client.notice.is_off = number > 0;
            scope.spawn(|| write(client))
        };
        let writers: Vec<_> = (0..WRITERS).map(start).collect();
        let ends: Vec<_> =
            writers.into_iter().map(|writer| writer.join().expect("a panic aborts the process")).collect();
        // Errors do not matter if the revision was reached: a node may accept fewer connections.
        if reached.load(Ordering::Relaxed) < revision { ends.into_iter().collect() } else { Ok(()) }
    })
}

/// Writes the batch in one transaction, and empties it.
fn send_batch(client: &mut Client, batch: &mut Vec<Vec<u8>>) -> Result<(), Failure> {
    if batch.is_empty() {
        return Ok(());
    }
    send(client, &write_together(&std::mem::take(batch)))
}

fn write_together(lines: &[Vec<u8>]) -> Request {
    Request::write("POST", TXN_PATH, [BEGINNING, &lines.join(&b","[..]), END].concat())
}

/// Parses a line into its fields and its decoded value.
fn parse_key(line: &[u8]) -> Result<(KeyJson, Vec<u8>), String> {
    let mut json: KeyJson = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    let value = decode_value(json.value.take(), json.value_base64.take())?;
    let value = value.ok_or_else(|| format!("the key \"{}\" has no value", json.put))?;
    Ok((json, value))
}

fn saved_key(line: &[u8]) -> Result<SavedKey, String> {
    let (json, value) = parse_key(line)?;
    let ttl = json.ttl.as_deref().map(ttl).transpose()?;
    let ttl_ms = ttl.map(|ttl| u64::try_from(ttl.as_millis()).expect("ten years at most"));
    Ok(SavedKey { key: json.put, value, content_type: json.content_type, ttl_ms })
}

/// A PUT for a value that is too large for a transaction. Raw bytes are much shorter than JSON.
fn write_alone(line: &[u8]) -> Result<Request, String> {
    let (json, value) = parse_key(line)?;
    // Older versions stored forms unparsed. Dropping the content type keeps their bytes unchanged.
    let is_raw = |it: &String| !it.to_ascii_lowercase().starts_with("multipart/form-data");
    let request = Request::write("PUT", &key_path(&json.put), value).maybe_parameter("ttl", json.ttl);
    Ok(request.maybe_header("Content-Type", json.content_type.filter(is_raw)))
}

fn send(client: &mut Client, request: &Request) -> Result<(), Failure> {
    client.execute(request).map(|_| ()).map_err(|reason| unfinished(&reason))
}

fn unfinished(reason: &Failure) -> Failure {
    Failure::failed(format!("not everything was restored: {reason}; fix that, then restore with --merge"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without an idempotency key, a delayed duplicate would overwrite newer writes.
    #[test]
    fn every_write_is_done_once() {
        let line = br#"{"put":"a","value":"1"}"#;
        for request in [write_alone(line).expect("a key"), write_together(&[line.to_vec()])] {
            assert!(request.headers.iter().any(|(name, _)| *name == "Idempotency-Key"), "{request:?}");
        }
    }
}
