//! Writes keys and values as JSON without building a document, because a response may have many of them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::http::time::write_time;

/// The `expect` message for a `write!` into a response buffer, which cannot fail.
pub(crate) const WRITE_TO_MEMORY: &str = "writing to memory cannot fail";

/// Writes a string with its quotes.
pub(crate) fn write_string(text: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, text).expect("a string can be written to memory");
}

/// Writes a comma and a field that holds a list.
pub(crate) fn write_list<T>(
    name: &str,
    elements: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    write_element: impl Fn(T, &mut Vec<u8>),
) {
    out.push(b',');
    write_string(name, out);
    out.extend_from_slice(b":[");
    for (position, element) in elements.into_iter().enumerate() {
        if position > 0 {
            out.push(b',');
        }
        write_element(element, out);
    }
    out.push(b']');
}

/// Writes a string, or `null`.
pub(crate) fn write_optional(text: Option<&str>, out: &mut Vec<u8>) {
    match text {
        Some(text) => write_string(text, out),
        None => out.extend_from_slice(b"null"),
    }
}

/// Whether JSON can only escape this byte in the form `\u0000` (RFC 8259, section 7).
fn has_long_escape(byte: u8) -> bool {
    byte < b' ' && !matches!(byte, 8 | b'\t' | b'\n' | 12 | b'\r')
}

/// Whether few bytes of the value need a `\u` escape. Each such escape takes six bytes, so text with many of them is
/// sent as base64.
fn has_few_long_escapes(value: &[u8]) -> bool {
    let long_escapes = value.iter().filter(|byte| has_long_escape(**byte)).count();
    4 * long_escapes <= value.len().max(1024)
}

/// The value as a string, unless it is sent as base64.
fn as_text(value: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(value).ok()?;
    if has_few_long_escapes(value) { Some(text) } else { None }
}

fn base64_len(value: &[u8]) -> usize {
    value.len().div_ceil(3) * 4
}

/// The length of a value in JSON, without its quotes and the name of its field.
pub(crate) fn value_len(value: &[u8]) -> usize {
    if as_text(value).is_none() {
        return base64_len(value);
    }
    let escaped_len = |byte: &u8| match *byte {
        byte if has_long_escape(byte) => 6,
        ..b' ' | b'"' | b'\\' => 2,
        _ => 1,
    };
    value.iter().map(escaped_len).sum()
}

/// Writes a comma and the field `value`, or `value_base64` if the value is not text.
pub(crate) fn write_value(value: &[u8], out: &mut Vec<u8>) {
    if let Some(text) = as_text(value) {
        out.extend_from_slice(b",\"value\":");
        write_string(text, out);
    } else {
        out.extend_from_slice(b",\"value_base64\":\"");
        let start = out.len();
        out.resize(start + base64_len(value), 0);
        BASE64.encode_slice(value, &mut out[start..]).expect("there is room for it");
        out.push(b'"');
    }
}

/// Appends the fields `writer` and `written`, each after a comma. `writer` is `None` if the client may not see
/// it.
pub(crate) fn write_attribution(writer: Option<&str>, time_s: u64, out: &mut Vec<u8>) {
    if let Some(writer) = writer {
        out.extend_from_slice(b",\"writer\":");
        write_string(writer, out);
    }
    out.extend_from_slice(b",\"written\":\"");
    write_time(time_s, out);
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The JSON of any value is at most a small multiple of its size.
    #[test]
    fn values_stay_short() {
        for (byte, count, is_text) in [
            (b'x', 10_000, true),
            (b'\n', 10_000, true),
            (0, 200, true),
            (0, 10_000, false),
            (0xff, 1, false),
        ] {
            let mut out = Vec::new();
            write_value(&vec![byte; count], &mut out);
            assert_eq!(out.starts_with(b",\"value\":"), is_text, "{count} times {byte}");
            assert!(out.len() < 3 * count + 2000);
        }
    }
}
