//! Percent-encoding of keys (RFC 3986, section 2.1).

/// Appends `text` with all bytes except unreserved characters and slashes encoded as `%XX`. The result is
/// safe in the path or query of a URL.
///
/// Clients resolve the path segments `.` and `..` (RFC 3986, section 5.2.4), and many proxies merge repeated
/// slashes. So if the text has such a segment, its slashes are encoded too. If it is only `.` or `..`, its
/// dots are encoded.
pub fn percent_encode(text: &str, out: &mut Vec<u8>) {
    let plain: &[u8; 5] = match text {
        "." | ".." => b"-_~~~",
        _ if has_odd_segment(text) => b"-_~~.",
        _ => b"-_~./",
    };
    encode_except(plain, text.as_bytes(), out);
}

/// Appends a value that may have any bytes, as one word. Colons stay, because they are common in addresses.
pub fn percent_encode_value(value: &[u8], out: &mut Vec<u8>) {
    encode_except(b"-_:./", value, out);
}

/// Encodes all bytes except letters, digits and those in `plain`.
fn encode_except(plain: &[u8; 5], bytes: &[u8], out: &mut Vec<u8>) {
    const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || plain.contains(byte);

    let mut rest = bytes;
    while let Some((first, others)) = rest.split_first() {
        if is_plain(first) {
            // Most keys need no encoding, so copy each plain run in one piece.
            let len = rest.iter().position(|byte| !is_plain(byte)).unwrap_or(rest.len());
            out.extend_from_slice(&rest[..len]);
            rest = &rest[len..];
        } else {
            let high = DIGITS[usize::from(first >> 4)];
            let low = DIGITS[usize::from(first & 15)];
            out.extend([b'%', high, low]);
            rest = others;
        }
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
    let mut out = Vec::with_capacity(text.len());
    encode_except(b"-_~~.", text.as_bytes(), &mut out);
    String::from_utf8(out).expect("percent-encoded text is ASCII")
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
