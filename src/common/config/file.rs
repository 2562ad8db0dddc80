//! The structure of keva.toml before validation. Values keep their position in the file, for error messages.

use serde::de::{Deserialize, Deserializer, Error as _, Unexpected};
use toml::{Spanned, Value};

use super::access::Rights;

/// The whole file.
#[derive(serde::Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
pub(super) struct File {
    pub(super) cluster: Option<Spanned<String>>,
    pub(super) secret_file: Option<Spanned<String>>,
    pub(super) trusted_network: Option<Spanned<bool>>,
    pub(super) node: Vec<Spanned<Node>>,
    pub(super) limits: Limits,
    pub(super) storage: Storage,
    pub(super) access: AccessTable,
    pub(super) anonymous: Option<Rights>,
    pub(super) token: Vec<Spanned<TokenTable>>,
}

/// One `[[node]]` table.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Node {
    pub(super) identity: Option<Spanned<String>>,
    pub(super) address: Option<Spanned<String>>,
    pub(super) bind_address: Option<Spanned<String>>,
    pub(super) keva_port: Option<Spanned<Scalar>>,
    pub(super) user_port: Option<Spanned<Scalar>>,
    pub(super) user_bind_address: Option<Spanned<String>>,
    pub(super) wait_time: Option<Spanned<Scalar>>,
    pub(super) votes: Option<bool>,
    pub(super) leads: Option<bool>,
}

/// The `[limits]` table.
#[derive(serde::Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct Limits {
    pub(super) max_value_size: Option<Spanned<Scalar>>,
    pub(super) client_connections: Option<Spanned<Scalar>>,
    pub(super) request_timeout: Option<Spanned<Scalar>>,
    pub(super) idle_timeout: Option<Spanned<Scalar>>,
    pub(super) head_timeout: Option<Spanned<Scalar>>,
    pub(super) stall_timeout: Option<Spanned<Scalar>>,
    pub(super) history_size: Option<Spanned<Scalar>>,
    pub(super) memory_max: Option<Spanned<Scalar>>,
}

/// The `[storage]` table.
#[derive(serde::Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct Storage {
    pub(super) segment_size: Option<Spanned<Scalar>>,
    pub(super) snapshot_log_size: Option<Spanned<Scalar>>,
}

/// The `[access]` table.
#[derive(serde::Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AccessTable {
    pub(super) host_names: Vec<Spanned<String>>,
    pub(super) certificate_file: Option<Spanned<String>>,
    pub(super) key_file: Option<Spanned<String>>,
    pub(super) plain_http: bool,
}

/// One `[[token]]` table.
#[derive(serde::Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TokenTable {
    pub(super) name: Option<Spanned<String>>,
    pub(super) sha256: Option<Spanned<String>>,
    pub(super) read: Vec<String>,
    pub(super) write: Vec<String>,
}

/// A number, with or without quotes. It is kept as text, so that both forms get the same checks.
pub(super) struct Scalar(pub(super) String);

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Scalar, D::Error> {
        let wrong_type =
            |found: Unexpected<'_>| D::Error::invalid_type(found, &"a number or a number in quotes");
        match Value::deserialize(deserializer)? {
            Value::String(text) => Ok(Scalar(text)),
            Value::Integer(number) => Ok(Scalar(number.to_string())),
            Value::Float(number) => Ok(Scalar(number.to_string())),
            Value::Boolean(is_true) => Err(wrong_type(Unexpected::Bool(is_true))),
            Value::Array(_) => Err(wrong_type(Unexpected::Seq)),
            Value::Datetime(_) | Value::Table(_) => Err(wrong_type(Unexpected::Map)),
        }
    }
}
