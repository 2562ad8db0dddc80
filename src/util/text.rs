//! Decodes text files in the encodings that editors use, and makes text safe for a terminal.

use std::borrow::Cow;

/// The text has an unsupported encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    ":{line}: cannot read this line: it is not UTF-8; save the file as UTF-8, for example with iconv -f \
     LATIN1 -t UTF-8"
)]
pub struct EncodingError {
    /// The first line that is not UTF-8, from 1.
    pub line: usize,
}

/// Decodes UTF-8 or UTF-16 and removes the byte-order mark. If all lines end with a lone carriage return,
/// converts them to line feeds.
///
/// # Errors
/// The text has another encoding. The message is meant to follow the file name.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let text = decode_characters(bytes)?;
    let has_foreign_ends = text.contains('\r') && !text.contains('\n');
    Ok(if has_foreign_ends { text.replace('\r', "\n").into() } else { text })
}

/// Escapes the characters that could control a terminal. Tabs and line ends stay.
#[must_use]
pub fn for_terminal(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.replace("\r\n", "\n").chars() {
        if character.is_control() && !matches!(character, '\t' | '\n') {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

fn decode_characters(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    match bytes {
        [0xff, 0xfe, rest @ ..] if !rest.is_empty() => decode_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] if !rest.is_empty() => decode_utf16(rest, u16::from_be_bytes),
        // Text files contain no NUL, so a zero byte is half of an ASCII character in UTF-16.
        [1..=u8::MAX, 0, ..] => decode_utf16(bytes, u16::from_le_bytes),
        [0, 1..=u8::MAX, ..] => decode_utf16(bytes, u16::from_be_bytes),
        _ => decode_utf8(bytes),
    }
}

/// Decodes UTF-16. `unit` reads a code unit in the text's byte order.
fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'_, str>, EncodingError> {
    let units = bytes.chunks(2).map(|pair| {
        let second = pair.get(1).copied().unwrap_or_default();
        unit([pair[0], second])
    });
    let mut text = String::with_capacity(bytes.len() / 2);
    for character in char::decode_utf16(units) {
        let Ok(character) = character else {
            return Err(EncodingError { line: line_after(text.as_bytes()) });
        };
        text.push(character);
    }
    Ok(Cow::Owned(text))
}

fn decode_utf8(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(Cow::Borrowed(text)),
        Err(error) => {
            let valid = &bytes[..error.valid_up_to()];
            Err(EncodingError { line: line_after(valid) })
        }
    }
}

fn line_after(text: &[u8]) -> usize {
    text.iter().filter(|byte| **byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings() {
        let text = "a = 'ü'\n# \u{1f980}\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let little = utf16(u16::to_le_bytes);
        let big = utf16(u16::to_be_bytes);
        for bytes in [
            text.as_bytes(),
            &[b"\xef\xbb\xbf", text.as_bytes()].concat(),
            &little,
            &big,
            &[b"\xff\xfe", &little[..]].concat(),
            &[b"\xfe\xff", &big[..]].concat(),
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok(text), "{bytes:?}");
        }

        for (bytes, line) in
            [(&b"a\nb\n\xfc\n"[..], 3), (b"\xff", 1), (b"\xff\xfe", 1), (b"a\0\n\0\0\xdc", 2)]
        {
            assert_eq!(decode(bytes), Err(EncodingError { line }), "{bytes:?}");
        }

        for (bytes, text) in [(&b""[..], ""), (b"a\rb\r", "a\nb\n"), (b"a\r\nb", "a\r\nb")] {
            assert_eq!(decode(bytes).as_deref(), Ok(text));
        }
    }
}
