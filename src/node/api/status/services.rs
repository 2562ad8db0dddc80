//! `GET /v1/services`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::common::content_type::{JSON, TEXT};
use crate::common::services::{
    Cluster, FOLDER, LockPosition, LockUse, NAME_RULE, Overview, ServiceKey, folder_of, is_name, judge,
};
use crate::node::api::action::{Action, Subject, Submission};
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::failure::not_applied;
use crate::node::api::request::HttpRequest;
use crate::node::api::request::headers::{ALLOW_READ, check_method, preferred};
use crate::node::api::request::query::{Query, bad_parameter};
use crate::node::api::responder::{Answer, NodeState, Responder};
use crate::node::api::status::metrics::METRICS;
use crate::node::api::status::summary::Summary;
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::http::status::Status;
use crate::node::replica::io::{Consistency, KeyRange, Listing, NotApplied, Reply, Request, Store};

/// The maximum number of names in one request.
const NAMES_MAX: usize = 100;
/// The maximum number of problems in the error of `?strict`.
const PROBLEMS_MAX: usize = 20;

#[derive(Clone, Copy, Debug)]
enum Format {
    Text,
    Json,
    Prometheus,
}

/// Answers `GET /v1/services`.
#[derive(Debug)]
struct Services {
    names: BTreeSet<String>,
    format: Format,
    is_strict: bool,
}

pub(crate) fn route(request: &HttpRequest<'_>, query: &str) -> Result<Action, Problem> {
    check_method(request.head, ALLOW_READ)?;
    let query = Query::parse(query, &["format", "name", "strict", "timeout"])?;
    let format = match query.get("format") {
        None if preferred(request.head, &["text/plain", "application/json"]) == 1 => Format::Json,
        None | Some("text") => Format::Text,
        Some("json") => Format::Json,
        Some("prometheus") => Format::Prometheus,
        Some(_) => return Err(bad_parameter("format must be text, json or prometheus")),
    };
    let services = Services { names: parse_names(&query)?, format, is_strict: query.flag("strict")? };
    services.check_rights(request.client_rights)?;

    // The listing is only the read barrier, and without names it carries the right.
    let prefix = services.names.first().map_or(FOLDER.to_owned(), |name| folder_of(name));
    let barrier = Request::List {
        range: KeyRange::prefix(&prefix),
        listing: Listing::Page { limit: 1, with_values: false },
        consistency: Consistency::default(),
    };
    let submission = Submission::once(barrier, query.timeout_ms()?, services);
    Ok(Submission { subject: Subject::Status, ..submission }.into())
}

fn parse_names(query: &Query<'_>) -> Result<BTreeSet<String>, Problem> {
    let Some(list) = query.get("name") else { return Ok(BTreeSet::new()) };
    let names: BTreeSet<String> = list.split(',').map(String::from).collect();
    if names.len() > NAMES_MAX || !names.iter().all(|name| is_name(name)) {
        return Err(bad_parameter(format!(
            "name takes up to {NAMES_MAX} names, with commas between them; {NAME_RULE}"
        )));
    }
    Ok(names)
}

impl Services {
    fn check_rights(&self, client_rights: &ClientRights) -> Result<(), Problem> {
        self.names.iter().try_for_each(|name| client_rights.may_read(&folder_of(name)))
    }

    fn render(&self, overview: &Overview) -> Response {
        match self.format {
            Format::Text => {
                let mut text = overview.table();
                for line in overview.problem_lines() {
                    text += &format!("problem: {line}\n");
                }
                Response::new(Status::OK, TEXT, text)
            }
            Format::Json => {
                let json = serde_json::to_string(overview).expect("it has only text and numbers");
                Response::new(Status::OK, JSON, json + "\n")
            }
            Format::Prometheus => Response::new(Status::OK, METRICS, overview.metrics()),
        }
    }
}

impl Responder for Services {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        self.check_rights(&node.client_rights(reply.ticket))?;
        let store = node.settled_store().ok_or_else(|| not_applied(NotApplied::Overloaded))?;
        let view = node.view();
        let cluster = NodeCluster {
            store,
            now: view.second,
            node_name: view.own_identity(),
            summary: Summary::of(&view),
            queues: RefCell::default(),
        };
        let overview = judge(&cluster, &self.names);

        if self.is_strict && !overview.ok {
            let mut lines = overview.problem_lines();
            lines.truncate(PROBLEMS_MAX);
            return Err(Problem::new(Status::SERVICE_UNAVAILABLE, "not-healthy", lines.join(". ")));
        }
        Ok(Response { is_negotiated: true, ..self.render(&overview) }.at(store.applied_index()))
    }
}

/// The values of the waiters in each queue, by the name of the lock and whether it has slots.
type Queues<'a> = BTreeMap<(String, bool), BTreeSet<&'a [u8]>>;

/// This node's keys and queues, from which the health of services is computed.
struct NodeCluster<'a> {
    store: &'a Store,
    now: u64,
    node_name: &'a str,
    summary: Summary<'a>,
    /// A cache of the locks' queues, so that each is read only once, even if many processes of a service use the same
    /// lock.
    queues: RefCell<Queues<'a>>,
}

impl Cluster for NodeCluster<'_> {
    fn now(&self) -> u64 {
        self.now
    }

    fn node_name(&self) -> &str {
        self.node_name
    }

    fn keys(&self, prefix: &str, limit: usize) -> Vec<ServiceKey<'_>> {
        let mut keys = Vec::new();
        for (key, item) in self.store.range(&KeyRange::prefix(prefix)).take(limit) {
            let written_at = item.attribution.as_ref().map(|attribution| attribution.time_s);
            let writer = item.attribution.map(|attribution| String::from(attribution.writer));
            keys.push(ServiceKey { key, value: item.value, revision: item.revision.0, written_at, writer });
        }
        keys
    }

    fn position(&self, lock: &LockUse) -> LockPosition {
        let LockUse { name, has_slots, value } = lock;
        let key = if *has_slots { format!("{name}{value}") } else { name.clone() };
        if self.store.get(&key).is_some_and(|item| *item.value == *value.as_bytes()) {
            return LockPosition::Holds;
        }

        let mut queues = self.queues.borrow_mut();
        let read = || self.store.queues().values(name, *has_slots);
        let queue = queues.entry((name.clone(), *has_slots)).or_insert_with(read);
        if queue.contains(value.as_bytes()) { LockPosition::Waits } else { LockPosition::Absent }
    }

    fn tolerates_failure(&self) -> bool {
        self.summary.failures_tolerated.is_some_and(|failures| failures > 0)
    }

    fn is_degraded(&self) -> bool {
        self.summary.is_degraded
    }

    fn refuses_writes(&self) -> bool {
        self.summary.failures_tolerated.is_none()
    }
}
