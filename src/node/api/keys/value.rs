//! The response to a read of one key.

use std::borrow::Cow;
use std::sync::Arc;

use crate::common::content_type::guessed_content_type;
use crate::node::api::request::condition::check_read_conditions;
use crate::node::api::responder::{Answer, KeyWaiter, NodeState, Responder};
use crate::node::http::problem::Problem;
use crate::node::http::response::{Body, Response, SANDBOX};
use crate::node::http::status::Status;
use crate::node::kv::command::Condition;
use crate::node::replica::io::{Item, Outcome, Reply};

/// Answers a read: with the value, 204 or 404 for a missing key, or 304 or 412 from the conditions.
#[derive(Debug)]
pub(crate) struct ValueResponder {
    pub(super) key: Arc<str>,
    /// A missing key is answered with 404 instead of 204.
    pub(super) missing_is_error: bool,
    /// `If-Match`: 412 when it does not match. `If-None-Match`: 304 when it matches.
    pub(super) condition: Condition,
}

impl ValueResponder {
    /// Creates a responder for a read without conditions.
    pub(crate) fn new(key: &str) -> ValueResponder {
        ValueResponder { key: key.into(), missing_is_error: false, condition: Condition::default() }
    }
}

impl Responder for ValueResponder {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        let Outcome::Value(mut item) = reply.outcome else { unreachable!("{reply:?} is not of a read") };
        // Conditions apply only to a request that would succeed without them (RFC 9110, section 13.2.1).
        if item.is_none() && self.missing_is_error {
            let detail = format!("key \"{}\" does not exist", self.key);
            return Err(Problem::new(Status::NOT_FOUND, "key-not-found", detail).at(reply.revision));
        }

        let current = item.as_ref().map(|item| item.revision);
        let ttl_s = item.as_ref().and_then(|item| ttl_s(item.ms_left(node.time())));
        let attribution = item.as_mut().and_then(|item| item.attribution.take());
        let mut response = if let Some(refusal) = check_read_conditions(&self.condition, current, "key") {
            refusal
        } else if let Some(item) = item {
            found(item)
        } else {
            Response::empty(Status::NO_CONTENT)
        };

        if let Some(attribution) = attribution {
            let client_rights = node.client_rights(reply.ticket);
            response.written_s = Some(attribution.time_s);
            if client_rights.visible_writer(&self.key, &attribution).is_some() {
                response.writer = Some(attribution.writer.shared_name());
            }
        }
        response.etag = current;
        response.ttl_s = ttl_s;
        response.revision = Some(reply.revision);
        Ok(response)
    }
}

impl KeyWaiter for ValueResponder {
    fn is_answer(&self, item: Option<&Item>) -> bool {
        let current = item.map(|item| item.revision);
        if let Some(required) = &self.condition.if_match
            && !required.matches(current)
        {
            return true;
        }
        match &self.condition.if_none_match {
            Some(known) => !known.matches(current),
            None => current.is_some(),
        }
    }
}

/// The remaining time to live in seconds. It is rounded up, so it is never 0 before the key expires.
pub(crate) fn ttl_s(ms_left: Option<u64>) -> Option<u64> {
    ms_left.map(|ms_left| ms_left.div_ceil(1000))
}

fn found(item: Item) -> Response {
    let content_type = match item.content_type {
        Some(name) => Cow::Owned(name.to_string()),
        None => Cow::Borrowed(guessed_content_type(&item.value)),
    };
    Response {
        content_type,
        body: Body::Value(item.value),
        policy: Some(SANDBOX),
        ..Response::empty(Status::OK)
    }
}
