//! The replica's replies as HTTP responses.

use crate::api::action::{DONE, Precondition, Render, StatusPage};
use crate::api::failure::{behind, key_reused, nodes_too_old, not_applied, outcome_unknown, refused};
use crate::api::keys::{key, listing, transaction};
use crate::api::request::condition::{WEAK_TAG_HINT, check_read_conditions};
use crate::api::status::view::NodeView;
use crate::api::status::{cluster, metrics, page as status_page};
use crate::api::tools::{patroni, terraform};
use crate::http::problem::Problem;
use crate::http::response::{JSON, Response, TEXT};
use crate::http::status::Status;
use crate::kv::command::{Condition, Matcher, Requirement};
use crate::raft::types::Index;
use crate::replica::io::{Applied, NotApplied, Outcome, Reply};
use crate::util::time::LogicalTime;

/// The response to a request whose action was [`crate::api::Action::Describe`].
#[must_use]
pub fn describe(page: StatusPage, view: &NodeView<'_>) -> Response {
    match page {
        StatusPage::Cluster => cluster::describe(view),
        StatusPage::Leader => cluster::leader(view),
        StatusPage::Html { rights, is_anonymous } => status_page::html(view, &rights, is_anonymous),
        StatusPage::Metrics => metrics::metrics(view),
        StatusPage::Machines { asked, is_tls, is_local } => patroni::machines(&asked, is_tls, is_local, view),
    }
}

/// The response to an [`crate::api::Action::Submit`] that reads or writes keys. `leader` is the leader's name, if known.
/// `time` is the logical time, from which the remaining TTLs are computed.
///
/// # Panics
/// If the reply belongs to another kind of request.
#[must_use]
pub fn render(render: Render, reply: Reply, leader: Option<&str>, time: LogicalTime) -> Response {
    let revision = reply.revision;
    let response = match (reply.outcome, render) {
        (Outcome::NotApplied(NotApplied::Behind), _) => return behind(leader).to_response(),
        (Outcome::NotApplied(reason), _) => return not_applied(reason).to_response(),
        (Outcome::NodesTooOld(names), _) => return nodes_too_old(&names).to_response(),
        (Outcome::OutcomeUnknown, _) => return outcome_unknown().to_response(),
        (Outcome::Applied(outcome), Render::Write { is_put, wanted }) => {
            applied(outcome, revision, is_put, wanted.as_deref())
        }
        (Outcome::Value(item), Render::Read { missing_is_error, condition }) => {
            key::value(item, missing_is_error, &condition, time)
        }
        (Outcome::Page(page), Render::Listing { form, condition }) => {
            listed(&condition, revision, || listing::page(&page, form, revision, time))
        }
        (Outcome::Count(count), Render::Listing { form, condition }) => {
            listed(&condition, revision, || listing::count(count, form, revision))
        }
        (Outcome::Value(item), Render::Patroni(read)) => patroni::value(&read, item.as_ref(), revision, time),
        (Outcome::Page(page), Render::Patroni(read)) => patroni::directory(&read, &page, time),
        (outcome, render) => unreachable!("the reply {outcome:?} does not belong to {render:?}"),
    };
    Response { revision: Some(revision), ..response }
}

/// The `ETag` of a listing is the store's revision, so every write changes it. It is weak, because text and JSON share
/// it and because remaining TTLs decrease without a write.
fn listed(condition: &Condition, revision: Index, make: impl FnOnce() -> Response) -> Response {
    let response = check_read_conditions(condition, Some(revision), "listing").unwrap_or_else(make);
    Response { etag: Some(revision), is_negotiated: true, ..response }
}

/// The response to an applied write. Its form depends on the outcome and not on the command, because a retried write
/// gets the outcome of its first attempt.
///
/// `is_put`: the write stores a value (put, append or add), so the response has an `ETag`. `wanted`: the request's
/// conditions, for the text of a 412.
fn applied(outcome: Applied, revision: Index, is_put: bool, wanted: Option<&Precondition>) -> Response {
    let etag = is_put.then_some(revision);
    match outcome {
        Applied::Transaction(result) if let Some(Precondition::Terraform(write)) = wanted => {
            terraform::done(write, &result)
        }
        Applied::Transaction(_) | Applied::RequirementFailed { .. } | Applied::Deleted(_)
            if let Some(Precondition::Patroni(write)) = wanted =>
        {
            patroni::done(write, &outcome, revision)
        }
        Applied::Written => Response { etag, ..Response::new(Status::OK, JSON, DONE) },
        Applied::Counted(value) => Response { etag, ..Response::new(Status::OK, TEXT, value.to_string()) },
        Applied::Deleted(count) => Response::new(Status::OK, JSON, format!("{{\"deleted\":{count}}}")),
        Applied::Transaction(result) => transaction::done(&result, revision),
        Applied::ConditionFailed { current } => {
            let response = precondition_failed(condition_text(wanted, current));
            Response { etag: current, ..response }
        }
        Applied::RequirementFailed { position, current } => {
            precondition_failed(requirement_text(wanted, position, current))
        }
        Applied::Refused(refusal) => refused(&refusal).to_response(),
        Applied::KeyReused => key_reused().to_response(),
        Applied::Repeated { .. } | Applied::Skipped => {
            unreachable!("the replica replies with the first outcome, and never for a skipped write")
        }
    }
}

fn precondition_failed(detail: String) -> Response {
    Problem::new(Status::PRECONDITION_FAILED, "precondition-failed", detail).to_response()
}

fn condition_text(wanted: Option<&Precondition>, current: Option<Index>) -> String {
    let Some(Precondition::Condition(key, condition)) = wanted else {
        return String::from("the condition did not hold");
    };
    let revisions = match &condition.if_match {
        Some(matcher @ Matcher::Revisions(revisions)) if !matcher.matches(current) => Some(revisions),
        _ => None,
    };
    let listed = revisions.map(|revisions| {
        let text: Vec<String> = revisions.iter().map(Index::to_string).collect();
        if text.is_empty() { format!("one that If-Match lists{WEAK_TAG_HINT}") } else { text.join(" or ") }
    });
    difference(key, listed, current)
}

/// Names the first condition that did not hold.
fn requirement_text(wanted: Option<&Precondition>, position: u32, current: Option<Index>) -> String {
    let requirement = match wanted {
        Some(Precondition::Requirements(list)) => usize::try_from(position).ok().and_then(|at| list.get(at)),
        _ => None,
    };
    let why = match (requirement, current) {
        (None, _) => String::new(),
        (Some((key, Requirement::Value(_))), Some(current)) => {
            format!(": key \"{key}\" has another value, at revision {current}")
        }
        (Some((key, Requirement::Revision(wanted))), _) => {
            format!(": {}", difference(key, Some(wanted.to_string()), current))
        }
        (Some((key, _)), _) => format!(": {}", difference(key, None, current)),
    };
    format!("if[{position}] did not hold, so nothing was changed{why}")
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
