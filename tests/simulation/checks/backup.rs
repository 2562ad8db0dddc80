//! A backup that looks complete must equal the state at its revision, key by key.

use std::rc::Rc;

use keva::common::limits::VERSIONS_BYTES_DEFAULT;
use serde_json::{Value, json};

use super::model::Content;
use super::record::Record;

/// Whether the last line has the checksum of all lines before it.
pub(crate) fn looks_whole(file: &[u8]) -> bool {
    let Some(lines) = file.strip_suffix(b"\n") else { return false };
    let start = lines.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let last: Value = serde_json::from_slice(&lines[start..]).unwrap_or_default();
    last["crc32c"] == format!("{:08x}", crc32c::crc32c(&file[..start]))
}

/// Compares a complete backup with the reference log. The response's head arrived at `begun_at`.
///
/// # Panics
/// When it is not the state at its revision.
pub(crate) fn check(record: &Record, file: &[u8], revision: u64, begun_at: u64) {
    let text = std::str::from_utf8(file).expect("a backup is text");
    let mut lines = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("a line is JSON"));
    let state: Vec<(&Rc<str>, &Content)> = record.model.range("", revision).collect();
    let mut first = json!({"keva_snapshot": 1, "revision": revision, "keys": state.len()});
    let keep_bytes = record.model.versions.keep_bytes_at(revision);
    if keep_bytes != VERSIONS_BYTES_DEFAULT {
        first["history_keep"] = json!(keep_bytes);
    }
    let mut saved = lines.next().expect("a backup has a first line");
    let unknown_to_model = ["cluster", "tokens", "limited_tokens", "needs_tokens"];
    saved
        .as_object_mut()
        .expect("it is an object")
        .retain(|name, _| !unknown_to_model.contains(&name.as_str()));
    assert_eq!(saved, first, "the first line of a backup");
    for (key, content) in state {
        let line = lines.next().unwrap_or_default();
        let is_same = line["put"] == **key
            && line["value"].as_str().map(str::as_bytes) == Some(&*content.value)
            && line["content_type"].as_str() == content.content_type.as_deref();
        assert!(is_same, "a backup of revision {revision} has {line} where {key} holds {content:?}");
        let left = line["ttl"].as_str().and_then(|left| left.strip_suffix("ms")?.parse::<u64>().ok());
        match (content.ttl_ms, left) {
            (None, None) => {}
            // Only the leader knows how much of a lease is left, and no backup is taken near a horizon.
            (Some(ttl_ms), Some(left)) if content.lease.is_some() && left == ttl_ms => {}
            (Some(ttl_ms), Some(left)) if content.lease.is_none() && (1..=ttl_ms).contains(&left) => {
                record.check_spent(content, ttl_ms - left, begun_at);
            }
            _ => panic!("a backup of revision {revision} has {line} where {key} holds {content:?}"),
        }
    }
    let rest = lines.count();
    assert_eq!(rest, 1, "a backup of revision {revision} has {rest} lines after the last key");
}
