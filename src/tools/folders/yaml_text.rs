//! Writes names and values as one flat YAML mapping.
//!
//! A scalar has no quotes only if each version of YAML gives its text back. A library would instead follow one version,
//! and leave `NO` or `1:30` to be misread by programs with the other.

use std::fmt::Write as _;

/// The words that YAML 1.1 or 1.2 reads as a boolean or as null, in any case.
const RESERVED_WORDS: [&str; 9] = ["true", "false", "yes", "no", "y", "n", "on", "off", "null"];
/// The most digits of a number that each program reads exactly.
const DIGITS_MAX: usize = 15;
/// YAML allows 1,024 characters for a name that no `?` introduces.
const IMPLICIT_NAME_BYTES_MAX: usize = 1_000;

/// Appends one name with its value.
pub(super) fn append_pair(name: &str, value: &str, out: &mut String) {
    let start = out.len();
    append_scalar(name, out);
    if out.len() - start > IMPLICIT_NAME_BYTES_MAX {
        out.insert_str(start, "? ");
        out.push('\n');
    }
    out.push_str(": ");

    if suits_block(value) {
        out.push_str(if value.ends_with('\n') { "|\n" } else { "|-\n" });
        for line in value.lines() {
            if !line.is_empty() {
                out.push_str("  ");
            }
            out.push_str(line);
            out.push('\n');
        }
    } else {
        append_scalar(value, out);
        out.push('\n');
    }
}

fn append_scalar(text: &str, out: &mut String) {
    if is_plain(text) {
        out.push_str(text);
    } else {
        append_quoted(text, out);
    }
}

/// Appends a string in the double quotes that YAML and JSON share. It has no character that controls a terminal.
pub(super) fn append_quoted(text: &str, out: &mut String) {
    let is_special = |byte: u8| !matches!(byte, b' '..=b'~') || matches!(byte, b'"' | b'\\');
    let (simple, rest) = text.split_at(text.bytes().position(is_special).unwrap_or(text.len()));
    out.push('"');
    out.push_str(simple);
    for character in rest.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ if is_printable(character) => out.push(character),
            _ => write!(out, "\\u{:04x}", u32::from(character)).expect("writing to memory cannot fail"),
        }
    }
    out.push('"');
}

/// Whether YAML takes the character as it is. Version 1.1 ends a line at the separators of Unicode.
fn is_printable(character: char) -> bool {
    !character.is_control()
        && !matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

fn is_plain(text: &str) -> bool {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit()) && (1..=DIGITS_MAX).contains(&text.len());
    if is_number {
        return text == "0" || !text.starts_with('0');
    }
    if matches!(text, "true" | "false") {
        return true;
    }

    let is_harmless = |character: char| character.is_alphanumeric() || "_-./:@=+ ".contains(character);
    text.starts_with(|first: char| first.is_alphabetic() || first == '/')
        && text.chars().all(is_harmless)
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !RESERVED_WORDS.iter().any(|word| text.eq_ignore_ascii_case(word))
}

/// Whether the value has several lines, and a literal block holds it even after an editor has trimmed its lines.
fn suits_block(value: &str) -> bool {
    let lines = value.strip_suffix('\n').unwrap_or(value);
    lines.contains('\n')
        && !lines.starts_with(char::is_whitespace)
        && !lines.ends_with('\n')
        && lines.chars().all(|character| is_printable(character) || matches!(character, '\n' | '\t'))
        && lines.split('\n').all(|line| !line.ends_with(char::is_whitespace))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_no_program_misreads_has_no_quotes() {
        let mut text = String::new();
        let values =
            ["postgres://db:5432/a", "80", "true", "NO", "1.10", "01234", "", "a #b", "a\n\n b", "\x1b"];
        for value in values {
            append_pair("k", value, &mut text);
        }
        let expected = "k: postgres://db:5432/a\nk: 80\nk: true\nk: \"NO\"\nk: \"1.10\"\nk: \"01234\"\nk: \"\"\n\
                        k: \"a #b\"\nk: |-\n  a\n\n   b\nk: \"\\u001b\"\n";
        assert_eq!(text, expected);
    }
}
