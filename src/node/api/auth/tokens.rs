//! `/v1/access`: lists and changes the tokens that the cluster stores, and reports their usage.

use serde::{Deserialize, Serialize};

use crate::common::config::check::check_token_name;
use crate::common::config::{ROOT, Rights};
use crate::common::content_type::JSON;
use crate::common::limits::{TOKEN_PREFIX_BYTES_MAX, TOKENS_TRUSTED_MS};
use crate::common::secrets::TokenHash;
use crate::common::token_usage::{LimitStatus, UsageReport};
use crate::common::util::time_text::time_text;
use crate::node::api::action::{Action, Routed, Subject, Submission};
use crate::node::api::auth::access::Access;
use crate::node::api::auth::access_file::FileResponder;
use crate::node::api::auth::client_rights::{KnownToken, TokenOrigin};
use crate::node::api::auth::limits::{LimitField, parse_limits};
use crate::node::api::keys::write::WriteResponder;
use crate::node::api::request::HttpRequest;
use crate::node::api::request::condition::refuse_conditions;
use crate::node::api::request::headers::{ALLOW_READ, check_body, check_method, idempotency_key};
use crate::node::api::request::query::{Query, bad_parameter};
use crate::node::api::request::target::percent_decode;
use crate::node::api::responder::{Answer, NodeState, Responder};
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::http::status::Status;
use crate::node::kv::command::{Command, Write};
use crate::node::replica::io::{
    LimitsChange, Reply, Request, Store, StoredRights, StoredToken, TokenChange, Tokens,
};

/// Longest body of a request that stores a token, in bytes. The longest rights fit even if JSON escapes every
/// byte.
pub(crate) const TOKEN_BODY_BYTES_MAX: usize = 8 * TOKEN_PREFIX_BYTES_MAX;
/// Longest body with `?rights`, in bytes. It may have both the new and the expected rights.
const RIGHTS_BODY_BYTES_MAX: usize = 2 * TOKEN_BODY_BYTES_MAX;

/// The body of `PUT`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BodyJson {
    /// The hash of the token. `None` with `?rights` and `?limits`, which keep the token.
    sha256: Option<String>,
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
    #[serde(default)]
    quota: LimitField,
    #[serde(default)]
    ttl: LimitField,
    /// With `?rights`: the `read` that the token must have now.
    if_read: Option<Vec<String>>,
    /// With `?rights`: the `write` that the token must have now.
    if_write: Option<Vec<String>>,
}

/// One token in the response to `GET /v1/access`.
#[derive(Serialize)]
struct TokenJson<'a> {
    name: &'a str,
    read: &'a [String],
    write: &'a [String],
    sha256: String,
    source: &'static str,
    #[serde(flatten)]
    limits: LimitStatus,
}

impl BodyJson {
    /// The rights, if the body names any. The two lists replace the old rights together.
    fn rights(&self) -> Option<StoredRights> {
        if self.read.is_none() && self.write.is_none() {
            return None;
        }
        Some(StoredRights {
            read: self.read.clone().unwrap_or_default(),
            write: self.write.clone().unwrap_or_default(),
        })
    }

    fn has_conditions(&self) -> bool {
        self.if_read.is_some() || self.if_write.is_some()
    }

    fn limits(&self, name: &str) -> Result<LimitsChange, Problem> {
        let limits = parse_limits(&self.quota, &self.ttl).map_err(bad_token)?;
        if name == ROOT && !limits.is_empty() {
            return Err(bad_token("root has neither a quota nor an end"));
        }
        Ok(limits)
    }
}

/// Parses a request for the list, for an access file, or for the usage of the tokens.
pub(crate) fn route_list(request: &HttpRequest<'_>, query: &str) -> Result<Action, Problem> {
    check_method(request.head, ALLOW_READ)?;
    let query = Query::parse(query, &["file", "timeout", "usage"])?;
    let timeout_ms = query.timeout_ms()?;
    let is_file = query.flag("file")?;
    let is_usage = query.flag("usage")?;
    if is_file && is_usage {
        return Err(bad_parameter("file and usage cannot be combined"));
    }

    let submission = if is_file {
        Submission::once(Request::Barrier, timeout_ms, FileResponder::new(request))
    } else if is_usage {
        let barrier_ms = timeout_ms.unwrap_or(TOKENS_TRUSTED_MS).min(TOKENS_TRUSTED_MS);
        Submission::once(Request::Barrier, Some(barrier_ms), UsageResponder)
    } else {
        Submission::once(Request::Barrier, timeout_ms, ListResponder)
    };
    Ok(Submission { subject: Subject::Tokens, ..submission }.into())
}

/// Reports the counts of this node for each token. They are the node's own, so it answers even if its read barrier
/// fails, as it does for the status.
#[derive(Debug)]
struct UsageResponder;

impl Responder for UsageResponder {
    fn respond(&self, _reply: Reply, node: &dyn NodeState) -> Answer {
        let view = node.view();
        let uptime = view.responses.time.get();
        let report = UsageReport {
            node: view.own_identity().to_owned(),
            since: time_text(view.second.saturating_sub(uptime.as_secs())),
            counted_seconds: uptime.as_secs(),
            usage: node.access().usage.rows(uptime),
        };
        let body = serde_json::to_string(&report).expect("the counts are valid JSON") + "\n";
        Ok(Response::new(Status::OK, JSON, body))
    }

    fn fail(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        self.respond(reply, node)
    }
}

#[derive(Debug)]
struct ListResponder;

impl Responder for ListResponder {
    fn respond(&self, _reply: Reply, node: &dyn NodeState) -> Answer {
        Ok(render_tokens(node))
    }
}

/// Parses a request that changes the token `name`.
pub(crate) fn route_change(request: &HttpRequest<'_>, name: &str, query: &str) -> Result<Routed, Problem> {
    let HttpRequest { head, length, client_rights, .. } = *request;
    check_method(head, "PUT, DELETE")?;
    let is_put = head.method == "PUT";
    let known: &[&str] = if is_put { &["limits", "replace", "rights", "timeout"] } else { &["timeout"] };
    let query = Query::parse(query, known)?;
    refuse_conditions(head, "a token has no revision")?;
    let name = percent_decode(name, "the token's name")?.into_owned();
    check_token_name(&name).map_err(bad_token)?;
    if is_put {
        let advice = "the hash and the rights of a token are sent as JSON in the request's body";
        check_body(head, length, advice)?;
    }
    let replace = query.flag("replace")?;
    let is_rights = query.flag("rights")?;
    let is_limits = query.flag("limits")?;
    if replace && is_rights {
        return Err(bad_parameter("replace and rights cannot be combined"));
    }
    if is_limits && (replace || is_rights) {
        return Err(bad_parameter(
            "limits cannot be combined with replace or rights; those take a quota and a ttl too",
        ));
    }
    let idempotency_key = idempotency_key(head)?;
    let timeout_ms = query.timeout_ms()?;
    client_rights.check_administrator()?;

    let body_bytes_max = if is_rights { RIGHTS_BODY_BYTES_MAX } else { TOKEN_BODY_BYTES_MAX };
    Ok(Routed::needs_body(body_bytes_max, move |body| {
        let mut responder = ChangeResponder { keeps_rights: false };
        let change = if is_rights {
            parse_rights(name, parse_body(&body)?)?
        } else if is_limits {
            parse_limits_only(name, &parse_body(&body)?)?
        } else if is_put {
            let body = parse_body(&body)?;
            responder.keeps_rights = body.rights().is_none();
            parse_put(name, replace, &body)?
        } else {
            removal(name)?
        };
        let command = Command::Token(Box::new(change));
        command.check().map_err(|error| bad_token(error.to_string()))?;
        let write = Write::new(command, idempotency_key);
        Ok(Action::once(Request::Write(write), timeout_ms, responder))
    }))
}

fn parse_body(body: &[u8]) -> Result<BodyJson, Problem> {
    serde_json::from_slice(body).map_err(|error| {
        bad_token(format!(r#"the body must be like {{"sha256":"...","read":["app/"],"write":[]}}: {error}"#))
    })
}

fn parse_rights(name: String, body: BodyJson) -> Result<TokenChange, Problem> {
    if body.sha256.is_some() {
        return Err(bad_token("with ?rights, the body must have no sha256"));
    }
    if name == ROOT {
        return Err(bad_token("root always has all rights"));
    }

    let limits = body.limits(&name)?;
    if !limits.is_empty() {
        if body.has_conditions() {
            return Err(bad_token(
                "if_read and if_write cannot be combined with quota or ttl; set those with ?limits",
            ));
        }
        return Ok(TokenChange::SetLimits { name, rights: body.rights(), limits });
    }
    let new = body.rights().unwrap_or_default();
    match (body.if_read, body.if_write) {
        (None, None) => Ok(TokenChange::SetRights { name, read: new.read, write: new.write }),
        (Some(read), Some(write)) => {
            Ok(TokenChange::SwapRights { name, expected: StoredRights { read, write }, new })
        }
        _ => Err(bad_token("the body must have both if_read and if_write, or neither")),
    }
}

fn parse_limits_only(name: String, body: &BodyJson) -> Result<TokenChange, Problem> {
    let limits = body.limits(&name)?;
    if limits.is_empty() || body.sha256.is_some() || body.rights().is_some() || body.has_conditions() {
        return Err(bad_token(
            r#"with ?limits, the body has only quota, ttl or both, like {"quota":"20MiB","ttl":"90d"}"#,
        ));
    }
    Ok(TokenChange::SetLimits { name, rights: None, limits })
}

fn parse_put(name: String, replace: bool, body: &BodyJson) -> Result<TokenChange, Problem> {
    if body.has_conditions() {
        return Err(bad_token("if_read and if_write need ?rights"));
    }
    let hash = body.sha256.as_deref().and_then(TokenHash::parse);
    let hash = hash.ok_or_else(|| bad_token("sha256 must be 64 hexadecimal digits"))?;
    if name == ROOT && !replace {
        return Err(exists("the token root always exists; to replace it, add --replace (?replace)".into()));
    }
    let limits = body.limits(&name)?;
    let StoredRights { read, write } = body.rights().unwrap_or_default();
    Ok(TokenChange::put(StoredToken { name, sha256: hash.0, read, write }, replace, limits))
}

fn removal(name: String) -> Result<TokenChange, Problem> {
    if name == ROOT {
        return Err(not_removable("the token root cannot be removed; replace it instead".into()));
    }
    Ok(TokenChange::Remove { name })
}

#[derive(Debug)]
struct ChangeResponder {
    /// The request names no rights, so a token with its name keeps those that it has.
    keeps_rights: bool,
}

impl Responder for ChangeResponder {
    fn respond(&self, reply: Reply, node: &dyn NodeState) -> Answer {
        WriteResponder::default().respond(reply, node)
    }

    /// Always true: a token change is checked against this node's tokens, so they must be up to date.
    fn depends_on_state(&self, _node: &dyn NodeState) -> bool {
        true
    }

    fn resolve(
        &mut self,
        request: &mut Request,
        _store: &Store,
        node: &dyn NodeState,
    ) -> Result<(), Problem> {
        let Request::Write(Write { command: Command::Token(change), .. }) = request else {
            unreachable!("{request:?} changes no token");
        };
        if self.keeps_rights
            && let TokenChange::Put { token, .. } | TokenChange::PutWithLimits { token, .. } = &mut **change
            && let Some(old) = node.tokens().get(&token.name)
        {
            *token = StoredToken { sha256: token.sha256, ..old.clone() };
        }
        check_token_change(node.access(), node.tokens(), change)
    }
}

/// Checks a change against the tokens that this node has from keva.toml and the secret.
///
/// # Errors
/// The name or the hash belongs to one of these.
pub(crate) fn check_token_change(
    access: &Access,
    stored: &Tokens,
    change: &TokenChange,
) -> Result<(), Problem> {
    for (local_name, KnownToken { hash, source, .. }) in access.local_tokens() {
        let has_name = |name: &str| *source == TokenOrigin::File && name == local_name;
        match change {
            TokenChange::Remove { name } if has_name(name) && stored.get(name).is_none() => {
                return Err(not_removable(format!(
                    "the token {name} is in keva.toml; delete its [[token]] table on every node, and restart \
                     the nodes"
                )));
            }
            TokenChange::Remove { .. } => {}
            _ if has_name(change.name()) => {
                return Err(exists(format!(
                    "keva.toml has a token {local_name}; choose another name, or delete its [[token]] table \
                     and restart the nodes"
                )));
            }
            TokenChange::Put { token, .. } | TokenChange::PutWithLimits { token, .. }
                if token.sha256 == hash.0 =>
            {
                return Err(exists(format!("this is the token {local_name} already; create a new token")));
            }
            _ => {}
        }
    }
    Ok(())
}

/// All tokens that this node accepts, except those that prove possession of the secret.
#[must_use]
fn render_tokens(node: &dyn NodeState) -> Response {
    let access = node.access();
    let stored = node.tokens();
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
            limits: node.token_limits(name),
        });
    }

    let local_from = |source| access.local_tokens().filter(move |(_, token)| token.source == source);
    let mut local: Vec<_> = local_from(TokenOrigin::File).collect();
    // While the secret is being rotated, clients use the last one.
    if stored.get(ROOT).is_none()
        && let Some(root) = local_from(TokenOrigin::DerivedRoot).last()
    {
        local.push(root);
    }
    for (name, KnownToken { hash, rights: Rights { read, write }, .. }) in local {
        let source = if name == ROOT { "secret" } else { "keva.toml" };
        tokens.push(TokenJson {
            name,
            read,
            write,
            sha256: hash.to_string(),
            source,
            limits: LimitStatus::default(),
        });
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
