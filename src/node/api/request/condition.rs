//! Conditional requests (RFC 9110, section 13) on revisions, and the equivalent query parameters.

use crate::common::limits::CONDITION_REVISIONS_MAX;
use crate::node::api::request::query::{Query, bad_parameter};
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::http::status::Status;
use crate::node::kv::command::{Condition, Matcher};
use crate::node::raft::types::Index;

/// Added to the error message when `If-Match` lists no tag that could match.
pub(crate) const WEAK_TAG_HINT: &str = " (a weak tag, which a compressing proxy marks with W/, never \
                                        matches; send the number in quotes without W/)";

/// Suffixes that Apache adds to the tag of a compressed response. They do not change the revision.
const CODING_SUFFIXES: [&[u8]; 2] = [b"-gzip", b"-br"];

const IF_MATCH: &str = "if-match";
const IF_NONE_MATCH: &str = "if-none-match";

/// The condition of a write: the headers and the parameters `if_rev` and `if_absent`.
///
/// # Errors
/// A condition is malformed, or two contradict each other.
pub(crate) fn condition(head: &RequestHead<'_, '_>, query: &Query<'_>) -> Result<Condition, Problem> {
    let if_rev = match query.get("if_rev") {
        Some(text) => Some(Matcher::Revisions(vec![parse_if_rev(text)?])),
        None => None,
    };
    let if_absent = if query.flag("if_absent")? { Some(Matcher::Any) } else { None };

    let if_match = merge(head, IF_MATCH, if_rev, "the header If-Match and the parameter if_rev disagree")?;
    let message = "the header If-None-Match and the parameter if_absent disagree";
    let if_none_match = merge(head, IF_NONE_MATCH, if_absent, message)?;
    if if_match.is_some() && if_none_match == Some(Matcher::Any) {
        let detail =
            "If-Match (or if_rev) and If-None-Match: * (or if_absent) can never both hold; use one of them";
        return Err(contradiction(detail));
    }
    Ok(Condition { if_match, if_none_match })
}

fn parse_if_rev(text: &str) -> Result<Index, Problem> {
    parse_revision(text.as_bytes()).ok_or_else(|| {
        bad_parameter(format!(
            "if_rev must be a revision, a number from 1, not \"{text}\"; for a key that must be \
             absent use if_absent"
        ))
    })
}

/// The conditions of a read: `If-Match`, and `If-None-Match` with the revisions that the client already has.
///
/// Caches remove `If-None-Match` from requests whose response they want to store. A long poll can therefore
/// use parameters instead: `since` with the known revision (0 for none), or `if_absent` to wait for a
/// deletion.
///
/// # Errors
/// A condition is malformed, or two contradict each other.
pub(crate) fn read_condition(head: &RequestHead<'_, '_>, query: &Query<'_>) -> Result<Condition, Problem> {
    let if_absent = query.flag("if_absent")?;
    let waits = query.get("wait").is_some();
    // With `watch`, `since` is the start of the stream and not a condition.
    let follows_changes = waits || query.get("watch").is_some();
    let names_known_state = if_absent || query.get("since").is_some();
    if names_known_state && !follows_changes {
        return Err(bad_parameter("since and if_absent need wait or watch; add wait=60s, for example"));
    }

    let parameter = if waits { known_to_long_poll(query, if_absent)? } else { None };
    let message = "the header If-None-Match and the parameter since or if_absent disagree";
    let if_none_match = merge(head, IF_NONE_MATCH, parameter, message)?;
    Ok(Condition { if_match: matcher(head, IF_MATCH)?, if_none_match })
}

/// The equivalent of `If-None-Match` in the parameters of a long poll.
fn known_to_long_poll(query: &Query<'_>, if_absent: bool) -> Result<Option<Matcher>, Problem> {
    if let Some(since) = since(query)?
        && since > Index(0)
    {
        if if_absent {
            return Err(contradiction("since and if_absent cannot be combined; use one of them"));
        }
        return Ok(Some(Matcher::Revisions(vec![since])));
    }
    if if_absent { Ok(Some(Matcher::Any)) } else { Ok(None) }
}

/// The revision in the parameter `since`.
///
/// # Errors
/// The value is not a number.
pub(crate) fn since(query: &Query<'_>) -> Result<Option<Index>, Problem> {
    let Some(text) = query.get("since") else { return Ok(None) };
    let Some(since) = parse_since(text.as_bytes()) else {
        return Err(bad_parameter(format!("since must be a revision, or 0 for everything, not \"{text}\"")));
    };
    Ok(Some(since))
}

/// A revision, or 0.
pub(crate) fn parse_since(text: &[u8]) -> Option<Index> {
    if text.is_empty() || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let digits = std::str::from_utf8(text).ok()?;
    digits.parse().ok().map(Index)
}

/// Refuses conditional headers where they are not supported. Ignoring one would make the write unconditional.
///
/// # Errors
/// The request has such a header.
pub(crate) fn refuse_conditions(head: &RequestHead<'_, '_>, advice: &str) -> Result<(), Problem> {
    let has_header = |name| head.values(name).next().is_some();
    if has_header(IF_MATCH) || has_header(IF_NONE_MATCH) {
        let detail = format!("If-Match and If-None-Match apply to a single key; {advice}");
        return Err(Problem::bad_request("bad-condition", detail));
    }
    Ok(())
}

/// Evaluates the conditions of a read: `If-Match` first, then `If-None-Match` (RFC 9110, section 13.2.2).
/// Returns 412 or 304, or `None` if the read proceeds.
pub(crate) fn check_read_conditions(
    condition: &Condition,
    current: Option<Index>,
    what: &str,
) -> Option<Response> {
    let Condition { if_match, if_none_match } = condition;
    if let Some(required) = if_match
        && !required.matches(current)
    {
        let lists_none = matches!(required, Matcher::Revisions(revisions) if revisions.is_empty());
        let hint = if lists_none { WEAK_TAG_HINT } else { "" };
        let detail = match current {
            None => format!("the {what} does not exist, so If-Match cannot hold"),
            Some(current) => {
                format!("the {what} is at revision {current}, which If-Match does not list{hint}")
            }
        };
        return Some(Problem::new(Status::PRECONDITION_FAILED, "precondition-failed", detail).to_response());
    }

    if let Some(known) = if_none_match
        && known.matches(current)
    {
        return Some(Response::empty(Status::NOT_MODIFIED));
    }
    None
}

/// Returns the header `name` or the equivalent parameter. If both are given, they must agree.
#[inline(always)]
fn merge(
    head: &RequestHead<'_, '_>,
    name: &'static str,
    parameter: Option<Matcher>,
    message: &'static str,
) -> Result<Option<Matcher>, Problem> {
    let Some(header) = matcher(head, name)? else { return Ok(parameter) };
    if let Some(parameter) = parameter
        && parameter != header
    {
        return Err(contradiction(message));
    }
    Ok(Some(header))
}

fn contradiction(detail: &'static str) -> Problem {
    Problem::bad_request("contradicting-conditions", detail)
}

#[inline(always)]
fn matcher(head: &RequestHead<'_, '_>, name: &'static str) -> Result<Option<Matcher>, Problem> {
    let Some(first_line) = head.values(name).next() else { return Ok(None) };
    parse_matcher(head, name, first_line).map(Some)
}

fn parse_matcher(
    head: &RequestHead<'_, '_>,
    name: &'static str,
    first_line: &[u8],
) -> Result<Matcher, Problem> {
    if first_line == b"*" {
        if head.values(name).count() > 1 {
            return Err(malformed_tags(name));
        }
        return Ok(Matcher::Any);
    }

    let mut revisions = Vec::new();
    for line in head.values(name) {
        parse_tags(line, name, &mut revisions)?;
    }
    Ok(Matcher::Revisions(revisions))
}

/// Adds the revisions in a list of entity tags. A tag that is not a revision does not come from Keva and
/// matches nothing. An empty list is an error: it usually comes from an empty shell variable, and must not
/// make a write unconditional.
fn parse_tags(line: &[u8], name: &'static str, revisions: &mut Vec<Index>) -> Result<(), Problem> {
    let mut rest = line;
    let mut has_tag = false;
    loop {
        rest = rest.trim_ascii_start();
        let is_weak = rest.starts_with(b"W/");
        let tag = rest.strip_prefix(b"W/").unwrap_or(rest);
        if let Some(tag) = tag.strip_prefix(b"\"") {
            let end = tag.iter().position(|byte| *byte == b'"').ok_or_else(|| malformed_tags(name))?;
            if !tag[..end].iter().all(|byte| matches!(byte, b'!'..=b'~' | 0x80..)) {
                return Err(malformed_tags(name));
            }
            // `If-Match` uses strong comparison, so a weak tag never matches (RFC 9110, section 8.8.3.2).
            if name == IF_NONE_MATCH || !is_weak {
                add_revision(&tag[..end], name, revisions)?;
            }
            rest = tag[end + 1..].trim_ascii_start();
            has_tag = true;
        } else if is_weak {
            return Err(malformed_tags(name));
        }

        // Empty members of a list are allowed (RFC 9110, section 5.6.1.2).
        match rest.split_first() {
            None if has_tag => return Ok(()),
            Some((b',', tail)) => rest = tail,
            _ => return Err(malformed_tags(name)),
        }
    }
}

/// Adds the revision in an entity tag without its quotes, unless it is listed already.
fn add_revision(tag: &[u8], name: &str, revisions: &mut Vec<Index>) -> Result<(), Problem> {
    let without_suffix = CODING_SUFFIXES.iter().find_map(|suffix| tag.strip_suffix(*suffix));
    let Some(revision) = parse_revision(without_suffix.unwrap_or(tag)) else { return Ok(()) };
    if revisions.contains(&revision) {
        return Ok(());
    }

    if revisions.len() == CONDITION_REVISIONS_MAX {
        let detail = format!("{name} lists more than {CONDITION_REVISIONS_MAX} revisions");
        return Err(Problem::bad_request("bad-condition", detail));
    }
    revisions.push(revision);
    Ok(())
}

fn malformed_tags(name: &str) -> Problem {
    let parameter = if name == IF_MATCH { "if_rev=5" } else { "if_absent" };
    let detail = format!(
        "the header {name} must be * or revisions in double quotes, like {name}: \"5\"; a shell may have \
         removed the quotes, or a variable may be empty (for a write, ?{parameter} needs no quotes)"
    );
    Problem::bad_request("bad-condition", detail)
}

/// Parses a revision in canonical form: decimal, at least 1, no leading zero.
fn parse_revision(text: &[u8]) -> Option<Index> {
    if text.starts_with(b"0") {
        return None;
    }
    parse_since(text)
}
