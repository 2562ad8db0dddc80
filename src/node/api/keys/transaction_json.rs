//! Transactions as JSON: `{"if": [...], "then": [...], "else": [...]}`.
//!
//! Parsing is strict: an unknown, missing, duplicate or mistyped field is an error that names its position.
//! For any input, memory use is a small multiple of the maximum size of a transaction.

use std::fmt;
use std::marker::PhantomData;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::common::content_type::is_storable;
use crate::common::limits::{CONTENT_TYPE_BYTES_MAX, KEY_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::common::util::json_syntax::{rest_of_line, syntax_advice};
use crate::common::util::text::{TextError, decode};
use crate::node::api::request::query::{KEEP_TTL, bad_ttl, parse_ttl_ms};
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::kv::command::{Command, CommandError, Operation, Requirement, Transaction, Ttl, check_key};
use crate::node::raft::types::Index;

/// The whole body.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TransactionJson {
    #[serde(rename = "if", default, deserialize_with = "list_if")]
    conditions: Vec<ConditionJson>,
    #[serde(deserialize_with = "list_then")]
    then: Vec<OperationJson>,
    #[serde(rename = "else", default, deserialize_with = "list_else")]
    otherwise: Option<Vec<OperationJson>>,
}

/// An element of `if`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConditionJson {
    #[serde(default)]
    key: Field<String>,
    #[serde(default)]
    prefix: Field<String>,
    #[serde(default)]
    rev: Field<u64>,
    #[serde(default)]
    count: Field<u64>,
    #[serde(default)]
    absent: Field<bool>,
    #[serde(default)]
    exists: Field<bool>,
    #[serde(default)]
    value: Field<String>,
    #[serde(default)]
    value_base64: Field<String>,
}

/// An element of `then` or `else`.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct OperationJson {
    put: Field<String>,
    add: Field<String>,
    delete: Field<String>,
    delete_prefix: Field<String>,
    get: Field<String>,
    value: Field<String>,
    value_base64: Field<String>,
    content_type: Field<String>,
    ttl: Field<String>,
    by: Field<i64>,
}

/// Accepts only a JSON object. A derived `Deserialize` would also accept an array of the fields.
struct Object<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Object<T>, D::Error> {
        deserializer.deserialize_map(ObjectVisitor(PhantomData)).map(Object)
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map))
    }
}

/// Reads an array of objects. The length is checked while reading, so that many short elements cannot use
/// much memory.
struct ListVisitor<T> {
    name: &'static str,
    element: PhantomData<T>,
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for ListVisitor<T> {
    type Value = Vec<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "an array for \"{}\"", self.name)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::new();
        let name = self.name;
        loop {
            let with_position = |error| A::Error::custom(format!("{name}[{}]: {error}", list.len()));
            let next: Option<Object<T>> = sequence.next_element().map_err(with_position)?;
            let Some(Object(element)) = next else { return Ok(list) };
            if list.len() == TRANSACTION_OPERATIONS_MAX {
                let detail = format!("\"{name}\" has more than {TRANSACTION_OPERATIONS_MAX} elements");
                return Err(A::Error::custom(detail));
            }
            list.push(element);
        }
    }
}

fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    name: &'static str,
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    deserializer.deserialize_seq(ListVisitor { name, element: PhantomData })
}

fn list_if<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<ConditionJson>, D::Error> {
    list("if", deserializer)
}

fn list_then<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<OperationJson>, D::Error> {
    list("then", deserializer)
}

fn list_else<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<OperationJson>>, D::Error> {
    list("else", deserializer).map(Some)
}

/// An optional field. Unlike `Option`, it refuses `null`.
#[derive(Default)]
struct Field<T>(Option<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Field<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Field<T>, D::Error> {
        T::deserialize(deserializer).map(Some).map(Field)
    }
}

/// The error in one element, without its position.
type ElementError = (Status, String);

/// The maximum number of characters of a parser's error message. Longer ones are shortened, because they may quote the
/// client's input.
const ERROR_CHARS_MAX: usize = 300;

/// Parses a transaction whose values may have at most `value_bytes_max` bytes.
///
/// # Errors
/// 400 if the body is not a transaction, 413 if it or one of its values is too long.
pub fn parse_transaction(body: &[u8], value_bytes_max: usize) -> Result<Transaction, Problem> {
    let text = decode(body).map_err(|TextError { line, defect }| {
        not_a_transaction(&format!("line {line}: {defect}; save the text as UTF-8"))
    })?;
    let Object(json) = serde_json::from_str::<Object<TransactionJson>>(&text)
        .map_err(|error| not_a_transaction(&describe_syntax(&text, &error)))?;

    let conditions = convert(json.conditions, "if", |json| condition(json, value_bytes_max))?;
    let then = convert(json.then, "then", |json| operation(json, value_bytes_max))?;
    let otherwise = match json.otherwise {
        Some(list) => Some(convert(list, "else", |json| operation(json, value_bytes_max))?),
        None => None,
    };
    Ok(Transaction { conditions, then, otherwise })
}

fn not_a_transaction(reason: &str) -> Problem {
    bad(Status::BAD_REQUEST, format!("the body is not a valid transaction: {reason}"))
}

/// The parser's message, with advice.
fn describe_syntax(text: &str, error: &serde_json::Error) -> String {
    // A form begins with the dashes of its boundary.
    let is_form = rest_of_line(text, error).is_some_and(|rest| rest.starts_with('-'));
    let advice = if is_form {
        "; with curl, use --data-binary @FILE instead of -F"
    } else {
        syntax_advice(text, error)
    };
    without_middle(&error.to_string()) + advice
}

/// Checks the limits on the transaction as a whole.
///
/// # Errors
/// 400 if it has too many operations, 413 if it is too long.
pub(crate) fn check_transaction(command: &Command) -> Result<(), Problem> {
    command.check().map_err(|error| match error {
        CommandError::TransactionTooLong => bad(Status::CONTENT_TOO_LARGE, error.to_string()),
        _ => bad(Status::BAD_REQUEST, error.to_string()),
    })
}

/// Keeps the start of a message, which says what is wrong, and the end, which says where.
fn without_middle(text: &str) -> String {
    let count = text.chars().count();
    if count <= ERROR_CHARS_MAX {
        return text.to_owned();
    }
    let start: String = text.chars().take(ERROR_CHARS_MAX / 2).collect();
    let end: String = text.chars().skip(count - ERROR_CHARS_MAX / 2).collect();
    format!("{start} ... {end}")
}

fn bad(status: Status, detail: String) -> Problem {
    let code = if status == Status::CONTENT_TOO_LARGE { "value-too-large" } else { "bad-transaction" };
    Problem::new(status, code, detail)
}

fn convert<J, T>(
    list: Vec<J>,
    name: &str,
    convert_element: impl Fn(J) -> Result<T, ElementError>,
) -> Result<Vec<T>, Problem> {
    let mut elements = Vec::with_capacity(list.len());
    for (position, json) in list.into_iter().enumerate() {
        match convert_element(json) {
            Ok(element) => elements.push(element),
            Err((status, detail)) => return Err(bad(status, format!("{name}[{position}]: {detail}"))),
        }
    }
    Ok(elements)
}

fn refuse<T>(detail: impl Into<String>) -> Result<T, ElementError> {
    Err((Status::BAD_REQUEST, detail.into()))
}

fn condition(mut json: ConditionJson, value_bytes_max: usize) -> Result<(String, Requirement), ElementError> {
    match (json.key.0.take(), json.prefix.0.take()) {
        (Some(name), None) => Ok((key(name)?, key_requirement(json, value_bytes_max)?)),
        (None, Some(name)) => Ok((prefix(name)?, prefix_requirement(&json)?)),
        _ => refuse(r#"a condition has exactly one of "key" and "prefix""#),
    }
}

fn prefix_requirement(json: &ConditionJson) -> Result<Requirement, ElementError> {
    let ConditionJson { rev, count, absent, exists, value, value_base64, .. } = json;
    let is_for_key =
        absent.0.is_some() || exists.0.is_some() || value.0.is_some() || value_base64.0.is_some();
    match (rev.0, count.0) {
        (Some(revision), Some(count)) if !is_for_key => {
            Ok(Requirement::PrefixUnchanged { revision: Index(revision), count })
        }
        _ => refuse(
            r#"a condition on a prefix has only "rev" and "count": the revision of a listing, and its number of keys"#,
        ),
    }
}

fn key_requirement(json: ConditionJson, value_bytes_max: usize) -> Result<Requirement, ElementError> {
    if json.count.0.is_some() {
        return refuse(r#""count" belongs to a condition on a "prefix""#);
    }
    let value = value(json.value.0, json.value_base64.0, value_bytes_max)?;
    match (json.rev.0, json.absent.0, json.exists.0, value) {
        (Some(0), None, None, None) => {
            refuse("rev is a revision, from 1; for a key that must not exist write \"absent\":true")
        }
        (Some(revision), None, None, None) => Ok(Requirement::Revision(Index(revision))),
        (None, Some(true), None, None) => Ok(Requirement::Absent),
        (None, None, Some(true), None) => Ok(Requirement::Exists),
        (None, None, None, Some(value)) => Ok(Requirement::Value(value)),
        (None, Some(false), None, None) => refuse("for a key that must exist write \"exists\":true"),
        (None, None, Some(false), None) => refuse(r#"for a key that must not exist write "absent":true"#),
        _ => {
            refuse(r#"a condition has exactly one of "rev", "absent", "exists", "value" and "value_base64""#)
        }
    }
}

fn operation(json: OperationJson, value_bytes_max: usize) -> Result<Operation, ElementError> {
    let name = operation_name(&json)?;
    if let Some(field) = surplus_field(&json, name) {
        return refuse(format!("\"{name}\" takes no \"{field}\""));
    }

    if let Some(name) = json.delete_prefix.0 {
        // As in `DELETE /v1/storage/keys`, an unset variable must not delete all keys.
        if name.is_empty() {
            return refuse("the prefix is empty; to delete all keys, use DELETE /v1/storage/keys?all");
        }
        return Ok(Operation::DeletePrefix { prefix: prefix(name)? });
    }

    let target = json.put.0.or(json.add.0).or(json.delete.0).or(json.get.0);
    let key = key(target.expect("the operation has a name"))?;
    let ttl = ttl(json.ttl.0.as_deref())?;
    match name {
        "put" => {
            let Some(value) = value(json.value.0, json.value_base64.0, value_bytes_max)? else {
                return refuse("\"put\" needs a \"value\" or a \"value_base64\"");
            };
            let content_type = json.content_type.0;
            if let Some(content_type) = &content_type
                && !is_storable(content_type.as_bytes())
            {
                let max = CONTENT_TYPE_BYTES_MAX;
                return refuse(format!("\"content_type\" must be 1 to {max} visible ASCII characters"));
            }
            Ok(Operation::Put { key, value, content_type, ttl })
        }
        "add" => match json.by.0 {
            Some(by) => Ok(Operation::Add { key, by, ttl }),
            None => refuse("\"add\" needs \"by\", a whole number"),
        },
        "delete" => Ok(Operation::Delete { key }),
        _ => Ok(Operation::Get { key }),
    }
}

/// The name of the field that holds the key or the prefix.
fn operation_name(json: &OperationJson) -> Result<&'static str, ElementError> {
    match (&json.put.0, &json.add.0, &json.delete.0, &json.delete_prefix.0, &json.get.0) {
        (Some(_), None, None, None, None) => Ok("put"),
        (None, Some(_), None, None, None) => Ok("add"),
        (None, None, Some(_), None, None) => Ok("delete"),
        (None, None, None, Some(_), None) => Ok("delete_prefix"),
        (None, None, None, None, Some(_)) => Ok("get"),
        _ => refuse(r#"an operation has exactly one of "put", "add", "delete", "delete_prefix" and "get""#),
    }
}

/// The first field that the operation `name` does not take.
fn surplus_field(json: &OperationJson, name: &str) -> Option<&'static str> {
    let has_value = json.value.0.is_some() || json.value_base64.0.is_some();
    if has_value && name != "put" {
        Some("value")
    } else if json.content_type.0.is_some() && name != "put" {
        Some("content_type")
    } else if json.ttl.0.is_some() && !matches!(name, "put" | "add") {
        Some("ttl")
    } else if json.by.0.is_some() && name != "add" {
        Some("by")
    } else {
        None
    }
}

fn ttl(text: Option<&str>) -> Result<Ttl, ElementError> {
    let Some(text) = text else { return Ok(Ttl::Unset) };
    match parse_ttl_ms(text) {
        Some(ttl_ms) => Ok(Ttl::Ms(ttl_ms)),
        None if text == KEEP_TTL => Ok(Ttl::Keep),
        None => refuse(bad_ttl("\"ttl\"", text)),
    }
}

fn key(key: String) -> Result<String, ElementError> {
    match check_key(&key) {
        Ok(()) => Ok(key),
        Err(CommandError::KeyEmpty) => refuse("the key is empty"),
        Err(_) => refuse(format!("the key has {} bytes; at most {KEY_BYTES_MAX} are allowed", key.len())),
    }
}

fn prefix(prefix: String) -> Result<String, ElementError> {
    if prefix.len() > KEY_BYTES_MAX {
        return refuse(format!("the prefix has {} bytes; at most {KEY_BYTES_MAX} are allowed", prefix.len()));
    }
    Ok(prefix)
}

fn value(
    text: Option<String>,
    base64: Option<String>,
    bytes_max: usize,
) -> Result<Option<Vec<u8>>, ElementError> {
    let value = match (text, base64) {
        (None, None) => return Ok(None),
        (Some(text), None) => text.into_bytes(),
        (None, Some(base64)) => match BASE64.decode(base64) {
            Ok(bytes) => bytes,
            Err(error) => return refuse(format!("\"value_base64\" is not standard base64: {error}")),
        },
        (Some(_), Some(_)) => return refuse("\"value\" and \"value_base64\" cannot be combined"),
    };
    if value.len() > bytes_max {
        let detail = format!("the value has {} bytes; at most {bytes_max} are allowed", value.len());
        return Err((Status::CONTENT_TOO_LARGE, detail));
    }
    Ok(Some(value))
}
