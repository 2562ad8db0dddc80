//! Explains the syntax errors of JSON that a person has written.

/// Advice to append to the parser's message, if the parser has stopped at a comment or at a wrong kind of quote.
/// Otherwise it is empty. The parser says only what it has expected, such as "key must be a string".
pub(crate) fn syntax_advice(text: &str, error: &serde_json::Error) -> &'static str {
    let Some(rest) = rest_of_line(text, error) else { return "" };
    if rest.starts_with("```") {
        "; remove the lines with ```"
    } else if rest.starts_with(['/', '#']) {
        "; JSON has no comments: remove this one"
    } else if rest.starts_with(['\'', '`', '\u{2018}', '\u{201c}']) {
        "; JSON strings and names need \"double quotes\""
    } else {
        ""
    }
}

/// The text from the position of the error to the end of its line.
pub(crate) fn rest_of_line<'a>(text: &'a str, error: &serde_json::Error) -> Option<&'a str> {
    let lines_before = error.line().checked_sub(1)?;
    let bytes_before = error.column().checked_sub(1)?;
    text.lines().nth(lines_before)?.get(bytes_before..)
}
