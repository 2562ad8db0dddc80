//! Decodes text files, and makes text safe for a terminal.
//!
//! A file is UTF-8, unless its byte-order mark says UTF-16. No encoding is guessed.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// Why the content of a file is not text that Keva reads. The message is meant to follow the file name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(":{line}: cannot read this line: {defect}; {}", defect.advice())]
pub(crate) struct TextError {
    /// The first line that has the defect, from 1.
    pub(crate) line: usize,
    pub(crate) defect: TextDefect,
}

/// What is wrong with a line of a text file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum TextDefect {
    #[error("it is not UTF-8")]
    NotUtf8,
    #[error("it has an incomplete character of UTF-16")]
    NotUtf16,
    #[error(
        "it has a zero byte, so the file is binary, damaged, UTF-32, or UTF-16 without a byte-order mark"
    )]
    ZeroByte,
    #[error("it has a carriage return without a line feed")]
    LoneCarriageReturn,
}

impl TextDefect {
    /// What to do about the defect.
    pub(crate) fn advice(self) -> &'static str {
        match self {
            TextDefect::NotUtf8 => "save the file as UTF-8, for example with iconv -f LATIN1 -t UTF-8",
            TextDefect::NotUtf16 | TextDefect::ZeroByte => "save the file as text in UTF-8",
            TextDefect::LoneCarriageReturn => "save the file with the line ends of Unix or Windows",
        }
    }
}

impl TextError {
    /// The error for a defect that follows the text `before`.
    fn after(before: &str, defect: TextDefect) -> TextError {
        TextError { line: before.matches('\n').count() + 1, defect }
    }
}

/// Decodes a text without its byte-order mark.
///
/// # Errors
/// The text has another encoding, or a zero byte.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    check_zero_bytes(&text)?;
    if has_errors {
        let defect = if encoding == UTF_8 { TextDefect::NotUtf8 } else { TextDefect::NotUtf16 };
        let (before, _) = text.split_once(char::REPLACEMENT_CHARACTER).unwrap_or_default();
        return Err(TextError::after(before, defect));
    }
    Ok(text)
}

/// Like [`decode`], for a reader that splits the text at line feeds.
///
/// # Errors
/// Those of [`decode`] and of [`check_line_ends`].
pub(crate) fn decode_lines(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = decode(bytes)?;
    check_line_ends(&text)?;
    Ok(text)
}

/// Like [`decode`], but invalid bytes become U+FFFD. This is for formats of ASCII, whose comments may have any encoding.
pub(crate) fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    let (text, ..) = UTF_8.decode(bytes);
    text
}

/// Whether the bytes begin with the byte-order mark of UTF-8 or UTF-16.
pub(crate) fn has_byte_order_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}

/// Refuses a zero byte. No editor writes one, and many programs take it for the end of the text.
pub(crate) fn check_zero_bytes(text: &str) -> Result<(), TextError> {
    match memchr::memchr(0, text.as_bytes()) {
        Some(position) => Err(TextError::after(&text[..position], TextDefect::ZeroByte)),
        None => Ok(()),
    }
}

/// Refuses a carriage return without a line feed: an editor shows two lines there, and a reader would see one.
/// The end of the text may have one, because a shell removes the last line feed from the output of a command.
pub(crate) fn check_line_ends(text: &str) -> Result<(), TextError> {
    for (line, content) in (1..).zip(text.trim_end().lines()) {
        if content.contains('\r') {
            return Err(TextError { line, defect: TextDefect::LoneCarriageReturn });
        }
    }
    Ok(())
}

/// Escapes the characters that could control a terminal. Tabs and line ends stay.
#[must_use]
pub(crate) fn for_terminal(text: &str) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn the_byte_order_mark_chooses_the_encoding() {
        let text = "a = 'ü'\r\n# \u{1f980} \u{fffd}\n";
        let marked = format!("\u{feff}{text}");
        let little = utf16(&marked, u16::to_le_bytes);
        let big = utf16(&marked, u16::to_be_bytes);
        for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode_lines(bytes).as_deref(), Ok(text), "{bytes:?}");
        }
    }

    #[test]
    fn each_defect_is_named_with_its_line() {
        let without_mark = utf16("ü\n", u16::to_le_bytes);
        let rows: [(&[u8], usize, TextDefect); 8] = [
            (b"a\nb\n\xfc\n", 3, TextDefect::NotUtf8),
            (b"\xff\xfea\0\n\0\0\xdc", 2, TextDefect::NotUtf16),
            (b"\xff\xfea\0\n\0b", 2, TextDefect::NotUtf16),
            (b"a\nb\0", 2, TextDefect::ZeroByte),
            (&without_mark, 1, TextDefect::ZeroByte),
            (b"\xff\xfe\0\0a\0\0\0", 1, TextDefect::ZeroByte),
            (b"a\rb\r", 1, TextDefect::LoneCarriageReturn),
            (b"a\r\nb\rc\n", 2, TextDefect::LoneCarriageReturn),
        ];
        for (bytes, line, defect) in rows {
            assert_eq!(decode_lines(bytes), Err(TextError { line, defect }), "{bytes:?}");
        }
    }

    #[test]
    fn the_last_line_may_have_lost_its_line_feed() {
        assert_eq!(check_line_ends("a\r\nb\r"), Ok(()));
    }
}
