//! Request targets: their forms, percent-decoding, and keys (RFC 9112, section 3.2; RFC 3986, section 2.1).

use std::borrow::Cow;

use memchr::memchr2;

use crate::common::limits::KEY_BYTES_MAX;
use crate::node::http::framing::is_host_byte;
use crate::node::http::head::RequestHead;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;

/// A request target without its authority.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Target<'a> {
    /// From the first `/` up to the question mark, still encoded.
    pub path: &'a str,
    /// The text after the first question mark, still encoded.
    pub query: &'a str,
}

impl<'a> Target<'a> {
    /// Parses the origin form (`/path?query`) and the absolute form (`http://host/path?query`).
    ///
    /// # Errors
    /// The target has another form, or a fragment.
    pub(crate) fn parse(target: &'a str) -> Result<Target<'a>, Problem> {
        let mark = memchr2(b'?', b'#', target.as_bytes()).unwrap_or(target.len());
        let (before_query, from_mark) = target.split_at(mark);
        if !from_mark.is_empty() && from_mark.contains('#') {
            return Err(bad_target("the request target contains #; in a key, write it as %23"));
        }
        let path = if target.starts_with('/') { before_query } else { split_absolute(before_query)?.1 };
        let query = from_mark.strip_prefix('?').unwrap_or_default();
        let path = if path.is_empty() { "/" } else { path };
        Ok(Target { path, query })
    }
}

/// The host and port of a request, or nothing if it names none. An absolute target takes precedence over
/// `Host` (RFC 9112, section 3.2.2).
#[must_use]
pub(crate) fn authority<'b>(head: &RequestHead<'_, 'b>) -> &'b [u8] {
    if !head.target.starts_with('/')
        && let Ok((authority, _)) = split_absolute(head.target)
    {
        return authority.as_bytes();
    }
    head.values("host").next().unwrap_or_default()
}

/// Splits an absolute target into its authority and the rest. Servers must accept this form (RFC 9112,
/// section 3.2.2).
fn split_absolute(target: &str) -> Result<(&str, &str), Problem> {
    let Some(rest) = strip_scheme(target) else {
        return Err(bad_target("the request target must begin with / or be an http:// URL"));
    };

    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, rest) = rest.split_at(end);
    if authority.is_empty() || !authority.bytes().all(is_host_byte) {
        return Err(bad_target("the host in the request target is malformed"));
    }
    Ok((authority, rest))
}

fn strip_scheme(target: &str) -> Option<&str> {
    for scheme in ["http://", "https://"] {
        if let Some((start, rest)) = target.split_at_checked(scheme.len())
            && start.eq_ignore_ascii_case(scheme)
        {
            return Some(rest);
        }
    }
    None
}

/// The 404 for a path that no route serves.
pub(crate) fn no_such_path(path: &str) -> Problem {
    let detail = format!("there is nothing at {}; GET / lists all paths", shortened(path));
    Problem::new(Status::NOT_FOUND, "no-such-path", detail)
}

/// Truncates text from a client for use in a message.
#[must_use]
pub(crate) fn shortened(text: &str) -> String {
    const CHARS_MAX: usize = 80;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

fn bad_target(detail: &'static str) -> Problem {
    Problem::bad_request("bad-target", detail)
}

/// Decodes `%XX`. A plus stays a plus.
///
/// # Errors
/// A percent sign is not followed by two hexadecimal digits, or the result is not UTF-8; the detail names
/// `what`.
#[inline]
pub(crate) fn percent_decode<'a>(text: &'a str, what: &str) -> Result<Cow<'a, str>, Problem> {
    if text.contains('%') { decode_escapes(text, what).map(Cow::Owned) } else { Ok(Cow::Borrowed(text)) }
}

fn decode_escapes(text: &str, what: &str) -> Result<String, Problem> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut parts = text.split('%');
    let before_first_escape = parts.next().unwrap_or_default();
    bytes.extend_from_slice(before_first_escape.as_bytes());
    for part in parts {
        let Some(byte) = leading_hex_byte(part) else {
            let detail = format!("{what} contains a % without two hexadecimal digits; write a % as %25");
            return Err(Problem::bad_request("bad-percent-encoding", detail));
        };
        bytes.push(byte);
        bytes.extend_from_slice(&part.as_bytes()[2..]);
    }

    String::from_utf8(bytes)
        .map_err(|_| Problem::bad_request("not-utf8", format!("{what} is not UTF-8 after percent-decoding")))
}

/// The value of the two hexadecimal digits at the start of `text`.
fn leading_hex_byte(text: &str) -> Option<u8> {
    let digits = text.get(..2)?;
    // `from_str_radix` would accept a sign.
    if digits.starts_with('+') {
        return None;
    }
    u8::from_str_radix(digits, 16).ok()
}

/// Decodes the key at the end of a path.
///
/// # Errors
/// It is empty, too long, not UTF-8 or wrongly encoded.
pub(crate) fn parse_key(encoded: &str) -> Result<String, Problem> {
    decode_key(encoded).map(Cow::into_owned)
}

/// Like [`parse_key`], but borrows a key that has no escapes.
pub(crate) fn decode_key(encoded: &str) -> Result<Cow<'_, str>, Problem> {
    let key = percent_decode(encoded, "the key")?;
    if key.is_empty() {
        let detail = "the key is missing; the URL is /v1/storage/key/ followed by the key";
        return Err(Problem::bad_request("bad-key", detail));
    }
    if key.len() > KEY_BYTES_MAX {
        let detail = format!("the key has {} bytes; at most {KEY_BYTES_MAX} are allowed", key.len());
        return Err(Problem::bad_request("bad-key", detail));
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::util::percent::percent_encoded;

    #[test]
    fn keys_are_decoded_strictly_and_not_normalized() {
        let good = [
            ("a", "a"),
            ("a+b", "a+b"),
            ("a%2Bb", "a+b"),
            ("a%2fb/c", "a/b/c"),
            ("../..//.", "../..//."),
            ("%C3%BC", "ü"),
            ("ü", "ü"),
            ("%00%0a", "\0\n"),
            ("%25zz", "%zz"),
            ("/", "/"),
        ];
        for (encoded, key) in good {
            assert_eq!(parse_key(encoded).unwrap(), key);
        }
        for bad in ["", "%", "%4", "%zz", "%+1", "a%2", "%ff", "%C3", "%ED%A0%80"] {
            assert!(parse_key(bad).is_err(), "{bad}");
        }
        assert!(parse_key(&"k".repeat(KEY_BYTES_MAX)).is_ok());
        assert!(parse_key(&"k".repeat(KEY_BYTES_MAX + 1)).is_err());
        assert!(parse_key(&"%41".repeat(KEY_BYTES_MAX)).is_ok(), "the bound is on the decoded key");
    }

    #[test]
    fn encoded_text_has_no_spaces_and_round_trips() {
        let rows = [
            ("a/b-c.d_e~f", "a/b-c.d_e~f"),
            ("a b+c%d", "a%20b%2Bc%25d"),
            ("\n\0\u{7f}", "%0A%00%7F"),
            ("\u{fc}", "%C3%BC"),
            ("?&=#\"'<", "%3F%26%3D%23%22%27%3C"),
        ];
        for (text, expected) in rows {
            assert_eq!(percent_encoded(text), expected);
            assert_eq!(percent_decode(expected, "it").unwrap(), text);
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_survives_encoding(text in "\\PC*|(?s).*") {
            let encoded = percent_encoded(&text);
            proptest::prop_assert!(encoded.bytes().all(|byte| byte.is_ascii_graphic()));
            proptest::prop_assert_eq!(percent_decode(&encoded, "it").unwrap(), text);
        }
    }

    #[test]
    fn forms_of_targets() {
        let parts = |text| Target::parse(text).map(|target| (target.path, target.query)).ok();
        assert_eq!(parts("/a/b?c=d?e"), Some(("/a/b", "c=d?e")));
        assert_eq!(parts("HTTP://host:80/a?b"), Some(("/a", "b")));
        assert_eq!(parts("https://[::1]:80"), Some(("/", "")));
        assert_eq!(parts("http://h?x"), Some(("/", "x")));
        for bad in
            ["*", "host:80", "http://", "http:///a", "ftp://h/", "/a#b", "http://a b/", "a", "http://u@h/"]
        {
            assert_eq!(parts(bad), None, "{bad}");
        }
    }
}
