//! Values inside JSON: as text if they are UTF-8, and otherwise in base64.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Serialize;

use crate::common::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// Longest line of a snapshot or a watch, in bytes. JSON escapes a control character as six bytes.
pub(crate) const LINE_BYTES_MAX: usize = 6 * (VALUE_BYTES_MAX + KEY_BYTES_MAX) + 1024;

/// The field of a JSON object that holds a value. One of the two is set.
#[derive(Serialize, Debug)]
pub(crate) struct ValueFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value_base64: Option<String>,
}

impl ValueFields {
    pub(crate) fn of(value: Vec<u8>) -> ValueFields {
        match String::from_utf8(value) {
            Ok(text) => ValueFields { value: Some(text), value_base64: None },
            Err(error) => ValueFields { value: None, value_base64: Some(BASE64.encode(error.as_bytes())) },
        }
    }

    pub(crate) fn decode(self) -> Result<Vec<u8>, String> {
        decode_value(self.value, self.value_base64)?.ok_or_else(|| String::from("a key has no value"))
    }
}

/// Like [`ValueFields`], for a value that is only sent. It borrows text.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ValueField<'a> {
    Value(&'a str),
    ValueBase64(String),
}

impl ValueField<'_> {
    pub(super) fn of(value: &[u8]) -> ValueField<'_> {
        match simdutf8::basic::from_utf8(value) {
            Ok(text) => ValueField::Value(text),
            Err(_) => ValueField::ValueBase64(BASE64.encode(value)),
        }
    }
}

/// A key with its value, to write as a JSON object.
#[derive(Serialize)]
pub(crate) struct KeyValueJson<'a> {
    key: &'a str,
    #[serde(flatten)]
    value: ValueField<'a>,
}

impl<'a> KeyValueJson<'a> {
    pub(crate) fn of(key: &'a str, value: &'a [u8]) -> KeyValueJson<'a> {
        KeyValueJson { key, value: ValueField::of(value) }
    }
}

/// Decodes the fields `value` and `value_base64` of a snapshot line or a watch event. `None` unless exactly
/// one is set.
pub(crate) fn decode_value(text: Option<String>, base64: Option<String>) -> Result<Option<Vec<u8>>, String> {
    match (text, base64) {
        (Some(text), None) => Ok(Some(text.into_bytes())),
        (None, Some(base64)) => BASE64.decode(base64).map(Some).map_err(|error| error.to_string()),
        _ => Ok(None),
    }
}
