//! From the head of a request to what it asks for: the table of all paths.

use crate::api::access::Grant;
use crate::api::action::{Action, Render, StatusPage};
use crate::api::headers::{ALLOW_READ, check_method, method_not_allowed, preferred, refuse_form};
use crate::api::hosts::HostNames;
use crate::api::query::{Query, bad_parameter, shortened};
use crate::api::status_page::ROOT;
use crate::api::target::Target;
use crate::api::{backup, key, listing, transaction};
use crate::config::Rights;
use crate::help;
use crate::http::framing::BodyLength;
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::{JSON, Response, TEXT};
use crate::http::status::Status;
use crate::kv::command::Command;
use crate::limits::{READY_TIMEOUT_MS_DEFAULT, TRANSACTION_BODY_BYTES_MIN};
use crate::replica::io::Request;

/// The forms of the first page, the one for shells first.
const ROOT_FORMS: [&str; 2] = ["text/plain", "text/html"];
const VERSION: &str = concat!("{\"version\":\"", env!("KEVA_VERSION"), "\"}\n");
const OPENAPI: &str = include_str!("openapi.json");

impl Action {
    /// Whether the answer tells nothing that a stranger may not know: probes need not know the node's names.
    fn is_for_everybody(&self) -> bool {
        matches!(self, Action::Answer(_) | Action::Submit { render: Render::Ready { verbose: false }, .. })
    }

    /// Longest body, in bytes, where values have at most `value_bytes_max`. `None`: the body means nothing.
    #[must_use]
    pub fn body_bytes_max(&self, value_bytes_max: usize) -> Option<usize> {
        let Action::Submit { request: Request::Write(write), .. } = self else { return None };
        match write.command {
            Command::Put { .. } | Command::Append { .. } => Some(value_bytes_max),
            Command::Transaction(_) => Some(value_bytes_max.max(TRANSACTION_BODY_BYTES_MIN)),
            _ => None,
        }
    }

    /// The body is there.
    ///
    /// # Errors
    /// It is not what it is to be. Nothing was done.
    pub fn set_body(&mut self, body: Vec<u8>, value_bytes_max: usize) -> Result<(), Problem> {
        let Action::Submit { request: Request::Write(write), render, .. } = self else { return Ok(()) };
        match &mut write.command {
            Command::Put { value, content_type, .. } => {
                refuse_form(content_type.as_deref(), &body)?;
                *value = body;
            }
            Command::Append { value, bytes_max, content_type, .. } => {
                refuse_form(content_type.as_deref(), &body)?;
                (*value, *bytes_max) = (body, value_bytes_max as u64);
            }
            Command::Transaction(_) => {
                (write.command, *render) = transaction::parse(&body, value_bytes_max)?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Finds out what a request asks for, and whether whoever sends it may do that. `length` tells whether it has a body.
///
/// # Errors
/// It was sent to somebody else, asks for nothing that there is, in a wrong way, or without the right to it. Nothing was
/// done, and the connection is usable once the body is out of the way.
pub fn route(
    head: &RequestHead<'_, '_>,
    length: BodyLength,
    hosts: &HostNames,
    grant: &Grant,
) -> Result<Action, Problem> {
    let action = find(head, length, hosts);
    // No page can make a browser show a token.
    if !grant.has_token() && !action.as_ref().is_ok_and(Action::is_for_everybody) {
        hosts.check(head)?;
    }
    let mut action = action?;
    if let Some(location) = https_location(head, hosts, grant, &action) {
        let response = Response::empty(Status::TEMPORARY_REDIRECT);
        return Ok(Action::Answer(Response { location: Some(location), is_negotiated: true, ..response }));
    }
    grant.check(&action)?;
    grant.separate(&mut action);
    grant.introduce(&mut action);
    Ok(action)
}

/// Where a browser is sent that asks in plaintext for a page that needs a token: there it may ask its user for one. Help
/// needs none, but its commands are copied into shells, so that they must not be changed on the way either; where clients
/// without a token have rights, plaintext is good enough for help, too.
fn https_location(
    head: &RequestHead<'_, '_>,
    hosts: &HostNames,
    grant: &Grant,
    action: &Action,
) -> Option<String> {
    let own = grant.https_address()?;
    let is_page = matches!(head.method, "GET" | "HEAD") && preferred(head, &ROOT_FORMS) == 1;
    let is_help = head.target.starts_with("/help");
    let allowed = if is_help { grant.check_known() } else { grant.check(action) };
    if is_page && allowed.is_err() { hosts.https_location(head, own) } else { None }
}

fn find(head: &RequestHead<'_, '_>, length: BodyLength, hosts: &HostNames) -> Result<Action, Problem> {
    if head.target == "*" && head.method == "OPTIONS" || head.method == "CONNECT" {
        return Err(method_not_allowed(head.method, key::ALLOW));
    }
    hosts.refuse_cross_site(head)?;
    let Target { path, query } = Target::parse(head.target)?;
    // What is read without parameters. A timeout is understood wherever one asks for an answer.
    let read = |allow, action| {
        check_method(head, allow)?;
        Query::parse(query, "timeout")?.timeout_ms().map(|_| action)
    };
    let answer = |content_type, text: &str| Response::new(Status::OK, content_type, text);
    match path {
        "/v1/storage/keys" => listing::route(head, query),
        "/v1/storage/txn" => transaction::route(head, query, length),
        "/v1/snapshot" => backup::route(head, query),
        "/v1/cluster/leader" if head.method == "POST" => transfer_leader(query),
        "/v1/cluster/leader" => read("GET, HEAD, POST", Action::Describe(StatusPage::Leader)),
        "/v1/cluster" => read(ALLOW_READ, Action::Describe(StatusPage::Cluster)),
        "/v1/version" => read(ALLOW_READ, Action::Answer(answer(JSON, VERSION))),
        "/v1/openapi.json" => read(ALLOW_READ, Action::Answer(answer(JSON, OPENAPI))),
        "/livez" => read(ALLOW_READ, Action::Answer(answer(TEXT, "ok\n"))),
        "/readyz" => ready(head, query),
        "/metrics" => read(ALLOW_READ, Action::Describe(StatusPage::Metrics)),
        "/" if preferred(head, &ROOT_FORMS) == 1 => {
            let page = StatusPage::Html { rights: Rights::default(), is_anonymous: true };
            read(ALLOW_READ, Action::Describe(page))
        }
        "/" => read(ALLOW_READ, Action::Answer(Response { is_negotiated: true, ..answer(TEXT, ROOT) })),
        "/help" => read(
            ALLOW_READ,
            Action::Answer(answer(TEXT, &format!("{ROOT}\nTexts at /help/TOPIC:\n\n{}", help::list()))),
        ),
        _ if let Some(topic) = path.strip_prefix("/help/") => {
            let text = help::text(topic).ok_or_else(|| not_found(path))?;
            read(ALLOW_READ, Action::Answer(answer(TEXT, text)))
        }
        _ if let Some(name) = path.strip_prefix("/v1/cluster/members/") => remove(head, name, query),
        _ if let Some(key) = path.strip_prefix("/v1/storage/key/") => key::route(head, key, query, length),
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

/// Like for keys, `POST ...?delete` does the same for clients that know no `DELETE`.
fn remove(head: &RequestHead<'_, '_>, name: &str, query: &str) -> Result<Action, Problem> {
    let is_post = head.method == "POST";
    check_method(head, "DELETE, POST")?;
    let query = Query::parse(query, if is_post { "delete, timeout" } else { "timeout" })?;
    if is_post && !query.flag("delete")? {
        return Err(bad_parameter("POST to a member removes it, and only with ?delete"));
    }
    let name = name.to_owned();
    let request = Request::Remove { name: name.clone() };
    Ok(Action::Submit { request, timeout_ms: query.timeout_ms()?, render: Render::Remove { name } })
}

fn not_found(path: &str) -> Problem {
    let detail = format!("there is nothing at {}; GET / lists what there is", shortened(path));
    Problem::new(Status::NOT_FOUND, "no-such-path", detail)
}
