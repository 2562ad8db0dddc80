//! Writes the keys of a backup to a running cluster, in batches, and names those that it skips.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::json;

use crate::cli::backup::restore_in_use::{InUse, Skip};
use crate::cli::backup::snapshot_file::decode_value;
use crate::cli::backup::stopped_node::SavedKey;
use crate::cli::client::Client;
use crate::cli::client::batch::{Batch, OPERATION_BYTES_MAX, large_put, transaction};
use crate::cli::client::reply::Reply;
use crate::cli::client::request::Request;
use crate::cli::duration::ttl;
use crate::cli::failure::Failure;
use crate::cli::process::output::{print_line, warn};

/// Most warnings that name skipped keys.
const WARNINGS_MAX: u64 = 100;
/// Most keys that are named because they return with a time to live.
const REVIVED_NAMES_MAX: u64 = 100;

/// One key of a backup.
pub(crate) struct KeyLine {
    pub(crate) key: String,
    has_ttl: bool,
    /// The transaction operation that restores the key.
    json: Vec<u8>,
}

/// The fields of a line that decide whether it is written.
#[derive(Deserialize)]
struct NameJson {
    put: String,
    ttl: Option<String>,
}

/// The other fields.
#[derive(Deserialize)]
struct ValueJson {
    value: Option<String>,
    value_base64: Option<String>,
    content_type: Option<String>,
    ttl: Option<String>,
}

impl KeyLine {
    pub(crate) fn parse(json: Vec<u8>) -> Result<KeyLine, String> {
        let NameJson { put, ttl } = serde_json::from_slice(&json).map_err(|error| error.to_string())?;
        Ok(KeyLine { key: put, has_ttl: ttl.is_some(), json })
    }

    pub(crate) fn decode(&self) -> Result<SavedKey, String> {
        let json: ValueJson = serde_json::from_slice(&self.json).map_err(|error| error.to_string())?;
        let value = decode_value(json.value, json.value_base64)?;
        let value = value.ok_or_else(|| format!("the key {:?} has no value", self.key))?;

        let ttl = json.ttl.as_deref().map(ttl).transpose()?;
        let ttl_ms = ttl.map(|ttl| u64::try_from(ttl.as_millis()).expect("ten years at most"));
        Ok(SavedKey { key: self.key.clone(), value, content_type: json.content_type, ttl_ms })
    }
}

/// The writes of one restore.
pub(crate) struct KeyWriter<'a> {
    client: &'a mut Client,
    /// `None` if the cluster had no keys: then nothing is skipped.
    in_use: Option<InUse>,
    /// Print what would happen to each key, and write nothing.
    is_dry_run: bool,
    batch: Batch<KeyLine>,
    written: u64,
    skipped: u64,
    warnings: u64,
    /// The number of keys with a time to live that were created in a cluster that is in use.
    revived: u64,
    /// The live directories that a warning has named.
    named_directories: BTreeSet<String>,
}

impl KeyWriter<'_> {
    pub(crate) fn new(client: &mut Client, in_use: Option<InUse>, is_dry_run: bool) -> KeyWriter<'_> {
        KeyWriter {
            client,
            in_use,
            is_dry_run,
            batch: Batch::new(),
            written: 0,
            skipped: 0,
            warnings: 0,
            revived: 0,
            named_directories: BTreeSet::new(),
        }
    }

    /// Adds a key to the batch. Sends the batch first if it is full, so a large value is always sent alone.
    pub(crate) fn add(&mut self, line: KeyLine) -> Result<(), Failure> {
        let bytes = line.json.len();
        if !self.batch.has_room(bytes, 1) {
            self.flush()?;
        }

        self.batch.push(line, bytes, 1);
        Ok(())
    }

    /// Sends the last batch. Returns the number of keys that were written.
    pub(crate) fn finish(mut self) -> Result<u64, Failure> {
        self.flush()?;

        if self.warnings > WARNINGS_MAX {
            warn(&format!("skipped {} keys in total; --dry-run lists them all", self.skipped));
        }
        if self.revived > REVIVED_NAMES_MAX {
            let unnamed = self.revived - REVIVED_NAMES_MAX;
            warn(&format!("{unnamed} more keys with a time to live are not named"));
        }
        Ok(self.written)
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let batch = self.batch.take();
        let lines = self.select(batch)?;
        if self.is_dry_run {
            self.count_written(&lines);
            return Ok(());
        }
        self.write(&lines)
    }

    /// Returns the lines to write, and reports the others.
    fn select(&mut self, batch: Vec<KeyLine>) -> Result<Vec<KeyLine>, Failure> {
        let keys = batch.iter().map(|line| line.key.as_str()).collect();
        let existing = match &self.in_use {
            Some(in_use) => in_use.existing(self.client, &keys).map_err(|reason| unfinished(&reason))?,
            None => BTreeMap::new(),
        };

        let mut selected = Vec::new();
        for line in batch {
            let has_ttl_now = existing.get(&line.key).map(|listed| listed.ttl.is_some());
            let reason = self.reason_to_skip(&line, has_ttl_now);

            if self.is_dry_run {
                let action = if reason.is_some() {
                    "skip"
                } else if existing.contains_key(&line.key) {
                    "overwrite"
                } else {
                    "create"
                };
                let key = line.key.replace(char::is_control, "?");
                print_line(format!("{action} {key}"))?;
            }
            match reason {
                Some(reason) => self.skip(&line.key, reason),
                None => selected.push(line),
            }
        }
        Ok(selected)
    }

    /// `has_ttl_now` is `None` if the key does not exist.
    fn reason_to_skip(&self, line: &KeyLine, has_ttl_now: Option<bool>) -> Option<Skip> {
        if let Some(in_use) = &self.in_use
            && let Some(reason) = in_use.reason_to_skip(&line.key)
        {
            return Some(reason);
        }

        let has_ttl_now = has_ttl_now?;
        if has_ttl_now || line.has_ttl { Some(Skip::HasTtl) } else { None }
    }

    /// Writes the lines. Another client may have taken a lock since the listing, so a key with a time to live
    /// is written only if it is still absent. If one is not, halving the batch finds it.
    fn write(&mut self, lines: &[KeyLine]) -> Result<(), Failure> {
        if lines.is_empty() {
            return Ok(());
        }

        let is_guarded = self.in_use.is_some();
        let request = match lines {
            [line] if line.json.len() > OPERATION_BYTES_MAX => write_alone(line, is_guarded)?,
            _ => write_together(lines, is_guarded),
        };
        let reply = self.client.fetch(&request).and_then(Reply::condition_held);
        let is_written = reply.map_err(|reason| unfinished(&reason))?;

        if is_written {
            self.count_written(lines);
        } else if let [line] = lines {
            self.skip(&line.key, Skip::HasTtl);
        } else {
            let (front, back) = lines.split_at(lines.len() / 2);
            self.write(front)?;
            self.write(back)?;
        }
        Ok(())
    }

    /// Counts the keys, and names those that may be locks which their holders have released since the backup.
    fn count_written(&mut self, lines: &[KeyLine]) {
        self.written += lines.len() as u64;
        if self.in_use.is_none() {
            return;
        }

        let verb = if self.is_dry_run { "would create" } else { "created" };
        for line in lines.iter().filter(|line| line.has_ttl) {
            self.revived += 1;
            if self.revived <= REVIVED_NAMES_MAX {
                let key = line.key.replace(char::is_control, "?");
                warn(&format!(
                    "{verb} {key} again, with a time to live. If it is a released lock, delete it after the \
                     restore"
                ));
            }
        }
    }

    fn skip(&mut self, key: &str, reason: Skip) {
        self.skipped += 1;
        if let Skip::LiveDirectory { directory, .. } = &reason {
            let is_first = self.named_directories.insert(directory.clone());
            if !is_first {
                return;
            }
        }

        let warning = match reason {
            Skip::Lock { reason } => format!("skipping {key}: {reason}"),
            Skip::HasTtl => format!(
                "skipping {key}: it exists and has a time to live, as locks do. To restore it, delete it \
                 first"
            ),
            Skip::LiveDirectory { directory, reason } => {
                format!("skipping the keys in {directory}: {reason}")
            }
        };

        self.warnings += 1;
        if self.warnings <= WARNINGS_MAX {
            warn(&warning);
        }
    }
}

fn write_together(lines: &[KeyLine], is_guarded: bool) -> Request {
    let mut conditions = Vec::new();
    let mut operations = Vec::new();
    for line in lines {
        if is_guarded && line.has_ttl {
            conditions.push(json!({"key": line.key, "absent": true}));
        }
        operations.push(line.json.trim_ascii_end());
    }
    transaction(conditions, &operations)
}

fn write_alone(line: &KeyLine, is_guarded: bool) -> Result<Request, Failure> {
    let saved = line.decode().map_err(|reason| unfinished(&Failure::failed(reason)))?;
    let mut request = large_put(&saved.key, saved.value, saved.content_type.as_deref());
    if let Some(ttl_ms) = saved.ttl_ms {
        request = request.parameter("ttl", format!("{ttl_ms}ms"));
        if is_guarded {
            request = request.header("If-None-Match", "*");
        }
    }
    Ok(request)
}

pub(crate) fn unfinished(reason: &Failure) -> Failure {
    Failure::failed(format!(
        "not everything was restored: {reason}; fix that, then run the same command with --merge"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without an idempotency key, a delayed duplicate would overwrite newer writes.
    #[test]
    fn every_write_is_done_once() {
        let line = KeyLine::parse(br#"{"put":"a","value":"1"}"#.to_vec()).expect("a key");
        for request in [write_alone(&line, false).expect("a key"), write_together(&[line], false)] {
            assert!(request.headers.iter().any(|(name, _)| *name == "Idempotency-Key"), "{request:?}");
        }
    }
}
