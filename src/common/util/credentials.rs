//! Keeps tokens and secrets out of messages, which end up in the logs of jobs and in bug reports.
//!
//! A message may quote any option, variable or setting, and the user may have put a credential into the wrong
//! one. So `logging` passes all that it writes through [`hide_credentials`], which knows them by their form.

use std::path::Path;

/// Starts every token, so that people and secret scanners can recognize one.
pub(crate) const TOKEN_PREFIX: &str = "keva_";
/// The characters of a token after its prefix: 256 bits in base64.
const TOKEN_CHARS: usize = 43;
/// The hexadecimal digits of a secret.
const SECRET_DIGITS: usize = 64;
/// The word before the token in an access file. What follows it is hidden, whatever its form.
const BEARER: &str = "Bearer ";
/// Longest name of a file on Linux.
const FILE_NAME_BYTES_MAX: usize = 255;
const HIDDEN: &str = "[hidden]";
/// The error for a file's content that was given instead of its name: see [`is_content`]. It follows the name of the
/// option.
pub(crate) const CONTENT_INSTEAD_OF_PATH: &str =
    "has the content of a file instead of its path; save the content in a private file, and name that file";

/// Replaces each token and each secret in the text.
#[must_use]
pub(crate) fn hide_credentials(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(character) = rest.chars().next() {
        let before = &text[..text.len() - rest.len()];
        if let Some(length) = credential_length(before, rest) {
            shown += HIDDEN;
            rest = &rest[length..];
        } else {
            shown.push(character);
            rest = &rest[character.len_utf8()..];
        }
    }
    shown
}

/// Whether the path of an unreadable file is probably the file's content, given instead of its name.
pub(crate) fn is_content(path: &Path) -> bool {
    let has_lines = path.to_string_lossy().contains('\n');
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    has_lines || name.len() > FILE_NAME_BYTES_MAX || hide_credentials(&name) != name
}

/// The first token in the text that has the form of those which Keva generates.
pub(crate) fn find_generated_token(text: &str) -> Option<&str> {
    let rest = &text[text.find(TOKEN_PREFIX)?..];
    let length = credential_length("", rest)?;
    Some(&rest[..length])
}

/// The length of the credential at the beginning of `rest`, if there is one.
fn credential_length(before: &str, rest: &str) -> Option<usize> {
    if before.ends_with(BEARER) {
        let length = count_leading(rest, |byte| byte.is_ascii_graphic() && byte != b'"');
        return if length > 0 { Some(length) } else { None };
    }

    if let Some(random) = rest.strip_prefix(TOKEN_PREFIX) {
        let length = count_leading(random, |byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        return if length >= TOKEN_CHARS { Some(TOKEN_PREFIX.len() + length) } else { None };
    }

    // A checksum has the form of a secret, and keys such as blobs/CHECKSUM must stay readable.
    let is_checksum = before.ends_with('/') || before.ends_with("sha256:");
    if is_checksum || before.ends_with(|character: char| character.is_ascii_hexdigit()) {
        return None;
    }
    let length = count_leading(rest, |byte| byte.is_ascii_hexdigit());
    if length >= SECRET_DIGITS { Some(length) } else { None }
}

fn count_leading(text: &str, is_part: impl Fn(u8) -> bool) -> usize {
    text.bytes().take_while(|byte| is_part(*byte)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "keva_7AxUZHZan9yqgjpmhXPKwzQt405VJmi64Ga4v9Ew-_s";

    #[test]
    fn credentials_are_hidden_wherever_they_stand() {
        let secret = "0123456789abcdeF".repeat(4);
        for credential in [TOKEN, &secret] {
            for form in ["X", "\u{e4} 'X' X:8380", r#""X\nX\n""#, "secret=X/", "https://root:X@host"] {
                assert_eq!(hide_credentials(&form.replace('X', credential)), form.replace('X', HIDDEN));
            }
        }
        assert_eq!(
            hide_credentials("\"Authorization: Bearer my.own\""),
            "\"Authorization: Bearer [hidden]\""
        );
    }

    #[test]
    fn names_stay() {
        let checksum = "0123456789abcdef".repeat(4);
        for text in [&format!("blobs/{checksum} sha256:{checksum}"), &checksum[1..], "keva_port", "Bearer "] {
            assert_eq!(hide_credentials(text), text);
        }
    }
}
