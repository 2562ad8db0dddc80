//! Writes keys and values as JSON without building a document, because a response may have many of them.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use memchr::memchr2_iter;
use serde::Serialize as _;
use serde_json::ser::{Formatter, Serializer};

use crate::common::util::time_text::write_time;

/// The `expect` message for a `write!` into a response buffer, which cannot fail.
pub(crate) const WRITE_TO_MEMORY: &str = "writing to memory cannot fail";

/// The characters that JSON allows in a string, but at which Python's `splitlines` and other readers end a line.
const LINE_SEPARATORS: [char; 3] = ['\u{85}', '\u{2028}', '\u{2029}'];
/// The length of an escape such as `\u2028`.
const LONG_ESCAPE_BYTES: usize = 6;

/// Formats compact JSON that is one line for every reader: it also escapes the [`LINE_SEPARATORS`].
struct OneLine;

impl Formatter for OneLine {
    fn write_string_fragment<W: ?Sized + io::Write>(
        &mut self,
        out: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        if fragment.is_ascii() {
            return out.write_all(fragment.as_bytes());
        }
        let mut written = 0;
        for (position, separator) in line_separators(fragment) {
            out.write_all(&fragment.as_bytes()[written..position])?;
            write!(out, "\\u{:04x}", u32::from(separator))?;
            written = position + separator.len_utf8();
        }
        out.write_all(&fragment.as_bytes()[written..])
    }
}

/// The [`LINE_SEPARATORS`] in a text, each with its offset.
fn line_separators(text: &str) -> impl Iterator<Item = (usize, char)> {
    // In UTF-8, each of them begins with one of these two bytes.
    memchr2_iter(0xc2, 0xe2, text.as_bytes()).filter_map(|position| {
        let separator = text[position..].chars().next()?;
        if LINE_SEPARATORS.contains(&separator) { Some((position, separator)) } else { None }
    })
}

/// Writes a string with its quotes.
pub(crate) fn write_string(text: &str, out: &mut Vec<u8>) {
    text.serialize(&mut Serializer::with_formatter(out, OneLine)).expect(WRITE_TO_MEMORY);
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
    let long_escapes_max = value.len().max(1024) / 4;
    value.len() <= long_escapes_max
        || value.iter().filter(|byte| has_long_escape(**byte)).count() <= long_escapes_max
}

/// The value as a string, unless it is sent as base64.
fn as_text(value: &[u8]) -> Option<&str> {
    let text = simdutf8::basic::from_utf8(value).ok()?;
    if has_few_long_escapes(value) { Some(text) } else { None }
}

fn base64_len(value: &[u8]) -> usize {
    value.len().div_ceil(3) * 4
}

/// The length of a value in JSON, without its quotes and the name of its field.
pub(crate) fn value_len(value: &[u8]) -> usize {
    let Some(text) = as_text(value) else { return base64_len(value) };
    let escaped_len = |byte: &u8| match *byte {
        byte if has_long_escape(byte) => LONG_ESCAPE_BYTES,
        ..b' ' | b'"' | b'\\' => 2,
        _ => 1,
    };
    let escaped_bytes: usize = value.iter().map(escaped_len).sum();
    let growth = line_separators(text).map(|(_, separator)| LONG_ESCAPE_BYTES - separator.len_utf8());
    escaped_bytes + growth.sum::<usize>()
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

    #[test]
    fn only_line_separators_are_escaped() {
        let text = "\u{2028}a\u{85}\u{a0}\u{20ac}\n\u{2029}";
        let mut out = Vec::new();
        write_string(text, &mut out);
        assert_eq!(str::from_utf8(&out).unwrap(), "\"\\u2028a\\u0085\u{a0}\u{20ac}\\n\\u2029\"");
        assert_eq!(value_len(text.as_bytes()), out.len() - 2);
    }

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
