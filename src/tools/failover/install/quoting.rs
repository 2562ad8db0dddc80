//! Writes a command line for a unit, so that systemd passes each word to the program unchanged.

use std::ffi::OsStr;

/// Quotes a command line as the value of a systemd setting such as `ExecStart=`.
pub(super) fn unit_command(words: &[impl AsRef<OsStr>]) -> String {
    let quoted: Vec<String> = words.iter().map(|word| unit_word(word.as_ref().as_encoded_bytes())).collect();
    quoted.join(" ")
}

/// Quotes one word of a command line for a unit file. The result is ASCII, because systemd refuses a line with invalid
/// UTF-8, and even with some valid characters.
fn unit_word(word: &[u8]) -> String {
    let mut escaped = String::new();
    for &byte in word {
        match byte {
            b'%' => escaped += "%%",
            b'$' => escaped += "$$",
            b'"' => escaped += "\\\"",
            b'\\' => escaped += "\\\\",
            b' '..=b'~' => escaped.push(char::from(byte)),
            _ => escaped += &format!("\\x{byte:02x}"),
        }
    }

    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-:=,@".contains(byte);
    if !word.is_empty() && word.iter().all(is_plain) { escaped } else { format!("\"{escaped}\"") }
}
