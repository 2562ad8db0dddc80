//! Parts of a request head that several routes use: the method, `Accept` (RFC 9110, section 12.5.1), and the
//! headers that describe the body.

use crate::common::content_type::is_storable;
use crate::common::limits::{CONTENT_TYPE_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX};
use crate::node::api::request::target::shortened;
use crate::node::http::framing::BodyLength;
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::response::Response;
use crate::node::http::status::Status;

/// The methods of a read-only resource.
pub(crate) const ALLOW_READ: &str = "GET, HEAD";

/// Refuses a method that is not in the list `allow`.
pub(crate) fn check_method(head: &RequestHead<'_, '_>, allow: &'static str) -> Result<(), Problem> {
    // Compares bytes, because a string search for ", " takes 600 instructions.
    let mut allowed = allow.as_bytes().split(|byte| *byte == b',');
    let is_allowed = allowed.any(|method| method.trim_ascii_start() == head.method.as_bytes());
    if is_allowed { Ok(()) } else { Err(method_not_allowed(head.method, allow)) }
}

pub(crate) fn method_not_allowed(method: &str, allow: &'static str) -> Problem {
    let detail = format!("the method {} is not allowed here; allowed: {allow}", shortened(method));
    let problem = Problem::new(Status::METHOD_NOT_ALLOWED, "method-not-allowed", detail);
    Problem { allow: Some(allow), ..problem }
}

/// The weight of a media range, in thousandths. 0 means "not acceptable".
type Quality = u16;

const QUALITY_MAX: Quality = 1000;

/// How specific a media range is. The most specific range that matches a type gives its weight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Specificity {
    Anything,
    MainType,
    Exact,
}

/// The index in `offered` of the type that the client prefers. Types are `type/subtype` in lower case, with
/// the default first. The default wins a tie, and is also used if `Accept` is missing, malformed or matches
/// no type: a response in another format is more useful than 406.
pub(crate) fn preferred(head: &RequestHead<'_, '_>, offered: &[&str]) -> usize {
    let mut best_position = 0;
    let mut best_quality = 0;
    for (position, offer) in offered.iter().enumerate() {
        if let Some((_, quality)) = best_fit(head, offer)
            && quality > best_quality
        {
            best_position = position;
            best_quality = quality;
        }
    }
    best_position
}

/// Whether the client prefers JSON to plain text, which is the default.
pub(crate) fn prefers_json(head: &RequestHead<'_, '_>) -> bool {
    preferred(head, &["text/plain", "application/json"]) > 0
}

/// Whether the request has `Keva-Heartbeat: ?1`. With that header, a client says that it checks about once a second
/// whether the node still answers.
pub(crate) fn has_heartbeat(head: &RequestHead<'_, '_>) -> bool {
    head.values("keva-heartbeat").any(|value| value == b"?1")
}

/// Whether a write has `Keva-Record: ?1`, and so asks for a history even of keys with a time to live. It is a header,
/// because a node that does not know it must still apply the write.
pub(crate) fn asks_for_record(head: &RequestHead<'_, '_>) -> bool {
    head.values("keva-record").any(|value| value == b"?1")
}

/// Echoes the header `Keva-Heartbeat` in the response. A client relies on heartbeats only after that.
pub(crate) fn confirm_heartbeat(response: &mut Response) {
    response.other_header = Some(Box::new(("Keva-Heartbeat", String::from("?1"))));
}

/// Whether `Accept` names this exact type with a weight above 0.
pub(crate) fn is_named(head: &RequestHead<'_, '_>, offer: &str) -> bool {
    best_fit(head, offer).is_some_and(|(fit, quality)| fit == Specificity::Exact && quality > 0)
}

fn best_fit(head: &RequestHead<'_, '_>, offer: &str) -> Option<(Specificity, Quality)> {
    let mut best: Option<(Specificity, Quality)> = None;
    for member in head.members("accept") {
        let Ok(member) = std::str::from_utf8(member) else { continue };
        let (range, parameters) = member.split_once(';').unwrap_or((member, ""));
        let Some(specificity) = fit(range.trim(), offer) else { continue };
        // Of two equally specific ranges, the first wins.
        if best.is_none_or(|(best_specificity, _)| specificity > best_specificity) {
            best = Some((specificity, quality(parameters)));
        }
    }
    best
}

fn fit(range: &str, offer: &str) -> Option<Specificity> {
    let main_type = offer.split('/').next()?;
    match range.strip_suffix("/*") {
        Some("*") => Some(Specificity::Anything),
        Some(main) if main.eq_ignore_ascii_case(main_type) => Some(Specificity::MainType),
        None if range.eq_ignore_ascii_case(offer) => Some(Specificity::Exact),
        _ => None,
    }
}

/// The parameter `q` of a media range. A malformed one is ignored.
fn quality(parameters: &str) -> Quality {
    for parameter in parameters.split(';') {
        if let Some((name, value)) = parameter.split_once('=')
            && name.trim().eq_ignore_ascii_case("q")
        {
            return parse_quality(value.trim()).unwrap_or(QUALITY_MAX);
        }
    }
    QUALITY_MAX
}

/// Parses a quality value: `0`, `1`, or one of them with up to three decimals (RFC 9110, section 12.4.2).
fn parse_quality(text: &str) -> Option<Quality> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    if decimals.len() > 3 || !decimals.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let thousandths: Quality = format!("{decimals:0<3}").parse().ok()?;
    match whole {
        "0" => Some(thousandths),
        "1" if thousandths == 0 => Some(QUALITY_MAX),
        _ => None,
    }
}

/// The number of lines at the start of a form that are searched for the headers of its first part.
const FORM_LINES: usize = 4;

/// The type that curl sends with every `-d`. It says nothing about the value.
const CURL_DEFAULT: &[u8] = b"application/x-www-form-urlencoded";

/// The content type to store with a value.
///
/// # Errors
/// The header is malformed, too long or given twice.
pub(crate) fn stored_content_type(head: &RequestHead<'_, '_>) -> Result<Option<String>, Problem> {
    let Some(value) = head.single("content-type")? else { return Ok(None) };
    let essence = value.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii_end();
    if essence.is_empty() || essence.eq_ignore_ascii_case(CURL_DEFAULT) {
        return Ok(None);
    }
    if !is_storable(value) {
        let detail = format!("Content-Type must be visible ASCII of at most {CONTENT_TYPE_BYTES_MAX} bytes");
        return Err(Problem::bad_request("bad-content-type", detail));
    }
    Ok(Some(value.iter().copied().map(char::from).collect()))
}

/// Refuses a multipart form, as sent by `curl -F` and web pages (RFC 7578). The client meant to store only
/// its content.
///
/// # Errors
/// The body is such a form.
pub(crate) fn refuse_form(content_type: Option<&str>, value: &[u8]) -> Result<(), Problem> {
    let is_form =
        content_type.is_some_and(|name| name.to_ascii_lowercase().starts_with("multipart/form-data"));
    if !is_form {
        return Ok(());
    }

    let mut lines = value.split(|byte| *byte == b'\n').take(FORM_LINES).map(<[u8]>::to_ascii_lowercase);
    let has_part = lines.any(|line| line.starts_with(b"content-disposition: form-data"));
    if !has_part {
        return Ok(());
    }

    let detail = "the body is a multipart form, not a plain value; with curl, use -T FILE or --data-binary \
                  @FILE instead of -F";
    Err(Problem::new(Status::UNSUPPORTED_MEDIA_TYPE, "form-not-supported", detail))
}

/// `Idempotency-Key`: the client's ID for a write. A retry with the same ID gets the first outcome and has no
/// effect.
///
/// # Errors
/// The header is given twice, empty, too long, or not visible ASCII. It is never ignored: the client relies
/// on it.
pub(crate) fn idempotency_key(head: &RequestHead<'_, '_>) -> Result<Option<String>, Problem> {
    let Some(value) = head.single("idempotency-key")? else { return Ok(None) };
    let has_valid_length = (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&value.len());
    let is_visible = value.iter().all(u8::is_ascii_graphic);
    if !has_valid_length || !is_visible {
        let detail = format!(
            "the header Idempotency-Key must be 1 to {IDEMPOTENCY_KEY_BYTES_MAX} visible ASCII characters \
             without spaces; use a new UUID for every write, for example"
        );
        return Err(Problem::bad_request("bad-idempotency-key", detail));
    }
    Ok(Some(value.iter().copied().map(char::from).collect()))
}

/// Checks that the request has a complete, uncompressed body. Readers would otherwise get a part of a value,
/// or compressed bytes, as if it were the value (RFC 9110, sections 9.3.4 and 14.4).
pub(crate) fn check_body(
    head: &RequestHead<'_, '_>,
    length: BodyLength,
    advice: &str,
) -> Result<(), Problem> {
    if head.values("content-range").next().is_some() {
        let detail = "Content-Range is not supported; send the whole value";
        return Err(Problem::bad_request("partial-write-not-supported", detail));
    }
    if head.members("content-encoding").any(|coding| !coding.eq_ignore_ascii_case(b"identity")) {
        let detail = "Content-Encoding is not supported; leave the header out to store the bytes as they are";
        return Err(Problem::new(Status::UNSUPPORTED_MEDIA_TYPE, "content-encoding-not-supported", detail));
    }
    if length == BodyLength::None {
        let detail = format!("the request has no body and no Content-Length; {advice}");
        return Err(Problem::new(Status::LENGTH_REQUIRED, "length-required", detail));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::mem::MaybeUninit;

    use super::*;

    fn chosen(accept: &[&str], offered: &[&'static str]) -> &'static str {
        let lines: Vec<String> = accept.iter().map(|value| format!("Accept: {value}\r\n")).collect();
        let text = format!("GET / HTTP/1.1\r\n{}\r\n", lines.concat());
        let mut slots = [const { MaybeUninit::uninit() }; _];
        let head = RequestHead::parse(text.as_bytes(), &mut slots).unwrap();
        offered[preferred(&head, offered)]
    }

    #[test]
    fn the_highest_weight_wins_and_the_default_breaks_ties() {
        let offered = ["text/plain", "application/json"];
        let rows: &[(&[&str], &str)] = &[
            (&[], "text/plain"),
            (&["*/*"], "text/plain"),
            (&["application/json"], "application/json"),
            (&["Application/JSON; charset=utf-8"], "application/json"),
            (&["application/json, text/plain, */*"], "text/plain"),
            (&["application/json, */*;q=0.8"], "application/json"),
            (&["text/plain;q=0.5, application/*;q=0.501"], "application/json"),
            (&["text/plain;q=0.5", "application/json"], "application/json"),
            (&["*/*, text/plain;q=0.1"], "application/json"),
            (&["text/plain;q=0, application/json;q=0.001"], "application/json"),
            (&["application/json;q=0"], "text/plain"),
            (&["image/png"], "text/plain"),
            (&["text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"], "text/plain"),
            (&["application/json;q=2", "text/plain;q=1.000"], "text/plain"),
            (&["json", "*", "/", ";q=1", ", ,"], "text/plain"),
            (&["application/json; q = 0.3 , text/plain;level=1;Q=0.2"], "application/json"),
        ];
        for (accept, expected) in rows {
            assert_eq!(chosen(accept, &offered), *expected, "{accept:?}");
        }
    }

    #[test]
    fn browsers_get_pages_and_curl_gets_text() {
        let offered = ["text/plain", "text/html"];
        let firefox = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";
        assert_eq!(chosen(&[firefox], &offered), "text/html");
        assert_eq!(chosen(&["*/*"], &offered), "text/plain");
    }

    #[test]
    fn weights_are_parsed_strictly() {
        for (text, expected) in [
            ("0", Some(0)),
            ("1", Some(1000)),
            ("0.", Some(0)),
            ("0.5", Some(500)),
            ("0.123", Some(123)),
            ("1.000", Some(1000)),
            ("1.001", None),
            ("2", None),
            ("0.1234", None),
            ("-0", None),
            ("0.+1", None),
            (".5", None),
            ("", None),
        ] {
            assert_eq!(parse_quality(text), expected, "{text}");
        }
    }
}
