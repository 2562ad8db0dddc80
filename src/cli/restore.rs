//! `keva restore`.

use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Args;
use serde::Deserialize;

use crate::cli::client::Client;
use crate::cli::duration::ttl;
use crate::cli::failure::Failure;
use crate::cli::moment::Moment;
use crate::cli::output::{print, warn};
use crate::cli::request::{Request, key_path};
use crate::cli::snapshot_file::{Line, SnapshotFile};
use crate::cli::stopped_node::{Founded, SavedKey, StoppedNodes};
use crate::limits::{TRANSACTION_BODY_BYTES_MIN, TRANSACTION_OPERATIONS_MAX};

/// A transaction is sent when it has so many bytes: others have their turn in between.
const BATCH_BYTES: usize = 256 << 10;
const BEGINNING: &[u8] = b"{\"then\":[";
const END: &[u8] = b"]}";

/// Revisions that are missing between those of the cluster and those in the file are used up, by writes without any effect,
/// if they are no more than this: that takes seconds.
const GAP_MAX: u64 = 100_000;
/// So many of these writes are under way at the same time, because each waits for the disks.
const FILLERS: usize = 16;
/// How often it is said how far that is.
const NEWS_PAUSE: Duration = Duration::from_secs(5);

fn revisions_help() -> String {
    format!(
        "\
Revisions go on after the one that the file names, so that the holder of a lock who compares revisions is not refused. A running \
cluster gets there by itself if at most {GAP_MAX} are missing. Otherwise nothing is written, and there are two ways:
  keva restore --working-directory DIRECTORY FILE
      makes an empty directory the first node of a new cluster. Start it as before, and then the others, with empty directories: \
they join it.
  keva restore --merge FILE
      writes the keys all the same. Clients that have remembered a revision must begin again."
    )
}

/// What `keva restore` is told.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
#[command(after_help = revisions_help())]
pub struct Restore {
    /// A file that keva backup has made
    file: PathBuf,

    /// Do it although there are keys already: those that the file has, too, are overwritten
    #[arg(long)]
    merge: bool,

    /// Make this empty directory the first node of a new cluster, instead of writing into a running one
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "merge")]
    pub(super) working_directory: Option<PathBuf>,

    /// What that node is called [default: the name of this host]
    #[arg(long, value_name = "IDENTITY", requires = "working_directory")]
    node_identity: Option<String>,
}

/// A key's line.
#[derive(Deserialize)]
struct KeyJson {
    put: String,
    value: Option<String>,
    value_base64: Option<String>,
    content_type: Option<String>,
    ttl: Option<String>,
}

/// The answer to a transaction.
#[derive(Deserialize)]
struct DoneJson {
    revision: u64,
}

impl Restore {
    /// Writes all keys of a snapshot into the cluster. The whole file is checked before the first one is written.
    pub(super) fn run(&self, mut client: Client) -> Result<(), Failure> {
        let refusal = |reason: String| refusal(&self.file, &reason);
        let revision = self.check()?;
        self.continue_revisions_after(revision, &mut client)?;
        let mut line = Vec::new();
        let mut snapshot = open(&self.file)?;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        loop {
            match snapshot.read_line(&mut line).map_err(refusal)? {
                Line::First => {}
                Line::Key if line.len() + BEGINNING.len() + END.len() > TRANSACTION_BODY_BYTES_MIN => {
                    send(&mut client, &write_alone(&line).map_err(refusal)?)?;
                }
                Line::Key => {
                    if batch.len() == TRANSACTION_OPERATIONS_MAX || bytes + line.len() > BATCH_BYTES {
                        send_batch(&mut client, &mut batch)?;
                        bytes = 0;
                    }
                    bytes += line.len();
                    batch.push(line.trim_ascii_end().to_vec());
                }
                Line::Last => break,
            }
        }
        send_batch(&mut client, &mut batch)?;
        print(format!("{}\n", snapshot.keys.unwrap_or_default()).as_bytes())
    }

    /// Makes a directory the first node of a new cluster.
    pub(super) fn found(&self, directory: &Path, stopped: &impl StoppedNodes) -> Result<(), Failure> {
        let revision = self.check()?;
        let mut snapshot = open(&self.file)?;
        let (mut line, mut count) = (Vec::new(), 0);
        let mut keys = std::iter::from_fn(|| {
            loop {
                return match snapshot.read_line(&mut line) {
                    Ok(Line::First) => continue,
                    Ok(Line::Key) => {
                        count += 1;
                        Some(KeyJson::parse(&line).and_then(KeyJson::into_saved))
                    }
                    Ok(Line::Last) => None,
                    Err(reason) => Some(Err(reason)),
                };
            }
        })
        .map(|key| key.map_err(|reason| refusal(&self.file, &reason)));
        let identity = self.node_identity.as_deref();
        let Founded { identity, revision } = stopped.found(directory, identity, revision, &mut keys)?;
        warn(&format!(
            "{} is the node \"{identity}\" now, and revisions go on after {revision}. Start it as before, and then the others, with \
             empty directories: they join it",
            directory.display()
        ));
        print(format!("{count}\n").as_bytes())
    }

    /// Reads the whole file, and says which revision it names.
    fn check(&self) -> Result<u64, Failure> {
        let refusal = |reason: String| refusal(&self.file, &reason);
        let mut line = Vec::new();
        let mut snapshot = open(&self.file)?;
        while snapshot.read_line(&mut line).map_err(refusal)? != Line::Last {}
        let revision = snapshot.revision;
        snapshot.check_end().map_err(refusal)?;
        Ok(revision)
    }

    /// Makes sure that the cluster takes these keys, and that its next revisions are after this one.
    fn continue_revisions_after(&self, revision: u64, client: &mut Client) -> Result<(), Failure> {
        let request = Request::get("/v1/storage/keys").parameter("limit", 1);
        let answer = client
            .carry_out(&request)
            .map_err(|reason| if self.merge { unfinished(&reason) } else { reason })?;
        if !self.merge && !answer.body.is_empty() {
            return Err(Failure::failed(
                "the cluster has keys already; with --merge they stay, but for those that the snapshot has, too",
            ));
        }
        let reached = answer.head.header("keva-revision").and_then(|text| text.parse().ok()).unwrap_or(0);
        match revision.saturating_sub(reached) {
            0 => Ok(()),
            1..=GAP_MAX => use_up(client, reached, revision),
            _ if self.merge => {
                warn(&format!(
                    "revisions go on after {reached}, and not after {revision} as in the file: clients that remember an earlier one \
                     must begin again"
                ));
                Ok(())
            }
            _ => Err(Failure::failed(format!(
                "nothing was written: the cluster's revisions are at {reached}, the file's at {revision}, and lock holders who \
                 compare them would be refused. Stop the nodes, and make a new cluster that goes on after them: keva restore \
                 --working-directory DIRECTORY {} (see keva restore --help). Or add --merge if revisions do not matter",
                self.file.display()
            ))),
        }
    }
}

/// Writes without any effect, until the cluster has given this revision.
fn use_up(client: &Client, first: u64, revision: u64) -> Result<(), Failure> {
    let reached = AtomicU64::new(first);
    let write = |mut client: Client| {
        let mut news_at = Moment::now() + NEWS_PAUSE;
        while reached.load(Ordering::Relaxed) < revision {
            // Once more does no harm, and need not be remembered.
            let request = Request::new("POST", "/v1/storage/txn", [BEGINNING, END].concat());
            let DoneJson { revision: given } = client.carry_out(&request)?.parse()?;
            let now = reached.fetch_max(given, Ordering::Relaxed).max(given);
            if !client.notice.is_off && news_at.time_left().is_zero() {
                let percent = 100 * (now - first) / (revision - first);
                warn(&format!("bringing the revisions up to {revision}: {percent} %"));
                news_at = Moment::now() + NEWS_PAUSE;
            }
        }
        Ok(())
    };
    thread::scope(|scope| {
        let start = |number| {
            let mut client = client.another();
            // One speaks for all.
            client.notice.is_off = number > 0;
            scope.spawn(|| write(client))
        };
        let fillers: Vec<_> = (0..FILLERS).map(start).collect();
        let ends: Vec<_> =
            fillers.into_iter().map(|filler| filler.join().expect("a panic ends the program")).collect();
        // A node may take fewer connections.
        if reached.load(Ordering::Relaxed) < revision { ends.into_iter().collect() } else { Ok(()) }
    })
}

/// Writes several keys in one transaction, and takes them out of the batch.
fn send_batch(client: &mut Client, batch: &mut Vec<Vec<u8>>) -> Result<(), Failure> {
    if batch.is_empty() {
        return Ok(());
    }
    send(client, &write_together(&std::mem::take(batch)))
}

fn write_together(lines: &[Vec<u8>]) -> Request {
    let body = [BEGINNING, &lines.join(&b","[..]), END].concat();
    Request::write("POST", "/v1/storage/txn", body)
}

impl KeyJson {
    fn parse(line: &[u8]) -> Result<KeyJson, String> {
        serde_json::from_slice(line).map_err(|error| error.to_string())
    }

    fn take_value(&mut self) -> Result<Vec<u8>, String> {
        match (self.value.take(), self.value_base64.take()) {
            (Some(text), None) => Ok(text.into_bytes()),
            (None, Some(base64)) => BASE64.decode(base64).map_err(|error| error.to_string()),
            _ => Err(format!("the key \"{}\" has no value", self.put)),
        }
    }

    fn into_saved(mut self) -> Result<SavedKey, String> {
        let value = self.take_value()?;
        let ttl = self.ttl.as_deref().map(ttl).transpose()?;
        let ttl_ms = ttl.map(|ttl| u64::try_from(ttl.as_millis()).expect("ten years at most"));
        Ok(SavedKey { key: self.put, value, content_type: self.content_type, ttl_ms })
    }
}

/// The value as bytes, which are much shorter than as JSON.
fn write_alone(line: &[u8]) -> Result<Request, String> {
    let mut json = KeyJson::parse(line)?;
    let value = json.take_value()?;
    let request = Request::write("PUT", &key_path(&json.put), value);
    let request = request.maybe_parameter("ttl", json.ttl);
    // Nodes before this version have stored forms as they came. Their bytes are kept.
    let is_form =
        |content_type: &String| content_type.to_ascii_lowercase().starts_with("multipart/form-data");
    Ok(match json.content_type.filter(|content_type| !is_form(content_type)) {
        Some(content_type) => request.header("Content-Type", content_type),
        None => request,
    })
}

fn send(client: &mut Client, request: &Request) -> Result<(), Failure> {
    client.carry_out(request).map(|_| ()).map_err(|reason| unfinished(&reason))
}

fn unfinished(reason: &Failure) -> Failure {
    Failure::failed(format!(
        "not everything was restored: {reason}; mend that, and restore again with --merge"
    ))
}

fn open(path: &Path) -> Result<SnapshotFile<BufReader<File>>, Failure> {
    let refuse = |error: io::Error| refusal(path, &error.to_string());
    let there = fs::metadata(path).map_err(refuse)?;
    if there.is_dir() {
        return Err(refusal(path, "it is a directory: name the file that keva backup has made"));
    }
    if !there.is_file() {
        return Err(refusal(path, "it is read twice: save what comes through a pipe in a file first"));
    }
    File::open(path).map(|file| SnapshotFile::new(BufReader::new(file))).map_err(refuse)
}

fn refusal(path: &Path, reason: &str) -> Failure {
    Failure::usage(format!("cannot restore {}: {reason}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A copy that arrives late would undo what others have written since.
    #[test]
    fn every_write_is_done_once() {
        let line = br#"{"put":"a","value":"1"}"#;
        for request in [write_alone(line).expect("a key"), write_together(&[line.to_vec()])] {
            assert!(request.headers.iter().any(|(name, _)| *name == "Idempotency-Key"), "{request:?}");
        }
    }
}
