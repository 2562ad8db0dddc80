//! The routing table: turns the head of a request into an [`Action`], and checks the client's rights.

use std::borrow::Cow;

use crate::node::api::action::{Action, BodyReader, Routed};
use crate::node::api::auth::client_rights::ClientRights;
use crate::node::api::auth::{tokens, whoami};
use crate::node::api::integrations;
use crate::node::api::keys::{backup, history, key, listing, transaction};
use crate::node::api::request::HttpRequest;
use crate::node::api::request::headers::method_not_allowed;
use crate::node::api::request::hosts::HostNames;
use crate::node::api::request::target::{Target, no_such_path};
use crate::node::api::responder::ErrorForm;
use crate::node::api::status::routes::{self as status, prefers_html};
use crate::node::api::status::{page, services};
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::http::status::Status;

/// Finds the route for a path, and calls it. A route gets the rest of its path and the query still percent-encoded.
fn find(request: &HttpRequest<'_>, target: Target<'_>) -> Result<Routed, Problem> {
    let Target { path, query } = target;
    let head = request.head;
    let action = match path {
        _ if let Some(key) = path.strip_prefix("/v1/storage/key/") => return key::route(request, key, query),
        "/v1/storage/keys" => listing::route(request, query),
        "/v1/storage/txn" => return transaction::route(request, query),
        "/v1/snapshot" => backup::route(head, query),
        "/v1/access" => tokens::route_list(request, query),
        _ if let Some(name) = path.strip_prefix("/v1/access/") => {
            return tokens::route_change(request, name, query);
        }
        "/v1/whoami" => whoami::route(request, query),
        "/v1/cluster" => status::cluster(head, query),
        "/v1/cluster/upgrade" => status::upgrade(head, query),
        "/v1/cluster/history" => history::keep(head, query),
        "/v1/cluster/leader" => status::leader(head, query),
        _ if let Some(name) = path.strip_prefix("/v1/cluster/members/") => status::remove(head, name, query),
        "/v1/services" => services::route(request, query),
        "/v1/version" => status::version(head, query),
        "/v1/openapi.json" => status::openapi(head, query),
        "/livez" => status::live(head, query),
        "/readyz" => status::ready(head, query),
        "/metrics" => status::metrics(head, query),
        "/" => status::root(head, query),
        "/help" => status::help_index(head, query),
        _ if let Some(topic) = path.strip_prefix("/help/") => status::help_topic(head, topic, query),
        _ if let Some(route) = integrations::route_for(path) => return route(request, target),
        _ => Err(no_such_path(path)),
    };
    action.map(Routed::Ready)
}

/// Parses the head of a request, and checks that the client may make it.
///
/// # Errors
/// The host name or path is unknown, the request is malformed, or a right is missing. The request had no
/// effect, and the connection can be reused after the body is skipped.
pub(crate) fn route(request: &HttpRequest<'_>, hosts: &HostNames) -> Result<Routed, Problem> {
    let HttpRequest { head, client_rights, .. } = *request;
    let routed = parse_target(head, hosts).and_then(|target| find(request, target));

    // A page of another web site cannot make a browser send a token, so a request with one is safe from DNS
    // rebinding.
    if !client_rights.has_token()
        && let Err(unknown_host) = hosts.check(head)
        && !routed.as_ref().is_ok_and(is_public)
    {
        return Err(unknown_host);
    }

    let routed = routed?;
    match &routed {
        Routed::Ready(action) => {
            if let Some(location) = https_location(head, hosts, client_rights, action) {
                return Ok(redirect(location).into());
            }
            client_rights.check(action)?;
        }
        Routed::NeedsBody(_) => client_rights.check_known()?,
    }
    Ok(routed)
}

/// Completes a request when its body has been read. An invalid body makes it a refusal.
pub(crate) fn complete(routed: Routed, body: Cow<'_, [u8]>) -> Action {
    match routed {
        Routed::Ready(action) => action,
        Routed::NeedsBody(BodyReader { finish, .. }) => {
            finish(body).unwrap_or_else(|problem| Action::answer(Err(problem)))
        }
    }
}

/// How errors are written for this request. `None`: as problem details. The head alone decides, because
/// errors arise even before a request is routed.
#[must_use]
pub(crate) fn error_form(head: &RequestHead<'_, '_>) -> Option<ErrorForm> {
    if head.target == "/" && prefers_html(head) {
        return Some(page::console_error);
    }
    integrations::error_form(head)
}

fn parse_target<'a>(head: &RequestHead<'_, 'a>, hosts: &HostNames) -> Result<Target<'a>, Problem> {
    let is_about_server = head.target == "*" && head.method == "OPTIONS";
    if is_about_server || head.method == "CONNECT" {
        return Err(method_not_allowed(head.method, key::ALLOW));
    }
    hosts.refuse_cross_site(head)?;
    Target::parse(head.target)
}

/// Whether the request needs no right. It is then served under any host name, for health checks.
fn is_public(routed: &Routed) -> bool {
    match routed {
        Routed::Ready(action) => ClientRights::default().check(action).is_ok(),
        Routed::NeedsBody(_) => false,
    }
}

/// The `https://` URL to redirect to, if a browser uses plaintext for a page that needs a token. Over HTTPS,
/// the browser can safely prompt for the token. Help needs no token, but users copy its commands into shells,
/// and a plaintext page can be changed in transit. So help is redirected too, unless anonymous clients have
/// rights.
fn https_location(
    head: &RequestHead<'_, '_>,
    hosts: &HostNames,
    client_rights: &ClientRights,
    action: &Action,
) -> Option<String> {
    let own_address = client_rights.https_address()?;
    let is_page = matches!(head.method, "GET" | "HEAD") && prefers_html(head);
    let is_help = head.target.starts_with("/help");
    let allowed = if is_help { client_rights.check_known() } else { client_rights.check(action) };
    if !is_page || allowed.is_ok() {
        return None;
    }
    hosts.https_location(head, own_address)
}

fn redirect(location: String) -> Action {
    let response = Response::empty(Status::TEMPORARY_REDIRECT);
    Action::answer(Ok(Response { location: Some(location), is_negotiated: true, ..response }))
}
