//! The content types of responses, and that of a value that was stored without one.

use serde::de::IgnoredAny;

use crate::common::limits::CONTENT_TYPE_BYTES_MAX;

/// JSON that Keva itself wrote.
pub(crate) const JSON: &str = "application/json; charset=utf-8";
/// The content type of a stream with a JSON object on each line.
pub(crate) const JSON_LINES: &str = "application/x-ndjson; charset=utf-8";
/// Text, and values that are UTF-8.
pub const TEXT: &str = "text/plain; charset=utf-8";

/// Largest value without a content type that is parsed to detect JSON, in bytes. For a larger value, the
/// first and last characters decide.
pub(crate) const CONTENT_SNIFF_BYTES_MAX: usize = 64 << 10;

/// Whether this content type can be stored and later sent as a header value.
pub(crate) fn is_storable(name: &[u8]) -> bool {
    (1..=CONTENT_TYPE_BYTES_MAX).contains(&name.len()) && name.iter().all(|byte| matches!(byte, b' '..=b'~'))
}

/// Guesses the type of a value that was stored without one: a JSON object or array, other text, or bytes.
pub(crate) fn guessed_content_type(value: &[u8]) -> &'static str {
    match simdutf8::basic::from_utf8(value) {
        Ok(text) if is_json_container(text) => JSON,
        Ok(_) => TEXT,
        Err(_) => "application/octet-stream",
    }
}

/// Whether the text looks like a JSON object or array. Long values are not parsed, because this runs in the event loop
/// for every read.
fn is_json_container(text: &str) -> bool {
    let trimmed = text.trim_ascii().as_bytes();
    let has_brackets =
        matches!((trimmed.first(), trimmed.last()), (Some(b'{'), Some(b'}')) | (Some(b'['), Some(b']')));
    if !has_brackets {
        return false;
    }
    if text.len() > CONTENT_SNIFF_BYTES_MAX {
        return true;
    }
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_types_are_guessed() {
        for json in ["{}", "[]", " {\"a\": [1, 2]}\n", "[1]"] {
            assert_eq!(guessed_content_type(json.as_bytes()), JSON, "{json}");
        }
        for text in ["", "1", "\"s\"", "null", "{", "{a}", "[1]]", "{} {}", "hello", "[}", "{\"a\":1,}"] {
            assert_eq!(guessed_content_type(text.as_bytes()), TEXT, "{text}");
        }
        for bytes in [&b"\xff"[..], b"{\"a\":\"\xff\"}", b"[\xc3]"] {
            assert_eq!(guessed_content_type(bytes), "application/octet-stream", "{bytes:?}");
        }

        let mut long = vec![b' '; CONTENT_SNIFF_BYTES_MAX];
        long.splice(0..0, *b"{");
        long.push(b'}');
        assert_eq!(guessed_content_type(&long), JSON);

        let deep = "[".repeat(10_000) + &"]".repeat(10_000);
        assert_eq!(guessed_content_type(deep.as_bytes()), JSON, "deep nesting does not overflow the stack");
    }
}
