//! Steps, values and errors, as cases.toml writes them.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use keva::client::listing::ListedKey;
use keva::client::listing_stream::ListingSink;
use keva::client::{Call, Client, Error, ErrorKind, Refusal};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value, json};

/// The table has larger numbers as text, because JavaScript would round them.
const EXACT_NUMBER_MAX: u64 = 1 << 53;

pub(crate) type Outcome = Result<Value, Failure>;

/// The parameters of all steps.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Step {
    pub(crate) id: String,
    #[serde(rename = "do")]
    pub(crate) action: String,
    pub(crate) nodes: Vec<String>,
    pub(crate) file: Option<PathBuf>,
    pub(crate) token: Option<String>,
    #[serde(deserialize_with = "duration")]
    pub(crate) timeout: Option<Duration>,
    #[serde(deserialize_with = "duration")]
    pub(crate) wait: Option<Duration>,
    #[serde(deserialize_with = "duration")]
    pub(crate) ttl: Option<Duration>,
    endless: bool,
    pub(crate) cancellable: bool,
    pub(crate) seconds: u64,
    pub(crate) key: String,
    pub(crate) prefix: String,
    pub(crate) value: String,
    pub(crate) repeat: Option<usize>,
    pub(crate) amount: String,
    pub(crate) if_absent: Value,
    pub(crate) conditions: Vec<Map<String, Value>>,
    pub(crate) operations: Vec<Map<String, Value>>,
    pub(crate) otherwise: Vec<Map<String, Value>>,
    pub(crate) since: u64,
    pub(crate) count: usize,
    pub(crate) revision: u64,
    pub(crate) name: String,
    pub(crate) lock: Option<String>,
    pub(crate) slots: Option<u32>,
    pub(crate) until: bool,
    holder: Option<String>,
}

impl Step {
    pub(crate) fn holder(&self) -> &str {
        self.holder.as_deref().unwrap_or("a")
    }

    pub(crate) fn call<'a>(&self, client: &'a mut Client) -> Call<'a> {
        let timeout = self.timeout.unwrap_or(client.timeout());
        let call = client.call().within(timeout);
        if self.endless { call.endless() } else { call }
    }
}

/// A number of seconds, or text such as `8s` and `1ms`.
fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let time = Value::deserialize(deserializer)?;
    let Some(text) = time.as_str() else { return Ok(time.as_f64().map(Duration::from_secs_f64)) };
    let time: jiff::SignedDuration = text.parse().map_err(serde::de::Error::custom)?;
    Ok(Some(time.unsigned_abs()))
}

pub(crate) struct Failure(pub(crate) Value);

impl Failure {
    pub(crate) fn other(message: impl AsRef<str>) -> Failure {
        Failure(json!({"type": "other", "message": message.as_ref()}))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let status = match error.kind {
            ErrorKind::NotApplied | ErrorKind::Unknown => Some(0),
            ErrorKind::Refused(Refusal::Unauthorized) => Some(401),
            ErrorKind::Refused(Refusal::Forbidden) => Some(403),
            ErrorKind::Refused(Refusal::ConditionFailed) => Some(412),
            ErrorKind::Refused(Refusal::Full) => Some(507),
            _ => None,
        };
        Failure(json!({
            "kind": format!("{:?}", error.kind),
            "status": status,
            "maybe_applied": matches!(error.kind, ErrorKind::Unknown | ErrorKind::BadReply),
            "message": error.reason,
        }))
    }
}

#[derive(Default)]
pub(crate) struct ListedKeys(pub(crate) Vec<Value>);

impl ListingSink for ListedKeys {
    type Line = ListedKey;
    type Error = Error;

    fn begin(&mut self, _revision: u64) {}

    fn key(&mut self, _listed: ListedKey, json: &str) {
        self.0.push(from_api(serde_json::from_str(json).expect("the client has parsed it")));
    }

    fn flush(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

pub(crate) fn to_bytes(text: &str) -> Vec<u8> {
    let Some(hex) = text.strip_prefix("hex:") else { return text.into() };
    let byte_at = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal digits");
    (0..hex.len()).step_by(2).map(byte_at).collect()
}

pub(crate) fn from_bytes(bytes: &[u8]) -> String {
    if let Ok(text) = str::from_utf8(bytes) {
        return text.to_owned();
    }
    bytes.iter().fold(String::from("hex:"), |text, byte| format!("{text}{byte:02x}"))
}

/// The conditions or operations of a transaction, as the HTTP API takes them.
pub(crate) fn to_api(parts: &[Map<String, Value>]) -> Value {
    let mut parts = parts.to_vec();
    for part in &mut parts {
        if let Some(value) = part.remove("value") {
            let bytes = to_bytes(value.as_str().expect("a value is text"));
            part.insert("value_base64".into(), json!(BASE64.encode(bytes)));
        }
    }
    json!(parts)
}

pub(crate) fn from_api(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(from_api).collect(),
        Value::Object(mut fields) => {
            if let Some(Value::String(encoded)) = fields.remove("value_base64") {
                fields.insert("value".into(), json!(from_bytes(&BASE64.decode(encoded).expect("base64"))));
            }
            fields.into_iter().map(|(name, field)| (name, from_api(field))).collect()
        }
        _ if value.as_i64().is_some_and(|number| number.unsigned_abs() > EXACT_NUMBER_MAX) => {
            json!(value.to_string())
        }
        _ => value,
    }
}
