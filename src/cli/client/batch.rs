//! Writes many keys with few requests: collects them in batches, each of which is one transaction.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value, json};

use crate::cli::client::request::{Request, TXN_PATH, key_path};
use crate::limits::{KEY_BYTES_MAX, TRANSACTION_BODY_BYTES_MIN, TRANSACTION_OPERATIONS_MAX};

/// Size at which a batch is sent, in bytes. It is small so that other clients' writes are not delayed.
pub(crate) const BATCH_BYTES: usize = 256 << 10;
/// Longest operation that fits into a transaction with a condition on its key. JSON escapes a control
/// character as six bytes.
pub(crate) const OPERATION_BYTES_MAX: usize = TRANSACTION_BODY_BYTES_MIN - 6 * KEY_BYTES_MAX - 100;

/// The writes for the next transaction.
pub(crate) struct Batch<T> {
    writes: Vec<T>,
    bytes: usize,
    /// The length of the transaction's longest list: conditions or operations.
    elements: usize,
}

impl<T> Batch<T> {
    pub(crate) fn new() -> Batch<T> {
        Batch { writes: Vec::new(), bytes: 0, elements: 0 }
    }

    /// Whether a write fits that has this much JSON, and this many conditions or operations. If not, the
    /// caller sends the batch first, so a large value is always sent alone.
    pub(crate) fn has_room(&self, bytes: usize, elements: usize) -> bool {
        self.elements + elements <= TRANSACTION_OPERATIONS_MAX && self.bytes + bytes <= BATCH_BYTES
    }

    pub(crate) fn push(&mut self, write: T, bytes: usize, elements: usize) {
        self.writes.push(write);
        self.bytes += bytes;
        self.elements += elements;
    }

    /// Empties the batch.
    pub(crate) fn take(&mut self) -> Vec<T> {
        std::mem::replace(self, Batch::new()).writes
    }
}

/// The operation of a transaction that writes a value.
pub(crate) fn put_operation(key: &str, value: &[u8]) -> Value {
    with_value(json!({"put": key}), value)
}

/// Adds the field `value` to a JSON object, or `value_base64` if the value is not text.
pub(crate) fn with_value(mut object: Value, value: &[u8]) -> Value {
    match str::from_utf8(value) {
        Ok(text) => object["value"] = json!(text),
        Err(_) => object["value_base64"] = json!(BASE64.encode(value)),
    }
    object
}

/// A transaction that takes effect once. Each operation is JSON already.
pub(crate) fn transaction(conditions: Vec<Value>, operations: &[&[u8]]) -> Request {
    let mut body = format!("{{\"if\":{},\"then\":[", Value::Array(conditions)).into_bytes();
    body.extend(operations.join(&b","[..]));
    body.extend(b"]}");
    Request::write("POST", TXN_PATH, body)
}

/// A PUT for a value that is too large for a transaction. Raw bytes are much shorter than JSON.
pub(crate) fn large_put(key: &str, value: Vec<u8>, content_type: Option<&str>) -> Request {
    let request = Request::write("PUT", &key_path(key), value);
    let Some(content_type) = content_type else { return request };

    // Older versions stored forms unparsed. Dropping the content type keeps their bytes unchanged.
    let is_form = content_type.to_ascii_lowercase().starts_with("multipart/form-data");
    if is_form { request } else { request.header("Content-Type", content_type) }
}
