//! The parts of the transactions that the client builds or inspects.

use std::time::Duration;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::transport::request::{Request, TXN_PATH, in_millis};
use crate::client::value_json::{ValueField, decode_value};
use crate::common::mark::is_mark;

/// No key ever has this revision.
pub(super) const UNREACHED_REVISION: u64 = i64::MAX as u64;
/// The usual size of a `put` operation without its key and value, at most.
const PUT_FRAME_BYTES: usize = 128;

/// An operation that writes or deletes one key. It stays JSON, because a line of a backup is such an operation,
/// and a restore passes it on without decoding the value.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) key: String,
    pub(crate) has_ttl: bool,
    json: Vec<u8>,
}

/// What a `put` operation writes.
pub(crate) struct PutFields {
    pub(crate) value: Vec<u8>,
    pub(crate) content_type: Option<String>,
    /// The time to live with its unit, as in `1500ms`.
    pub(crate) ttl: Option<String>,
}

/// A `put` operation as it is sent.
#[derive(Serialize)]
struct PutJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<&'a str>,
    put: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
    #[serde(flatten)]
    value: ValueField<'a>,
}

/// The key and TTL of a `put` operation, parsed without its value.
#[derive(Deserialize)]
struct NameJson {
    put: String,
    ttl: Option<String>,
}

/// The value and metadata of a `put` operation.
#[derive(Deserialize)]
struct ValueJson {
    value: Option<String>,
    value_base64: Option<String>,
    content_type: Option<String>,
    ttl: Option<String>,
}

impl Operation {
    pub(crate) fn put(
        key: &str,
        value: &[u8],
        content_type: Option<&str>,
        ttl: Option<Duration>,
    ) -> Operation {
        let put = PutJson { content_type, put: key, ttl: ttl.map(in_millis), value: ValueField::of(value) };
        let mut json = Vec::with_capacity(key.len() + value.len() + PUT_FRAME_BYTES);
        serde_json::to_writer(&mut json, &put).expect("a vector takes all bytes");
        Operation { key: key.to_owned(), has_ttl: ttl.is_some(), json }
    }

    pub(crate) fn delete(key: &str) -> Operation {
        Operation {
            key: key.to_owned(),
            has_ttl: false,
            json: json!({"delete": key}).to_string().into_bytes(),
        }
    }

    /// An operation that deletes all keys with a prefix. Its `key` is that prefix.
    pub(crate) fn delete_prefix(prefix: &str) -> Operation {
        let json = json!({"delete_prefix": prefix}).to_string().into_bytes();
        Operation { key: prefix.to_owned(), has_ttl: false, json }
    }

    /// Parses a line of a backup as a `put` operation.
    pub(crate) fn parse_put(json: Vec<u8>) -> Result<Operation, String> {
        let NameJson { put, ttl } = serde_json::from_slice(&json).map_err(|error| error.to_string())?;
        Ok(Operation { key: put, has_ttl: ttl.is_some(), json })
    }

    pub(crate) fn json(&self) -> &[u8] {
        &self.json
    }

    /// Whether the operation writes the [mark](crate::common::mark) of a large change.
    pub(crate) fn is_mark(&self) -> bool {
        self.key.ends_with('/')
            && self.decode_put().is_ok_and(|put| is_mark(&self.key, put.content_type.as_deref()))
    }

    pub(crate) fn decode_put(&self) -> Result<PutFields, String> {
        let json: ValueJson = serde_json::from_slice(&self.json).map_err(|error| error.to_string())?;
        let value = decode_value(json.value, json.value_base64)?;
        let value = value.ok_or_else(|| format!("the key {:?} has no value", self.key))?;
        Ok(PutFields { value, content_type: json.content_type, ttl: json.ttl })
    }
}

/// The state that a key must be in for a write to be applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Condition {
    Absent,
    Revision(u64),
}

impl Condition {
    pub(crate) fn to_json(self, key: &str) -> Value {
        match self {
            Condition::Absent => json!({"key": key, "absent": true}),
            Condition::Revision(revision) => json!({"key": key, "rev": revision}),
        }
    }
}

/// What a listing has shown of a prefix. A condition on it needs format level 5.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PrefixState {
    /// The revision at which the listing has begun.
    pub(crate) revision: u64,
    /// The number of listed keys.
    pub(crate) count: usize,
}

impl PrefixState {
    /// The condition that no key with the prefix was written or deleted since the listing.
    pub(crate) fn to_json(self, prefix: &str) -> Value {
        json!({"prefix": prefix, "rev": self.revision, "count": self.count})
    }
}

/// Builds the request for a transaction. An idempotency key ensures that it is applied at most once.
pub(crate) fn transaction(conditions: Vec<Value>, operations: &[&Operation]) -> Request {
    let mut body = format!("{{\"if\":{},\"then\":[", Value::Array(conditions)).into_bytes();
    body.reserve(operations.iter().map(|operation| operation.json.len() + ",".len()).sum::<usize>() + 1);
    for (position, operation) in operations.iter().enumerate() {
        if position > 0 {
            body.push(b',');
        }
        body.extend_from_slice(operation.json.trim_ascii_end());
    }
    body.extend(b"]}");
    Request::write("POST", TXN_PATH, body)
}

/// The `then` and `else` branches of a user's transaction.
#[derive(Deserialize)]
struct BranchesJson {
    then: Vec<OperationJson>,
    #[serde(rename = "else")]
    otherwise: Option<IgnoredAny>,
}

/// An operation of a user's transaction, parsed only far enough to recognize a put or a delete.
#[derive(Deserialize)]
struct OperationJson {
    put: Option<IgnoredAny>,
    delete: Option<IgnoredAny>,
}

/// Whether a transaction has only puts and deletes, and no `else` branch. Its caller then needs no results.
pub(super) fn only_puts_and_deletes(json: &[u8]) -> bool {
    let Ok(BranchesJson { then, otherwise: None }) = serde_json::from_slice(json) else { return false };
    then.iter().all(|operation| operation.put.is_some() || operation.delete.is_some())
}
