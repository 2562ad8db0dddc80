//! The routing table: turns the head of a request into an [`Action`].

use crate::api::action::{Action, Precondition, Render, Reword, StatusPage};
use crate::api::auth::access::Grant;
use crate::api::auth::tokens;
use crate::api::keys::{backup, key, listing, transaction};
use crate::api::request::headers::{ALLOW_READ, check_method, method_not_allowed, preferred, refuse_form};
use crate::api::request::hosts::HostNames;
use crate::api::request::query::{Query, bad_parameter, shortened};
use crate::api::request::target::Target;
use crate::api::status::page as status_page;
use crate::api::tools::{patroni, terraform};
use crate::config::Rights;
use crate::http::framing::BodyLength;
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::{JSON, Response, TEXT};
use crate::http::status::Status;
use crate::kv::command::Command;
use crate::limits::{TOKEN_PREFIX_BYTES_MAX, TRANSACTION_BODY_BYTES_MIN};
use crate::replica::io::{Request, Store};

/// Longest body of a request that stores a token, in bytes. The longest rights fit even if JSON escapes every byte.
pub const TOKEN_BODY_BYTES_MAX: usize = 8 * TOKEN_PREFIX_BYTES_MAX;
/// Default timeout of a readiness check, in milliseconds. Probes give up after one second or more.
pub const READY_TIMEOUT_MS_DEFAULT: u64 = 900;

/// The media types of `/` and the help pages. The default comes first.
const PAGE_TYPES: [&str; 2] = ["text/plain", "text/html"];
const VERSION: &str = concat!("{\"version\":\"", env!("KEVA_VERSION"), "\"}\n");
const OPENAPI: &str = include_str!("openapi.json");

impl Action {
    /// Whether the response is public. It is served under any host name, for health checks.
    fn is_public(&self) -> bool {
        matches!(self, Action::Answer(_) | Action::Submit { render: Render::Ready { verbose: false }, .. })
    }

    /// The maximum size of the body in bytes, given the maximum size of a value. `None`: the body is ignored.
    #[must_use]
    pub fn body_bytes_max(&self, value_bytes_max: usize) -> Option<usize> {
        let Action::Submit { request: Request::Write(write), render, .. } = self else { return None };
        if let Render::Write { wanted: Some(wanted), .. } = render
            && let Precondition::Terraform(wanted) = &**wanted
        {
            return Some(terraform::body_bytes_max(wanted, value_bytes_max));
        }
        match write.command {
            Command::Put { .. } | Command::Append { .. } => Some(value_bytes_max),
            Command::Transaction(_) => Some(value_bytes_max.max(TRANSACTION_BODY_BYTES_MIN)),
            Command::Token(_) => Some(TOKEN_BODY_BYTES_MAX),
            _ => None,
        }
    }

    /// Completes the action with the request's body.
    ///
    /// # Errors
    /// The body is invalid. The request had no effect.
    pub fn set_body(&mut self, body: Vec<u8>, value_bytes_max: usize) -> Result<(), Problem> {
        let Action::Submit { request: Request::Write(write), render, .. } = self else { return Ok(()) };
        if let Render::Write { wanted: Some(wanted), .. } = render
            && let Precondition::Terraform(wanted) = &mut **wanted
        {
            return terraform::set_body(wanted, write, body);
        }
        match &mut write.command {
            Command::Put { value, content_type, .. } => {
                refuse_form(content_type.as_deref(), &body)?;
                *value = body;
            }
            Command::Append { value, bytes_max, content_type, .. } => {
                refuse_form(content_type.as_deref(), &body)?;
                (*value, *bytes_max) = (body, value_bytes_max as u64);
            }
            command @ Command::Transaction(_) => {
                let Render::Write { wanted, .. } = render else { unreachable!("a transaction is a write") };
                match wanted.as_deref_mut() {
                    Some(Precondition::Patroni(wanted)) => {
                        patroni::set_body(wanted, command, &body, value_bytes_max)?;
                    }
                    _ => (*command, *render) = transaction::parse(&body, value_bytes_max)?,
                }
            }
            Command::Token(change) => tokens::set_body(change, &body)?,
            _ => {}
        }
        Ok(())
    }

    /// Whether the request means different things, depending on which keys exist: see [`Action::resolve`].
    #[must_use]
    pub fn depends_on_keys(&self) -> bool {
        let Action::Submit { render: Render::Write { wanted: Some(wanted), .. }, .. } = self else {
            return false;
        };
        matches!(&**wanted, Precondition::Terraform(wanted) if terraform::is_ambiguous(wanted))
    }

    /// Decides what such a request means. `store` must have passed a read barrier since the request arrived.
    pub fn resolve(&mut self, store: &Store) {
        if let Action::Submit { request: Request::Write(write), render, .. } = self
            && let Render::Write { wanted: Some(wanted), .. } = render
            && let Precondition::Terraform(wanted) = &mut **wanted
        {
            terraform::resolve(wanted, write, store);
        }
    }
}

/// Parses a request and checks that the client may make it. `length` tells whether it has a body.
///
/// # Errors
/// The host name or path is unknown, the request is malformed, or a right is missing. The request had no effect, and
/// the connection can be reused after the body is skipped.
pub fn route(
    head: &RequestHead<'_, '_>,
    length: BodyLength,
    hosts: &HostNames,
    grant: &Grant,
) -> Result<Action, Problem> {
    let action = find(head, length, hosts, grant);
    // A page of another web site cannot make a browser send a token, so a request with one is safe from DNS rebinding.
    if !grant.has_token() && !action.as_ref().is_ok_and(Action::is_public) {
        hosts.check(head)?;
    }
    let mut action = action?;
    if let Some(location) = https_location(head, hosts, grant, &action) {
        let response = Response::empty(Status::TEMPORARY_REDIRECT);
        return Ok(Action::Answer(Response { location: Some(location), is_negotiated: true, ..response }));
    }
    grant.check(&action)?;
    grant.scope_idempotency_key(&mut action);
    grant.pass_rights_to_page(&mut action);
    Ok(action)
}

/// The function for all error responses to this request, if its client needs them in another form. Errors arise in many
/// places, even before the request is routed, so the connection applies it.
#[must_use]
pub fn rewording(head: &RequestHead<'_, '_>) -> Option<Reword> {
    match head.target {
        target if target.starts_with("/v2/") => Some(patroni::reword),
        target if target.starts_with("/v1/terraform/") && matches!(head.method, "POST" | "PUT") => {
            Some(terraform::reword)
        }
        _ => None,
    }
}

/// The `https://` URL to redirect to, if a browser uses plaintext for a page that needs a token. Over HTTPS, the
/// browser can safely prompt for the token. Help needs no token, but users copy its commands into shells, and a
/// plaintext page can be changed in transit. So help is redirected too, unless anonymous clients have rights.
fn https_location(
    head: &RequestHead<'_, '_>,
    hosts: &HostNames,
    grant: &Grant,
    action: &Action,
) -> Option<String> {
    let own = grant.https_address()?;
    let is_page = matches!(head.method, "GET" | "HEAD") && prefers_html(head);
    let is_help = head.target.starts_with("/help");
    let allowed = if is_help { grant.check_known() } else { grant.check(action) };
    if is_page && allowed.is_err() { hosts.https_location(head, own) } else { None }
}

fn prefers_html(head: &RequestHead<'_, '_>) -> bool {
    preferred(head, &PAGE_TYPES) == 1
}

fn find(
    head: &RequestHead<'_, '_>,
    length: BodyLength,
    hosts: &HostNames,
    grant: &Grant,
) -> Result<Action, Problem> {
    if head.target == "*" && head.method == "OPTIONS" || head.method == "CONNECT" {
        return Err(method_not_allowed(head.method, key::ALLOW));
    }
    hosts.refuse_cross_site(head)?;
    let Target { path, query } = Target::parse(head.target)?;
    // A read without parameters of its own. `timeout` is accepted on every path.
    let read = |allow, action| {
        check_method(head, allow)?;
        Query::parse(query, "timeout")?.timeout_ms().map(|_| action)
    };
    let answer = |content_type, text: &str| Response::new(Status::OK, content_type, text);
    match path {
        "/v1/storage/keys" => listing::route(head, query),
        "/v1/storage/txn" => transaction::route(head, query, length),
        "/v1/snapshot" => backup::route(head, query),
        "/v1/access" => tokens::route_list(head, query),
        "/v1/cluster/leader" if head.method == "POST" => transfer_leader(query),
        "/v1/cluster/leader" => read("GET, HEAD, POST", Action::Describe(StatusPage::Leader)),
        "/v1/cluster" => read(ALLOW_READ, Action::Describe(StatusPage::Cluster)),
        "/v1/version" => read(ALLOW_READ, Action::Answer(answer(JSON, VERSION))),
        "/v1/openapi.json" => read(ALLOW_READ, Action::Answer(answer(JSON, OPENAPI))),
        "/livez" => read(ALLOW_READ, Action::Answer(answer(TEXT, "ok\n"))),
        "/readyz" => ready(head, query),
        "/metrics" => read(ALLOW_READ, Action::Describe(StatusPage::Metrics)),
        "/" if prefers_html(head) => {
            let page = StatusPage::Html { rights: Rights::default(), is_anonymous: true };
            read(ALLOW_READ, Action::Describe(page))
        }
        "/" => read(ALLOW_READ, Action::Answer(status_page::text(status_page::ROOT))),
        "/help" => read(ALLOW_READ, Action::Answer(status_page::help_index(prefers_html(head)))),
        _ if let Some(topic) = path.strip_prefix("/help/") => {
            let page = status_page::help_topic(topic, prefers_html(head)).ok_or_else(|| not_found(path))?;
            read(ALLOW_READ, Action::Answer(page))
        }
        _ if let Some(name) = path.strip_prefix("/v1/cluster/members/") => remove(head, name, query),
        _ if let Some(key) = path.strip_prefix("/v1/storage/key/") => key::route(head, key, query, length),
        _ if let Some(name) = path.strip_prefix("/v1/access/") => {
            tokens::route_change(head, name, query, length)
        }
        _ if let Some(name) = path.strip_prefix("/v1/terraform/") => {
            terraform::route(head, name, query, length, grant)
        }
        _ if let Some(path) = path.strip_prefix("/v2/") => patroni::route(head, path, query, length),
        _ if path == "/version" || path.starts_with("/v3") => Err(patroni::no_version_3(not_found(path))),
        _ => Err(not_found(path)),
    }
}

fn ready(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    check_method(head, ALLOW_READ)?;
    let query = Query::parse(query, "timeout, verbose")?;
    let timeout_ms = query.timeout_ms()?.or(Some(READY_TIMEOUT_MS_DEFAULT));
    let render = Render::Ready { verbose: query.flag("verbose")? };
    Ok(Action::Submit { request: Request::Barrier, timeout_ms, render })
}

fn transfer_leader(query: &str) -> Result<Action, Problem> {
    let query = Query::parse(query, "timeout, to")?;
    let to = query.get("to").filter(|to| !to.is_empty()).map(String::from);
    Ok(Action::TransferLeader { to, timeout_ms: query.timeout_ms()? })
}

/// As for keys, clients that cannot send `DELETE` can use `POST ...?delete`.
fn remove(head: &RequestHead<'_, '_>, name: &str, query: &str) -> Result<Action, Problem> {
    let is_post = head.method == "POST";
    check_method(head, "DELETE, POST")?;
    let query = Query::parse(query, if is_post { "delete, timeout" } else { "timeout" })?;
    if is_post && !query.flag("delete")? {
        return Err(bad_parameter("POST to a member needs ?delete, which removes the member"));
    }
    let name = name.to_owned();
    let request = Request::Remove { name: name.clone() };
    Ok(Action::Submit { request, timeout_ms: query.timeout_ms()?, render: Render::Remove { name } })
}

fn not_found(path: &str) -> Problem {
    let detail = format!("there is nothing at {}; GET / lists all paths", shortened(path));
    Problem::new(Status::NOT_FOUND, "no-such-path", detail)
}
