//! Renewals, writes that take a slot or wait in the queue of a lock, and `?waiters`.

use std::io::Write as _;

use crate::common::content_type::{JSON, TEXT};
use crate::common::limits::SLOTS_MAX;
use crate::common::util::percent::{percent_encode, percent_encode_value};
use crate::node::api::action::{Action, Routed};
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::failure::wait_outcome_unknown;
use crate::node::api::keys::listing_format::json_page;
use crate::node::api::keys::write::{Precondition, WriteResponder};
use crate::node::api::request::HttpRequest;
use crate::node::api::request::condition::{condition, refuse_conditions};
use crate::node::api::request::headers::{
    check_body, idempotency_key, prefers_json, refuse_form, stored_content_type,
};
use crate::node::api::request::query::{Query, bad_parameter};
use crate::node::api::request::target::shortened;
use crate::node::api::responder::{Answer, NodeState, Responder, failure};
use crate::node::http::head::RequestHead;
use crate::node::http::json::{WRITE_TO_MEMORY, write_list, write_optional, write_string, write_value};
use crate::node::http::problem::Problem;
use crate::node::http::response::{Response, SANDBOX};
use crate::node::http::status::Status;
use crate::node::kv::command::{
    Acquisition, Command, Condition, Matcher, Renewal, RenewalTarget, Write, slot_prefix,
};
use crate::node::replica::io::{KeyRange, ListedWaiter, Listing, Outcome, Reply, Request};

/// The route for `POST /v1/storage/key/KEY?renew`.
pub(super) fn renew_key(
    head: &RequestHead<'_, '_>,
    key: String,
    query: &Query<'_>,
) -> Result<Action, Problem> {
    query.refuse_with("renew", &["add", "append", "delete", "if_absent", "slots", "wait"])?;
    let condition = condition(head, query)?;
    if condition.if_none_match == Some(Matcher::Any) {
        let detail = "only a key that exists can be renewed; leave If-None-Match: * out";
        return Err(Problem::bad_request("bad-condition", detail));
    }

    let precondition = Precondition::Condition(key.clone(), condition.clone());
    renew(RenewalTarget::Key { key, condition }, query, Some(precondition))
}

/// The route for `POST /v1/storage/keys?renew`.
pub(super) fn renew_prefix(
    head: &RequestHead<'_, '_>,
    prefix: String,
    query: &Query<'_>,
) -> Result<Action, Problem> {
    refuse_conditions(head, "renew each key by itself")?;
    renew(RenewalTarget::Prefix { prefix }, query, None)
}

/// Builds the action for a renewal. An `Idempotency-Key` is ignored: a retry must renew again, and does no harm.
fn renew(
    target: RenewalTarget,
    query: &Query<'_>,
    precondition: Option<Precondition>,
) -> Result<Action, Problem> {
    let ttl_ms = query.ttl_ms()?;
    if ttl_ms.is_none() {
        return Err(bad_parameter("renew needs the new time to live; add ttl=30s, for example"));
    }

    let command = Command::Renew(Box::new(Renewal { target, ttl_ms }));
    let responder = WriteResponder { is_put: false, precondition: precondition.map(Box::new) };
    Ok(Action::once(Request::Write(command.into()), query.timeout_ms()?, responder))
}

/// Routes a put with `slots` or `wait`, which acquires a lock.
pub(super) fn acquire(request: &HttpRequest<'_>, key: String, query: &Query<'_>) -> Result<Routed, Problem> {
    let HttpRequest { head, length, client_rights, value_bytes_max, .. } = *request;
    let slots = slots(query, &key)?;
    let name = if slots.is_some() { "slots" } else { "wait" };
    query.refuse_with(name, &["add", "append", "delete", "if_rev"])?;

    let condition = condition(head, query)?;
    let if_absent = condition == Condition::if_absent();
    if !if_absent && condition != Condition::default() {
        let detail = format!("{name} cannot be used with a condition on the revision; leave one of them out");
        return Err(Problem::bad_request("bad-condition", detail));
    }
    if !if_absent && slots.is_none() {
        return Err(bad_parameter("a write waits only for a lock or a slot; add if_absent or slots=N"));
    }

    let ttl_ms = query.ttl_ms()?;
    let wait_ms = query.wait_ms()?;
    let timeout_ms = query.timeout_ms()?;
    let idempotency_key = idempotency_key(head)?;
    check_body(head, length, "to store an empty value send Content-Length: 0 (with curl: -d '')")?;
    let content_type = stored_content_type(head)?;
    client_rights.may_write(&key)?;

    let precondition = Some(Box::new(Precondition::Condition(key.clone(), condition)));
    let write = WriteResponder { is_put: true, precondition };
    let without_value =
        Acquisition { key, value: Vec::new(), content_type, ttl_ms, if_absent, slots, wait_ms };
    let awaited = if wait_ms.is_some() { Some(without_value.clone()) } else { None };
    let responder = AcquisitionResponder { write, awaited };
    Ok(Routed::needs_body(value_bytes_max, move |value| {
        refuse_form(without_value.content_type.as_deref(), &value)?;
        let acquisition = Acquisition { value: value.into_owned(), ..without_value };
        let write = Write::new(Command::Acquire(Box::new(acquisition)), idempotency_key);
        Ok(Action::once(Request::Write(write), timeout_ms, responder))
    }))
}

fn slots(query: &Query<'_>, key: &str) -> Result<Option<u32>, Problem> {
    let Some(text) = query.get("slots") else { return Ok(None) };
    let Ok(slots @ 1..=SLOTS_MAX) = text.parse() else {
        let text = shortened(text);
        return Err(bad_parameter(format!("slots must be a number from 1 to {SLOTS_MAX}, not \"{text}\"")));
    };

    // The name usually comes from a variable. If that is empty, all hosts would share one slot.
    if slot_prefix(key).is_none_or(|prefix| prefix == key) {
        let detail = "slots needs a key like reboot/host1: a prefix, a slash, and the name of the holder";
        return Err(bad_parameter(detail));
    }
    Ok(Some(slots))
}

/// Answers a write that takes a slot or waits in a queue.
#[derive(Debug)]
struct AcquisitionResponder {
    write: WriteResponder,
    awaited: Option<Acquisition>,
}

impl Responder for AcquisitionResponder {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        let mut answer = self.write.respond(reply, node);
        if let Err(problem) = &mut answer
            && problem.status == Status::PRECONDITION_FAILED
            && self.awaited.is_some()
        {
            problem.detail =
                format!("the wait is over, and the request has left the queue: {}", problem.detail).into();
        }
        answer
    }

    fn fail(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        if self.awaited.is_some() && reply.outcome == Outcome::OutcomeUnknown {
            return Err(wait_outcome_unknown());
        }
        Err(failure(&reply.outcome, node))
    }

    fn awaited(&self) -> Option<&Acquisition> {
        self.awaited.as_ref()
    }
}

/// The route for `GET /v1/storage/key/KEY?waiters`.
pub(super) fn list_waiters(
    head: &RequestHead<'_, '_>,
    key: String,
    query: &Query<'_>,
) -> Result<Action, Problem> {
    query.refuse_with("waiters", &["if_absent", "missing", "since", "wait", "watch"])?;
    refuse_conditions(head, "leave them out to list the waiters")?;
    let request = Request::Waiters { key, consistency: query.consistency()? };
    let responder = WaitersResponder { is_json: prefers_json(head) };
    Ok(Action::once(request, query.timeout_ms()?, responder))
}

/// Lists the waiters for one lock.
#[derive(Debug)]
struct WaitersResponder {
    is_json: bool,
}

impl Responder for WaitersResponder {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        let Outcome::Waiters(waiters) = &reply.outcome else { unreachable!("{reply:?} is not of waiters") };
        let response = if self.is_json {
            Response::new(Status::OK, JSON, waiters_json(waiters, &reply, node))
        } else {
            Response::new(Status::OK, TEXT, waiters_text(waiters))
        };
        Ok(Response { policy: Some(SANDBOX), is_negotiated: true, ..response.at(reply.revision) })
    }
}

fn waiters_text(waiters: &[ListedWaiter]) -> Vec<u8> {
    let mut body = Vec::new();
    for waiter in waiters {
        write!(body, "{} ", waiter.place).expect(WRITE_TO_MEMORY);
        percent_encode(&waiter.key, &mut body);
        if !waiter.value.is_empty() {
            body.push(b' ');
            percent_encode_value(&waiter.value, &mut body);
        }
        body.push(b'\n');
    }
    body
}

fn waiters_json(waiters: &[ListedWaiter], reply: &Reply, node: &dyn NodeState) -> Vec<u8> {
    let mut body = format!("{{\"revision\":{}", reply.revision).into_bytes();
    write_waiters(waiters, node, &node.client_rights(reply.ticket), &mut body);
    body.extend_from_slice(b"}\n");
    body
}

/// Writes a comma and the field `waiters`.
fn write_waiters(
    waiters: &[ListedWaiter],
    node: &dyn NodeState,
    client_rights: &ClientRights,
    out: &mut Vec<u8>,
) {
    write_list("waiters", waiters, out, |waiter, out| {
        write!(out, "{{\"place\":{},\"key\":", waiter.place).expect(WRITE_TO_MEMORY);
        write_string(&waiter.key, out);
        write!(out, ",\"joined\":{},\"node\":", waiter.joined).expect(WRITE_TO_MEMORY);
        let origin = node.members().iter().find(|member| member.id == waiter.owner.origin);
        write_optional(origin.map(|member| member.name.as_str()), out);

        if let Some(attribution) = &waiter.attribution
            && let Some(writer) = client_rights.visible_writer(&waiter.key, attribution)
        {
            out.extend_from_slice(b",\"writer\":");
            write_string(writer, out);
        }
        write_value(&waiter.value, out);
        out.push(b'}');
    });
}

/// The route for `GET /v1/storage/keys?waiters`.
pub(super) fn list_queues(
    head: &RequestHead<'_, '_>,
    range: KeyRange,
    query: &Query<'_>,
) -> Result<Action, Problem> {
    query.refuse_with("waiters", &["count", "since", "values", "wait", "watch"])?;
    refuse_conditions(head, "leave them out to list the waiters")?;
    let listing = Listing::Queues { limit: query.limit()? };
    let request = Request::List { range, listing, consistency: query.consistency()? };
    Ok(Action::once(request, query.timeout_ms()?, QueuesResponder))
}

/// Lists the queues of several locks.
#[derive(Debug)]
struct QueuesResponder;

impl Responder for QueuesResponder {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        let Outcome::Queues(page) = &reply.outcome else { unreachable!("{reply:?} is not of lines") };
        let client_rights = node.client_rights(reply.ticket);
        let next = if page.has_more { page.queues.last().map(|(name, _)| name.as_str()) } else { None };

        let response = json_page(reply.revision, next, |body| {
            write_list("lines", &page.queues, body, |(name, waiters), body| {
                body.extend_from_slice(b"{\"line\":");
                write_string(name, body);
                write_waiters(waiters, node, &client_rights, body);
                body.push(b'}');
            });
        });
        Ok(response.at(reply.revision))
    }
}
