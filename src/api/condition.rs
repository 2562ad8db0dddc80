//! Conditional requests (RFC 9110, section 13) over revisions, and their twins among the query parameters.

use crate::api::query::{Query, bad_parameter};
use crate::http::head::RequestHead;
use crate::http::problem::Problem;
use crate::http::response::Response;
use crate::http::status::Status;
use crate::kv::command::{Condition, Matcher};
use crate::limits::CONDITION_REVISIONS_MAX;
use crate::raft::types::Index;

/// What to add when `If-Match` lists nothing that could match.
pub(super) const WEAK_TAG_HINT: &str = " (a tag that begins with W/ is weak, as proxies that compress make it, and matches \
                                        nothing here; send the number in quotes without W/)";

/// What Apache adds to the tag of an answer that it compresses. The revision is the same.
const CODING_SUFFIXES: [&[u8]; 2] = [b"-gzip", b"-br"];

/// The names of the headers.
const IF_MATCH: &str = "if-match";
const IF_NONE_MATCH: &str = "if-none-match";

/// The condition of a write: the headers and the parameters `if_rev` and `if_absent`.
///
/// # Errors
/// One of them is malformed, or they contradict one another.
pub(super) fn condition(head: &RequestHead<'_, '_>, query: &Query<'_>) -> Result<Condition, Problem> {
    let if_rev = match query.get("if_rev") {
        None => None,
        Some(text) => Some(Matcher::Revisions(vec![parse_revision(text.as_bytes()).ok_or_else(|| {
            bad_parameter(format!(
                "if_rev must be a revision, a number from 1, not \"{text}\"; for a key that must be absent use if_absent"
            ))
        })?])),
    };
    let if_absent = query.flag("if_absent")?.then_some(Matcher::Any);
    let if_match = merge(head, IF_MATCH, if_rev, "the header If-Match and the parameter if_rev disagree")?;
    let message = "the header If-None-Match and the parameter if_absent disagree";
    let if_none_match = merge(head, IF_NONE_MATCH, if_absent, message)?;
    if if_match.is_some() && if_none_match == Some(Matcher::Any) {
        return Err(contradiction(
            "If-Match (or if_rev) asks for a key that exists and If-None-Match: * (or if_absent) for one that does not: \
             they can never both hold; use one of them",
        ));
    }
    Ok(Condition { if_match, if_none_match })
}

/// The conditions of a read: `If-Match`, and what the reader knows already, `If-None-Match`. Caches take that header
/// off a request whose answer they want to keep, so whoever waits has twins of it: `since` with the revision (0 for
/// none), and `if_absent` for a key that is to go.
///
/// # Errors
/// One of them is malformed, or they disagree.
pub(super) fn read_condition(head: &RequestHead<'_, '_>, query: &Query<'_>) -> Result<Condition, Problem> {
    let if_absent = query.flag("if_absent")?;
    let waits = query.get("wait").is_some();
    // With watch, since says where the stream begins.
    if !waits && (if_absent || query.get("since").is_some()) && query.get("watch").is_none() {
        return Err(bad_parameter("since and if_absent are for who waits; add wait=60s, or watch"));
    }
    let since = if waits { since(query)?.filter(|since| *since > Index(0)) } else { None };
    let twin = match (since, if_absent && waits) {
        (Some(_), true) => {
            return Err(contradiction("since and if_absent exclude one another; use one of them"));
        }
        (Some(since), false) => Some(Matcher::Revisions(vec![since])),
        (None, is_any) => is_any.then_some(Matcher::Any),
    };
    let message = "the header If-None-Match and the parameter since or if_absent disagree";
    let if_none_match = merge(head, IF_NONE_MATCH, twin, message)?;
    Ok(Condition { if_match: matcher(head, IF_MATCH)?, if_none_match })
}

/// The revision in the parameter `since`.
///
/// # Errors
/// It is none.
pub(super) fn since(query: &Query<'_>) -> Result<Option<Index>, Problem> {
    let parse = |text: &str| {
        parse_since(text.as_bytes()).ok_or_else(|| {
            bad_parameter(format!("since must be a revision, or 0 for everything, not \"{text}\""))
        })
    };
    query.get("since").map(parse).transpose()
}

/// A revision, or 0.
pub(super) fn parse_since(text: &[u8]) -> Option<Index> {
    let is_number = !text.is_empty() && text.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(text).ok().filter(|_| is_number)?.parse().ok().map(Index)
}

/// Refuses conditions where they mean nothing: one must not be ignored.
///
/// # Errors
/// There is one.
pub(super) fn refuse_conditions(head: &RequestHead<'_, '_>, advice: &str) -> Result<(), Problem> {
    if [IF_MATCH, IF_NONE_MATCH].into_iter().any(|name| head.values(name).next().is_some()) {
        let detail = format!("If-Match and If-None-Match are about one key; {advice}");
        return Err(Problem::bad_request("bad-condition", detail));
    }
    Ok(())
}

/// What the conditions of a read make of its answer, if they do: RFC 9110, section 13.2.2: `If-Match` first, then
/// `If-None-Match`.
pub(super) fn precluded(condition: &Condition, current: Option<Index>, what: &str) -> Option<Response> {
    let Condition { if_match, if_none_match } = condition;
    if if_match.as_ref().is_some_and(|matcher| !matcher.matches(current)) {
        let lists_none = matches!(if_match, Some(Matcher::Revisions(revisions)) if revisions.is_empty());
        let hint = if lists_none { WEAK_TAG_HINT } else { "" };
        let detail = match current {
            Some(current) => {
                format!("the {what} is at revision {current}, which If-Match does not list{hint}")
            }
            None => format!("the {what} does not exist, so If-Match cannot hold"),
        };
        return Some(Problem::new(Status::PRECONDITION_FAILED, "precondition-failed", detail).to_response());
    }
    let is_known = if_none_match.as_ref().is_some_and(|matcher| matcher.matches(current));
    is_known.then(|| Response::empty(Status::NOT_MODIFIED))
}

/// A header, or the parameter that says the same.
fn merge(
    head: &RequestHead<'_, '_>,
    name: &'static str,
    twin: Option<Matcher>,
    message: &'static str,
) -> Result<Option<Matcher>, Problem> {
    match (matcher(head, name)?, twin) {
        (Some(header), Some(twin)) if header != twin => Err(contradiction(message)),
        (header, twin) => Ok(header.or(twin)),
    }
}

fn contradiction(detail: &'static str) -> Problem {
    Problem::bad_request("contradicting-conditions", detail)
}

fn matcher(head: &RequestHead<'_, '_>, name: &'static str) -> Result<Option<Matcher>, Problem> {
    let mut result: Option<Matcher> = None;
    for line in head.values(name) {
        if line == b"*" && result.is_none() {
            result = Some(Matcher::Any);
            continue;
        }
        match result.get_or_insert_with(|| Matcher::Revisions(Vec::new())) {
            Matcher::Any => return Err(malformed_tags(name)),
            Matcher::Revisions(revisions) => parse_tags(line, name, revisions)?,
        }
    }
    Ok(result)
}

/// Adds the revisions of a list of entity tags. A tag that is no revision was not made here: it matches nothing. A list
/// without a tag is an error: it comes from a script whose variable is empty, and must not make a write unconditional.
fn parse_tags(line: &[u8], name: &'static str, revisions: &mut Vec<Index>) -> Result<(), Problem> {
    let mut rest = line;
    let mut has_tag = false;
    loop {
        rest = rest.trim_ascii_start();
        let (is_weak, tag) = match rest.strip_prefix(b"W/") {
            Some(tag) => (true, tag),
            None => (false, rest),
        };
        if let Some(tag) = tag.strip_prefix(b"\"") {
            let end = tag.iter().position(|byte| *byte == b'"').ok_or_else(|| malformed_tags(name))?;
            if !tag[..end].iter().all(|byte| matches!(byte, b'!'..=b'~' | 0x80..)) {
                return Err(malformed_tags(name));
            }
            // `If-Match` compares strongly: a weak tag equals nothing (RFC 9110, section 8.8.3.2).
            let usable = name == IF_NONE_MATCH || !is_weak;
            let plain = CODING_SUFFIXES.iter().find_map(|suffix| tag[..end].strip_suffix(*suffix));
            let revision = parse_revision(plain.unwrap_or(&tag[..end])).filter(|_| usable);
            if let Some(revision) = revision.filter(|revision| !revisions.contains(revision)) {
                if revisions.len() == CONDITION_REVISIONS_MAX {
                    let detail = format!("{name} lists more than {CONDITION_REVISIONS_MAX} revisions");
                    return Err(Problem::bad_request("bad-condition", detail));
                }
                revisions.push(revision);
            }
            rest = tag[end + 1..].trim_ascii_start();
            has_tag = true;
        } else if is_weak {
            return Err(malformed_tags(name));
        }
        // Empty members of a list are allowed (RFC 9110, section 5.6.1.2).
        match rest.split_first() {
            None if has_tag => return Ok(()),
            None => return Err(malformed_tags(name)),
            Some((b',', tail)) => rest = tail,
            Some(_) => return Err(malformed_tags(name)),
        }
    }
}

fn malformed_tags(name: &str) -> Problem {
    let twin = if name == IF_MATCH { "if_rev=5" } else { "if_absent" };
    let detail = format!(
        "the header {name} must be * or revisions in double quotes, like {name}: \"5\"; a shell may have removed the \
         quotes, or a variable may be empty (for a write, ?{twin} needs none)"
    );
    Problem::bad_request("bad-condition", detail)
}

/// A revision in its only spelling: decimal, from 1, no leading zero.
fn parse_revision(text: &[u8]) -> Option<Index> {
    parse_since(text).filter(|_| text.first() != Some(&b'0'))
}
