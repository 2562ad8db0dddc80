//! `/v1/storage/txn`: parses the request, and writes the result as JSON.

use std::io::Write as _;

use crate::api::action::{Action, Precondition, Render};
use crate::api::keys::transaction_json::{check_transaction, parse_transaction};
use crate::api::request::condition::refuse_conditions;
use crate::api::request::headers::{check_body, check_method, idempotency_key};
use crate::api::request::query::Query;
use crate::http::framing::BodyLength;
use crate::http::head::RequestHead;
use crate::http::json::{write_string, write_value};
use crate::http::problem::Problem;
use crate::http::response::{JSON, Response, SANDBOX};
use crate::http::status::Status;
use crate::kv::command::{Command, Requirement, Transaction, Write};
use crate::raft::types::Index;
use crate::replica::io::{OperationResult, Request, TransactionResult};

/// Parses the head of a transaction request. The transaction itself is in the body: see [`parse`].
pub(crate) fn route(head: &RequestHead<'_, '_>, query: &str, length: BodyLength) -> Result<Action, Problem> {
    check_method(head, "POST")?;
    let query = Query::parse(query, "timeout")?;
    refuse_conditions(head, "a transaction has its conditions in \"if\"")?;
    check_body(head, length, "a transaction is sent as JSON in the request's body")?;
    let idempotency_key = idempotency_key(head)?;
    let write = Write { command: Command::Transaction(Transaction::default()), idempotency_key };
    let render = Render::Write { is_put: false, wanted: None };
    Ok(Action::Submit { request: Request::Write(write), timeout_ms: query.timeout_ms()?, render })
}

/// Parses the body into a command and the state that is needed to render its reply.
pub(crate) fn parse(body: &[u8], value_bytes_max: usize) -> Result<(Command, Render), Problem> {
    let transaction = parse_transaction(body, value_bytes_max)?;
    let wanted = wanted_by(&transaction);
    let command = Command::Transaction(transaction);
    check_transaction(&command)?;
    Ok((command, Render::Write { is_put: false, wanted }))
}

/// The conditions of a transaction, kept for the error message if one fails.
fn wanted_by(transaction: &Transaction) -> Option<Box<Precondition>> {
    if transaction.conditions.is_empty() || transaction.otherwise.is_some() {
        return None;
    }
    let without_value = |(key, requirement): &(String, Requirement)| match requirement {
        Requirement::Value(_) => (key.clone(), Requirement::Value(Vec::new())),
        other => (key.clone(), other.clone()),
    };
    Some(Box::new(Precondition::Requirements(transaction.conditions.iter().map(without_value).collect())))
}

/// The response to a transaction that took effect.
pub(crate) fn done(result: &TransactionResult, revision: Index) -> Response {
    let TransactionResult { succeeded, results } = result;
    let mut body = format!("{{\"succeeded\":{succeeded},\"revision\":{revision},\"results\":[").into_bytes();
    for (position, result) in results.iter().enumerate() {
        body.extend_from_slice(if position == 0 { b"{" } else { b",{" });
        write_result(result, revision, &mut body);
        body.push(b'}');
    }
    body.extend_from_slice(b"]}\n");
    Response { policy: Some(SANDBOX), ..Response::new(Status::OK, JSON, body) }
}

/// Writes the fields of one element of `results`.
fn write_result(result: &OperationResult, revision: Index, out: &mut Vec<u8>) {
    let (name, key, rest) = match result {
        OperationResult::Put { key } => ("put", key, format!(",\"revision\":{revision}")),
        OperationResult::Added { key, value } => ("add", key, format!(",\"value\":{value}")),
        OperationResult::Deleted { key, existed } => ("delete", key, format!(",\"existed\":{existed}")),
        OperationResult::Got { key, found: None } => ("get", key, String::from(",\"missing\":true")),
        OperationResult::Got { key, found: Some((revision, _)) } => {
            ("get", key, format!(",\"revision\":{revision}"))
        }
    };
    write!(out, "\"{name}\":").expect("writing to a Vec cannot fail");
    write_string(key, out);
    out.extend_from_slice(rest.as_bytes());
    if let OperationResult::Got { found: Some((_, value)), .. } = result {
        write_value(value, out);
    }
}
