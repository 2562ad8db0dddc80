//! The response to a write.

use std::fmt;
use std::io::Write as _;
use std::sync::Arc;

use crate::common::content_type::{JSON, TEXT};
use crate::node::api::action::DONE;
use crate::node::api::failure::{key_reused, refused};
use crate::node::api::request::condition::WEAK_TAG_HINT;
use crate::node::api::responder::{Answer, NodeState, Responder};
use crate::node::http::json::{write_string, write_value};
use crate::node::http::problem::Problem;
use crate::node::http::response::{Body, Response, SANDBOX};
use crate::node::http::status::Status;
use crate::node::kv::command::{Condition, Matcher, Requirement};
use crate::node::raft::types::Index;
use crate::node::replica::io::{Applied, OperationResult, Outcome, ReadResult, Reply, TransactionResult};

/// Most results of a transaction's operations are shorter than this, and so is the text around them.
const USUAL_RESULT_BYTES: usize = 64;

/// Answers a write. The form depends on the outcome and not on the command, because a retried write gets the
/// outcome of its first attempt.
#[derive(Debug, Default)]
pub(crate) struct WriteResponder {
    /// The write sets the value of one key: a put, an append or an add. Its revision becomes the `ETag`.
    pub(crate) is_put: bool,
    /// The conditions of the write, kept to explain a 412.
    pub(crate) precondition: Option<Box<Precondition>>,
}

/// What a write requires of the keys.
#[derive(Debug)]
pub(crate) enum Precondition {
    /// A key and its condition.
    Condition(String, Condition),
    /// The conditions of a transaction, by key. Expected values are left out because they may be large.
    Requirements(Vec<(String, Requirement)>),
}

impl Responder for WriteResponder {
    fn respond(&self, reply: Reply, _node: &dyn NodeState) -> Answer {
        let revision = reply.revision;
        let Outcome::Applied(outcome) = reply.outcome else { unreachable!("{reply:?} is not of a write") };
        let etag = if self.is_put { Some(revision) } else { None };
        let precondition = self.precondition.as_deref();

        let answer = match outcome {
            Applied::Written => Ok(Response { etag, ..done() }),
            Applied::Counted(value) => {
                Ok(Response { etag, ..Response::new(Status::OK, TEXT, value.to_string()) })
            }
            Applied::Deleted(count) => {
                Ok(Response::new(Status::OK, JSON, format!("{{\"deleted\":{count}}}")))
            }
            Applied::Renewed(kept) => Ok(Response { etag: Some(kept), ..done() }),
            Applied::RenewedPrefix(count) => {
                Ok(Response::new(Status::OK, JSON, format!("{{\"renewed\":{count}}}")))
            }
            Applied::NoFreeSlot => Err(precondition_failed(String::from("all slots are taken"))),
            Applied::Transaction(result) => Ok(transaction_done(&result, revision)),
            Applied::ConditionFailed { current } => {
                let detail = condition_text(precondition, current);
                Err(Problem { etag: current, ..precondition_failed(detail) })
            }
            Applied::RequirementFailed { position, current } => {
                let detail = requirement_text(precondition, position, current);
                Err(precondition_failed(detail))
            }
            Applied::Refused(refusal) => Err(refused(&refusal)),
            Applied::KeyReused => Err(key_reused()),
            Applied::Retry { .. } | Applied::Skipped | Applied::Waiting => {
                unreachable!("the replica replies with the first outcome, and only when there is one")
            }
        };
        match answer {
            Ok(response) => Ok(response.at(revision)),
            Err(problem) => Err(problem.at(revision)),
        }
    }
}

/// Answers a put without a condition. It has no fields, so the most common write needs no allocation for it.
#[derive(Debug)]
pub(crate) struct PutResponder;

impl Responder for PutResponder {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        WriteResponder { is_put: true, precondition: None }.respond(reply, node)
    }
}

fn done() -> Response {
    thread_local! {
        static BODY: Arc<[u8]> = DONE.as_bytes().into();
    }
    Response { body: Body::Value(BODY.with(Arc::clone)), ..Response::new(Status::OK, JSON, "") }
}

fn transaction_done(result: &TransactionResult, revision: Index) -> Response {
    let TransactionResult { succeeded, results } = result;
    let mut body = Vec::with_capacity(USUAL_RESULT_BYTES * (1 + results.len()));
    write!(body, "{{\"succeeded\":{succeeded},\"revision\":{revision},\"results\":[")
        .expect("writing to a Vec cannot fail");
    for (position, result) in results.iter().enumerate() {
        if position > 0 {
            body.push(b',');
        }
        write_result(result, revision, &mut body);
    }
    body.extend_from_slice(b"]}\n");
    Response { policy: Some(SANDBOX), ..Response::new(Status::OK, JSON, body) }
}

/// Writes one element of `results`.
fn write_result(result: &OperationResult, revision: Index, out: &mut Vec<u8>) {
    let mut write_fields = |name: &str, key: &str, rest: fmt::Arguments<'_>| {
        out.push(b'{');
        write_string(name, out);
        out.push(b':');
        write_string(key, out);
        out.write_fmt(rest).expect("writing to a Vec cannot fail");
    };
    match result {
        OperationResult::Put { key } => write_fields("put", key, format_args!(",\"revision\":{revision}")),
        OperationResult::Added { key, value } => write_fields("add", key, format_args!(",\"value\":{value}")),
        OperationResult::Deleted { key, existed } => {
            write_fields("delete", key, format_args!(",\"existed\":{existed}"));
        }
        OperationResult::DeletedPrefix { prefix, count } => {
            write_fields("delete_prefix", prefix, format_args!(",\"deleted\":{count}"));
        }
        OperationResult::Got { key, found } => match found {
            ReadResult::Missing => write_fields("get", key, format_args!(",\"missing\":true")),
            ReadResult::Forgotten => write_fields("get", key, format_args!(",\"forgotten\":true")),
            ReadResult::Found { revision, .. } => {
                write_fields("get", key, format_args!(",\"revision\":{revision}"));
            }
        },
    }
    if let Some((_, value)) = result.read_value() {
        write_value(value, out);
    }
    out.push(b'}');
}

fn precondition_failed(detail: String) -> Problem {
    Problem::new(Status::PRECONDITION_FAILED, "precondition-failed", detail)
}

fn condition_text(precondition: Option<&Precondition>, current: Option<Index>) -> String {
    let Some(Precondition::Condition(key, condition)) = precondition else {
        return String::from("the condition did not hold");
    };
    if let Some(required) = &condition.if_match
        && let Matcher::Revisions(revisions) = required
        && !required.matches(current)
    {
        return difference(key, Some(one_of(revisions)), current);
    }
    difference(key, None, current)
}

fn one_of(revisions: &[Index]) -> String {
    if revisions.is_empty() {
        return format!("one that If-Match lists{WEAK_TAG_HINT}");
    }
    let numbers: Vec<String> = revisions.iter().map(Index::to_string).collect();
    numbers.join(" or ")
}

/// Names the first condition that did not hold.
fn requirement_text(precondition: Option<&Precondition>, position: u32, current: Option<Index>) -> String {
    let failed = format!("if[{position}] did not hold, so nothing was changed");
    let Some(Precondition::Requirements(requirements)) = precondition else { return failed };
    let Some((key, requirement)) = requirements.get(position as usize) else { return failed };

    let reason = match (requirement, current) {
        (Requirement::Value(_), Some(current)) => {
            format!("key \"{key}\" has another value, at revision {current}")
        }
        (Requirement::PrefixUnchanged { revision, count }, _) => {
            format!(
                "prefix \"{key}\" has a key that is newer than revision {revision}, or its number of keys is not {count}"
            )
        }
        (Requirement::Revision(wanted), _) => difference(key, Some(wanted.to_string()), current),
        _ => difference(key, None, current),
    };
    format!("{failed}: {reason}")
}

/// Describes the state of a key. `wanted`: the revisions that the client expected.
fn difference(key: &str, wanted: Option<String>, current: Option<Index>) -> String {
    match (current, wanted) {
        (None, Some(wanted)) => format!("key \"{key}\" does not exist, so it is not at revision {wanted}"),
        (None, None) => format!("key \"{key}\" does not exist"),
        (Some(current), Some(wanted)) => format!("key \"{key}\" is at revision {current}, not {wanted}"),
        (Some(current), None) => format!("key \"{key}\" exists, at revision {current}"),
    }
}
