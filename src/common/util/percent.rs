//! Percent-encoding of keys (RFC 3986, section 2.1).

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};

/// The bytes to encode in a name that consists of dots: all but the unreserved characters, and the dot too.
const IN_DOTS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');
/// The bytes to encode in one component of a URL: all but the unreserved characters.
const IN_COMPONENT: &AsciiSet = &IN_DOTS.remove(b'.');
/// The bytes to encode in a path, whose slashes stay.
const IN_PATH: &AsciiSet = &IN_COMPONENT.remove(b'/');
/// The bytes to encode in a value.
const IN_VALUE: &AsciiSet = &IN_PATH.remove(b':').add(b'~');

/// Appends `text` with all bytes except unreserved characters and slashes encoded as `%XX`. The result is
/// safe in the path or query of a URL.
///
/// Clients resolve the path segments `.` and `..` (RFC 3986, section 5.2.4), and many proxies merge repeated
/// slashes. So if the text has such a segment, its slashes are encoded too. If it is only `.` or `..`, its
/// dots are encoded.
pub(crate) fn percent_encode(text: &str, out: &mut Vec<u8>) {
    let encoded = match text {
        "." | ".." => IN_DOTS,
        _ if has_odd_segment(text) => IN_COMPONENT,
        _ => IN_PATH,
    };
    append(text.as_bytes(), encoded, out);
}

/// Appends a value that may have any bytes, as one word. Colons stay, because they are common in addresses.
pub(crate) fn percent_encode_value(value: &[u8], out: &mut Vec<u8>) {
    append(value, IN_VALUE, out);
}

fn append(bytes: &[u8], encoded: &'static AsciiSet, out: &mut Vec<u8>) {
    for part in percent_encoding::percent_encode(bytes, encoded) {
        out.extend_from_slice(part.as_bytes());
    }
}

/// Like [`percent_encode`], but returns a new string.
#[must_use]
pub fn percent_encoded(text: &str) -> String {
    let mut out = Vec::with_capacity(text.len());
    percent_encode(text, &mut out);
    String::from_utf8(out).expect("percent-encoded text is ASCII")
}

/// Encodes slashes too, so the result fits any part of a URL.
pub(crate) fn percent_encoded_component(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, IN_COMPONENT).to_string()
}

/// Whether a segment is empty, `.` or `..`. An empty last segment is harmless.
fn has_odd_segment(text: &str) -> bool {
    // Such keys are rare, and listings encode many keys. A branch-free scan of byte pairs rules out most of
    // them.
    let pairs = text.bytes().zip(text.bytes().skip(1));
    let has_pair =
        pairs.fold(false, |found, (before, byte)| found | ((before == b'/') & is_dot_or_slash(byte)));
    let has_odd_start = text.bytes().next().is_some_and(is_dot_or_slash);
    if !has_pair && !has_odd_start {
        return false;
    }

    let text = text.strip_suffix('/').unwrap_or(text);
    text.split('/').any(|segment| matches!(segment, "" | "." | ".."))
}

fn is_dot_or_slash(byte: u8) -> bool {
    (byte == b'.') | (byte == b'/')
}
