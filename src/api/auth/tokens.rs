//! `/v1/access`: lists and changes the tokens that the cluster stores.

use serde::{Deserialize, Serialize};

use crate::api::action::{Action, Render};
use crate::api::auth::access::{Access, KnownToken, Source};
use crate::api::request::condition::refuse_conditions;
use crate::api::request::headers::{ALLOW_READ, check_body, check_method, idempotency_key};
use crate::api::request::query::Query;
use crate::config::{ROOT, Rights, check_identity};
use crate::http::framing::BodyLength;
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::{JSON, Response};
use crate::http::status::Status;
use crate::kv::command::{Command, Write};
use crate::replica::io::{Request, StoredToken, TokenChange, Tokens};
use crate::secrets::TokenHash;

/// The body of `PUT`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BodyJson {
    sha256: String,
    #[serde(default)]
    read: Vec<String>,
    #[serde(default)]
    write: Vec<String>,
}

/// An element of the list.
#[derive(Serialize)]
struct TokenJson<'a> {
    name: &'a str,
    read: &'a [String],
    write: &'a [String],
    sha256: String,
    source: &'static str,
}

/// Parses a request for the list.
pub(crate) fn route_list(head: &RequestHead<'_, '_>, query: &str) -> Result<Action, Problem> {
    check_method(head, ALLOW_READ)?;
    let timeout_ms = Query::parse(query, "timeout")?.timeout_ms()?;
    Ok(Action::Submit { request: Request::Barrier, timeout_ms, render: Render::Tokens })
}

/// Parses the head of a request that changes the token `name`. Its hash and rights are in the body: see [`set_body`].
pub(crate) fn route_change(
    head: &RequestHead<'_, '_>,
    name: &str,
    query: &str,
    length: BodyLength,
) -> Result<Action, Problem> {
    check_method(head, "PUT, DELETE")?;
    let is_put = head.method == "PUT";
    let query = Query::parse(query, if is_put { "replace, timeout" } else { "timeout" })?;
    refuse_conditions(head, "a token has no revision")?;
    check_identity(name)
        .map_err(|problem| bad_token(format!("the name of the token is invalid: {problem}")))?;
    let name = name.to_owned();
    let change = if is_put {
        check_body(
            head,
            length,
            "the hash and the rights of a token are sent as JSON in the request's body",
        )?;
        let token = StoredToken { name, sha256: [0; 32], read: Vec::new(), write: Vec::new() };
        TokenChange::Put { token, replace: query.flag("replace")? }
    } else {
        TokenChange::Remove { name }
    };
    let write = Write { command: Command::Token(Box::new(change)), idempotency_key: idempotency_key(head)? };
    let render = Render::Write { is_put: false, wanted: None };
    Ok(Action::Submit { request: Request::Write(write), timeout_ms: query.timeout_ms()?, render })
}

/// Completes a change with the request's body, and checks it.
pub(crate) fn set_body(change: &mut TokenChange, body: &[u8]) -> Result<(), Problem> {
    match change {
        TokenChange::Put { token, replace } => {
            let BodyJson { sha256, read, write } = serde_json::from_slice(body).map_err(|error| {
                bad_token(format!(
                    r#"the body must be like {{"sha256":"...","read":["app/"],"write":[]}}: {error}"#
                ))
            })?;
            let hash =
                TokenHash::parse(&sha256).ok_or_else(|| bad_token("sha256 must be 64 hexadecimal digits"))?;
            (token.sha256, token.read, token.write) = (hash.0, read, write);
            if token.name == ROOT && !*replace {
                return Err(exists(
                    "the token root always exists; to replace it, add --replace (?replace)".into(),
                ));
            }
        }
        TokenChange::Remove { name } if name == ROOT => {
            return Err(not_removable("the token root cannot be removed; replace it instead".into()));
        }
        TokenChange::Remove { .. } => {}
    }
    Command::Token(Box::new(change.clone())).check().map_err(|error| bad_token(error.to_string()))
}

/// Checks a change against the tokens that this node has from keva.toml and the secret.
///
/// # Errors
/// The name or the hash belongs to one of these.
pub fn check_token_change(access: &Access, stored: &Tokens, change: &TokenChange) -> Result<(), Problem> {
    for (own_name, KnownToken { hash, source, .. }) in access.local().into_iter().flatten() {
        let has_name = |name: &str| *source == Source::File && name == own_name;
        match change {
            TokenChange::Put { token, .. } if has_name(&token.name) => {
                return Err(exists(format!(
                    "keva.toml has a token {own_name}; choose another name, or delete its [[token]] table and restart the nodes"
                )));
            }
            TokenChange::Put { token, .. } if token.sha256 == hash.0 => {
                return Err(exists(format!("this is the token {own_name} already; create a new token")));
            }
            TokenChange::Remove { name } if has_name(name) && stored.get(name).is_none() => {
                return Err(not_removable(format!(
                    "the token {name} is in keva.toml; delete its [[token]] table on every node, and restart the nodes"
                )));
            }
            _ => {}
        }
    }
    Ok(())
}

/// All tokens that this node accepts, except those that prove possession of the secret.
#[must_use]
pub fn render_tokens(access: &Access, stored: &Tokens) -> Response {
    let all = Rights::all();
    let mut tokens = Vec::new();
    for (_, StoredToken { name, sha256, read, write }) in stored.iter() {
        let write = if name == ROOT { &all.write } else { write };
        tokens.push(TokenJson {
            name,
            read,
            write,
            sha256: TokenHash(*sha256).to_string(),
            source: "cluster",
        });
    }
    let of = |source| access.local().into_iter().flatten().filter(move |(_, token)| token.source == source);
    // While the secret is being rotated, clients use the last one.
    let root = of(Source::DerivedRoot).last().filter(|_| stored.get(ROOT).is_none());
    for (name, KnownToken { hash, rights: Rights { read, write }, .. }) in of(Source::File).chain(root) {
        let source = if name == ROOT { "secret" } else { "keva.toml" };
        tokens.push(TokenJson { name, read, write, sha256: hash.to_string(), source });
    }
    tokens.sort_by_key(|token| token.name);
    let tokens = serde_json::to_string(&tokens).expect("the list is valid JSON");
    Response::new(Status::OK, JSON, format!("{{\"tokens\":{tokens}}}\n"))
}

fn bad_token(detail: impl Into<String>) -> Problem {
    Problem::bad_request("bad-token", detail.into())
}

fn exists(detail: String) -> Problem {
    Problem::new(Status::CONFLICT, "token-exists", detail)
}

fn not_removable(detail: String) -> Problem {
    Problem::new(Status::CONFLICT, "token-not-removable", detail)
}
