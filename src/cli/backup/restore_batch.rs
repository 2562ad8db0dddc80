//! Restores one batch of keys: finds those that must be skipped, and writes the others.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;

use crate::cli::backup::restore_in_use::{InUse, LOCK_TTL_MAX, Skip};
use crate::cli::backup::snapshot_file::decode_value;
use crate::cli::backup::stopped_node::SavedKey;
use crate::cli::client::Client;
use crate::cli::client::batch::{OPERATION_BYTES_MAX, large_put, transaction};
use crate::cli::client::request::Request;
use crate::cli::duration::ttl;
use crate::cli::failure::Failure;
use crate::cli::lock::lock_key::is_holder_name;
use crate::cli::lock::usage::Usage;

/// One key of a backup.
pub(crate) struct KeyLine {
    pub(crate) key: String,
    pub(super) has_ttl: bool,
    /// The transaction operation that restores the key.
    pub(super) json: Vec<u8>,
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

    /// Whether the key may have been a lock when the file was written.
    fn may_be_lock(&self) -> bool {
        if !self.has_ttl {
            return false;
        }
        let Ok(SavedKey { value, ttl_ms: Some(ttl_ms), .. }) = self.decode() else { return false };
        u128::from(ttl_ms) <= LOCK_TTL_MAX.as_millis() || str::from_utf8(&value).is_ok_and(is_holder_name)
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

/// What a restore does with a key.
pub(super) enum Decision {
    Create,
    Overwrite,
    Skip(Skip),
}

/// Restores batches. Several threads share it, each with its own client.
#[derive(Clone, Copy)]
pub(super) struct BatchWriter<'a> {
    /// `None` if the cluster had no keys: then nothing is skipped.
    pub(super) in_use: Option<&'a InUse>,
    /// Decide about each key, and write nothing.
    pub(super) is_dry_run: bool,
    /// A key of the file that may be a lock overwrites no key.
    pub(super) may_have_old_locks: bool,
    /// Without this, each key is written only if it is absent.
    pub(super) may_overwrite: bool,
}

impl BatchWriter<'_> {
    /// Adds each key that is settled to `done`, even if the batch fails later.
    pub(super) fn restore(
        self,
        client: &mut Client,
        batch: Vec<KeyLine>,
        done: &mut Vec<(KeyLine, Decision)>,
    ) -> Result<(), Failure> {
        let mut existing = BTreeMap::new();
        if let Some(in_use) = self.in_use {
            let keys = batch.iter().map(|line| line.key.as_str()).collect();
            existing = in_use.usage(client, &keys)?;
        }

        let mut selected = Vec::new();
        for line in batch {
            let decision = self.decide(&line, existing.get(&line.key).copied());
            if self.is_dry_run || matches!(decision, Decision::Skip(_)) {
                done.push((line, decision));
            } else {
                selected.push((line, decision));
            }
        }
        self.write(client, selected, done)
    }

    /// `usage` is `None` if the key does not exist.
    fn decide(self, line: &KeyLine, usage: Option<Usage>) -> Decision {
        if let Some(in_use) = self.in_use
            && let Some(reason) = in_use.reason_to_skip(&line.key)
        {
            return Decision::Skip(reason);
        }

        let Some(usage) = usage else { return Decision::Create };
        let may_be_old_lock = self.may_have_old_locks && line.may_be_lock();
        if usage.may_be_held(LOCK_TTL_MAX) {
            Decision::Skip(Skip::Held(usage))
        } else if may_be_old_lock || !self.may_overwrite {
            Decision::Skip(Skip::Exists)
        } else {
            Decision::Overwrite
        }
    }

    /// Whether the key is written only if it is still absent. Another client may have created it since the
    /// listing, for example by taking a lock.
    fn is_guarded(self, line: &KeyLine, decision: &Decision) -> bool {
        let may_be_new_lock = self.in_use.is_some() && line.has_ttl && matches!(decision, Decision::Create);
        may_be_new_lock || !self.may_overwrite
    }

    fn request(self, selected: &[(KeyLine, Decision)]) -> Result<Request, Failure> {
        if let [(line, decision)] = selected
            && line.json.len() > OPERATION_BYTES_MAX
        {
            return write_alone(line, self.is_guarded(line, decision));
        }
        Ok(write_together(selected.iter().map(|(line, decision)| (line, self.is_guarded(line, decision)))))
    }

    /// Writes the keys. If a guarded key exists, halving the batch finds it.
    fn write(
        self,
        client: &mut Client,
        mut selected: Vec<(KeyLine, Decision)>,
        done: &mut Vec<(KeyLine, Decision)>,
    ) -> Result<(), Failure> {
        if selected.is_empty() {
            return Ok(());
        }
        let is_written = client.fetch(&self.request(&selected)?)?.condition_held()?;

        if is_written {
            done.append(&mut selected);
        } else if selected.len() == 1 {
            let (line, _) = selected.remove(0);
            done.push((line, Decision::Skip(Skip::Exists)));
        } else {
            let back = selected.split_off(selected.len() / 2);
            self.write(client, selected, done)?;
            self.write(client, back, done)?;
        }
        Ok(())
    }
}

/// Each line comes with a flag: its key must be absent.
fn write_together<'a>(lines: impl IntoIterator<Item = (&'a KeyLine, bool)>) -> Request {
    let mut conditions = Vec::new();
    let mut operations = Vec::new();
    for (line, is_guarded) in lines {
        if is_guarded {
            conditions.push(json!({"key": line.key, "absent": true}));
        }
        operations.push(line.json.trim_ascii_end());
    }
    transaction(conditions, &operations)
}

fn write_alone(line: &KeyLine, is_guarded: bool) -> Result<Request, Failure> {
    let saved = line.decode().map_err(Failure::failed)?;
    let mut request = large_put(&saved.key, saved.value, saved.content_type.as_deref());
    if let Some(ttl_ms) = saved.ttl_ms {
        request = request.parameter("ttl", format!("{ttl_ms}ms"));
    }
    if is_guarded {
        request = request.header("If-None-Match", "*");
    }
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without an idempotency key, a delayed duplicate would overwrite newer writes.
    #[test]
    fn every_write_is_done_once() {
        let line = KeyLine::parse(br#"{"put":"a","value":"1"}"#.to_vec()).expect("a key");
        for request in [write_alone(&line, false).expect("a key"), write_together([(&line, false)])] {
            assert!(request.headers.iter().any(|(name, _)| *name == "Idempotency-Key"), "{request:?}");
        }
    }

    #[test]
    fn a_key_that_appears_before_or_after_the_listing_is_overwritten_only_if_that_is_allowed() {
        let line = |value_bytes: usize| {
            let json = json!({"put": "a", "value": "v".repeat(value_bytes)});
            KeyLine::parse(json.to_string().into_bytes()).expect("a key")
        };
        for may_overwrite in [false, true] {
            let writer =
                BatchWriter { in_use: None, is_dry_run: false, may_have_old_locks: false, may_overwrite };
            assert_eq!(
                matches!(writer.decide(&line(1), Some(Usage::Permanent)), Decision::Overwrite),
                may_overwrite
            );

            let small = writer.request(&[(line(1), Decision::Create)]).expect("a key");
            let body: serde_json::Value = serde_json::from_slice(&small.body).expect("JSON");
            let conditions = if may_overwrite { json!([]) } else { json!([{"key": "a", "absent": true}]) };
            assert_eq!(body["if"], conditions);

            let large = writer.request(&[(line(OPERATION_BYTES_MAX), Decision::Create)]).expect("a key");
            assert_eq!(large.headers.contains(&("If-None-Match", "*".into())), !may_overwrite);
        }
    }
}
