//! Transactions as users send them.

use keva::node::kv::command::{Operation, Requirement, Transaction, Ttl};
use serde_json::{Value, json};

pub(super) fn transaction_json(transaction: &Transaction) -> Value {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("users write text");
    let conditions: Vec<Value> = transaction
        .conditions
        .iter()
        .map(|(key, requirement)| match requirement {
            Requirement::Revision(revision) => json!({"key": key, "rev": revision.0}),
            Requirement::Absent => json!({"key": key, "absent": true}),
            Requirement::Exists => json!({"key": key, "exists": true}),
            Requirement::Value(value) => json!({"key": key, "value": text(value)}),
            Requirement::PrefixUnchanged { revision, count } => {
                json!({"prefix": key, "rev": revision.0, "count": count})
            }
        })
        .collect();
    let with_ttl = |mut operation: Value, ttl: Ttl| {
        match ttl {
            Ttl::Unset => {}
            Ttl::Ms(ms) => operation["ttl"] = format!("{ms}ms").into(),
            Ttl::Keep => operation["ttl"] = "keep".into(),
        }
        operation
    };
    let operations = |list: &[Operation]| -> Value {
        list.iter()
            .map(|operation| match operation {
                Operation::Put { key, value, ttl, .. } => {
                    with_ttl(json!({"put": key, "value": text(value)}), *ttl)
                }
                Operation::Add { key, by, ttl } => with_ttl(json!({"add": key, "by": by}), *ttl),
                Operation::Delete { key } => json!({"delete": key}),
                Operation::DeletePrefix { prefix } => json!({"delete_prefix": prefix}),
                Operation::Get { key } => json!({"get": key}),
            })
            .collect()
    };
    let mut body = json!({"then": operations(&transaction.then)});
    if !conditions.is_empty() {
        body["if"] = conditions.into();
    }
    if let Some(otherwise) = &transaction.otherwise {
        body["else"] = operations(otherwise);
    }
    body
}
