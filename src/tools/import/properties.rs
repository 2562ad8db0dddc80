//! Reads a `.properties` file, as `java.util.Properties` does. Its errors quote no value.

use crate::tools::import::dotenv::is_windows_path;
use crate::tools::import::entry::{Doubt, Entry, check_count};
use crate::tools::import::expand::{Expanded, Expander, Names};

const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];
const SEPARATORS: [char; 2] = ['=', ':'];
const BAD_ESCAPE: &str =
    "\\u must be followed by the four hexadecimal digits of a character; write a backslash as \\\\";
const WINDOWS_PATH: &str =
    "Java reads each backslash of this path as an escape; write it as \\\\, or add --format env";

/// Parses a `.properties` file, and returns its properties in order. An error begins with the line number.
pub(super) fn read(text: &str, expands: bool) -> Result<Vec<Entry>, String> {
    let text = text.replace("\r\n", "\n");
    let mut expander = Expander::new(expands, Names::OfJava);
    let mut entries = Vec::new();
    let mut lines = (1_u64..).zip(text.split(['\n', '\r']));
    while let Some((number, line)) = lines.next() {
        // Each of several files that were joined may have a byte-order mark.
        let mut line = line.trim_start_matches('\u{feff}').trim_start_matches(BLANKS);
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }

        let mut joined = String::new();
        while ends_in_escape(line) {
            joined += &line[..line.len() - 1];
            let (_, next) = lines.next().unwrap_or_default();
            line = next.trim_start_matches(BLANKS);
        }
        joined += line;

        entries
            .push(property(&joined, &mut expander).map_err(|problem| format!("line {number}: {problem}"))?);
        check_count(entries.len())?;
    }
    Ok(entries)
}

/// Removes the blanks at the end of each line, unless a backslash comes before them. Java keeps them, but
/// they are invisible and seldom meant.
pub(super) fn trim_line_ends(text: &str) -> String {
    let mut result = String::new();
    for line in text.replace("\r\n", "\n").split(['\n', '\r']) {
        let trimmed = line.trim_end_matches(BLANKS);
        result += if ends_in_escape(trimmed) { line } else { trimmed };
        result.push('\n');
    }
    result
}

fn ends_in_escape(text: &str) -> bool {
    let backslashes = text.len() - text.trim_end_matches('\\').len();
    backslashes % 2 == 1
}

fn property(line: &str, expander: &mut Expander) -> Result<Entry, String> {
    let mut ends =
        line.match_indices(|character| BLANKS.contains(&character) || SEPARATORS.contains(&character));
    let end = ends.find(|(position, _)| !ends_in_escape(&line[..*position]));
    let (name, rest) = line.split_at(end.map_or(line.len(), |(position, _)| position));
    let rest = rest.trim_start_matches(BLANKS);
    let written = rest.strip_prefix(SEPARATORS).unwrap_or(rest).trim_start_matches(BLANKS);

    if is_windows_path(written) && !written.contains("\\\\") {
        return Err(String::from(WINDOWS_PATH));
    }

    let mut doubt = None;
    if !rest.starts_with(SEPARATORS) {
        doubt = Some(Doubt::NoSeparator);
    } else if written.starts_with(['"', '\'']) {
        doubt = Some(Doubt::KeptQuotes);
    } else if rest.contains(" #") || rest.contains("\t#") {
        doubt = Some(Doubt::CommentInValue);
    }
    let key = unescape(name, &mut doubt)?;
    let mut value = Expanded::default();
    expander
        .append(&unescape(written, &mut doubt)?, &mut value)
        .map_err(|problem| format!("the value {problem}"))?;
    expander.define(&key, &value.text);
    Ok(value.into_entry(key, doubt))
}

fn unescape(text: &str, doubt: &mut Option<Doubt>) -> Result<String, &'static str> {
    // One character may be written as two escapes.
    let mut units: Vec<u16> = Vec::new();
    let mut characters = text.chars();
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next().ok_or(BAD_ESCAPE)? {
                'u' => {
                    let (digits, rest) = characters.as_str().split_at_checked(4).ok_or(BAD_ESCAPE)?;
                    units.push(u16::from_str_radix(digits, 16).map_err(|_| BAD_ESCAPE)?);
                    characters = rest.chars();
                    continue;
                }
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'f' => '\u{c}',
                escaped @ ('\\' | ' ' | '=' | ':' | '#' | '!') => escaped,
                other => {
                    *doubt = Some(Doubt::DroppedBackslash);
                    other
                }
            };
        }
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).map_err(|_| BAD_ESCAPE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_write_a_property() {
        let rows = [
            (r"a.b = https\://c\=\\", "a.b", r"https://c=\", None),
            (r"a\ b\:c:\u00f6\ud83d\ude00\t ", "a b:c", "\u{f6}\u{1f600}\t ", None),
            ("a=b,\\\r\n   #c=d\\", "a", "b,#c=d", None),
            ("a=b #c", "a", "b #c", Some(Doubt::CommentInValue)),
            (r"a=my\data", "a", "mydata", Some(Doubt::DroppedBackslash)),
            ("a: 'b'", "a", "'b'", Some(Doubt::KeptQuotes)),
            ("a b=c", "a", "b=c", Some(Doubt::NoSeparator)),
        ];
        for (line, key, value, doubt) in rows {
            let entry = Entry { key: key.into(), value: value.into(), doubt, ..Entry::default() };
            assert_eq!(read(&format!("! one\n # two\\\n{line}"), false), Ok(vec![entry]), "{line}");
        }
        for line in [r"a=my\users", r"a=\u12", r"a=\ud83d"] {
            assert_eq!(read(line, false), Err(format!("line 1: {BAD_ESCAPE}")));
        }
        assert_eq!(read(r"a=C:\temp", false), Err(format!("line 1: {WINDOWS_PATH}")));
    }
}
