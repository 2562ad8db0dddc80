//! The routes for the status, the help, and changes of the members.

use crate::common::content_type::{JSON, TEXT};
use crate::common::util::compressed::{CompressedText, compressed_text};
use crate::node::api::action::{Action, Subject, Submission};
use crate::node::api::failure::not_applied;
use crate::node::api::request::headers::{
    ALLOW_READ, check_method, confirm_heartbeat, has_heartbeat, preferred,
};
use crate::node::api::request::query::{Query, bad_parameter};
use crate::node::api::request::target::no_such_path;
use crate::node::api::responder::{Answer, NodeState, PageFunction, Responder, failure};
use crate::node::api::status::cluster::{no_such_node, render_remove, render_transfer};
use crate::node::api::status::health::{check_cluster_health, render_ready};
use crate::node::api::status::{cluster, help_search, metrics, page};
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::http::status::Status;
use crate::node::kv::command::Command;
use crate::node::replica::io::{NotApplied, Outcome, Reply, Request, Store};

/// Default timeout of a readiness check, in milliseconds. It is just below one second, so that the answer arrives
/// before a readiness probe gives up.
pub(crate) const READY_TIMEOUT_MS_DEFAULT: u64 = 900;

/// The media types of `/` and the help pages. The default comes first.
const PAGE_TYPES: [&str; 2] = ["text/plain", "text/html"];
const VERSION: &str = concat!("{\"version\":\"", env!("KEVA_VERSION"), "\"}\n");
static OPENAPI: CompressedText = compressed_text!("openapi.json");

/// Whether the client is a browser that wants a page.
pub(crate) fn prefers_html(head: &RequestHead<'_, '_>) -> bool {
    preferred(head, &PAGE_TYPES) == 1
}

/// Checks a read without parameters of its own. `timeout` is accepted on every path.
fn check_plain_read(head: &RequestHead<'_, '_>, query: &str, allow: &'static str) -> Result<(), Problem> {
    check_method(head, allow)?;
    Query::parse(query, &["timeout"])?.timeout_ms()?;
    Ok(())
}

fn constant(head: &RequestHead<'_, '_>, query: &str, response: Response) -> Result<Action, Problem> {
    check_plain_read(head, query, ALLOW_READ)?;
    Ok(Action::answer(Ok(response)))
}

fn status_page(head: &RequestHead<'_, '_>, query: &str, page: PageFunction) -> Result<Action, Problem> {
    check_plain_read(head, query, ALLOW_READ)?;
    Ok(Action::Describe(Box::new(page)))
}

/// The route for `/`.
pub(crate) fn root(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    if !prefers_html(head) {
        return constant(head, query, page::text(page::ROOT));
    }
    status_page(head, query, page::console)
}

/// The route for `/help`.
pub(crate) fn help_index(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    check_method(head, ALLOW_READ)?;
    let query = Query::parse(query, &help_search::PARAMETERS)?;
    query.timeout_ms()?;

    let response = match query.get("search").map(str::trim) {
        None | Some("") => page::help_index(prefers_html(head)),
        Some(words) => help_search::results(words, prefers_html(head)),
    };
    Ok(Action::answer(Ok(response)))
}

/// The route for `/help/TOPIC`.
pub(crate) fn help_topic(head: &RequestHead<'_, '_>, topic: &str, query: &str) -> Result<Action, Problem> {
    let is_html = prefers_html(head);
    match page::help_topic(topic, is_html) {
        Some(response) => constant(head, query, response),
        None if is_html => constant(head, query, page::missing_help_topic()),
        None => Err(no_such_path(&format!("/help/{topic}"))),
    }
}

/// The route for `/v1/version`.
pub(crate) fn version(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    constant(head, query, Response::new(Status::OK, JSON, VERSION))
}

/// The route for `/v1/openapi.json`.
pub(crate) fn openapi(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    constant(head, query, Response::new(Status::OK, JSON, OPENAPI.get()))
}

/// The route for `/livez`.
pub(crate) fn live(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    constant(head, query, Response::new(Status::OK, TEXT, "ok\n"))
}

/// The route for `/metrics`.
pub(crate) fn metrics(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    status_page(head, query, metrics::metrics)
}

/// The route for `/v1/cluster`.
pub(crate) fn cluster(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    status_page(head, query, cluster::describe)
}

/// The route for `/readyz`.
pub(crate) fn ready(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    check_method(head, ALLOW_READ)?;
    let query = Query::parse(query, &["strict", "timeout", "verbose"])?;
    let timeout_ms = query.timeout_ms()?.unwrap_or(READY_TIMEOUT_MS_DEFAULT);
    let is_verbose = query.flag("verbose")?;
    let is_strict = query.flag("strict")?;

    let subject = if is_verbose { Subject::Status } else { Subject::Readiness };
    let submission = Submission::once(
        Request::Barrier,
        Some(timeout_ms),
        Readiness { is_verbose, is_strict, is_heartbeat: has_heartbeat(head) },
    );
    Ok(Submission { subject, ..submission }.into())
}

/// Answers `/readyz`.
#[derive(Debug)]
struct Readiness {
    is_verbose: bool,
    /// Every node must be healthy.
    is_strict: bool,
    is_heartbeat: bool,
}

impl Responder for Readiness {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        let view = node.view();
        let mut response = render_ready(self.is_verbose, &reply, &view);
        if self.is_strict
            && response.status == Status::OK
            && let Err(problem) = check_cluster_health(self.is_verbose, &view)
        {
            response = problem.to_response();
        }
        if self.is_heartbeat {
            confirm_heartbeat(&mut response);
        }
        Ok(response)
    }

    fn fail(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        self.respond(reply, node)
    }
}

/// The route for `/v1/cluster/leader`.
pub(crate) fn leader(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    if head.method != "POST" {
        check_plain_read(head, query, "GET, HEAD, POST")?;
        let page: PageFunction = cluster::leader;
        return Ok(Action::Describe(Box::new(page)));
    }
    let query = Query::parse(query, &["timeout", "to"])?;
    let to = query.get("to").filter(|name| !name.is_empty()).map(String::from);
    let timeout_ms = query.timeout_ms()?;
    Ok(Action::once(Request::TransferLeader { to: None }, timeout_ms, Transfer { to }))
}

/// Answers a request to transfer leadership.
#[derive(Debug)]
struct Transfer {
    /// The name of the new leader. `None`: any suitable node.
    to: Option<String>,
}

impl Responder for Transfer {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        Ok(render_transfer(reply.outcome, &node.view()))
    }

    fn fail(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        refuse_if_given_up(&reply, node)?;
        self.respond(reply, node)
    }

    /// Whether the request needs an up-to-date list of members. An unknown name may belong to a member that was just
    /// added.
    fn depends_on_state(&self, node: &dyn NodeState) -> bool {
        let Some(name) = &self.to else { return false };
        node.members().iter().all(|member| member.name != *name)
    }

    /// Replaces the name of the new leader with its ID, which the replica needs.
    fn resolve(
        &mut self,
        request: &mut Request,
        _store: &Store,
        node: &dyn NodeState,
    ) -> Result<(), Problem> {
        let Some(name) = &self.to else { return Ok(()) };
        if let Some(member) = node.members().iter().find(|member| member.name == *name) {
            *request = Request::TransferLeader { to: Some(member.id) };
            return Ok(());
        }
        if !node.has_cluster() {
            return Err(not_applied(NotApplied::NotReady));
        }
        Err(no_such_node(name, &node.view()))
    }
}

/// The route for `/v1/cluster/upgrade`.
pub(crate) fn upgrade(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    check_method(head, "POST")?;
    let timeout_ms = Query::parse(query, &["timeout"])?.timeout_ms()?;
    Ok(Action::once(Request::Write(Command::Upgrade.into()), timeout_ms, Upgrade))
}

/// Answers a request to raise the format level.
#[derive(Debug)]
struct Upgrade;

impl Responder for Upgrade {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        let body = format!("{{\"level\":{}}}", node.level());
        Ok(Response::new(Status::OK, JSON, body).at(reply.revision))
    }

    /// Always true: this node's information on the members must be up to date, because the replica may refuse the
    /// upgrade based on it.
    fn depends_on_state(&self, _node: &dyn NodeState) -> bool {
        true
    }
}

/// The route for `/v1/cluster/members/NAME`. As for keys, clients that cannot send `DELETE` can use `POST ...?delete`.
pub(crate) fn remove(head: &RequestHead<'_, '_>, name: &str, query: &str) -> Result<Action, Problem> {
    check_method(head, "DELETE, POST")?;
    let is_post = head.method == "POST";
    let known: &[&str] = if is_post { &["delete", "timeout"] } else { &["timeout"] };
    let query = Query::parse(query, known)?;
    if is_post && !query.flag("delete")? {
        return Err(bad_parameter("POST to a member needs ?delete, which removes the member"));
    }

    let timeout_ms = query.timeout_ms()?;
    let request = Request::Remove { name: name.to_owned() };
    Ok(Action::once(request, timeout_ms, Removal { name: name.to_owned() }))
}

/// Answers a request to remove a member.
#[derive(Debug)]
struct Removal {
    name: String,
}

impl Responder for Removal {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        Ok(render_remove(&self.name, reply.outcome, &node.view()))
    }

    fn fail(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        refuse_if_given_up(&reply, node)?;
        self.respond(reply, node)
    }
}

/// Fails if `keva recover` has replaced this cluster. All routes then give the same error, which points to the new
/// cluster.
fn refuse_if_given_up(reply: &Reply, node: &dyn NodeState) -> Result<(), Problem> {
    if reply.outcome == Outcome::NotApplied(NotApplied::GivenUp) {
        return Err(failure(&reply.outcome, node));
    }
    Ok(())
}
