//! `/v1/storage/txn`: several reads and writes as one step.

use crate::node::api::action::{Action, Routed};
use crate::node::api::keys::transaction_json::{check_transaction, parse_transaction};
use crate::node::api::keys::write::{Precondition, WriteResponder};
use crate::node::api::request::HttpRequest;
use crate::node::api::request::condition::refuse_conditions;
use crate::node::api::request::headers::{asks_for_record, check_body, check_method, idempotency_key};
use crate::node::api::request::query::Query;
use crate::node::http::problem::Problem;
use crate::node::kv::command::{Command, Requirement, Transaction, Write};
use crate::node::replica::io::Request;

/// Parses a transaction request.
pub(crate) fn route(request: &HttpRequest<'_>, query: &str) -> Result<Routed, Problem> {
    let HttpRequest { head, length, value_bytes_max, transaction_bytes_max, .. } = *request;
    check_method(head, "POST")?;
    let query = Query::parse(query, &["timeout"])?;
    refuse_conditions(head, "a transaction has its conditions in \"if\"")?;
    check_body(head, length, "a transaction is sent as JSON in the request's body")?;
    let idempotency_key = idempotency_key(head)?;
    let is_recorded = asks_for_record(head);
    let timeout_ms = query.timeout_ms()?;

    Ok(Routed::needs_body(transaction_bytes_max, move |body| {
        let transaction = parse_transaction(&body, value_bytes_max)?;
        let responder = WriteResponder { is_put: false, precondition: precondition(&transaction) };
        let command = Command::Transaction(transaction);
        check_transaction(&command)?;
        let write = Write { is_recorded, ..Write::new(command, idempotency_key) };
        Ok(Action::once(Request::Write(write), timeout_ms, responder))
    }))
}

/// The conditions of a transaction, kept for the error message if one fails.
fn precondition(transaction: &Transaction) -> Option<Box<Precondition>> {
    if transaction.conditions.is_empty() || transaction.otherwise.is_some() {
        return None;
    }
    let without_value = |(key, requirement): &(String, Requirement)| match requirement {
        Requirement::Value(_) => (key.clone(), Requirement::Value(Vec::new())),
        other => (key.clone(), other.clone()),
    };
    let requirements = transaction.conditions.iter().map(without_value).collect();
    Some(Box::new(Precondition::Requirements(requirements)))
}
